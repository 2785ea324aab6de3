"""The phases in which a crowd receives or uploads values of 1 MiB."""

import asyncio
import math
import random
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial

from crowds.clients import Client, Http, Mqtt, Refused, WebSocket
from crowds.link import Link
from crowds.nodes import MIB, AppCluster

RECEIVERS, UPLOADERS, BROWSERS, BURST_UPLOADERS = 1000, 500, 320, 3000
# Their sockets need more memory than the node has.
TCP_BURST_UPLOADERS = 2000
# The reconnections that a burst may cost one client, and its clients on average.
BURST_RECONNECTS_MAX, BURST_MEAN_RECONNECTS_MAX = 12, 4
# The uploads of `together` normally fit, so the node may disconnect only a few of them.
TOGETHER_RECONNECTS_MAX, TOGETHER_MEAN_RECONNECTS_MAX = 2, 0.1
SLOW_BYTES_PER_S = 128 * 1024
TRANSFER_TIMEOUT_S = 180
# A node closes a QUIC connection that is silent for much longer.
SILENCE_S_MAX = 20
FOLDERS = [f"documents/{number}" for number in range(64)]
# Uploads replace values, because the state has no room for new ones.
UPLOADS = [f"uploads/{number}" for number in range(4)]
NOISE = random.Random(0).randbytes(MIB // 2).hex().encode()


def large_value(label: str) -> bytes:
    return (f"{label}:".encode() + NOISE)[:MIB]


def documents(folder: str) -> list[str]:
    return [f"{folder}/a", f"{folder}/b"]


@dataclass
class Crowd:
    """The clients of one phase, which all use one node. A phase calls `on_start` just before its transfers."""

    cluster: AppCluster
    node: str
    on_start: Callable[[], None]
    quic_program: str
    clients: list[Client] = field(default_factory=list)
    quic_retries: int = 0
    quic_process: subprocess.Popen[str] | None = None

    async def log_in(self, protocol: type[Client], count: int, bytes_per_s: float = SLOW_BYTES_PER_S) -> None:
        self.clients = [protocol(self.cluster, name, self.node, bytes_per_s) for name in self.cluster.users(count)]
        await self.in_groups(lambda client: client.log_in())

    async def in_groups(self, step: Callable[[Client], Awaitable[object]]) -> None:
        """Stays below the limit on the logins that one address may have in progress."""
        for first in range(0, len(self.clients), 50):
            await complete(map(step, self.clients[first : first + 50]))


async def complete(steps: Iterable[Awaitable[object]]) -> None:
    results = await asyncio.gather(
        *(asyncio.wait_for(step, TRANSFER_TIMEOUT_S) for step in steps), return_exceptions=True
    )
    errors = Counter(repr(result)[:300] for result in results if isinstance(result, BaseException))
    assert not errors, f"{errors.total()} of {len(results)} clients failed: {errors.most_common(3)}"


async def expect(client: Client, value: bytes) -> None:
    assert await client.receive() == value, "the value differs"


async def receive(protocol: type[Client], crowd: Crowd) -> None:
    crowd.cluster.put("firmware", b"none", crowd.node)
    await crowd.log_in(protocol, RECEIVERS)
    await crowd.in_groups(lambda client: client.subscribe("firmware"))
    await crowd.in_groups(lambda client: expect(client, b"none"))
    value = large_value("firmware")
    crowd.on_start()
    crowd.cluster.put("firmware", value, crowd.node)
    await complete(expect(client, value) for client in crowd.clients)


async def publish(client: Client, path: str, value: bytes) -> None:
    await client.publish(path, value)


async def persist(client: Client, path: str, value: bytes) -> None:
    """Reconnects as a device does, for loads whose sockets need more memory than the node has."""
    while True:
        try:
            if client.link.socket.fileno() < 0:
                client.link = Link(client.link.bytes_per_s)
                await client.log_in()
            return await client.publish(path, value)
        except (ConnectionError, Refused):
            client.close()
            client.reconnects += 1
            await asyncio.sleep(random.uniform(1, 10))


def assert_few_reconnects(clients: list[Client], each_max: int, mean_max: float) -> None:
    counts = [client.reconnects for client in clients]
    assert max(counts) <= each_max, f"a client has reconnected {max(counts)} times"
    assert sum(counts) <= mean_max * len(counts), f"{len(counts)} clients have reconnected {sum(counts)} times"


async def upload(
    protocol: type[Client], crowd: Crowd, send: Callable[[Client, str, bytes], Awaitable[None]] = publish
) -> None:
    await crowd.log_in(protocol, UPLOADERS)
    sent = [
        (client, UPLOADS[number % len(UPLOADS)], large_value(f"{protocol.__name__} {number}"))
        for number, client in enumerate(crowd.clients)
    ]
    crowd.on_start()
    await complete(send(client, path, value) for client, path, value in sent)
    for topic in UPLOADS:
        _, stored = crowd.cluster.request("backend", "GET", f"/v1/topics/{topic}", node=crowd.node)
        assert stored in (value for _, path, value in sent if path == topic), f"{topic} has none of the uploads"


async def burst(protocol: type[Client], crowd: Crowd) -> None:
    await crowd.log_in(protocol, TCP_BURST_UPLOADERS, math.inf)
    value = large_value(f"{protocol.__name__} burst")
    crowd.on_start()
    await complete(
        persist(client, UPLOADS[number % len(UPLOADS)], value) for number, client in enumerate(crowd.clients)
    )
    for topic in UPLOADS:
        _, stored = crowd.cluster.request("backend", "GET", f"/v1/topics/{topic}", node=crowd.node)
        assert stored == value, f"{topic} has none of the uploads"
    assert_few_reconnects(crowd.clients, BURST_RECONNECTS_MAX, BURST_MEAN_RECONNECTS_MAX)


async def initial(protocol: type[Client], crowd: Crowd) -> None:
    """The clients ask for more different values than the node's buffers can hold at once."""

    async def browse(client: Client, folder: str) -> None:
        await client.subscribe(folder)
        received = [await client.receive() for _ in documents(folder)]
        assert sorted(received) == list(map(large_value, documents(folder))), "the values differ"

    await crowd.log_in(protocol, BROWSERS, 4 * SLOW_BYTES_PER_S)
    crowd.on_start()
    await complete(browse(client, FOLDERS[number % len(FOLDERS)]) for number, client in enumerate(crowd.clients))


@contextmanager
def over_quic(crowd: Crowd, action: str, count: int, bytes_per_s: float, paths: list[str]) -> Iterator[bytes]:
    """Gives the value once the clients are ready, and then waits until each of them has transferred it."""
    cluster, value = crowd.cluster, large_value(f"QUIC {action} {count}")
    (cluster.directory / "tokens").write_text("\n".join(map(cluster.secret, cluster.users(count))))
    (cluster.directory / "value").write_bytes(value)
    profile = cluster.as_user("backend", crowd.node).removeprefix("--profile=")
    command = [crowd.quic_program, action, profile, "tokens", "value", str(bytes_per_s), *paths]
    with subprocess.Popen(
        command, cwd=cluster.directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        crowd.quic_process = process
        try:
            first = process.stdout.readline()
            assert first == "ready\n", first + process.stdout.read()
            crowd.on_start()
            yield value
            report = process.stdout.read()
            assert process.wait() == 0, report
            crowd.quic_retries = int(report)
        finally:
            process.kill()


async def quic_receive(crowd: Crowd) -> None:
    crowd.cluster.put("firmware", b"none", crowd.node)
    with over_quic(crowd, "receive", RECEIVERS, SLOW_BYTES_PER_S, ["firmware"]) as value:
        crowd.cluster.put("firmware", value, crowd.node)


async def pile_up(crowd: Crowd) -> None:
    """The QUIC clients acknowledge nothing for a while, as after a failure of their network, and small values wait."""
    assert crowd.quic_process
    crowd.quic_process.send_signal(signal.SIGSTOP)
    ends = time.monotonic() + SILENCE_S_MAX
    for start in range(0, 300_000, 4000):
        if time.monotonic() > ends:
            break
        await asyncio.to_thread(crowd.cluster.put, "firmware", b"tick" + NOISE[start : start + 4000], crowd.node)
        await asyncio.sleep(0.1)
    crowd.quic_process.send_signal(signal.SIGCONT)


async def quic_silent(crowd: Crowd) -> None:
    crowd.cluster.put("firmware", b"none", crowd.node)
    with over_quic(crowd, "receive", RECEIVERS, math.inf, ["firmware"]) as value:
        await pile_up(crowd)
        crowd.cluster.put("firmware", value, crowd.node)


async def together(crowd: Crowd) -> None:
    """Fills the memory for connections, windows, uploads and downloads at once."""
    crowd.cluster.put("firmware", b"none", crowd.node)
    starts = [asyncio.Event(), asyncio.Event()]
    uploaders, browsers = (replace(crowd, on_start=start.set) for start in starts)
    displaced_before = crowd.cluster.metric("readers_displaced_total", crowd.node)

    async def fall_silent(value: bytes) -> None:
        await complete(start.wait() for start in starts)
        await pile_up(crowd)
        await asyncio.to_thread(crowd.cluster.put, "firmware", value, crowd.node)

    with over_quic(crowd, "receive", RECEIVERS - 100, math.inf, ["firmware"]) as value:
        try:
            await asyncio.gather(upload(Mqtt, uploaders, persist), initial(Http, browsers), fall_silent(value))
        finally:
            crowd.clients = uploaders.clients + browsers.clients
    # A displaced browser notices only if its values have begun, which depends on timing.
    displaced = crowd.cluster.metric("readers_displaced_total", crowd.node) - displaced_before
    assert not displaced, f"{displaced:.0f} readers of unchanged topics were displaced"
    assert_few_reconnects(uploaders.clients, TOGETHER_RECONNECTS_MAX, TOGETHER_MEAN_RECONNECTS_MAX)


async def quic_upload(count: int, bytes_per_s: float, crowd: Crowd) -> None:
    with over_quic(crowd, "upload", count, bytes_per_s, UPLOADS) as value:
        pass
    for topic in UPLOADS:
        _, stored = crowd.cluster.request("backend", "GET", f"/v1/topics/{topic}", node=crowd.node)
        assert stored == value, f"{topic} has none of the uploads"


async def quic_requests(crowd: Crowd) -> None:
    """The senders are fast and the handler is slow, so the requests wait at the node."""
    crowd.cluster.apply(
        'set "USER" path "service" permissions [SEND_TO_MESSAGE_HANDLER]\nset "BACKEND" permissions [REGISTER_HANDLER]'
    )
    with over_quic(crowd, "request", UPLOADERS, math.inf, ["service"]):
        pass


PHASES: dict[str, Callable[[Crowd], Coroutine[None, None, None]]] = {
    "mqtt_receive": partial(receive, Mqtt),
    "websocket_receive": partial(receive, WebSocket),
    "sse_receive": partial(receive, Http),
    "quic_receive": quic_receive,
    "quic_silent": quic_silent,
    "mqtt_upload": partial(upload, Mqtt),
    "websocket_upload": partial(upload, WebSocket),
    "http_upload": partial(upload, Http),
    "quic_upload": partial(quic_upload, UPLOADERS, SLOW_BYTES_PER_S),
    "mqtt_initial": partial(initial, Mqtt),
    "websocket_initial": partial(initial, WebSocket),
    "sse_initial": partial(initial, Http),
    "quic_requests": quic_requests,
    "quic_burst": partial(quic_upload, BURST_UPLOADERS, math.inf),
    "together": together,
    "mqtt_burst": partial(burst, Mqtt),
    "websocket_burst": partial(burst, WebSocket),
    "http_burst": partial(burst, Http),
}
