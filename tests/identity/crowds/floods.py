"""One end user starts thousands of logins over HTTP/2, and a neighbour at the same address logs in meanwhile."""

import asyncio
import time
from contextlib import closing

from crowds.clients import Mqtt
from crowds.http2 import HEADERS, WIDE_WINDOW, restart_with_tls, send_requests
from crowds.nodes import Checks, Cluster

# Together they are more than the 4,096 logins that may wait for one address.
CONNECTIONS, STREAMS = 60, 100
# In a common queue, the neighbour would wait for most of the flood. A share does not depend on the machine's speed.
WAITED_SHARE_MAX = 0.5


async def open_streams(cluster: Cluster, writers: list[asyncio.StreamWriter]) -> None:
    """Returns when each event stream of one connection has begun or has been refused."""
    token = [cluster.authorization("greedy")] * STREAMS
    reader, writer = await send_requests(cluster, "/v1/events?select=news", token, WIDE_WINDOW)
    writers.append(writer)
    answered = 0
    while answered < STREAMS:
        head = await reader.readexactly(9)
        await reader.readexactly(int.from_bytes(head[:3]))
        answered += head[3] == HEADERS


async def login_flood(cluster: Cluster) -> None:
    restart_with_tls(cluster)
    (neighbour,) = cluster.users(1)
    writers: list[asyncio.StreamWriter] = []
    waits: list[float] = []
    began = time.monotonic()
    flood = asyncio.gather(*(open_streams(cluster, writers) for _ in range(CONNECTIONS)))
    while not flood.done():
        start = time.monotonic()
        with closing(Mqtt(cluster, neighbour)) as client:
            await client.log_in()
        waits.append(time.monotonic() - start)
        await asyncio.sleep(0.05)
    await flood
    flood_s = time.monotonic() - began
    for writer in writers:
        writer.close()
    print(f"       {len(waits)} logins have waited for up to {max(waits):.1f} s in a flood of {flood_s:.1f} s.")
    assert max(waits) < WAITED_SHARE_MAX * flood_s, "the neighbour has waited behind the flood"


CHECKS: Checks = {"login_flood": (login_flood, {})}
