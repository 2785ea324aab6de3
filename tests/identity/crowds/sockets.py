"""Crowds fill the kernel's buffers of their TCP connections, which the node has to keep within its memory."""

import asyncio
import os
import socket
from contextlib import suppress

from crowds.clients import Http, Mqtt
from crowds.nodes import MIB, AppCluster, Checks
from crowds.socket_queues import peak_mib_with_sockets
from testkit import mqtt_packets as p

MEMORY_MIB = 256
SETTINGS = {"limits_memory_bytes": f"{MEMORY_MIB}MiB", "limits_state_bytes": "32MiB", "limits_journal_bytes": "16MiB"}
UPLOADERS, SUBSCRIBERS, STRANGERS, ADDRESSES = 2700, 2400, 2400, 16
# This exceeds the default receive buffer.
UNFINISHED_BYTES = 160_000
# A waiting request keeps its headers in the memory of the node.
COOKIE = "Cookie: other=" + "c" * 12_000


async def logged_in(clients: list[Mqtt]) -> list[Mqtt]:
    for first in range(0, len(clients), 50):
        await asyncio.gather(*(client.log_in() for client in clients[first : first + 50]))
    return clients


def with_default_socket(client: Mqtt) -> Mqtt:
    """The defaults of loopback allow much larger segments than a network does."""
    client.link.socket.close()
    client.link.socket = socket.socket()
    client.link.socket.setblocking(False)
    return client


def upload_beginning(cluster: AppCluster, authorization: str, length: int, *headers: str) -> bytes:
    host = f"Host: 127.0.0.1:{cluster.port('web')}"
    lines = ["PUT /v1/topics/crowd HTTP/1.1", host, f"Authorization: {authorization}", f"Content-Length: {length}"]
    return "\r\n".join([*lines, *headers, "", ""]).encode() + b"v" * UNFINISHED_BYTES


def fill_state(cluster: AppCluster) -> None:
    """The sockets of all admitted clients would fit beside an empty state."""
    for number in range(18):
        cluster.put(f"ballast/{number}", os.urandom(MIB // 2).hex().encode())


async def fill(cluster: AppCluster, names: list[str]) -> list[Http]:
    """The clients begin large uploads, and never finish them. As many MQTT clients as a node admits would fit."""
    held = [Http(cluster, name) for name in names]
    for client in held:
        await client.link.connect(cluster.port("web"))
        client.link.socket.send(upload_beginning(cluster, cluster.authorization(client.name), MIB, COOKIE))
        await asyncio.sleep(0.001)
    return held


async def reasons(clients: list[Http]) -> list[str]:
    """Returns the explanations that have arrived, and an empty one for each client that still waits."""

    async def reason(client: Http) -> str:
        try:
            return (await asyncio.wait_for(client.link.through(b"}"), 1)).decode()
        except OSError as error:
            return "" if isinstance(error, TimeoutError) else "reset"

    return await asyncio.gather(*map(reason, clients))


async def overflow(cluster: AppCluster, names: list[str]) -> list[Http]:
    """Returns the crowd while it holds all that it can."""
    before = cluster.refusals("socket_bytes")
    # The kernel can drop the pages of the program's file, which take 70 MiB in a debug build.
    with peak_mib_with_sockets(cluster, "n1", "RssAnon") as peak:
        held = await fill(cluster, names)
        told = await reasons(held)
    assert peak.result() < MEMORY_MIB, f"the node and its sockets have used {peak.result():.0f} MiB"
    assert any("limit socket_bytes" in reason for reason in told), set(told)
    assert cluster.refusals("socket_bytes") > before, "the disconnections were not counted"
    assert "Q-316" in cluster.log(), "the disconnections were not logged"
    assert told.count("") > len(held) / 4, "too many were disconnected"
    return held


async def stalled_subscribers(cluster: AppCluster) -> None:
    """The node holds its output back, so nobody is disconnected."""
    clients = [with_default_socket(Mqtt(cluster, "backend")) for _ in range(SUBSCRIBERS)]
    await asyncio.gather(*(client.subscribe("firmware") for client in await logged_in(clients)))
    value = os.urandom(100_000).hex().encode()
    with peak_mib_with_sockets(cluster, "n1", "RssAnon") as peak:
        cluster.put("firmware", value)
        await asyncio.sleep(7)
        for client in clients:
            assert await client.receive() == value
            client.close()
    assert peak.result() < MEMORY_MIB, f"the node and its sockets have used {peak.result():.0f} MiB"
    assert cluster.refusals("socket_bytes") == 0


async def unfinished_logins(cluster: AppCluster) -> None:
    """The node reads these packets before it knows anybody to charge for them."""
    packet, held = p.connect("x", user="u", password="p" * 60_000, will=p.will("w", bytes(65_000)))[:-1], []
    user = await Mqtt(cluster, "ann").log_in()
    with peak_mib_with_sockets(cluster, "n1", "RssAnon") as peak:
        for number in range(STRANGERS):
            source = (f"127.0.1.{1 + number % ADDRESSES}", 0)
            held.append(socket.create_connection(("127.0.0.1", cluster.port("mqtt")), None, source))
            with suppress(OSError):
                held[-1].send(packet, socket.MSG_DONTWAIT)
            await asyncio.sleep(0.001)
        await user.publish("before", b"still connected")
        await (await Mqtt(cluster, "bob").log_in()).publish("after", bytes(MIB))
        await asyncio.sleep(1)
    for stranger in held:
        stranger.close()
    assert peak.result() < MEMORY_MIB, f"the node and its sockets have used {peak.result():.0f} MiB"


CHECKS: Checks = {
    "stalled_subscribers": (stalled_subscribers, SETTINGS),
    "unfinished_logins": (unfinished_logins, SETTINGS),
}
