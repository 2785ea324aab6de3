"""One end user and then a hundred take all that they can of each resource that a node shares."""

import asyncio
import json
import re
import time
from functools import partial
from pathlib import Path

from crowds import sockets
from crowds.clients import QUOTA_EXCEEDED, Http, Mqtt, Refused, WebSocket
from crowds.nodes import MIB, AppCluster, Checks
from testkit import mqtt_packets as p

ROOT = Path(__file__).resolve().parents[3]
TABLE = ROOT / "docs/reference/limits.md"
# Each user may always have one connection, so the reserve of a much lower limit cannot serve a hundred users.
CONNECTIONS = 2000
FILES = 3000
# All limits on connections must refuse before this number.
CONNECTIONS_MAX = 3500
ANSWER_TIMEOUT_S = 20
WIDE_TOPICS, WIDE_GROWTH_MIB_MAX = 1000, 50


def assert_table_is_covered() -> None:
    rows = [line.split("|") for line in TABLE.read_text().splitlines() if "| node, shared |" in line]
    names = {row[-2].strip(" `") for row in rows}
    # A unit test fills the pools that a node empties faster than these clients can fill them.
    for source in (ROOT / "src").rglob("*.rs"):
        names -= set(re.findall(r"fn (\w+)_are_shared\(", source.read_text()))
    assert names <= CHECKS.keys(), f"no check fills {names - CHECKS.keys()}"


def fresh(name: str, client: str) -> str:
    """A full node may leave an end user one connection, and may see the next one before the end of the previous one."""
    return name if name in ("backend", "admin") else f"{name}-{client}"


async def round_trip(cluster: AppCluster, user: str, size: int = 100) -> None:
    for protocol in (Mqtt, WebSocket):
        name = fresh(user, protocol.__name__)
        path, value = f"{name}/{time.monotonic_ns()}", b"v" * size
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            client = await protocol(cluster, name).log_in()
            await client.subscribe(path)
            await client.publish(path, value)
            assert await client.receive() == value
        client.close()


async def others_work(cluster: AppCluster, newcomer: str) -> None:
    for name in (newcomer, "backend", "admin"):
        await round_trip(cluster, name)
        profile = cluster.as_user(fresh(name, "native"))
        cluster.run("topics", "set", profile, f"{name}/native", newcomer, "--add=string")


async def connections(limit: str, cluster: AppCluster) -> None:
    held: list[Mqtt] = []

    async def take_all(name: str) -> None:
        try:
            while len(held) < CONNECTIONS_MAX:
                held.append(await asyncio.wait_for(Mqtt(cluster, name).log_in(), ANSWER_TIMEOUT_S))
        except Refused as refusal:
            assert refusal.code == QUOTA_EXCEEDED and f"limit {limit}" in refusal.text, refusal
        else:
            raise AssertionError(f"nothing was refused at {len(held)} connections")

    for newcomer, crowd in (("ann", ["greedy"] * 32), ("bob", cluster.users(100))):
        before = cluster.refusals(limit)
        await asyncio.gather(*map(take_all, crowd))
        assert len(held) >= CONNECTIONS, f"only {len(held)} connections were admitted"
        assert cluster.refusals(limit) >= before + len(crowd), "the refusals were not counted"
        await others_work(cluster, newcomer)
    await held[0].publish("oldest", b"still connected")
    for client in held:
        client.close()


def restart_with_few_files(cluster: AppCluster) -> None:
    cluster.restart("n1", launcher=["prlimit", f"--nofile={FILES}"])


async def open_files(cluster: AppCluster) -> None:
    restart_with_few_files(cluster)
    await connections("open_files", cluster)
    assert "Too many open files" not in cluster.log()


