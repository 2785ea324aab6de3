"""From a host name to a TCP connection. The look-up and the connection have separate time limits."""

import asyncio
import ipaddress
import socket
from collections import deque
from itertools import zip_longest
from typing import Any

LOOKUP_S = 30  # The system's resolver waits 5 s for a silent name server before it asks the next one.
ADDRESS_STAGGER_S = 0.25  # Then the next address of the name is tried in parallel (RFC 8305).

Address = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]


async def resolve(host: str, port: int) -> list[Address]:
    """The addresses of a host, alternating between IPv6 and IPv4."""
    if _is_numeric(host):
        # Not in a thread: slow look-ups may occupy all of them.
        return list(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))
    try:
        async with asyncio.timeout(LOOKUP_S):
            found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except TimeoutError:
        raise TimeoutError(f"the host name was not resolved within {LOOKUP_S} s") from None
    families: dict[int, list[Address]] = {}
    for address in found:
        families.setdefault(address[0], []).append(address)
    return [address for group in zip_longest(*families.values()) for address in group if address]


async def connect_first(addresses: list[Address]) -> socket.socket:
    """A connection to the address that answers first. A silent address does not hold up the others."""
    waiting = deque(addresses)
    attempts: set[asyncio.Task[socket.socket]] = set()
    reasons: list[str] = []
    try:
        while waiting or attempts:
            if waiting:
                attempts.add(asyncio.create_task(_connect(waiting.popleft())))
            stagger = ADDRESS_STAGGER_S if waiting else None
            done, _ = await asyncio.wait(attempts, timeout=stagger, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                attempts.remove(attempt)
                try:
                    return attempt.result()
                except OSError as error:
                    reasons.append(str(error))
        raise OSError(", ".join(reasons))
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not attempt.cancelled() and not attempt.exception():
                attempt.result().close()


def _is_numeric(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def _connect(address: Address) -> socket.socket:
    family, kind, protocol, _, target = address
    stream = socket.socket(family, kind, protocol)
    try:
        stream.setblocking(False)
        await asyncio.get_running_loop().sock_connect(stream, target)
    except BaseException:
        stream.close()
        raise
    return stream
