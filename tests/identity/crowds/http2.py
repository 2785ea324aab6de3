"""One end user hoards memory with parallel requests over HTTP/2, and with many HTTP sessions."""

import asyncio
import base64
import ssl
from collections import Counter, defaultdict

from crowds.clients import Mqtt
from crowds.nodes import AppCluster, Checks
from crowds.shares import SMALL_NODE

DATA, HEADERS, RESET, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
MAX_CONCURRENT_STREAMS = 3
END_STREAM, END_OF_REQUEST = 1, 5
WIDE_WINDOW = 1 << 24
LARGE_BYTES = 130_000
STREAMS, CONNECTIONS, SESSIONS = 120, 30, 600
# Every connection may have so many parallel requests.
FEW_STREAMS = 16
# The node has 64 MiB for connections. Without a limit, these responses take three times as much.
GROWTH_MIB_MAX = 110


def frame(kind: int, flags: int, stream: int, data: bytes) -> bytes:
    return len(data).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + data


def literal(text: str) -> bytes:
    """Encodes an HPACK string of up to 16 kB."""
    if (rest := len(text) - 0x7F) < 0:
        return bytes([len(text)]) + text.encode()
    return bytes([0x7F, 0x80 | rest % 0x80, rest // 0x80]) + text.encode()


async def send_requests(
    cluster: AppCluster, path: str, authorizations: list[str], window: int
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    tls = ssl.create_default_context(cafile=cluster.directory / "ca.pem")
    tls.set_alpn_protocols(["h2"])
    tls.check_hostname = False
    reader, writer = await asyncio.open_connection("127.0.0.1", cluster.port("web"), ssl=tls)
    writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"\0\4" + window.to_bytes(4)))
    writer.write(frame(WINDOW_UPDATE, 0, 0, WIDE_WINDOW.to_bytes(4)))
    for number, authorization in enumerate(authorizations):
        fields = {":method": "GET", ":scheme": "https", ":authority": "127.0.0.1", ":path": path}
        fields["authorization"] = authorization
        block = b"".join(b"\0" + literal(name) + literal(value) for name, value in fields.items())
        writer.write(frame(HEADERS, END_OF_REQUEST, 2 * number + 1, block))
    return reader, writer


async def read_bodies(reader: asyncio.StreamReader, count: int) -> list[bytes]:
    bodies: defaultdict[bytes, bytes] = defaultdict(bytes)
    ended = 0
    while ended < count:
        head = await reader.readexactly(9)
        data = await reader.readexactly(int.from_bytes(head[:3]))
        if head[3] == DATA:
            bodies[head[5:]] += data
        if head[3] in (DATA, HEADERS):
            ended += head[4] & END_STREAM
    return list(bodies.values())


async def console_loads(cluster: AppCluster) -> None:
    """A browser at the address of the greedy user asks for as many files as it may, and another user reads in parallel."""
    reader, writer = await send_requests(cluster, "/console/app.mjs", ["none"] * FEW_STREAMS, WIDE_WINDOW)
    loaded = sum(b"import " in body for body in await read_bodies(reader, FEW_STREAMS))
    writer.close()
    assert loaded == FEW_STREAMS, f"only {loaded} files have arrived"
    reader, writer = await send_requests(cluster, "/v1/topics/medium", [cluster.authorization("bob")] * 6, WIDE_WINDOW)
    bodies = await read_bodies(reader, 6)
    writer.close()
    assert [len(body) for body in bodies] == [30_000] * 6, min(bodies, key=len)[:200]


async def leave_unread(cluster: AppCluster, path: str, authorizations: list[str]) -> asyncio.StreamWriter:
    """Sends GET requests with a window of zero, and waits until they are answered or refused."""
    reader, writer = await send_requests(cluster, path, authorizations, 0)
    received: Counter[int] = Counter()
    while received[HEADERS] + received[RESET] < len(authorizations):
        head = await reader.readexactly(9)
        await reader.readexactly(int.from_bytes(head[:3]))
        received[head[3]] += 1
    return writer


def restart_with_tls(cluster: AppCluster) -> None:
    cluster.restart("n1", web_plain="false")


async def parallel_reads(cluster: AppCluster) -> None:
    """Requests beyond the reads of one session wait, and are not refused."""
    cluster.put("large", b"v" * LARGE_BYTES)
    restart_with_tls(cluster)
    token = [cluster.authorization("ann")] * STREAMS
    connections = [await send_requests(cluster, "/v1/topics/large", token, WIDE_WINDOW) for _ in range(4)]
    for bodies in await asyncio.gather(*(read_bodies(reader, STREAMS) for reader, _ in connections)):
        assert len(shortest := min(bodies, key=len)) >= LARGE_BYTES, shortest
    for _, writer in connections:
        writer.close()


async def unread_responses(cluster: AppCluster) -> None:
    cluster.put("medium", b"v" * 30_000)
    restart_with_tls(cluster)
    before = cluster.take_peak_mib()
    token = [cluster.authorization("greedy")] * STREAMS
    held = await asyncio.gather(*(leave_unread(cluster, "/v1/topics/medium", token) for _ in range(CONNECTIONS)))
    # Each user name gets a session of its own, although the token decides the principal.
    logins = (f"{number}:{cluster.secret('greedy')}".encode() for number in range(SESSIONS))
    names = [f"Basic {base64.b64encode(login).decode()}" for login in logins]
    held += [await leave_unread(cluster, "/v1/topics/none", names[at : at + 30]) for at in range(0, SESSIONS, 30)]
    growth = cluster.take_peak_mib() - before
    assert growth < GROWTH_MIB_MAX and cluster.refusals("http_bytes") > 0, f"the node has grown by {growth:.0f} MiB"
    await console_loads(cluster)
    crowd = [[cluster.authorization(name)] * STREAMS for name in cluster.users(100)]
    held += await asyncio.gather(*(leave_unread(cluster, "/v1/topics/medium", tokens) for tokens in crowd))
    for name in ("ann", "backend", "admin"):
        client = await Mqtt(cluster, name).log_in()
        await client.publish(name, b"served")
        client.close()
    for writer in held:
        writer.close()


async def announced_streams(reader: asyncio.StreamReader) -> int:
    head = await reader.readexactly(9)
    settings = await reader.readexactly(int.from_bytes(head[:3]))
    values = {settings[at + 1]: settings[at + 2 : at + 6] for at in range(0, len(settings), 6)}
    return int.from_bytes(values[MAX_CONCURRENT_STREAMS])


async def idle_connections(cluster: AppCluster) -> None:
    """A connection keeps memory for as many requests as it has once had in parallel, so only some may have many."""
    restart_with_tls(cluster)
    held, limits = [], []
    for _ in range(120):
        reader, writer = await send_requests(cluster, "", [], WIDE_WINDOW)
        held.append(writer)
        limits.append(await announced_streams(reader))
    assert Counter(limits) == {128: 96, FEW_STREAMS: 24}, Counter(limits)
    for writer in held:
        writer.close()
        await writer.wait_closed()
    reader, writer = await send_requests(cluster, "", [], WIDE_WINDOW)
    assert await announced_streams(reader) == 128
    writer.close()


CHECKS: Checks = {
    "unread_responses": (unread_responses, SMALL_NODE),
    "parallel_reads": (parallel_reads, {}),
    "idle_connections": (idle_connections, SMALL_NODE),
}
