"""A client that does only what a test says, and holds each packet of the server against its own CONNECT."""

import itertools
import socket
import uuid
from typing import Any

from testkit import mqtt_packets as p
from testkit.mqtt_packets import Packet, Text
from testkit.ports import HOST

PATIENCE_S = 20
SOURCES = itertools.count()


def unique() -> str:
    return uuid.uuid4().hex[:12]


class Client:
    def __init__(self, port: int, source: str = "", patience_s: float = PATIENCE_S) -> None:
        # By default each has its own address, since a node limits one that breaks the rules.
        high, low = divmod(next(SOURCES), 250)
        self.source = source or f"127.1.{high}.{low + 1}"
        self.socket = socket.create_connection((HOST, port), patience_s, (self.source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.version = 5
        self.asked: dict[str, Any] = {}
        self.connack: Packet | None = None
        self.is_dismissed = False
        self.input = bytearray()
        self.skipped: list[Packet] = []
        self.aliases: dict[int, str] = {}
        self.ids = itertools.cycle(range(1000, 1 << 16))
        self.marker = ""

    def send(self, *packets: bytes) -> None:
        self.socket.sendall(b"".join(packets))

    def receive(self) -> bytes:
        """The next bytes; none at the end."""
        try:
            return self.socket.recv(1 << 16)
        except ConnectionResetError:
            return b""

    def read_more(self) -> None:
        if not (received := self.receive()):
            raise EOFError(f"the connection has ended after {self.skipped}")
        self.input += received

    def take(self, count: int) -> bytes:
        while len(self.input) < count:
            self.read_more()
        taken = bytes(self.input[:count])
        del self.input[:count]
        return taken

    def read(self) -> Packet:
        while True:
            unread = len(self.input)
            if found := p.take(self.input, self.version):
                break
            self.read_more()
        assert unread - len(self.input) <= self.asked.get("packet_max", 1 << 28), f"too large: {found}"
        assert not self.is_dismissed, f"after the last packet: {found}"
        assert (found.kind == p.CONNACK) == (self.connack is None), f"CONNACK is not first, or not alone: {found}"
        self.connack = self.connack or found
        self.is_dismissed = found.kind == p.DISCONNECT or self.connack.reason != 0
        if self.asked.get("wants_problems") == 0 and found.kind not in (p.PUBLISH, p.CONNACK, p.DISCONNECT):
            assert not found.properties, found
        if (alias := found.properties.get("alias")) is not None:
            assert 1 <= alias <= self.asked.get("alias_max", 0), found
            found.topic = self.aliases[alias] = found.topic or self.aliases[alias]
        assert found.kind != p.PUBLISH or found.topic, found
        return found

    def expect(self, kind: int, packet_id: int | None = None) -> Packet:
        """The oldest packet of a kind. Others stay for later calls."""
        while not (places := [at for at, found in enumerate(self.skipped) if found.kind == kind]):
            self.skipped.append(self.read())
        found = self.skipped.pop(places[0])
        assert packet_id in (None, found.packet_id), f"not the identifier {packet_id}: {found}"
        return found

    def message(self) -> Packet:
        return self.expect(p.PUBLISH)

    def until_closed(self) -> list[Packet]:
        """All packets that have not been taken, once the server has closed the connection."""
        try:
            while True:
                self.skipped.append(self.read())
        except EOFError:
            return self.skipped

    def dismissal(self) -> int:
        """The reason of the DISCONNECT after which the server closes the connection."""
        packets = self.until_closed()
        assert packets and packets[-1].kind == p.DISCONNECT, f"no DISCONNECT: {packets}"
        return packets[-1].reason

    def connect(self, client_id: Text = "", **options: Any) -> Packet:
        self.version, self.asked = options.get("version", 5), options
        self.send(p.connect(client_id, **options))
        return self.expect(p.CONNACK)

    def log_in(self, client_id: Text = "", **options: Any) -> Packet:
        """A CONNECT that the server must accept."""
        found = self.connect(client_id, **options)
        assert found.reason == 0, found
        return found

    def subscribe(self, name: str, options: int = 0, **values: Any) -> None:
        self.send(p.subscribe((name, options), packet_id=(packet_id := next(self.ids)), version=self.version, **values))
        found = self.expect(p.SUBACK, packet_id)
        assert found.reasons == [options & 3], found

    def unsubscribe(self, *names: str) -> list[int]:
        self.send(p.unsubscribe(*names, packet_id=(packet_id := next(self.ids)), version=self.version))
        return self.expect(p.UNSUBACK, packet_id).reasons

    def publish(self, topic: str, payload: Text = "x", qos: int = 1, **options: Any) -> None:
        """With all steps of its QoS."""
        self.send(p.publish(topic, payload, qos, packet_id := next(self.ids), version=self.version, **options))
        if qos:
            found = self.expect(p.PUBACK if qos == 1 else p.PUBREC, packet_id)
            assert found.reason < 0x80, found
        if qos == 2:
            self.send(p.ack(p.PUBREL, packet_id))
            assert self.expect(p.PUBCOMP, packet_id).reason == 0

    def acknowledge(self, message: Packet) -> None:
        """With all steps of its QoS."""
        if message.qos:
            self.send(p.ack(p.PUBACK if message.qos == 1 else p.PUBREC, message.packet_id))
        if message.qos == 2:
            self.expect(p.PUBREL, message.packet_id)
            self.send(p.ack(p.PUBCOMP, message.packet_id))

    def acknowledge_until(self, topic: str) -> tuple[list[Packet], list[int]]:
        """Acknowledges everything up to a message to `topic`.

        Returns the messages before that one, and the identifiers that the server has released without a message.
        """
        messages: list[Packet] = []
        released: list[int] = []
        unreleased: set[int] = set()
        has_ended = False
        while not has_ended or unreleased:
            found = self.skipped.pop(0) if self.skipped else self.read()
            if found.kind == p.PUBREL:
                self.send(p.ack(p.PUBCOMP, found.packet_id))
                if found.packet_id not in unreleased:
                    released.append(found.packet_id)
                unreleased.discard(found.packet_id)
                continue
            assert found.kind == p.PUBLISH, found
            if found.qos:
                self.send(p.ack(p.PUBACK if found.qos == 1 else p.PUBREC, found.packet_id))
            if found.qos == 2:
                unreleased.add(found.packet_id)
            if found.topic == topic:
                has_ended = True
            else:
                messages.append(found)
        return messages, released

    def ping(self) -> None:
        self.send(p.PING)
        self.expect(p.PINGRESP)

    def drain(self) -> list[Packet]:
        """All packets up to a message that it sends to itself now. Messages come in the order of the log, so one that
        was acknowledged earlier and is not among them does not come at all."""
        if not self.marker:
            self.marker = unique()
            self.subscribe(self.marker)
        self.publish(self.marker, qos=0)
        while (found := self.read()).topic != self.marker:
            self.skipped.append(found)
        # A message may overtake answers, which keep their own order.
        self.unsubscribe("nothing")
        packets, self.skipped = self.skipped, []
        return packets

    def payloads(self) -> list[str]:
        """Of all messages so far."""
        packets = self.drain()
        assert all(found.kind == p.PUBLISH for found in packets), packets
        return [found.payload.decode() for found in packets]

    def leave(self, reason: int = 0, **values: Any) -> None:
        self.send(p.disconnect(reason, self.version, **values))
        self.until_closed()

    def drop(self) -> None:
        """Ends the connection without DISCONNECT, and waits until the server has noticed."""
        self.socket.shutdown(socket.SHUT_WR)
        self.until_closed()

    def close(self) -> None:
        self.socket.close()
