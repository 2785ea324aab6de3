"""A TCP connection that can be as slow as a poor network."""

import asyncio
import socket
import time

STEP_BYTES = 32 * 1024


class Link:
    def __init__(self, bytes_per_s: float) -> None:
        self.bytes_per_s = bytes_per_s
        self.unread = bytearray()
        self.socket = socket.socket()
        self.socket.setblocking(False)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # With the defaults of loopback, the kernel would hold whole messages in place of the node.
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, STEP_BYTES)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, STEP_BYTES)

    async def connect(self, port: int) -> None:
        await asyncio.get_running_loop().sock_connect(self.socket, ("127.0.0.1", port))

    async def send(self, data: bytes) -> None:
        """Sends at the link's rate, and catches up after the node has made it wait."""
        start = time.monotonic()
        for offset in range(0, len(data), STEP_BYTES):
            await asyncio.sleep(start + offset / self.bytes_per_s - time.monotonic())
            await asyncio.get_running_loop().sock_sendall(self.socket, data[offset : offset + STEP_BYTES])

    async def take(self, count: int) -> bytes:
        while len(self.unread) < count:
            await self.read_more()
        taken = bytes(self.unread[:count])
        del self.unread[:count]
        return taken

    async def through(self, end: bytes) -> bytes:
        while end not in self.unread:
            await self.read_more()
        return await self.take(self.unread.index(end) + len(end))

    async def read_more(self) -> None:
        data = await asyncio.get_running_loop().sock_recv(self.socket, 2 * STEP_BYTES)
        if not data:
            raise ConnectionError("the node has closed the connection")
        self.unread += data
        await asyncio.sleep(len(data) / self.bytes_per_s)
