"""Three nodes on loopback, and a receiver that costs little, so that the nodes limit the rate.

The packages standardwebhooks and websockets must be in $QUORATE_MODULES/python, by default in target/tools/python.
"""

import asyncio
import json
import os
import re
import resource
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, asynccontextmanager
from pathlib import Path
from typing import Any, cast

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = Path(os.environ.get("QUORATE_MODULES", ROOT / "target/tools"), "python").resolve()
sys.path[1:1] = [*(str(ROOT / folder) for folder in ("tests", "tests/identity", "clients/python")), str(PACKAGES)]

from crowds.nodes import AppCluster, started
from queues.operating import STATES, Queue, connect, in_lanes
from queues.receiver import Receiver
from testkit.cluster import PORTS_PER_NODE
from testkit.ports import HOST, free_ports

# The programs import the tests' modules from here, because this module sets the path.
__all__ = ["STATES", "AppCluster", "RawReceiver", "connect", "in_lanes", "response", "three_nodes"]

NODES = 3
LISTEN_BACKLOG = 4096
HEAD = re.compile(rb"(?is)\r\ncontent-length: *(\d+).*?\r\n\r\n")
# A node looks for new webhooks every second.
LOADING_S = 2


def three_nodes(program: str) -> AbstractContextManager[AppCluster]:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    return started(program, free_ports(NODES * PORTS_PER_NODE), NODES, {"cluster_expect": str(NODES)})


def response(status: int, *headers: str) -> bytes:
    return "\r\n".join([f"HTTP/1.1 {status} Status", *headers, "Content-Length: 0", "", ""]).encode()


class RawReceiver:
    """Checks no signature. `answer` returns the response to a job, or None to leave the request unanswered."""

    def __init__(self, answer: Callable[[dict[str, Any]], bytes | None], delay_s: float = 0) -> None:
        self.answer, self.delay_s = answer, delay_s
        self.closes_connections = False
        self.closed_count = 0
        self.transports: set[asyncio.Transport] = set()

    @asynccontextmanager
    async def attached(self, cluster: AppCluster, name: str, options: str = "") -> AsyncIterator[Queue]:
        """Yields a new queue for this receiver. The port is reserved, but refuses connections until `listen`."""
        self.server = await asyncio.get_running_loop().create_server(
            lambda: Connection(self), HOST, 0, backlog=LISTEN_BACKLOG, reuse_address=False, start_serving=False
        )
        try:
            url = f"http://{HOST}:{self.server.sockets[0].getsockname()[1]}/hook"
            queue = await Receiver(cluster).attach(name, options, url=url)
            await asyncio.sleep(LOADING_S)
            yield queue
            # Retries of the remaining jobs would otherwise disturb the next measurement.
            await queue.command("pause")
        finally:
            self.server.close()
            for transport in list(self.transports):
                transport.abort()

    async def listen(self) -> None:
        await self.server.start_serving()


class Connection(asyncio.Protocol):
    def __init__(self, receiver: RawReceiver) -> None:
        self.receiver, self.input = receiver, b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.receiver.transports.add(self.transport)
        if self.receiver.closes_connections:
            self.receiver.closed_count += 1
            transport.close()

    def connection_lost(self, error: Exception | None) -> None:
        self.receiver.transports.discard(self.transport)

    def data_received(self, data: bytes) -> None:
        self.input += data
        while (head := HEAD.search(self.input)) and len(self.input) >= (end := head.end() + int(head[1])):
            body, self.input = self.input[head.end() : end], self.input[end:]
            if answer := self.receiver.answer(json.loads(body)["data"]):
                asyncio.get_running_loop().call_later(self.receiver.delay_s, self.send, answer)

    def send(self, answer: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.write(answer)
