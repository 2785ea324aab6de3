"""Subscribers that drop what they read, so that two cores can load a cluster with a hundred of them.

    sinks.py quorate|nats COUNT BRANCH PASSWORD URL…

It prints a line when all have their current values. When its input ends, it prints the bytes that they have read since.
"""

import json
import re
import selectors
import socket
import sys
import time

POSITION = re.compile(rb'\{"p":"([\d.]+)",')
UPGRADE = (
    b"GET /v1/ws HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
    b"Sec-WebSocket-Protocol: quorate.json.1\r\n\r\n"
)
# Later values, deltas and pieces, which the libraries also ask for.
FEATURES = 32 + 256 + 512
REPORT_BYTES = 1 << 16
BUFFER = bytearray(1 << 20)


class Sink:
    def __init__(self, is_nats: bool, url: str, branch: str, password: str) -> None:
        self.link = socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2])))
        self.link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.is_nats, self.is_current, self.unreported, self.tail = is_nats, False, 0, b""
        if is_nats:
            hello = json.dumps({"verbose": False, "user": "admin", "pass": password})
            self.link.sendall(f"CONNECT {hello}\r\nSUB live.{branch}.> 1\r\nPING\r\n".encode())
            return
        self.link.sendall(UPGRADE)
        self.link.recv(4096)
        login = {"password": {"principal": "admin", "password": password}}
        self.send({"hello": {"version": 1, "credentials": login, "features": FEATURES}})
        self.link.recv(4096)
        self.send({"n": 1, "command": {"select": {"scope": "", "selector": f"?{branch}/", "select": True}}})

    def send(self, message: object) -> None:
        """Sends a text frame whose mask is zero."""
        text = json.dumps(message).encode()
        length = b"\xfe" + len(text).to_bytes(2) if len(text) > 125 else bytes([0x80 | len(text)])
        self.link.sendall(b"\x81" + length + bytes(4) + text)

    def read(self) -> int:
        size = self.link.recv_into(BUFFER)
        if not size:
            sys.exit("a sink was disconnected")
        if not self.is_current:
            self.tail = (self.tail + BUFFER[max(0, size - 300) : size])[-300:]
            self.is_current = (b"PONG" if self.is_nats else b"bulk_end") in self.tail
        elif not self.is_nats:
            self.unreported += size
            if self.unreported > REPORT_BYTES and (seen := POSITION.search(BUFFER, max(0, size - 1000), size)):
                self.send({"seen": seen[1].decode()})
                self.unreported = 0
        return size


def main(system: str, count: str, branch: str, password: str, *urls: str) -> None:
    began, ports = time.monotonic(), selectors.DefaultSelector()
    sinks = [Sink(system == "nats", urls[number % len(urls)], branch, password) for number in range(int(count))]
    for sink in sinks:
        ports.register(sink.link, selectors.EVENT_READ, sink)
    while not all(sink.is_current for sink in sinks):
        for key, _ in ports.select():
            key.data.read()
    print(json.dumps({"seconds": time.monotonic() - began}), flush=True)
    ports.register(sys.stdin, selectors.EVENT_READ)
    total = 0
    while all(ready := [key.data for key, _ in ports.select()]):
        total += sum(sink.read() for sink in ready)
        # The pause makes the reads fewer and larger.
        time.sleep(0.005)
    print(json.dumps({"bytes": total}), flush=True)
    if system != "nats":
        for sink in sinks:
            sink.send({"goodbye": True})
        # Closing a socket with unread data resets it, and the node could then miss the goodbye.
        time.sleep(0.3)


if __name__ == "__main__":
    main(*sys.argv[1:])
