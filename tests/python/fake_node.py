"""Two nodes that say what a test wants."""

import asyncio
import json
from contextlib import suppress
from typing import Any

from dev_cluster import BASE_PORT, Case
from websockets import ConnectionClosed, Subprotocol
from websockets.asyncio.server import ServerConnection, serve

PORTS = {"n1": BASE_PORT + 50, "n2": BASE_PORT + 51}
URLS = {name: f"http://127.0.0.1:{port}" for name, port in PORTS.items()}
STEP_S = 10


def raw(value: bytes) -> bytes:
    return b"\xff" + len(value).to_bytes(4) + value


def lines_of(message: str | bytes) -> list[Any]:
    """A raw value becomes `{"raw": HEX}`, so that a test can tell it from base64."""
    text = message.encode() if isinstance(message, str) else message
    while b"\xff" in text:
        before, _, rest = text.partition(b"\xff")
        end = 4 + int.from_bytes(rest[:4])
        text = b'%b{"raw":"%b"}%b' % (before, rest[4:end].hex().encode(), rest[end:])
    return [json.loads(line) for line in text.split(b"\n") if line]


class Peer:
    """A node's side of a connection. `lines` leaves out pings and reports of progress."""

    def __init__(self, name: str, socket: ServerConnection) -> None:
        self.name, self.socket = name, socket
        self.lines: asyncio.Queue[Any] = asyncio.Queue()
        self.is_silent = False
        self.longest_message = self.messages = 0

    async def next(self) -> Any:
        return await asyncio.wait_for(self.lines.get(), STEP_S)

    async def send(self, **line: Any) -> None:
        await self.socket.send(json.dumps(line, separators=(",", ":")) + "\n")

    async def answer(self, number: int, answer: Any) -> None:
        await self.send(r=number, reply={"index": "0.0", "answer": answer})

    async def welcome(self, verdict: Any = "fresh", last: int = 0, **more: Any) -> None:
        session = {"session": "7", "secret": self.name, "last_request": last, "lineage": "9", "cluster": "1"}
        node = {"node": self.name, "nodes": [{"address": url} for url in URLS.values()]}
        limits = {"in_flight_max": 3, "beat_ms": 500, "reconnect_timeout_ms": 60_000}
        await self.send(welcome={**session, **node, "limits": limits, "verdict": verdict, **more})

    async def read(self) -> None:
        with suppress(ConnectionClosed):
            async for message in self.socket:
                self.longest_message = max(self.longest_message, len(message))
                self.messages += 1
                for line in lines_of(message):
                    if "goodbye" in line:
                        await self.send(close={"code": 0})
                    elif line.get("r") == 0:
                        if not self.is_silent:
                            await self.answer(0, "pong")
                    elif "seen" not in line:
                        self.lines.put_nowait(line)


class FakeCase(Case):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.arrivals = {name: asyncio.Queue[Peer]() for name in PORTS}
        for name, port in PORTS.items():

            async def arrive(socket: ServerConnection, name: str = name) -> None:
                self.arrivals[name].put_nowait(peer := Peer(name, socket))
                await peer.read()

            subprotocols = [Subprotocol("quorate.json.1")]
            await self.enterAsyncContext(serve(arrive, "127.0.0.1", port, subprotocols=subprotocols, max_size=2 << 20))

    async def accept(self, name: str) -> Peer:
        return await asyncio.wait_for(self.arrivals[name].get(), STEP_S)
