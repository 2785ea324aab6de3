"""Crowds begin uploads as fast as one core can send them, and neighbours at their address upload meanwhile."""

import asyncio
import base64
import selectors
import signal
import socket
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import cycle, repeat

from crowds.clients import Mqtt
from crowds.nodes import MIB, AppCluster, Checks
from crowds.socket_queues import peak_mib_with_sockets
from crowds.sockets import MEMORY_MIB, SETTINGS, UNFINISHED_BYTES, logged_in, upload_beginning, with_default_socket
from testkit import mqtt_packets as p

# The larger crowd exceeds the usual backlog of a listener.
UPLOADERS, MANY_UPLOADERS = 2000, 8000
FLOOD_S, PAUSE_S = 12, 0.5
VALUE = b"v" * 500_000
# Each connection replaces this in its request with a new number.
MADE_UP = "########"
GUESSERS, GUESSING_ADDRESSES = 12_000, [f"127.0.1.{number}" for number in range(1, 65)]
NEIGHBOURS = ("ann", "bob", "backend")


def connected(port: int, due: deque[float], sources: Iterator[tuple[str, int] | None]) -> Iterator[socket.socket]:
    while due and due[0] <= time.monotonic():
        due.popleft()
        yield socket.create_connection(("127.0.0.1", port), source_address=next(sources))


def flood(
    port: int,
    beginning: Callable[[int], bytes],
    until: float,
    uploaders: int,
    connects_first: bool,
    sources: Iterator[tuple[str, int] | None],
) -> int:
    """Returns the number of connections. Coroutines would be slower than the node, and no crowd would build up."""
    due, count = deque([0.0] * uploaders), 0
    with selectors.DefaultSelector() as waiting:
        while time.monotonic() < until:
            links = connected(port, due, sources)
            for link in list(links) if connects_first else links:
                link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, UNFINISHED_BYTES)
                with suppress(OSError):
                    link.send(beginning(count), socket.MSG_DONTWAIT)
                waiting.register(link, selectors.EVENT_READ, link)
                count += 1
            for ended, _ in waiting.select(0.01):
                waiting.unregister(ended.data).data.close()
                due.append(time.monotonic() + PAUSE_S)
        for left in waiting.get_map().values():
            left.data.close()
    return count


def upload(cluster: AppCluster, topic: str, names: Iterator[str], until: float) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    while time.monotonic() < until:
        try:
            outcomes[str(cluster.request(next(names), "PUT", f"/v1/topics/{topic}", VALUE)[0])] += 1
        except OSError as error:
            outcomes[type(error).__name__] += 1
    return outcomes


async def upload_flood(
    cluster: AppCluster, wrong_token: str = "", uploaders: int = UPLOADERS, connects_first: bool = False
) -> None:
    """With a wrong token, the crowd's requests wait for their refusal. One neighbour shows a new token each time."""
    authorization = f"Bearer {wrong_token}" if wrong_token else cluster.authorization("greedy")
    beginning = upload_beginning(cluster, authorization, len(VALUE))

    def numbered(number: int) -> bytes:
        return beginning.replace(MADE_UP.encode(), b"%08d" % number, 1)

    await upload_beside(cluster, numbered, uploaders, connects_first, repeat(None))


async def scattered_password_flood(cluster: AppCluster) -> None:
    """Unknown user names come from so many addresses that the limits for each address do not bound their sum."""

    def request(number: int) -> bytes:
        credentials = base64.b64encode(b"nobody%d:guess" % number)
        return b"GET /v1/topics/news HTTP/1.1\r\nHost: node\r\nAuthorization: Basic %b\r\n\r\n" % credentials

    await upload_beside(cluster, request, GUESSERS, False, cycle((address, 0) for address in GUESSING_ADDRESSES))


async def upload_beside(
    cluster: AppCluster,
    beginning: Callable[[int], bytes],
    uploaders: int,
    connects_first: bool,
    sources: Iterator[tuple[str, int] | None],
) -> None:
    for name in (*NEIGHBOURS, "greedy"):
        assert cluster.request(name, "PUT", f"/v1/topics/{name}", b"first")[0] == 201
    cluster.put("newcomer", b"first")
    users = {name: repeat(name) for name in NEIGHBOURS} | {"newcomer": cycle(cluster.users(200))}
    until = time.monotonic() + FLOOD_S
    with peak_mib_with_sockets(cluster, "n1", "RssAnon") as peak:
        port = cluster.port("web")
        connections, neighbours = await asyncio.gather(
            asyncio.to_thread(flood, port, beginning, until, uploaders, connects_first, sources),
            asyncio.gather(*(asyncio.to_thread(upload, cluster, *each, until) for each in users.items())),
        )
    print(f"       {connections} connections have raised the node and its sockets to {peak.result():.0f} MiB.")
    assert connections > uploaders, "the crowd has not reconnected"
    assert peak.result() < MEMORY_MIB
    assert all(set(outcomes) == {"200"} for outcomes in neighbours), neighbours


async def connected_burst(cluster: AppCluster) -> None:
    """The crowd has uploaded before, which has let its buffers grow. The node is paused, so it cannot react to the burst."""
    neighbour = await Mqtt(cluster, "ann").log_in()
    crowd = await logged_in(
        [with_default_socket(Mqtt(cluster, name)) for name in cluster.users(100) * (UPLOADERS // 100)]
    )
    beginning = p.publish("stalled", bytes(MIB), qos=1)[:UNFINISHED_BYTES]
    for client in crowd:
        client.link.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, UNFINISHED_BYTES)
        await client.ask(p.publish("before", VALUE[:UNFINISHED_BYTES], qos=1), p.PUBACK)
    with peak_mib_with_sockets(cluster, "n1", "RssAnon") as peak:
        cluster.running["n1"].send_signal(signal.SIGSTOP)
        for client in crowd:
            client.link.socket.send(beginning)
        await asyncio.sleep(1.5)
        cluster.running["n1"].send_signal(signal.SIGCONT)
        await neighbour.publish("after", VALUE[:100_000])
        await asyncio.sleep(5)
    assert peak.result() < MEMORY_MIB, f"the node and its sockets have used {peak.result():.0f} MiB"
    assert cluster.refusals("socket_bytes") == 0
    for client in crowd:
        client.close()


CHECKS: Checks = {
    "connected_burst": (connected_burst, SETTINGS),
    "upload_flood": (upload_flood, SETTINGS),
    "refused_upload_flood": (partial(upload_flood, wrong_token="expired"), SETTINGS),
}
# A debug build is too slow for these.
FULL_CHECKS: Checks = {
    "large_upload_flood": (partial(upload_flood, uploaders=MANY_UPLOADERS), SETTINGS),
    "made_up_upload_flood": (partial(upload_flood, wrong_token=MADE_UP, uploaders=MANY_UPLOADERS), SETTINGS),
    "prepared_upload_flood": (partial(upload_flood, uploaders=MANY_UPLOADERS, connects_first=True), SETTINGS),
    "scattered_password_flood": (scattered_password_flood, SETTINGS),
}