async def buffers(cluster: AppCluster) -> None:
    """The crowd begins large uploads and never finishes them."""
    beginning = p.publish("stalled", bytes(MIB), qos=1)[:20_000]
    for newcomer, crowd in (("ann", ["greedy"] * 100), ("bob", cluster.users(100) * 2)):
        before = cluster.refusals("buffer_bytes")
        held = await asyncio.gather(*(Mqtt(cluster, name).log_in() for name in crowd))
        await asyncio.gather(*(client.link.send(beginning) for client in held))
        cluster.until(lambda: cluster.metric("transfers_waiting") > 0)
        await others_work(cluster, newcomer)
        for name in ("backend", "admin"):
            await round_trip(cluster, name, MIB)
        assert cluster.metric("transfers_waiting") > 0, "the others were served only after the crowd"
        # The gauge is up to a second old, and can include the last upload and the 4 MiB of the newest end user.
        assert cluster.metric("buffer_bytes") <= cluster.metric("buffer_limit_bytes") + 4 * MIB
        cluster.until(lambda: cluster.metric("buffer_bytes") <= cluster.metric("buffer_limit_bytes"))

        endings = [asyncio.create_task(client.read()) for client in held]
        ended, pending = await asyncio.wait(endings, return_when=asyncio.FIRST_COMPLETED)
        for ending in pending:
            ending.cancel()
        await asyncio.gather(*endings, return_exceptions=True)
        for refusal in (ending.exception() for ending in ended):
            assert isinstance(refusal, Refused) and "limit buffer_bytes" in refusal.text, repr(refusal)
        assert cluster.refusals("buffer_bytes") > before, "the disconnections were not counted"
        cluster.until(lambda: "Q-317" in cluster.log())
        for client in held:
            client.close()
        cluster.until(lambda: cluster.metric("buffer_bytes") == cluster.metric("transfers_waiting") == 0)


async def stalled_uploads(cluster: AppCluster) -> None:
    """A new user's large upload does not wait until each user of the crowd has had a turn."""
    beginning = p.publish("stalled", bytes(MIB), qos=1)[:20_000]
    held = await asyncio.gather(*(Mqtt(cluster, name).log_in() for name in cluster.users(100) * 3))
    await asyncio.gather(*(client.link.send(beginning) for client in held))
    cluster.until(lambda: cluster.metric("transfers_waiting") > 200)
    for protocol in (Mqtt, WebSocket, Http):
        client = await protocol(cluster, f"new-{protocol.__name__}").log_in()
        await client.publish(client.name, b"v" * 500_000)
        client.close()
    ended = cluster.refusals("buffer_bytes")
    assert ended < 60, f"three uploads have waited for {ended:.0f} stalled ones"
    for client in held:
        client.close()


async def socket_buffers(cluster: AppCluster) -> None:
    sockets.fill_state(cluster)
    for newcomer, users in (("ann", ["greedy"]), ("bob", cluster.users(100))):
        held = await sockets.overflow(cluster, users * (sockets.UPLOADERS // len(users)))
        await others_work(cluster, newcomer)
        for name in ("backend", "admin"):
            await round_trip(cluster, name, MIB)
        usage = list(map(json.loads, cluster.run("sessions", "usage", "--json").splitlines()))
        assert any(row["resource"] == "socket_bytes" for row in usage), usage
        for client in held:
            client.close()
        cluster.until(lambda: cluster.metric("socket_bytes") == cluster.metric("transfers_waiting") == 0)


async def streamed_topics(cluster: AppCluster) -> None:
    """The paths that these event streams receive would not fit into the memory of the node."""
    lines = (json.dumps({"path": f"wide/{number:01000}", "value": "v"}) for number in range(WIDE_TOPICS))
    cluster.request("backend", "POST", "/v1/updates", "\n".join(lines).encode(), content_type="application/x-ndjson")
    before = cluster.take_peak_mib()
    held = [Http(cluster, name) for name in ["greedy"] * 100 + cluster.users(100)]
    for client in held:
        await client.subscribe("wide")
        for _ in range(WIDE_TOPICS):
            assert await client.receive() == b"v"
    growth = cluster.take_peak_mib() - before
    assert growth < WIDE_GROWTH_MIB_MAX, f"the node has grown by {growth:.0f} MiB"
    await others_work(cluster, "ann")
    for client in held:
        client.close()


# This leaves the least memory for connections and buffers, but enough for their sessions.
SMALL_NODE = {"limits_memory_bytes": "160MiB", "limits_state_bytes": "64MiB"}
CHECKS: Checks = {
    "connections": (partial(connections, "connections"), {"limits_connections": str(CONNECTIONS)}),
    "connection_memory": (partial(connections, "connection_memory"), SMALL_NODE),
    "open_files": (open_files, {}),
    "buffer_bytes": (buffers, SMALL_NODE),
    "stalled_uploads": (stalled_uploads, SMALL_NODE),
    "socket_bytes": (socket_buffers, sockets.SETTINGS),
    "streamed_topics": (streamed_topics, SMALL_NODE),
}
