"""Builds the packets of a client, legal or not, and reads those of a server strictly."""

from dataclasses import dataclass, field
from typing import Any

CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = range(2, 8)
SUBACK, UNSUBACK, PINGRESP, DISCONNECT = 9, 11, 13, 14
PING = b"\xc0\0"
# Options of a filter, besides its QoS.
NO_LOCAL, AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 4, 8, 16, 32
MALFORMED, PROTOCOL_ERROR, NOT_AUTHORIZED = 0x81, 0x82, 0x87

Text = str | bytes

# The identifier of each property, and its type or the bytes of its number.
PROPERTIES: dict[str, tuple[int, int | str]] = {
    "format": (0x01, 1),
    "expiry": (0x02, 4),
    "content_type": (0x03, "text"),
    "response_topic": (0x08, "text"),
    "correlation": (0x09, "data"),
    "subscription_ids": (0x0B, "varint"),
    "session_expiry": (0x11, 4),
    "assigned_id": (0x12, "text"),
    "server_keep_alive": (0x13, 2),
    "method": (0x15, "text"),
    "wants_problems": (0x17, 1),
    "delay": (0x18, 4),
    "wants_response": (0x19, 1),
    "response_information": (0x1A, "text"),
    "server": (0x1C, "text"),
    "explanation": (0x1F, "text"),
    "receive_max": (0x21, 2),
    "alias_max": (0x22, 2),
    "alias": (0x23, 2),
    "qos_max": (0x24, 1),
    "retain_available": (0x25, 1),
    "pairs": (0x26, "pair"),
    "packet_max": (0x27, 4),
}
NAMES = {number: name for name, (number, _) in PROPERTIES.items()}
REPEATED = ("subscription_ids", "pairs")

# The reason codes that a server may send.
OF_MESSAGE = bytes.fromhex("00 10 80 83 87 90 91 97 99")
REASONS = {
    CONNACK: bytes.fromhex("00 80 81 82 83 84 85 86 87 88 89 8a 8c 90 95 97 99 9a 9b 9c 9d 9f"),
    PUBACK: OF_MESSAGE,
    PUBREC: OF_MESSAGE,
    PUBREL: bytes.fromhex("00 92"),
    PUBCOMP: bytes.fromhex("00 92"),
    SUBACK: bytes.fromhex("00 01 02 80 83 87 8f 91 97 9e a1 a2"),
    UNSUBACK: bytes.fromhex("00 11 80 83 87 8f 91"),
    DISCONNECT: bytes.fromhex("00 80 81 82 83 87 89 8b 8d 8e 8f 90 93 94 95 96 97 98 99 9a 9b 9c 9d 9e 9f a0 a1 a2"),
}


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def raw(value: Text) -> bytes:
    return value.encode() if isinstance(value, str) else value


def text(value: Text) -> bytes:
    return len(raw(value)).to_bytes(2) + raw(value)


def properties(version: int = 5, **values: Any) -> bytes:
    """Those in REPEATED are given as lists."""
    body = b""
    for name, value in values.items():
        number, kind = PROPERTIES[name]
        for item in value if name in REPEATED else [value]:
            body += bytes([number])
            if isinstance(kind, int):
                body += item.to_bytes(kind)
            elif kind == "pair":
                body += text(item[0]) + text(item[1])
            else:
                body += varint(item) if kind == "varint" else text(item)
    return varint(len(body)) + body if version == 5 else b""


def packet(first: int, body: bytes = b"") -> bytes:
    return bytes([first]) + varint(len(body)) + body


def will(topic: Text, payload: Text = "gone", qos: int = 0, retain: bool = False, **values: Any) -> tuple[int, bytes]:
    """Its flags and its fields in CONNECT."""
    return 4 | qos << 3 | retain << 5, properties(**values) + text(topic) + text(payload)


def connect(
    client_id: Text = "",
    clean: bool = True,
    keep_alive: int = 0,
    will: tuple[int, bytes] = (0, b""),
    user: Text | None = None,
    password: Text | None = None,
    version: int = 5,
    **values: Any,
) -> bytes:
    flags = clean << 1 | will[0] | (password is not None) << 6 | (user is not None) << 7
    head = text("MQTT") + bytes([version, flags]) + keep_alive.to_bytes(2) + properties(version, **values)
    credentials = b"".join(text(value) for value in (user, password) if value is not None)
    return packet(0x10, head + text(client_id) + will[1] + credentials)


def publish(
    topic: Text,
    payload: Text = "x",
    qos: int = 0,
    packet_id: int = 1,
    retain: bool = False,
    dup: bool = False,
    version: int = 5,
    **values: Any,
) -> bytes:
    head = text(topic) + (packet_id.to_bytes(2) if qos else b"") + properties(version, **values)
    return packet(0x30 | dup << 3 | qos << 1 | retain, head + raw(payload))


