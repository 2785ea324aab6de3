"""One WebSocket to a node."""

import asyncio
from collections import deque
from collections.abc import Callable
from ssl import SSLContext
from time import monotonic
from typing import cast
from urllib.parse import urlsplit

from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.protocol import State
from websockets.typing import Subprotocol
from websockets.uri import parse_uri

from .raw_values import LINE_BYTES_MAX, MARK, LineSplitter, without_raw_values
from .sockets import connect_first, resolve

ATTEMPT_S = 5  # For a connection after the look-up of its host name, and for the answer to a hello.
BATCH_BYTES_MAX = 16 << 10  # A node answers whole messages, so on a slow network a long one looks like silence.
FRAGMENT_BYTES_MIN = 8 << 10
WRITE_BYTES = 128 << 10
UNREAD_BYTES_MAX = 256 << 10  # Reading pauses beyond this, until the session has taken the lines.
PINGS_PER_S = 64  # A node slows down a client that sends more than 100.
KEEP_ALIVE_S = 1
KEEP_ALIVE_BYTES = 8 << 10
DATA_OPCODES = (Opcode.TEXT, Opcode.BINARY, Opcode.CONT)


def url_of(address: str) -> str:
    parts = urlsplit(address)
    if parts.username is not None:
        raise ValueError(f"the address of {parts.hostname} contains credentials; pass them as principal and password")
    if parts.scheme not in ("http", "https", "ws", "wss") or not parts.hostname or parts.port == 0:
        raise ValueError(f"{address!r} is no address of a node: write it like 'https://n1.example:7403'")
    return f"{parts.scheme.replace('http', 'ws')}://{parts.netloc}{parts.path.rstrip('/')}/v1/ws"


