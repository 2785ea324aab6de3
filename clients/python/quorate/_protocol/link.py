"""One WebSocket to a node."""

import asyncio
from collections import deque
from contextlib import suppress
from ssl import SSLContext
from urllib.parse import urlsplit

from websockets import ConnectionClosed, Subprotocol
from websockets.asyncio.client import ClientConnection, connect

from .sockets import connect_first, resolve

ATTEMPT_S = 5  # For a connection after the look-up of its host name, and for the answer to a hello.
RECEIVED_BYTES_MAX = 64 << 20
BATCH_BYTES_MAX = 16 << 10  # A node answers whole messages, so on a slow network a long one looks like silence.


def url_of(address: str) -> str:
    parts = urlsplit(address)
    if parts.username is not None:
        raise ValueError(f"the address of {parts.hostname} contains credentials; pass them as principal and password")
    if parts.scheme not in ("http", "https", "ws", "wss") or not parts.hostname or parts.port == 0:
        raise ValueError(f"{address!r} is no address of a node: write it like 'https://n1.example:7403'")
    return f"{parts.scheme.replace('http', 'ws')}://{parts.netloc}{parts.path.rstrip('/')}/v1/ws"


class Link:
    def __init__(self, socket: ClientConnection) -> None:
        self.received: deque[bytes] = deque()
        self.silence = self.pinged = 0  # Ticks since the last message: now, and at the ping.
        self.idle_ms = 0  # The longer interval that the last heartbeat has announced.
        self.abort, self._socket = socket.transport.abort, socket
        self._unsent: deque[bytes] = deque()
        self._writer: asyncio.Task[None] | None = None

    @classmethod
    async def dial(cls, url: str, tls: SSLContext | None) -> "Link":
        parts, is_secure = urlsplit(url), url.startswith("wss:")
        addresses = await resolve(parts.hostname or "", parts.port or (443 if is_secure else 80))
        try:
            async with asyncio.timeout(ATTEMPT_S):
                socket = await connect(
                    url,
                    # With this, no redirect takes the credentials to another server.
                    sock=await connect_first(addresses),
                    proxy=None,
                    ssl=(tls or True) if is_secure else None,
                    subprotocols=[Subprotocol("quorate.json.1")],
                    open_timeout=None,
                    ping_interval=None,
                    max_size=RECEIVED_BYTES_MAX,
                )
        except TimeoutError:
            raise TimeoutError(f"no answer within {ATTEMPT_S} s") from None
        return cls(socket)

    async def receive(self, timeout: float) -> bool:
        """Whether `received` has lines in time. Cancelling it loses none."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while not self.received:
                    self.received.extend((await self._socket.recv(decode=False)).splitlines())
        return bool(self.received)

    def send(self, line: bytes) -> None:
        self._unsent.append(line)
        if not self._writer or self._writer.done():
            self._writer = asyncio.create_task(self._write())

    async def _write(self) -> None:
        with suppress(ConnectionClosed):
            while self._unsent:
                message = bytearray(self._unsent.popleft())
                while self._unsent and len(message) + len(self._unsent[0]) < BATCH_BYTES_MAX:
                    message += b"\n" + self._unsent.popleft()
                await self._socket.send(message, text=True)