def ack(kind: int, packet_id: int, reason: int = 0) -> bytes:
    return packet(kind << 4 | (kind == PUBREL) << 1, packet_id.to_bytes(2) + (bytes([reason]) if reason else b""))


def subscribe(*filters: tuple[Text, int], packet_id: int = 1, version: int = 5, **values: Any) -> bytes:
    listed = b"".join(text(name) + bytes([options]) for name, options in filters)
    return packet(0x82, packet_id.to_bytes(2) + properties(version, **values) + listed)


def unsubscribe(*filters: Text, packet_id: int = 1, version: int = 5) -> bytes:
    return packet(0xA2, packet_id.to_bytes(2) + properties(version) + b"".join(map(text, filters)))


def disconnect(reason: int = 0, version: int = 5, **values: Any) -> bytes:
    return packet(0xE0, bytes([reason]) + properties(**values) if version == 5 else b"")


def with_first(first: int, built: bytes) -> bytes:
    """The same packet with another type or other flags."""
    return bytes([first]) + built[1:]


@dataclass
class Packet:
    kind: int
    packet_id: int = 0
    reasons: list[int] = field(default_factory=list)
    properties: dict[str, Any] = field(default_factory=dict)
    present: bool = False
    topic: str = ""
    payload: bytes = b""
    qos: int = 0
    retain: bool = False
    dup: bool = False

    @property
    def reason(self) -> int:
        (reason,) = self.reasons
        return reason


class Reader:
    def __init__(self, rest: bytes) -> None:
        self.rest = rest

    def take(self, count: int) -> bytes:
        assert count <= len(self.rest), "a field is longer than its packet"
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def number(self, count: int) -> int:
        return int.from_bytes(self.take(count))

    def varint(self) -> int:
        number = 0
        for shift in range(0, 28, 7):
            byte = self.number(1)
            number |= (byte & 127) << shift
            if byte < 128:
                assert byte or not shift, "a variable integer is longer than necessary"
                return number
        raise AssertionError("a variable integer has five bytes")

    def data(self) -> bytes:
        return self.take(self.number(2))

    def text(self) -> str:
        value = self.data().decode()
        assert "\0" not in value, "a text has U+0000"
        return value

    def pair(self) -> tuple[str, str]:
        return self.text(), self.text()

    def properties(self) -> dict[str, Any]:
        reader = Reader(self.take(self.varint()))
        values: dict[str, Any] = {}
        while reader.rest:
            name = NAMES[reader.varint()]
            kind = PROPERTIES[name][1]
            value = reader.number(kind) if isinstance(kind, int) else getattr(reader, kind)()
            if name in REPEATED:
                values.setdefault(name, []).append(value)
            else:
                assert name not in values, f"the property {name} is repeated"
                values[name] = value
        return values


def parse(first: int, body: bytes, version: int) -> Packet:
    """Fails on anything that no server may send."""
    found, reader = Packet(first >> 4), Reader(body)
    kind, read_properties = found.kind, reader.properties if version == 5 else dict
    if kind == PUBLISH:
        found.dup, found.qos, found.retain = bool(first & 8), first >> 1 & 3, bool(first & 1)
        found.topic = reader.text()
        found.packet_id = reader.number(2) if found.qos else 0
        found.properties, found.payload = read_properties(), reader.rest
        assert found.qos < 3 and (found.packet_id if found.qos else not found.dup), found
        assert not {"+", "#"} & set(found.topic), found
        return found
    assert kind in (*REASONS, PINGRESP) and first & 15 == (kind == PUBREL) << 1, f"a packet begins with {first:#x}"
    if kind == CONNACK:
        flags, found.reasons = reader.number(1), [reader.number(1)]
        assert flags <= (found.reason == 0), f"CONNACK has the flags {flags:#x}"
        found.present, found.properties = bool(flags), read_properties()
    elif kind in (SUBACK, UNSUBACK):
        found.packet_id, found.properties = reader.number(2), read_properties()
        found.reasons = list(reader.take(len(reader.rest)))
    elif kind != PINGRESP:
        found.packet_id = 0 if kind == DISCONNECT else reader.number(2)
        found.reasons = [reader.number(1) if reader.rest else 0]
        found.properties = read_properties() if reader.rest else {}
    assert not reader.rest, f"bytes follow {found}"
    assert version != 5 or all(reason in REASONS[kind] for reason in found.reasons), found
    assert kind != DISCONNECT or "session_expiry" not in found.properties, found
    return found


def take(unread: bytearray, version: int = 5) -> Packet | None:
    """Removes the first packet from the bytes that have arrived. Returns None while it is incomplete."""
    head = bytes(unread[1:5])
    if len(head) < 4 and all(byte > 127 for byte in head):
        return None
    reader = Reader(head)
    length = reader.varint()
    start = 1 + len(head) - len(reader.rest)
    if len(unread) < start + length:
        return None
    first, body = unread[0], bytes(unread[start : start + length])
    del unread[: start + length]
    return parse(first, body, version)
