"""One end user starts thousands of logins, and a neighbour at the same address logs in meanwhile."""

import asyncio
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from typing import Any

from crowds.clients import Client, Http, Mqtt, WebSocket
from crowds.http2 import GROWTH_MIB_MAX, HEADERS, RESET, WIDE_WINDOW, restart_with_tls, send_requests
from crowds.nodes import PASSWORD, AppCluster, Checks
from crowds.shares import FILES, SMALL_NODE, restart_with_few_files
from testkit.cluster import Listener

# Together they are more than the 4,096 logins that may wait for one address.
CONNECTIONS, STREAMS = 60, 100
MANY_CONNECTIONS = 200
BURST = 5_000
# They are more than the logins in progress of one address, and more than its unauthenticated connections.
GUESSES = 1_500
# They are more than the 512 unauthenticated connections of one address.
CLONES, CLONES_S = 600, 8
POLLERS, POLL_S = 600, 2
STALLED, ESTABLISHED = 1_000, 1
# They are more than the login slots of one address.
STALE = 1_000
OTHER_HASH = f"$argon2id$v=19$m=19456,t=2,p=1${'A' * 22}${'A' * 43}"
STALLED_BEGINNINGS: list[tuple[Listener, bytes]] = [
    ("mqtt", b"\x10\x20"),
    ("web", b"GET /v1/topics/news HTTP/1.1\r\n"),
    ("web", b"POST /v1/tickets HTTP/1.1\r\nHost: HOST\r\nContent-Length: 9\r\n\r\n{"),
    ("web", b"POST /v1/tickets HTTP/1.1\r\nPAUSEHost: HOST\r\nContent-Length: 9\r\n\r\n{"),
    (
        "web",
        b"GET /v1/ws HTTP/1.1\r\nHost: HOST\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
        b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: quorate.json.1\r\n\r\n",
    ),
]
# In a common queue, the neighbour would wait for most of the flood. A share does not depend on the machine's speed.
WAITED_SHARE_MAX = 0.5


async def open_streams(cluster: AppCluster, writers: list[asyncio.StreamWriter]) -> None:
    """Returns when each event stream of one connection has begun or has been refused."""
    token = [cluster.authorization("greedy")] * STREAMS
    reader, writer = await send_requests(cluster, "/v1/events?select=news", token, WIDE_WINDOW)
    writers.append(writer)
    answered = 0
    while answered < STREAMS:
        head = await reader.readexactly(9)
        await reader.readexactly(int.from_bytes(head[:3]))
        answered += head[3] in (HEADERS, RESET)


async def check_neighbour(cluster: AppCluster, flood: asyncio.Future[Any]) -> None:
    (neighbour,) = cluster.users(1)
    waits: list[float] = []
    began = time.monotonic()
    while not flood.done():
        start = time.monotonic()
        with closing(Mqtt(cluster, neighbour)) as client:
            await client.log_in()
        waits.append(time.monotonic() - start)
        await asyncio.sleep(0.05)
    await flood
    flood_s = time.monotonic() - began
    print(f"       {len(waits)} logins have waited for up to {max(waits):.1f} s in a flood of {flood_s:.1f} s.")
    assert max(waits) < WAITED_SHARE_MAX * flood_s, "the neighbour has waited behind the flood"


@contextmanager
def stream_flood(cluster: AppCluster, connections: int) -> Iterator[asyncio.Future[Any]]:
    writers: list[asyncio.StreamWriter] = []
    yield asyncio.gather(*(open_streams(cluster, writers) for _ in range(connections)))
    for writer in writers:
        writer.close()


async def login_flood(cluster: AppCluster) -> None:
    restart_with_tls(cluster)
    with stream_flood(cluster, CONNECTIONS) as flood:
        await check_neighbour(cluster, flood)


async def request_flood(cluster: AppCluster) -> None:
    """Requests take memory before their user is known."""
    restart_with_tls(cluster)
    before = cluster.take_peak_mib()
    with stream_flood(cluster, MANY_CONNECTIONS) as flood:
        await flood
    growth = cluster.take_peak_mib() - before
    assert growth < GROWTH_MIB_MAX, f"the node has grown by {growth:.0f} MiB"


async def cloned_devices(cluster: AppCluster) -> None:
    """Devices with one client identifier wait for each other, because a session is taken over once a second at most."""
    clones = [Mqtt(cluster, "greedy") for _ in range(CLONES)]
    logins = (asyncio.wait_for(clone.log_in("clone"), CLONES_S) for clone in clones)
    await check_neighbour(cluster, asyncio.gather(*logins, return_exceptions=True))
    for clone in clones:
        clone.close()


async def guess(client: Client) -> None:
    with closing(client):
        await client.log_in()
        await client.subscribe("news")


async def password_flood(kind: type[Client], cluster: AppCluster) -> None:
    """No neighbour waits for the unknown names: neither a token, nor a password that has been used, nor a new password."""
    guessers = [kind(cluster, f"guesser{number}") for number in range(GUESSES)]
    await check_password_neighbours(cluster, guessers)
    cluster.until(lambda: cluster.metric("logins_waiting") < GUESSES / 10)
    assert cluster.metric("authentications_failed_total") < 0.8 * GUESSES, "logins have stayed after their clients"


async def stale_passwords(cluster: AppCluster) -> None:
    """Only a check shows that the first password of an existing principal is wrong."""
    devices: list[Client] = [Mqtt(cluster, f"device{number}") for number in range(STALE)]
    cluster.apply("\n".join(f'add principal "{it.name}" hash "{OTHER_HASH}" ["USER"]' for it in devices))
    await check_password_neighbours(cluster, devices)


