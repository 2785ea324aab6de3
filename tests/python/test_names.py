"""Host names with slow look-ups and silent addresses. The resolver is a mock."""

import asyncio
import socket
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

import quorate
from fake_node import PORTS, URLS, FakeCase
from quorate._protocol import link, sockets

NAMED = f"http://node.test:{PORTS['n1']}"
N1 = ("127.0.0.1", PORTS["n1"])


def resolver(look_up: Callable[[], list[tuple[str, int]]]) -> AbstractContextManager[object]:
    """Every host name has the addresses that `look_up` returns."""

    def getaddrinfo(host: str, port: int, *_: Any, **__: Any) -> list[sockets.Address]:
        targets = [(host, port)] if host == "127.0.0.1" else look_up()
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", target) for target in targets]

    return patch("socket.getaddrinfo", getaddrinfo)


class Names(FakeCase):
    async def connect_to(self, name: str, *addresses: str) -> None:
        async def greet() -> None:
            peer = await self.arrivals[name].get()
            self.assertIn("hello", await peer.next())
            await peer.welcome()

        await asyncio.gather(self.enterAsyncContext(quorate.connect(*addresses, timeout=25)), greet())

    def silent_resolver(self) -> AbstractContextManager[object]:
        is_over = threading.Event()
        self.addCleanup(is_over.set)
        return resolver(lambda: [N1] if is_over.wait() else [])

    async def test_a_look_up_may_take_longer_than_a_handshake(self) -> None:
        def look_up() -> list[tuple[str, int]]:
            time.sleep(link.ATTEMPT_S + 0.5)
            return [N1]

        with resolver(look_up):
            await self.connect_to("n1", NAMED)

    async def test_a_look_up_does_not_hold_up_the_next_node(self) -> None:
        with self.silent_resolver():
            await self.connect_to("n2", NAMED, URLS["n2"])

    async def test_a_look_up_has_a_time_limit(self) -> None:
        self.enterContext(patch.object(sockets, "LOOKUP_S", 0.1))
        with self.silent_resolver(), self.assertRaisesRegex(TimeoutError, "host name was not resolved"):
            await link.Link.dial(link.url_of(NAMED), None)

    async def test_silent_and_closed_addresses_of_a_name_are_passed_over(self) -> None:
        # A port with a full queue answers no SYN.
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0), backlog=0))
        self.enterContext(socket.create_connection(silent.getsockname()))
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        with resolver(lambda: [silent.getsockname(), closed.getsockname(), N1]):
            await self.connect_to("n1", NAMED)
