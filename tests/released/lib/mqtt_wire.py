"""A client of MQTT 3.1.1 and 5 that acknowledges only when it is asked to."""

import socket
import struct

from kit import PATIENCE, Json

V3, V5 = 4, 5
CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBSCRIBE, SUBACK = range(1, 10)
DISCONNECT = 14
# The identifier of a property, and its name and encoding. An encoding of one letter is a format of `struct`.
PROPERTIES = {
    0x01: ("payload_format", "B"),
    0x02: ("message_expiry", "I"),
    0x03: ("content_type", "text"),
    0x08: ("response_topic", "text"),
    0x09: ("correlation", "text"),
    0x0B: ("subscription", "variable"),
    0x11: ("session_expiry", "I"),
    0x18: ("will_delay", "I"),
    0x26: ("user", "pair"),
}
# Payloads are texts with one letter for each byte, so that JSON can hold them.
BYTES = "latin-1"


def variable(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + variable(number >> 7)


def text(value: str, encoding: str = "utf-8") -> bytes:
    data = value.encode(encoding)
    return struct.pack(">H", len(data)) + data


def encoded(properties: Json) -> bytes:
    known = {name: (identifier, encoding) for identifier, (name, encoding) in PROPERTIES.items()}
    data = b""
    for name, value in properties.items():
        identifier, encoding = known[name]
        if encoding == "pair":
            data += b"".join(bytes([identifier]) + text(key) + text(content) for key, content in value)
        elif encoding == "text":
            data += bytes([identifier]) + text(value)
        elif encoding == "variable":
            data += bytes([identifier]) + variable(value)
        else:
            data += struct.pack(f">B{encoding}", identifier, value)
    return variable(len(data)) + data


class Reader:
    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, count: int) -> bytes:
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def number(self, encoding: str) -> int:
        return int.from_bytes(self.take(struct.calcsize(f">{encoding}")), "big")

    def variable(self) -> int:
        low = self.number("B")
        return low if low < 128 else low - 128 + (self.variable() << 7)

    def text(self) -> str:
        return self.take(self.number("H")).decode()

    def properties(self) -> Json:
        reader = Reader(self.take(self.variable()))
        found: Json = {}
        while reader.rest:
            name, encoding = PROPERTIES[reader.number("B")]
            if encoding == "pair":
                found.setdefault(name, []).append([reader.text(), reader.text()])
            elif encoding == "text":
                found[name] = reader.text()
            else:
                found[name] = reader.variable() if encoding == "variable" else reader.number(encoding)
        return found


def message(topic: str, payload: str, qos: int, retain: bool = False, **properties: Json) -> Json:
    return {"topic": topic, "payload": payload, "qos": qos, "retain": retain, "properties": properties}


