"""Crowds fill the kernel's buffers of their TCP connections, which the node has to keep within its memory."""

import asyncio
import socket
from contextlib import suppress

import mqtt_packets as p

from crowds.clients import Mqtt, Refused
from crowds.nodes import MIB, Cluster
from crowds.socket_queues import peak_mib_with_sockets

MEMORY_MIB = 256
SETTINGS = {"limits_memory_bytes": f"{MEMORY_MIB}MiB", "limits_state_bytes": "32MiB", "limits_journal_bytes": "16MiB"}
UPLOADERS = 2400
# This exceeds the default receive buffer.
UNFINISHED_BYTES = 160_000


async def fill(cluster: Cluster, names: list[str]) -> list[Mqtt]:
    """The clients begin large uploads, and never finish them."""
    held = [Mqtt(cluster, name) for name in names]
    for first in range(0, len(held), 50):
        await asyncio.gather(*(client.log_in() for client in held[first : first + 50]))
    beginning = p.publish("stalled", bytes(MIB), qos=1)[:UNFINISHED_BYTES]
    for client in held:
        client.link.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, UNFINISHED_BYTES)
        client.link.socket.send(beginning)
        await asyncio.sleep(0.001)
    return held


async def reasons(clients: list[Mqtt]) -> list[str]:
    """Returns the explanations that have arrived."""

    async def reason(client: Mqtt) -> str:
        with suppress(OSError):
            try:
                await asyncio.wait_for(client.read(), 1)
            except Refused as refusal:
                return refusal.text
        return ""

    return await asyncio.gather(*map(reason, clients))


async def overflow(cluster: Cluster, names: list[str]) -> list[Mqtt]:
    """Returns the crowd while it holds all that it can."""
    before = cluster.refusals("socket_bytes")
    # The kernel can drop the pages of the program's file, which take 70 MiB in a debug build.
    with peak_mib_with_sockets(cluster, 0, "RssAnon") as peak:
        held = await fill(cluster, names)
        told = await reasons(held)
    assert peak.result() < MEMORY_MIB, f"the node and its sockets have used {peak.result():.0f} MiB"
    assert any("limit socket_bytes" in reason for reason in told), set(told)
    assert cluster.refusals("socket_bytes") > before, "the disconnections were not counted"
    assert cluster.metric("socket_bytes") > cluster.metric("socket_limit_bytes") / 2, "too many were disconnected"
    return held
