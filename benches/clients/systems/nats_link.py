"""Bare connections to NATS, for its JetStream API and for a writer that costs little."""

import json
import secrets
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from testkit.ports import HOST

from systems.system import PASSWORD

HELLO = f"CONNECT {json.dumps({'verbose': False, 'user': 'admin', 'pass': PASSWORD})}\r\n"
PARTS_IN_FLIGHT = 4


def dial(port: int, timeout: float) -> tuple[socket.socket, str]:
    """Returns a connection and the subject of its answers."""
    link, inbox = socket.create_connection((HOST, port), timeout), f"_bench.{secrets.token_hex(4)}"
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    link.sendall(f"{HELLO}SUB {inbox} 1\r\n".encode())
    return link, inbox


def publication(subject: str, inbox: str, text: str) -> bytes:
    body = text.encode()
    return f"PUB {subject} {inbox} {len(body)}\r\n".encode() + body + b"\r\n"


def ask(port: int, service: str, request: object = None, timeout: float = 2) -> dict[str, Any]:
    """Returns the answer of the JetStream API, or {} if there is none in time."""
    with suppress(OSError):
        link, inbox = dial(port, timeout)
        with link, link.makefile("rb") as lines:
            link.sendall(publication(f"$JS.API.{service}", inbox, "" if request is None else json.dumps(request)))
            for line in lines:
                if line.startswith(b"MSG"):
                    return dict(json.loads(lines.read(int(line.split()[-1]))))
    return {}


def writer(port: int, writes: Iterable[tuple[str, str]], size: int) -> Callable[[], None]:
    """Encodes the subjects and texts. The returned function sends them, with up to 512 writes or 4 MB in flight."""
    link, inbox = dial(port, 60)
    lines = [publication(subject, inbox, text) for subject, text in writes]
    count, step = len(lines), max(1, min(128, 1_000_000 // size))
    parts = [b"".join(lines[start : start + step]) for start in range(0, count, step)]

    def write() -> None:
        sent = answered = 0
        with link:
            while answered < count:
                while sent < len(parts) and sent * step - answered <= (PARTS_IN_FLIGHT - 1) * step:
                    link.sendall(parts[sent])
                    sent += 1
                data = link.recv(1 << 20)
                if not data or b'"error"' in data:
                    raise RuntimeError(f"NATS refuses a write: {data[-200:]!r}")
                if b"PING" in data:
                    link.sendall(b"PONG\r\n")
                # Each acknowledgement is one JSON object, and so is the server's greeting.
                greeting = data.partition(b"\r\n")[0] if data.startswith(b"INFO") else b""
                answered += data.count(b"}") - greeting.count(b"}")

    return write
