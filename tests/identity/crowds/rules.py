"""The rules and commands with which an administrator limits and watches end users."""

import json
import signal
import subprocess
import time
from collections.abc import Awaitable
from contextlib import ExitStack, closing
from http.client import HTTPConnection

from crowds.clients import QUOTA_EXCEEDED, TAKEN_OVER, Mqtt, Refused, WebSocket
from crowds.nodes import AppCluster, Checks

TOO_MANY_SESSIONS = 508
ADMINISTRATIVE_ACTION = 0x98
RATE = 5
CONNECTIONS = 30


async def assert_refused(attempt: Awaitable[object], code: int, text: str = "") -> None:
    try:
        await attempt
    except Refused as refusal:
        assert refusal.code == code and text in refusal.text, refusal
    else:
        raise AssertionError("the client was not refused")


async def role_connections(cluster: AppCluster) -> None:
    cluster.apply('limit each identity with role "USER" to 2 connections')
    phone, laptop = [await Mqtt(cluster, "ann").log_in(device) for device in ("phone", "laptop")]
    await assert_refused(Mqtt(cluster, "ann").log_in("tablet"), QUOTA_EXCEEDED, "role_connections")
    await assert_refused(WebSocket(cluster, "ann").log_in(), TOO_MANY_SESSIONS, "role_connections")
    assert cluster.refusals("role_connections") == 2

    successor = await Mqtt(cluster, "ann").log_in("phone")
    await assert_refused(phone.read(), TAKEN_OVER)
    other = await Mqtt(cluster, "bob").log_in("tablet")
    # Neither the takeover nor the identifier of another user makes room for a third connection.
    await assert_refused(Mqtt(cluster, "ann").log_in("tablet"), QUOTA_EXCEEDED, "role_connections")
    for client in (successor, laptop, other):
        await client.publish("greeting", b"hello")

    cluster.apply('remove limit for role "USER"')
    await Mqtt(cluster, "ann").log_in("tablet")


async def unlimited_writes(cluster: AppCluster) -> None:
    async def writing_s(name: str, count: int) -> float:
        client, start = await Mqtt(cluster, name).log_in(), time.monotonic()
        for number in range(count):
            await client.publish(name, str(number).encode())
        return time.monotonic() - start

    cluster.apply('limit each identity with role "BACKEND" to unlimited writes per second')
    assert await writing_s("backend", 20 * RATE) < 10
    # A burst fits only if each message counts once.
    await writing_s("bob", RATE)
    assert cluster.metric("publish_rate_limited_total") == 0
    assert await writing_s("ann", 3 * RATE) > 1.5
    assert cluster.metric("publish_rate_limited_total") > 0


async def tickets_need_user(cluster: AppCluster) -> None:
    def ticket(body: bytes) -> tuple[int, bytes]:
        return cluster.request("backend", "POST", "/v1/tickets", body, content_type="application/json")

    for body in (b"", b"{}"):
        status, answer = ticket(body)
        assert status in (400, 403) and b"user" in answer, (status, answer)
    assert json.loads(ticket(b'{"user":"ann","roles":["USER"]}')[1])["principal"] == "backend:ann"

    cluster.apply('set "SENIOR" includes ["BACKEND"]\nassign roles "backend" ["SENIOR"]')
    status, answer = ticket(b"{}")
    assert status == 403 and b"name a user" in answer, (status, answer)


async def imported_policies(cluster: AppCluster) -> None:
    def line(path: str, policy: str) -> str:
        return json.dumps({"path": path, "value": 1, "properties": {"REMOVAL": f"when no updates for 1h{policy}"}})

    def post(query: str) -> list[bool]:
        body = "\n".join([line("bomb", ' remove "?prices//"'), line("note", "")]).encode()
        status, answer = cluster.request("admin", "POST", f"/v1/updates{query}", body)
        assert status == 200, answer
        return ["error" not in json.loads(result) for result in answer.splitlines()]

    assert post("") == [False, True]
    assert [cluster.request("admin", "GET", f"/v1/topics/{path}")[0] for path in ("bomb", "note")] == [404, 200]
    assert post("?trust_policies=true") == [True, True]


async def removed_principal(cluster: AppCluster) -> None:
    device = await Mqtt(cluster, "backend").log_in()
    cluster.apply('remove principal "backend"')
    await assert_refused(device.read(), ADMINISTRATIVE_ACTION)
    # Without a session, the name is probably misspelt.
    assert cluster.attempt("security", "revoke", "backend").returncode == 1


