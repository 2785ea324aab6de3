"""Small blocking clients for each front. Each has one request in flight, and reads only when it is asked to."""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import socket
import struct
import subprocess
import time
import urllib.parse
from collections.abc import Iterator
from typing import Any

from nodes import PASSWORD, PATIENCE_S, Nodes
from timed_nodes import LOGIN

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client
from testkit.ports import HOST

DONE = "done"
CLOSED = "closed"
# What a broken connection or a refused login raises.
LOST = (OSError, EOFError, http.client.HTTPException)


class Front:
    """A connection to a node."""

    def __init__(self, nodes: Nodes, node: str) -> None:
        self.nodes, self.node = nodes, node

    def set(self, path: str, value: bytes) -> str:
        """Adds a topic with this value, which is JSON text. Returns DONE or the refusal."""
        raise NotImplementedError

    def subscribe(self, branch: str) -> None:
        """Subscribes to the topics below the branch, and does not read their values."""
        raise NotImplementedError

    def keep_alive(self) -> None:
        """A client that sends nothing else calls this at least every 20 s."""

    def close(self) -> None:
        raise NotImplementedError


class Quic(Front):
    """The command line, with a process for each request."""

    watcher: subprocess.Popen[bytes] | None = None

    def set(self, path: str, value: bytes) -> str:
        line = f'{{"topic":"{path}","value":{value.decode()}}}\n'
        code, _, errors = self.nodes.call(self.node, "topics", "load", "-", text=line)
        refusal = re.search(r"\((\d{3})\)", errors)
        return DONE if code == 0 else refusal[1] if refusal else errors[-200:]

    def subscribe(self, branch: str) -> None:
        command = self.nodes.command(self.node, "topics", "watch", f"?{branch}/", "--reconnect-timeout", "5")
        pipe = subprocess.PIPE
        self.watcher = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe)
        for line in self.watcher.stderr:
            if line.startswith(b"watching"):
                return
        raise ConnectionError(f"`topics watch` has ended with {self.watcher.wait()}")

    def close(self) -> None:
        if self.watcher:
            with self.watcher:
                self.watcher.kill()


class Http(Front):
    def __init__(self, nodes: Nodes, node: str) -> None:
        super().__init__(nodes, node)
        self.connection = http.client.HTTPConnection("127.0.0.1", nodes.port("web", node), timeout=PATIENCE_S)
        self.stream: http.client.HTTPResponse | None = None

    def request(self, method: str, target: str, body: bytes | None = None) -> tuple[int, str]:
        self.connection.request(method, target, body, {**LOGIN, "Content-Type": "application/octet-stream"})
        answer = self.connection.getresponse()
        return answer.status, answer.read().decode()

    def set(self, path: str, value: bytes) -> str:
        status, text = self.request("PUT", f"/v1/topics/{path}", value)
        return DONE if status in (200, 201) else f"{status} with {json.loads(text).get('code')}"

    def subscribe(self, branch: str) -> None:
        self.open_stream({"select": f"?{branch}/"})

    def open_stream(self, query: dict[str, str]) -> None:
        self.connection.request("GET", f"/v1/events?{urllib.parse.urlencode(query)}", headers=LOGIN)
        self.stream = self.connection.getresponse()
        if self.stream.status != 200:
            raise ConnectionError(f"an event stream is refused with {self.stream.status}")

    def events(self) -> Iterator[tuple[str, Any]]:
        """Name and data of each server-sent event. A comment, which an idle stream carries, has the name ""."""
        name = ""
        for line in self.stream:
            if line.startswith(b"event:"):
                name = line[6:].strip().decode()
            elif line.startswith(b"data:"):
                yield name, json.loads(line[5:])
            elif line.startswith(b":"):
                yield "", None

    def close(self) -> None:
        if self.stream:
            self.stream.close()
        self.connection.close()