class Client:
    def __init__(
        self, port: int, version: int, name: str, login: tuple[str, str], lasting: bool = False, will: Json = None
    ) -> None:
        """`lasting`: continues the session of this name, or begins one that outlasts the connection by a day."""
        self.version, self.number = version, 0
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream = self.socket.makefile("rb")
        flags, payload = 0xC0 | (not lasting) << 1, text(name)
        if will:
            flags |= 4 | will["qos"] << 3 | will["retain"] << 5
            payload += self._properties(will["properties"]) + text(will["topic"]) + text(will["payload"], BYTES)
        head = text("MQTT") + bytes([version, flags, 0, 0])
        properties = self._properties({"session_expiry": 86_400} if lasting else {})
        self._send(CONNECT, 0, head + properties + payload + text(login[0]) + text(login[1]))
        present, reason = self._expect(CONNACK)[:2]
        if reason:
            raise ConnectionError(f"{name} is refused with {reason:#x}")
        self.is_present = bool(present)

    def _properties(self, properties: Json) -> bytes:
        return encoded(properties) if self.version == V5 else b""

    def _send(self, kind: int, flags: int, body: bytes) -> None:
        self.socket.sendall(bytes([kind << 4 | flags]) + variable(len(body)) + body)

    def _packet(self) -> tuple[int, int, bytes]:
        head = b""
        while len(head) < 2 or head[-1] >= 128:
            if not (byte := self.stream.read(1)):
                raise ConnectionError("closed by the node")
            head += byte
        return head[0] >> 4, head[0] & 15, self.stream.read(Reader(head[1:]).variable())

    def _expect(self, kind: int) -> bytes:
        found, _, body = self._packet()
        if found != kind:
            raise ConnectionError(f"a packet of type {found}, not {kind}: {body[:100]!r}")
        return body

    def _accepted(self, kind: int) -> None:
        if (reason := self._expect(kind)[2:3]) >= b"\x80":
            raise ConnectionError(f"a packet of type {kind} refuses with 0x{reason.hex()}")

    def acknowledge(self, kind: int, number: int) -> None:
        self._send(kind, 2 if kind == PUBREL else 0, struct.pack(">H", number))

    def subscribe(self, topics: str, options: int, **properties: Json) -> None:
        self.number += 1
        body = struct.pack(">H", self.number) + self._properties(properties) + text(topics) + bytes([options])
        self._send(SUBSCRIBE, 2, body)
        if (granted := self._expect(SUBACK)[-1]) != options & 3:
            raise ConnectionError(f"{topics} is answered with {granted:#x}")

    def publish(self, sent: Json, release: bool = True, repeats: int | None = None) -> int:
        """Returns the packet identifier. `repeats`: the identifier with which the message was sent before."""
        self.number += 1
        number, qos = repeats or self.number, sent["qos"]
        head = text(sent["topic"]) + (struct.pack(">H", number) if qos else b"")
        body = head + self._properties(sent["properties"]) + sent["payload"].encode(BYTES)
        self._send(PUBLISH, bool(repeats) << 3 | qos << 1 | sent["retain"], body)
        if qos:
            self._accepted(PUBACK if qos == 1 else PUBREC)
        if qos == 2 and release:
            self.acknowledge(PUBREL, number)
            self._accepted(PUBCOMP)
        return number

    def receive(self) -> tuple[int, Json]:
        """A packet identifier with its message, or with None for PUBREL."""
        kind, flags, body = self._packet()
        reader, qos = Reader(body), flags >> 1 & 3
        if kind == PUBREL:
            return reader.number("H"), None
        if kind != PUBLISH:
            raise ConnectionError(f"a packet of type {kind}, not a message: {body[:100]!r}")
        topic, number = reader.text(), reader.number("H") if qos else 0
        properties = reader.properties() if self.version == V5 else {}
        return number, message(topic, reader.rest.decode(BYTES), qos, bool(flags & 1), **properties)

    def until(self, topic: str) -> tuple[list[tuple[int, Json]], list[int]]:
        """Acknowledges everything up to a message to `topic`. Returns the messages before it with their packet
        identifiers, and the identifiers that the node released without sending a message."""
        messages, released, unreleased = [], [], set()
        is_last = False
        while not is_last or unreleased:
            number, found = self.receive()
            if found is None:
                self.acknowledge(PUBCOMP, number)
                if number not in unreleased:
                    released.append(number)
                unreleased.discard(number)
                continue
            if found["qos"]:
                self.acknowledge(PUBACK if found["qos"] == 1 else PUBREC, number)
            if found["qos"] == 2:
                unreleased.add(number)
            if found["topic"] == topic:
                is_last = True
            else:
                messages.append((number, found))
        return messages, released

    def close(self, goodbye: bool = True) -> None:
        """Waits until the node has read everything. Without `goodbye`, the node takes the connection for lost."""
        if goodbye:
            self._send(DISCONNECT, 0, b"")
        self.socket.shutdown(socket.SHUT_WR)
        self.stream.read()
        self.stream.close()
        self.socket.close()