async def check_password_neighbours(cluster: AppCluster, guessers: list[Client]) -> None:
    cluster.secrets |= {guesser.name: PASSWORD for guesser in guessers}
    cluster.secret("ann")
    cluster.apply(f'add principal "newcomer" "{PASSWORD}" ["USER"]')
    cluster.secrets["newcomer"] = PASSWORD
    (await Mqtt(cluster, "admin").log_in()).close()
    logins = [asyncio.create_task(guess(guesser)) for guesser in guessers]
    await asyncio.wait(logins, return_when=asyncio.FIRST_COMPLETED)
    await asyncio.sleep(1)
    for name in ("ann", "admin", "newcomer"):
        with closing(Mqtt(cluster, name)) as neighbour:
            await neighbour.log_in()
    answered = sum(login.done() for login in logins)
    for login in logins:
        login.cancel()
    await asyncio.gather(*logins, return_exceptions=True)
    assert answered < len(guessers) / 5, f"the neighbour has waited for {answered} password checks"


async def refused_pollers(cluster: AppCluster) -> None:
    """Devices repeat a request with an invalid token, and keep their connections open if the node lets them."""

    async def poll(answered: asyncio.Event) -> None:
        while True:
            reader, writer = await asyncio.open_connection("127.0.0.1", cluster.port("web"))
            with closing(writer):
                head = b""
                while b"connection: close" not in head:
                    writer.write(b"HEAD /v1/topics/news HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer old\r\n\r\n")
                    head = await reader.readuntil(b"\r\n\r\n")
                    answered.set()
                    await asyncio.sleep(POLL_S)

    cluster.secret("ann")
    answers = [asyncio.Event() for _ in range(POLLERS)]
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        pollers = [group.create_task(poll(answered)) for answered in answers]
        for answered in answers:
            await answered.wait()
        (await Mqtt(cluster, "ann").log_in()).close()
        for poller in pollers:
            poller.cancel()


async def connection_burst(cluster: AppCluster) -> None:
    """Thousands of connections from the neighbour's address have not sent their login yet."""
    neighbour = Mqtt(cluster, "ann")
    cluster.secret("ann")
    with ExitStack() as burst, closing(neighbour):
        for _ in range(BURST):
            burst.enter_context(socket.create_connection(("127.0.0.1", cluster.port("mqtt"))))
        await neighbour.log_in()


async def stalled_logins(cluster: AppCluster) -> None:
    """The crowd stops in the middle of each step of a login. The neighbour does not wait until one of these has timed out."""
    cluster.secret("ann")
    for protocol, beginning in STALLED_BEGINNINGS:
        address = ("127.0.0.1", cluster.port(protocol))
        with ExitStack() as crowd, closing(Mqtt(cluster, "ann")) as neighbour:
            links = [crowd.enter_context(socket.create_connection(address)) for _ in range(STALLED)]
            for part in beginning.replace(b"HOST", b"%b:%d" % (address[0].encode(), address[1])).split(b"PAUSE"):
                for link in links:
                    link.send(part)
                await asyncio.sleep(1.5)
            await neighbour.log_in()
            states = {link.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] for link in links}
            assert states == {ESTABLISHED}, f"the neighbour has waited for the timeout of {beginning!r}"


async def stalled_logins_at_limit(cluster: AppCluster) -> None:
    """The crowd has more stalled or silent connections than the node has files, and new connections replace some of them."""
    restart_with_few_files(cluster)
    cluster.secret("ann")
    silence: tuple[Listener, bytes] = ("mqtt", b"")
    for protocol, beginning in [silence, *STALLED_BEGINNINGS]:
        address = ("127.0.0.1", cluster.port(protocol))
        before = cluster.refusals("logins")
        with ExitStack() as crowd:
            sent = beginning.replace(b"HOST", b"%b:%d" % (address[0].encode(), address[1])).replace(b"PAUSE", b"")
            # The first wave leaves room when its logins give up their slots, and the second wave takes that room.
            for _ in range(2):
                for _ in range(FILES):
                    crowd.enter_context(socket.create_connection(address)).send(sent)
                await asyncio.sleep(1.5)
            for kind in (Mqtt, WebSocket):
                await crowd.enter_context(closing(kind(cluster, "ann"))).log_in()
            assert cluster.refusals("logins") > before, f"no connection with {beginning!r} was replaced"
        await asyncio.sleep(1)


async def silent_after_refusal(cluster: AppCluster) -> None:
    """An HTTP/2 connection outlasts the refusal of its request for as long as its client does not answer."""
    restart_with_tls(cluster)
    cluster.secret("ann")
    with ExitStack() as crowd:
        async with asyncio.timeout(50):
            for _ in range(POLLERS):
                _, writer = await send_requests(cluster, "/v1/topics/news", ["none"], WIDE_WINDOW)
                crowd.callback(writer.close)
            await crowd.enter_context(closing(Mqtt(cluster, "ann"))).log_in()


CHECKS: Checks = {
    "silent_after_refusal": (silent_after_refusal, {}),
    "stalled_logins": (stalled_logins, {}),
    "stalled_logins_at_limit": (stalled_logins_at_limit, {}),
    "stale_passwords": (stale_passwords, {}),
    "connection_burst": (connection_burst, {}),
    "password_flood": (partial(password_flood, Mqtt), {}),
    "password_flood_websocket": (partial(password_flood, WebSocket), {}),
    "password_flood_http": (partial(password_flood, Http), {}),
    "refused_pollers": (refused_pollers, {}),
    "login_flood": (login_flood, {}),
    "request_flood": (request_flood, SMALL_NODE),
    "cloned_devices": (cloned_devices, {}),
}
