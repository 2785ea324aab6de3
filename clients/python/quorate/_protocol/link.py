"""One WebSocket to a node."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import suppress
from ssl import SSLContext
from time import monotonic
from typing import cast
from urllib.parse import urlsplit

from websockets import ConnectionClosed, Subprotocol
from websockets.asyncio.client import ClientConnection, connect

from .sockets import connect_first, resolve

ATTEMPT_S = 5  # For a connection after the look-up of its host name, and for the answer to a hello.
RECEIVED_BYTES_MAX = 64 << 20
BATCH_BYTES_MAX = 16 << 10  # A node answers whole messages, so on a slow network a long one looks like silence.
FRAGMENT_BYTES_MIN = 8 << 10
PINGS_PER_S = 64  # A node slows down a client that sends more than 100.
KEEP_ALIVE_S = 1
KEEP_ALIVE_BYTES = 8 << 10


def url_of(address: str) -> str:
    parts = urlsplit(address)
    if parts.username is not None:
        raise ValueError(f"the address of {parts.hostname} contains credentials; pass them as principal and password")
    if parts.scheme not in ("http", "https", "ws", "wss") or not parts.hostname or parts.port == 0:
        raise ValueError(f"{address!r} is no address of a node: write it like 'https://n1.example:7403'")
    return f"{parts.scheme.replace('http', 'ws')}://{parts.netloc}{parts.path.rstrip('/')}/v1/ws"


class CountingConnection(ClientConnection):
    """Counts bytes, so that a long message on a slow network is not taken for silence."""

    received_bytes = 0

    def data_received(self, data: bytes) -> None:
        self.received_bytes += len(data)
        super().data_received(data)


class Link:
    def __init__(self, socket: CountingConnection) -> None:
        self.received: deque[bytes] = deque()
        self.held: deque[bytes] = deque()  # Events that wait for room in the backlog. A resume gets them again.
        self.silence = self.pinged = 0  # Ticks since the last message: now, and at the ping.
        self.idle_ms = 0  # The longer interval that the last heartbeat has announced.
        self.abort, self._socket = socket.transport.abort, socket
        self._unsent: deque[bytes] = deque()
        self._writer: asyncio.Task[None] | None = None
        self.ping_sent_at: float | None = None  # The wall time of the read `ping` that is still unanswered.
        self._partial_line = bytearray()
        self._noticed_bytes = 0
        self._last_send = (monotonic(), 0)  # The time, and the bytes received until then.
        self._pings_paid_until = 0.0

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
                    create_connection=CountingConnection,
                )
        except TimeoutError:
            raise TimeoutError(f"no answer within {ATTEMPT_S} s") from None
        return cls(cast(CountingConnection, socket))

    async def receive(self, timeout: float) -> bool:
        """Whether `received` has lines in time. Cancelling it loses none."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while not self.received:
                    self._add_piece(await self._socket.recv(decode=False))
        return bool(self.received)

    def _add_piece(self, piece: bytes) -> None:
        lines, line_feed, rest = piece.rpartition(b"\n")
        if line_feed:
            self.received.extend(filter(None, (bytes(self._partial_line) + lines).split(b"\n")))
            self._partial_line.clear()
        self._partial_line += rest
        if len(self._partial_line) > RECEIVED_BYTES_MAX:
            raise ValueError(f"a line is longer than {RECEIVED_BYTES_MAX} bytes")

    def notice_progress(self) -> bool:
        """Whether any bytes have arrived since the last call."""
        before, self._noticed_bytes = self._noticed_bytes, self._socket.received_bytes
        sent_at, bytes_then = self._last_send
        if self._noticed_bytes - bytes_then >= KEEP_ALIVE_BYTES and monotonic() - sent_at >= KEEP_ALIVE_S:
            self.send(b"\n")  # The node's pings wait behind its data, so it needs another sign of life.
        return self._noticed_bytes > before

    def send(self, line: bytes) -> None:
        self._last_send = (monotonic(), self._socket.received_bytes)
        self._unsent.append(line)
        if not self._writer or self._writer.done():
            self._writer = asyncio.create_task(self._write())

    async def _write(self) -> None:
        with suppress(ConnectionClosed):
            while self._unsent:
                message = bytearray(self._unsent.popleft())
                while self._unsent and len(message) + len(self._unsent[0]) < BATCH_BYTES_MAX:
                    message += b"\n" + self._unsent.popleft()
                is_long = len(message) > BATCH_BYTES_MAX
                await self._socket.send(self._fragments(bytes(message)) if is_long else message, text=True)

    async def _fragments(self, message: bytes) -> AsyncIterator[bytes]:
        """Puts pings between the frames of one message. Their pongs show both sides that a slow upload advances."""
        size = max(FRAGMENT_BYTES_MIN, len(message) // PINGS_PER_S + 1)
        for start in range(0, len(message), size):
            yield message[start : start + size]
            if self._pings_paid_until < (now := monotonic()) + 1:
                self._pings_paid_until = max(self._pings_paid_until, now) + 1 / PINGS_PER_S
                await self._socket.ping()
