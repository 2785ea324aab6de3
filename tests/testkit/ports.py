"""Finds out which ports on loopback are in use."""

import random
import socket

HOST = "127.0.0.1"
# No script has a fixed port in this range, and the ephemeral ports of Linux begin at 32,768.
DRAWN_PORTS = range(28_000, 31_000)


def accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def is_free(port: int) -> bool:
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
            try:
                probe.bind((HOST, port))
            except OSError:
                return False
    return True


def free_ports(count: int) -> int:
    """Returns the first of so many consecutive ports that are free now."""
    starts = DRAWN_PORTS[: 1 - count or None : count]
    for first in random.sample(starts, len(starts)):
        if all(map(is_free, range(first, first + count))):
            return first
    raise OSError(f"no {count} consecutive ports are free")