class Link(asyncio.Protocol):
    """It drives the core of `websockets` itself, so that all frames that are ready leave in one write."""

    _transport: asyncio.Transport

    def __init__(self, url: str) -> None:
        self.received: deque[bytes] = deque()
        self.held: deque[bytes] = deque()  # Events that wait for room in the backlog. A resume gets them again.
        self.silence = self.pinged = 0  # Ticks since the last message: now, and at the ping.
        self.heard_at = 0.0  # The monotonic time at which `silence` was reset.
        self.idle_ms = 0  # The longer interval that the last heartbeat has announced.
        self.ping_sent_at: float | None = None  # The wall time of the read `ping` that is still unanswered.
        self.has_raw_values = False
        self._loop = asyncio.get_running_loop()
        self._socket = ClientProtocol(
            parse_uri(url), subprotocols=[Subprotocol("quorate.json.1")], max_size=LINE_BYTES_MAX
        )
        self._splitter = LineSplitter(self.received)
        self._news: asyncio.Future[None] | None = None
        self._take: Callable[[], None] | None = None
        self._failure: Exception | None = None
        self._is_reading = self._is_writable = True
        self._unread_bytes = 0
        self._unsent: deque[bytes] = deque()
        self._unframed = memoryview(b"")  # The rest of a long message.
        self._fragment_bytes = 0
        # Bytes are counted, so that a long message on a slow network is not taken for silence.
        self._received_bytes = self._noticed_bytes = 0
        self._last_send = (monotonic(), 0)  # The time, and the bytes received until then.
        self._pings_paid_until = 0.0

    @classmethod
    async def dial(cls, url: str, tls: SSLContext | None) -> "Link":
        """It follows no redirect, which would take the credentials to another server."""
        parts, is_secure = urlsplit(url), url.startswith("wss:")
        addresses = await resolve(parts.hostname or "", parts.port or (443 if is_secure else 80))
        link = cls(url)
        try:
            async with asyncio.timeout(ATTEMPT_S):
                await link._loop.create_connection(
                    lambda: link,
                    sock=await connect_first(addresses),
                    ssl=(tls or True) if is_secure else None,
                    server_hostname=parts.hostname if is_secure else None,
                )
                await link._upgrade()
        except TimeoutError:
            raise TimeoutError(f"no answer within {ATTEMPT_S} s") from None
        return link

    async def _upgrade(self) -> None:
        try:
            request = self._socket.connect()
            request.headers["User-Agent"] = "quorate-python"
            self._socket.send_request(request)
            self._write_frames()
            while self._socket.state is State.CONNECTING and not self._failure:
                self._news = self._loop.create_future()
                await self._news
            if self._failure:
                raise self._failure
        except BaseException:
            self.abort()
            raise

    def abort(self) -> None:
        self._transport.abort()

    async def receive(self, timeout: float, take: Callable[[], None] | None = None) -> bool:
        """Whether `received` has lines in time. Cancelling it loses none.

        With `take`, the arrival of lines calls it and does not end the wait, which saves a turn of the event loop.
        """
        if not (self.received or self._failure):
            self._news, self._take = self._loop.create_future(), take
            timer = self._loop.call_later(timeout, self._wake)
            try:
                if not self._is_reading:
                    self._is_reading = True
                    self._transport.resume_reading()
                await self._news
            finally:
                timer.cancel()
        if self._failure and not self.received:
            raise self._failure
        return bool(self.received)

    def notice_progress(self) -> bool:
        """Whether any bytes have arrived since the last call."""
        before, self._noticed_bytes = self._noticed_bytes, self._received_bytes
        sent_at, bytes_then = self._last_send
        if self._noticed_bytes - bytes_then >= KEEP_ALIVE_BYTES and monotonic() - sent_at >= KEEP_ALIVE_S:
            self.send(b"\n")  # The node's pings wait behind its data, so it needs another sign of life.
        return self._noticed_bytes > before

    def send(self, line: bytes) -> None:
        """The lines of one turn of the event loop leave together."""
        if not self._unsent:
            self._loop.call_soon(self._write)
        self._unsent.append(line if self.has_raw_values or MARK not in line else without_raw_values(line))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self._failure:
            return
        self._unread_bytes = self._unread_bytes + len(data) if self.received else 0
        if self._unread_bytes > UNREAD_BYTES_MAX and self._is_reading:
            self._is_reading = False
            self._transport.pause_reading()
        self._received_bytes += len(data)
        is_opening = self._socket.state is State.CONNECTING
        self._socket.receive_data(data)
        try:
            for event in self._socket.events_received():
                if isinstance(event, Frame) and event.opcode in DATA_OPCODES:
                    self._splitter.add(bytes(event.data))
        except ValueError as error:
            return self._fail(error)
        self._write_frames()
        if self.received or is_opening:
            self._pass_on()
        if self._socket.close_expected():
            self._fail(None)

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail(None)

    def pause_writing(self) -> None:
        self._is_writable = False

    def resume_writing(self) -> None:
        self._is_writable = True
        self._loop.call_soon(self._write)

    def _fail(self, error: Exception | None) -> None:
        if not self._failure:
            self._socket.receive_eof()
            self._failure = error or self._socket.handshake_exc or self._socket.close_exc
            self.abort()
            self._wake()

    def _pass_on(self) -> None:
        if not (self._take and self._news) or self._news.done():
            return self._wake()
        try:
            self._take()
        except Exception as error:
            if not self._news.done():
                self._news.set_exception(error)

    def _wake(self) -> None:
        if self._news and not self._news.done():
            self._news.set_result(None)

    def _write(self) -> None:
        while (
            (self._unframed or self._unsent)
            and self._is_writable
            and not (self._failure or self._transport.is_closing())
        ):
            self._last_send = (monotonic(), self._received_bytes)
            size = 0
            while (self._unframed or self._unsent) and size < WRITE_BYTES:
                size += self._add_frame()
            self._write_frames()

    def _add_frame(self) -> int:
        """Puts pings between the frames of a long message. Their pongs show both sides that a slow upload advances."""
        if self._unframed:
            send = self._socket.send_continuation
        else:
            message = self._next_message()
            send = self._socket.send_binary if MARK in message else self._socket.send_text
            if len(message) <= BATCH_BYTES_MAX:
                send(message, True)
                return len(message)
            self._unframed = memoryview(message)
            self._fragment_bytes = max(FRAGMENT_BYTES_MIN, len(message) // PINGS_PER_S + 1)
        may_ping = self._pings_paid_until < (now := monotonic()) + 1
        size = self._fragment_bytes if may_ping else WRITE_BYTES
        fragment, self._unframed = self._unframed[:size], self._unframed[size:]
        send(fragment, not self._unframed)
        if may_ping:
            self._pings_paid_until = max(self._pings_paid_until, now) + 1 / PINGS_PER_S
            self._socket.send_ping(b"")
        return len(fragment)

    def _next_message(self) -> bytes:
        lines = [self._unsent.popleft()]
        size = len(lines[0])
        while self._unsent and (size := size + 1 + len(self._unsent[0])) <= BATCH_BYTES_MAX:
            lines.append(self._unsent.popleft())
        return b"\n".join(lines)

    def _write_frames(self) -> None:
        if frames := b"".join(self._socket.data_to_send()):
            self._transport.write(frames)