class Tcp(Front):
    """A connection to the web port."""

    def __init__(self, nodes: Nodes, node: str) -> None:
        super().__init__(nodes, node)
        self.socket = socket.create_connection(("127.0.0.1", nodes.port("web", node)), PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")

    def take(self, count: int) -> bytes:
        data = self.input.read(count)
        if len(data) < count:
            raise ConnectionResetError("the node has closed the connection")
        return data

    def close(self) -> None:
        self.input.close()
        self.socket.close()


class Refused(ConnectionError):
    def __init__(self, connack: p.Packet) -> None:
        super().__init__(f"CONNECT is refused with {connack.reason:#x}: {connack.properties}")
        self.reason = connack.reason


class Mqtt5(Front):
    version = 5

    def __init__(self, nodes: Nodes, node: str, client_id: str = "", **options: Any) -> None:
        super().__init__(nodes, node)
        self.client = Client(nodes.port("mqtt", node), HOST, PATIENCE_S)
        options = {"user": "admin", "password": PASSWORD, "version": self.version} | options
        if (connack := self.client.connect(client_id, **options)).reason:
            self.client.close()
            raise Refused(connack)

    def set(self, path: str, value: bytes) -> str:
        self.client.send(p.publish(path, value, qos=1, retain=True, version=self.version))
        reason = self.client.expect(p.PUBACK).reason
        return f"{reason:#x}" if reason >= 0x80 else DONE

    def request_subscription(self, name: str, qos: int = 0) -> int:
        """Returns the reason code of the answer."""
        self.client.send(p.subscribe((name, qos), packet_id=2, version=self.version))
        return self.client.expect(p.SUBACK).reason

    def subscribe(self, branch: str) -> None:
        if (code := self.request_subscription(f"{branch}/#")) >= 0x80:
            raise ConnectionError(f"SUBSCRIBE is refused with {code:#x}")

    def close(self) -> None:
        self.client.close()


class Mqtt311(Mqtt5):
    """This version has no reason codes: the node refuses a message by closing the connection."""

    version = 4

    def set(self, path: str, value: bytes) -> str:
        try:
            return super().set(path, value)
        except (EOFError, ConnectionResetError, BrokenPipeError):
            return CLOSED


def cbor(item: Any) -> bytes:
    def head(major: int, number: int) -> bytes:
        return bytes([major << 5 | number]) if number < 24 else struct.pack(">BI", major << 5 | 26, number)

    match item:
        case bool():
            return b"\xf5" if item else b"\xf4"
        case int():
            return head(0, item)
        case bytes():
            return head(2, len(item)) + item
        case str():
            return head(3, len(item)) + item.encode()
        case list():
            return head(4, len(item)) + b"".join(map(cbor, item))
    return head(5, len(item)) + b"".join(cbor(key) + cbor(value) for key, value in item.items())


class WebSocket(Tcp):
    """The native protocol of `docs/reference/protocol.md`. It gives credit only for the control stream."""

    DATA, CREDIT = 0, 2
    HELLO, COMMAND, ACKED_BELOW = 1, 3, 5
    WELCOME, REFUSED, ACKNOWLEDGED, REPLY, THROTTLED, CLOSE = 33, 34, 35, 36, 38, 42
    WINDOW, PIECE_BYTES, MESSAGE_COST = 262_144, 16_000, 64

    def __init__(self, nodes: Nodes, node: str) -> None:
        super().__init__(nodes, node)
        self.control, self.credit, self.taken, self.number, self.pinged = b"", self.WINDOW, 0, 0, 0.0
        self.socket.sendall(
            f"GET /v1/ws HTTP/1.1\r\nHost: {nodes.address('web', node)}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n"
            "Sec-WebSocket-Protocol: quorate.1\r\n\r\n".encode()
        )
        if b" 101 " not in (status := self.input.readline()):
            raise ConnectionError(f"the WebSocket is refused: {status!r}")
        while self.input.readline().strip():
            pass
        self.send(self.HELLO, cbor({0: 1, 1: "memory", 2: [1, {0: "admin", 1: PASSWORD}], 4: 0, 5: {}, 6: 0}))
        self.receive(self.WELCOME)

    def send_message(self, opcode: int, data: bytes) -> None:
        """A mask of zeros leaves the data unchanged."""
        length = bytes([128 | len(data)]) if len(data) < 126 else struct.pack(">BH", 254, len(data))
        self.socket.sendall(bytes([128 | opcode]) + length + bytes(4) + data)

    def read_message(self) -> None:
        opcode, length = self.take(2)
        if length > 125:
            length = int.from_bytes(self.take(2 if length == 126 else 8), "big")
        data = self.take(length)
        if opcode & 15 == 8:
            raise ConnectionError(f"the WebSocket is closed with {int.from_bytes(data[:2], 'big')}")
        if opcode & 15 == 2 and data[:2] == bytes([0, self.DATA]):
            self.control += data[2:]
            self.taken += len(data) - 2 + self.MESSAGE_COST
            if self.taken > self.WINDOW // 4:
                self.send_message(2, bytes([0, self.CREDIT]) + p.varint(self.taken))
                self.taken = 0
        elif opcode & 15 == 2 and data[:2] == bytes([0, self.CREDIT]):
            self.credit += sum((byte & 127) << 7 * at for at, byte in enumerate(data[2:]))

    def send(self, kind: int, body: bytes) -> None:
        self.keep_alive()
        frame = struct.pack("<IB", len(body) + 1, kind) + body
        for at in range(0, len(frame), self.PIECE_BYTES):
            piece = frame[at : at + self.PIECE_BYTES]
            while self.credit < len(piece) + self.MESSAGE_COST:
                self.read_message()
            self.credit -= len(piece) + self.MESSAGE_COST
            self.send_message(2, bytes([0, self.DATA]) + piece)

    def receive(self, *kinds: int) -> tuple[int, bytes]:
        """Kind and body of the next frame of these kinds on the control stream."""
        while True:
            while len(self.control) < (end := 4 + int.from_bytes(self.control[:4], "little")):
                self.read_message()
            kind, body, self.control = self.control[4], self.control[5:end], self.control[end:]
            if kind in kinds:
                return kind, body
            if kind in (self.REFUSED, self.CLOSE, self.THROTTLED):
                raise ConnectionError(f"a frame of kind {kind}: {body[:40]!r}")

    def command(self, command: list[Any]) -> str:
        self.number += 1
        self.send(self.COMMAND, struct.pack("<Q", self.number) + cbor(command))
        kind, body = self.receive(self.ACKNOWLEDGED, self.REPLY)
        self.send(self.ACKED_BELOW, struct.pack("<Q", self.number + 1))
        if kind == self.ACKNOWLEDGED:
            code = int.from_bytes(body[17:19], "little") if body[0] else 0
        else:
            # The reply "refused" is [3, {0: code, 1: text}]. A code takes one or two bytes.
            refused = re.match(rb"\x82\x03.\x00(?:\x18(.)|\x19(..))", body[16:], re.DOTALL)
            code = int.from_bytes(refused[1] or refused[2], "big") if refused else 0
        return DONE if code <= 1 else str(code)

    def set(self, path: str, value: bytes) -> str:
        return self.command([2, {0: path, 1: {0: 3, 1: {}}, 2: [], 3: {0: 3, 1: value}}])

    def subscribe(self, branch: str) -> None:
        if (code := self.command([5, {0: "", 1: f"?{branch}/", 2: True}])) != DONE:
            raise ConnectionError(f"a selection is refused with {code}")

    def keep_alive(self) -> None:
        if time.monotonic() > self.pinged + 5:
            self.pinged = time.monotonic()
            self.send_message(9, struct.pack("<I", 60_000))


FRONTS: dict[str, type[Quic | WebSocket | Http | Mqtt5]] = {
    "QUIC": Quic,
    "WebSocket": WebSocket,
    "HTTP": Http,
    "MQTT 3.1.1": Mqtt311,
    "MQTT 5": Mqtt5,
}


def text_of(size: int, number: int) -> bytes:
    """A JSON string of this size that contains the number."""
    return f'"{number}'.encode().ljust(size - 1, b"x") + b'"'


class Counter:
    """A topic that counts up, for readers of the past."""

    PATH = "counter"

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        # When each value was set, and its index in the log. All values have the same length, so none is refused.
        self.values: list[tuple[float, str, int]] = []
        self.number = 1_000_000

    def count(self) -> str:
        """Sets the next value. Returns DONE or the refusal."""
        self.number += 1
        status, text = self.nodes.request("n1", "web", "PUT", f"/v1/topics/{self.PATH}", str(self.number), PATIENCE_S)
        if status not in (200, 201):
            return f"{status} {text[:200]}"
        self.values.append((time.monotonic(), json.loads(text)["index"], self.number))
        return DONE

    def read_past(self, node: str, age_s: float, over_quic: bool) -> str:
        """Reads the values since that time. Returns DONE, "reset", or what is wrong."""
        # The first command has two events, as it adds the topic.
        values = [value for value in self.values[1:] if value[0] >= time.monotonic() - age_s]
        if len(values) < 2:
            values = self.values[-2:]
        index, expected = values[0][1], [number for _, _, number in values[1:]]
        seen: list[int] = []
        read = self.quic_events(node, index, len(expected)) if over_quic else self.http_events(node, index)
        for kind, value in read:
            if kind == "reset":
                return kind
            if kind == "value":
                seen.append(value)
            if seen and seen[-1] >= expected[-1]:
                break
        # A write without an answer may have been applied too.
        is_complete = seen == sorted(set(seen)) and set(expected) <= set(seen)
        return DONE if is_complete else f"{len(seen)} values from {seen[:1]}, not {len(expected)} from {expected[0]}"

    def quic_events(self, node: str, index: str, count: int) -> Iterator[tuple[str, Any]]:
        words = ("topics", "watch", self.PATH, "--json", "--from", index, "--count", str(count + 1))
        for line in self.nodes.call(node, *words)[1].splitlines():
            event = json.loads(line)
            yield event["kind"], event.get("value")

    def http_events(self, node: str, index: str) -> Iterator[tuple[str, Any]]:
        end = time.monotonic() + PATIENCE_S
        with contextlib.closing(Http(self.nodes, node)) as client:
            client.open_stream({"select": self.PATH, "after": index})
            for name, data in client.events():
                if time.monotonic() > end:
                    return
                yield name, data and data.get("value")
