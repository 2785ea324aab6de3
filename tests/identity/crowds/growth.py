"""The connections of end users have borrowed the memory of an empty state, and then the state grows."""

import asyncio
import os
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from itertools import repeat

from crowds.clients import Http, Mqtt, Refused
from crowds.nodes import MIB, AppCluster, Checks
from crowds.shares import others_work
from testkit import mqtt_packets as p

# End users may take 82 MiB beside an empty state, and keep at most 69 MiB beside this one.
SETTINGS = {"limits_memory_bytes": "346MiB"}
LOGINS = 32
STATE_MIB = 30
KEPT_MIB = 69
CONNECTION_BYTES = 24 * 1024


def grow(cluster: AppCluster, connections: int) -> None:
    """Fills the state, and waits until the node has closed the sockets that no longer fit."""
    excess = connections - KEPT_MIB * MIB // CONNECTION_BYTES
    assert excess > 50, f"only {connections} connections were admitted"
    files = f"/proc/{cluster.running['n1'].pid}/fd"
    before, refusals = len(os.listdir(files)), cluster.refusals("connection_memory")
    for number in range(STATE_MIB):
        cluster.put(f"filler/{number}", b"v" * MIB)
    cluster.until(lambda: len(os.listdir(files)) <= before - excess)
    assert cluster.refusals("connection_memory") >= refusals + excess, "the closed connections were not counted"


async def idle_http(cluster: AppCluster) -> None:
    held: list[Http] = []

    async def take_all() -> None:
        while True:
            held.append(client := Http(cluster, "greedy"))
            status, _ = await client.request("GET /v1/topics/none")
            if status != 404:
                return

    await asyncio.gather(*(take_all() for _ in range(LOGINS)))
    grow(cluster, len(held) - LOGINS)
    await others_work(cluster, "ann")
    for client in held:
        client.close()


async def fill_connections(cluster: AppCluster, names: Iterable[str], node: str = "n1") -> list[Mqtt]:
    held: list[Mqtt] = []
    unused = iter(names)

    async def take_all() -> None:
        with suppress(Refused):
            for name in unused:
                held.append(await Mqtt(cluster, name, node).log_in())

    await asyncio.gather(*(take_all() for _ in range(LOGINS)))
    return held


async def assert_connected(clients: list[Mqtt]) -> None:
    for client in clients:
        await client.link.send(p.PING)
        assert (await client.next_packet()).kind == p.PINGRESP, f"{client.name} was disconnected"


async def growing_streams(users: int, topics: int, cluster: AppCluster) -> None:
    """Ordinary event streams gain many topics at once beside a user with all the memory, and nobody loses by it."""
    streams = [Http(cluster, name) for name in cluster.users(users)]
    for stream in streams:
        await stream.subscribe("chat")
    for number in range(topics):
        cluster.put(f"drafts/{number:0800}", b"hello")
    held = await fill_connections(cluster, repeat("greedy"))
    cluster.run("views", "put", "burst", "map ?drafts// to chat/<path(1)>")
    await asyncio.sleep(1.5)
    await others_work(cluster, "bob")
    for _ in range(topics):
        for stream in streams:
            assert await stream.receive() == b"hello"
    await asyncio.sleep(2)
    await others_work(cluster, "ann")
    await assert_connected(held)
    for client in held + streams:
        client.close()


async def growing_state(cluster: AppCluster) -> None:
    held = await fill_connections(cluster, repeat("greedy"))
    small = [await Mqtt(cluster, name).log_in() for name in [*cluster.users(20), "backend"]]
    grow(cluster, len(held))
    (ending,) = await asyncio.gather(held[-1].receive(), return_exceptions=True)
    assert isinstance(ending, Refused) and "limit connection_memory" in ending.text, ending
    for client in [held[0], *small]:
        await client.publish(client.name, b"still connected")
    await others_work(cluster, "ann")
    for client in held + small:
        client.close()


def fill_state(cluster: AppCluster, node: str) -> None:
    paths = (f"/v1/topics/filler/{number}" for number in range(200))
    statuses = (cluster.request("greedy", "PUT", path, b"v" * MIB, node)[0] for path in paths)
    assert next(status for status in statuses if status != 201) == 507


async def ordinary_users(cluster: AppCluster) -> None:
    """One user fills the state through another node than the one that ordinary users have filled with connections."""
    planned = cluster.metric("state_limit_bytes")
    held = await fill_connections(cluster, cluster.users(400) * 20)
    await asyncio.sleep(3)
    fill_state(cluster, "n2")
    await asyncio.sleep(3)
    await assert_connected(held)
    assert cluster.metric("state_limit_bytes", "n2") < planned * 0.7
    cluster.put("backend/new", b"v" * 100_000, "n2")
    for client in held:
        client.close()
    await asyncio.to_thread(cluster.until, lambda: cluster.metric("state_limit_bytes", "n2") == planned)


async def full_replica(cluster: AppCluster) -> None:
    """Ordinary users fill a replica with connections, and keep them when one user fills the state."""
    cluster.create_node("n2")
    cluster.variables["n2"] = dict(cluster.variables["n1"])
    cluster.configure(
        "n2", mqtt_tls_listen=cluster.address("mqtt_tls", "n2"), cluster_expect="3", cluster_role="replica"
    )
    cluster.start("n2")
    cluster.ready("n2")
    held = await fill_connections(cluster, cluster.users(400) * 20, "n2")
    assert len(held) > 2500, len(held)
    fill_state(cluster, "n1")
    await asyncio.sleep(3)
    await assert_connected(held)
    assert cluster.take_peak_mib("n2") < 400
    for client in held:
        client.close()


async def lowered_limit(cluster: AppCluster) -> None:
    """Neither a restart nor a restore keeps a limit that connections have lowered."""
    planned = cluster.metric("state_limit_bytes")
    held = await fill_connections(cluster, cluster.users(400) * 20)
    cluster.until(lambda: cluster.metric("state_limit_bytes") < planned * 0.7)
    cluster.run("backup", "state.backup")
    for restores in (False, True):
        cluster.kill()
        if restores:
            cluster.restore("state.backup")
        cluster.start()
        cluster.ready()
        cluster.until(lambda: cluster.metric("state_limit_bytes") == planned)
    for client in held:
        client.close()


CHECKS: Checks = {
    "growing_streams": (partial(growing_streams, 50, 600), SETTINGS),
    "many_growing_streams": (partial(growing_streams, 250, 240), SETTINGS),
    "lowered_limit": (lowered_limit, {"limits_memory_bytes": "400MiB"}),
    "full_replica": (full_replica, {"limits_memory_bytes": "400MiB"}),
    "growing_state": (growing_state, SETTINGS),
    "idle_http": (idle_http, SETTINGS),
    "ordinary_users": (ordinary_users, {"limits_memory_bytes": "400MiB", "cluster_expect": "3"}),
}