async def warnings(cluster: AppCluster) -> None:
    cluster.apply("enable safeguard TICKETS_NEED_USER")
    assert "safeguard" not in cluster.run("security", "show")
    refused = cluster.attempt("security", "apply", "-", stdin="disable safeguard TICKETS_NEED_USER")
    assert refused.returncode != 0 and "cannot be disabled" in refused.stderr, refused

    # The subject `backend:ann` of the only issuer would get the branch of the ticket user `ann`.
    for placeholder, warns in (("$Subject", True), ("$Principal", False)):
        script = f'set "USER" template "users/{{{placeholder}}}" permissions [READ_TOPIC]'
        done = cluster.attempt("security", "check", "-", stdin=script)
        assert ("to separate them" in done.stderr) == warns, done.stderr


async def usage(cluster: AppCluster) -> None:
    held = [await Mqtt(cluster, f"user{count}").log_in() for count in range(2, 8) for _ in range(count)]
    rows = [json.loads(line) for line in cluster.run("sessions", "usage", "--json").splitlines()]
    listed = [(row["principal"], row["used"], row["total"]) for row in rows if row["resource"] == "connections"]
    # The total includes the command's own connection.
    assert listed == [(f"app:user{count}", count, len(held) + 1) for count in range(7, 2, -1)], rows
    refused = cluster.attempt("sessions", "usage", cluster.as_user("ann"))
    assert refused.returncode != 0 and "VIEW_SESSION" in refused.stderr, refused


async def http_connections(cluster: AppCluster) -> None:
    """A connection counts once, and also after its event stream has ended."""
    with ExitStack() as kept:
        for number in range(2 * CONNECTIONS):
            web = kept.enter_context(closing(HTTPConnection("127.0.0.1", cluster.port("web"), timeout=60)))
            web.request("HEAD", "/v1/events?select=a", headers={"Authorization": cluster.authorization("ann")})
            assert web.getresponse().status == 200
            assert number >= CONNECTIONS - 5 or cluster.refusals("connections") == 0
        assert cluster.refusals("connections") >= CONNECTIONS
        await Mqtt(cluster, "bob").log_in()
        cluster.run("security", "revoke", "app:ann")


async def role_http_connections(cluster: AppCluster) -> None:
    """An operator can limit, find and remove a user who holds HTTP connections."""

    def status(web: HTTPConnection, name: str) -> tuple[int, bytes]:
        web.request("GET", "/v1/topics/missing", headers={"Authorization": cluster.authorization(name)})
        response = web.getresponse()
        return response.status, response.read()

    cluster.apply('limit each identity with role "USER" to 2 connections')
    with ExitStack() as kept:
        port = cluster.port("web")
        held = [kept.enter_context(closing(HTTPConnection("127.0.0.1", port, timeout=60))) for _ in range(20)]
        assert {status(web, "ann")[0] for web in held[:18]} == {404}
        code, text = status(held[18], "ann")
        assert code == 503 and b"limit role_connections" in text, text
        assert status(held[19], "bob")[0] == 404
        rows = map(json.loads, cluster.run("sessions", "usage", "--json").splitlines())
        assert next(row["principal"] for row in rows if row["resource"] == "connection_memory") == "app:ann"
        cluster.run("security", "revoke", "app:ann")
        for web in held[:18]:
            assert status(web, "ann")[0] in (401, 429) and web.sock is None, "the connection has stayed open"
        assert status(held[19], "bob")[0] == 404 and held[19].sock is not None


async def taken_lock(cluster: AppCluster) -> None:
    """The program would end by itself long before the next regular renewal of its lease."""
    holder = [cluster.program, "locks", cluster.as_user("backend"), "run", "writer:a", "--reconnect-timeout", "3600"]
    holder += ["--", "sh", "-c", "echo started; exec sleep 30"]
    with subprocess.Popen(holder, cwd=cluster.directory, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"started\n", process.stderr.read()
        cluster.run("sessions", "close", "--filter", '$Principal is "backend"')
        assert process.wait() == 128 + signal.SIGTERM


CHECKS: Checks = {
    "http_connections": (http_connections, {"limits_connections": str(CONNECTIONS)}),
    "role_http_connections": (role_http_connections, {}),
    "taken_lock": (taken_lock, {}),
    "role_connections": (role_connections, {}),
    "unlimited_writes": (unlimited_writes, {"limits_publish_rate_max": str(RATE)}),
    "tickets_need_user": (tickets_need_user, {}),
    "imported_policies": (imported_policies, {}),
    "removed_principal": (removed_principal, {}),
    "warnings": (warnings, {}),
    "usage": (usage, {}),
}
