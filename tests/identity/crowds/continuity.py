"""The limits of roles and the safeguards outlast a leader, a restore and a change of principal."""

from functools import partial
from typing import Any

from crowds.clients import WebSocket
from crowds.nodes import AppCluster, Checks
from crowds.rules import TOO_MANY_SESSIONS, assert_refused

PERMISSION_DENIED = 401
RECONNECT_TIMEOUT_MS = 120_000
RULES = """
limit each identity with role "USER" to 2 connections 3 sessions
isolate path "closed"
"""


def restrict(cluster: AppCluster) -> None:
    cluster.apply(RULES)


async def lasting(cluster: AppCluster, name: str, node: str, **hello: Any) -> WebSocket:
    return await WebSocket(cluster, name, node).log_in(reconnect_timeout_ms=RECONNECT_TIMEOUT_MS, **hello)


async def resumed(client: WebSocket, node: str) -> WebSocket:
    resume = {key: client.welcome[key] for key in ("session", "secret", "lineage")}
    successor = await lasting(client.cluster, client.name, node, resume=resume)
    assert successor.welcome["session"] == resume["session"]
    await successor.publish(client.name, b"resumed")
    return successor


async def reach_limits(cluster: AppCluster, name: str, node: str, other: str) -> list[WebSocket]:
    held = [await lasting(cluster, name, node) for _ in range(2)]
    await assert_refused(lasting(cluster, name, node), TOO_MANY_SESSIONS, "role_connections")
    held.append(await lasting(cluster, name, other))
    await assert_refused(lasting(cluster, name, other), TOO_MANY_SESSIONS, "role_sessions")
    return held


async def assert_safeguards(cluster: AppCluster, node: str) -> None:
    status, answer = cluster.request("backend", "POST", "/v1/tickets", b"{}", node, "application/json")
    assert status in (400, 403) and b"user" in answer, (status, answer)

    user = await WebSocket(cluster, "cy", node).log_in()
    lock = {"name": "writer:cy", "scope": "session", "wait": False}
    await assert_refused(user.command({"acquire_lock": lock}), PERMISSION_DENIED)

    async def add_policy(branch: str) -> None:
        policy = {"REMOVAL": f'when no updates for 1h remove "?{branch}//"'}
        await user.command(
            {"add_topic": {"path": f"cy/{branch}", "specification": {"type": "string", "properties": policy}}}
        )

    await add_policy("open")
    await assert_refused(add_policy("closed"), PERMISSION_DENIED)

    backend = await lasting(cluster, "backend", node)
    assert cluster.sessions('$Principal is "backend"')
    cluster.apply('remove principal "backend"')
    cluster.until(lambda: not cluster.sessions('$Principal is "backend"'))
    backend.close()


async def leader_kill(cluster: AppCluster) -> None:
    restrict(cluster)
    leader, _ = cluster.leadership()
    first, second = cluster.others(leader)
    *orphans, survivor = await reach_limits(cluster, "ann", leader, second)
    cluster.kill(leader)
    await survivor.publish("ann", b"a new leader has answered")
    cluster.ready(first)

    await assert_refused(lasting(cluster, "ann", first), TOO_MANY_SESSIONS, "role_sessions")
    moved = [await resumed(client, first) for client in orphans]
    # The earlier connection is still open, so this session resumes at both limits.
    await resumed(moved[0], first)
    await assert_refused(lasting(cluster, "ann", second), TOO_MANY_SESSIONS, "role_sessions")
    await reach_limits(cluster, "bob", first, second)
    await assert_safeguards(cluster, first)


async def restore(cluster: AppCluster) -> None:
    restrict(cluster)
    held = await reach_limits(cluster, "ann", "n1", "n2")
    cluster.run("backup", "state.backup")
    cluster.restore("state.backup")
    for client in held:
        client.close()
    cluster.start()
    cluster.ready()

    # A restore ends all sessions, so those in the backup must not count any more.
    await reach_limits(cluster, "ann", "n1", "n2")
    await assert_safeguards(cluster, "n3")


async def reauthentication(part: str, cluster: AppCluster) -> None:
    cluster.apply(f'limit each identity with role "USER" to 2 {part}')
    ann, changing, refused = [await WebSocket(cluster, name).log_in() for name in ("ann", "bob", "bob")]
    await changing.reauthenticate("ann")
    await assert_refused(refused.reauthenticate("ann"), TOO_MANY_SESSIONS, f"role_{part}")
    await assert_refused(WebSocket(cluster, "ann").log_in(), TOO_MANY_SESSIONS, f"role_{part}")
    assert len(cluster.sessions('$Principal is "app:ann"')) == 2

    # Renewing a token takes no further place, so it must work at the limit.
    await ann.reauthenticate("ann")
    # Only the successful change has freed a place of the former principal.
    newcomer = await WebSocket(cluster, "bob").log_in()
    await assert_refused(WebSocket(cluster, "bob").log_in(), TOO_MANY_SESSIONS, f"role_{part}")
    for client in (ann, changing, refused, newcomer):
        await client.publish("greeting", b"hello")


CHECKS: Checks = {
    "leader_kill": (leader_kill, {"cluster_expect": "3"}),
    "restore": (restore, {"cluster_expect": "3"}),
    "reauthentication_connections": (partial(reauthentication, "connections"), {}),
    "reauthentication_sessions": (partial(reauthentication, "sessions"), {}),
}
