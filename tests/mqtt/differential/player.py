"""Takes the steps of a sequence against one broker, and records what each client receives.

No step waits for a fixed time. After a step, a marker message is published to all clients, and each of them reads up
to the marker. Both brokers deliver in one order, so a message that has not arrived by then does not arrive at all.
"""

import itertools
import time
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from typing import Any

from sequences import (
    Connect,
    Disconnect,
    Filter,
    LoseConnection,
    Message,
    Publish,
    Shown,
    Step,
    StopAcknowledging,
    Subscribe,
    Unsubscribe,
)

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client

# Subscribes to everything, and is always connected. It shows when a will has been published.
OBSERVER = "observer"
NEW_SESSION = "CONNACK with Session Present 0"
CONNECT_TIMEOUT = "CONNECT has timed out"
# A node refuses a CONNECT that it cannot complete in this time.
HANDSHAKE_S = 10
PATIENCE_S = 60
SESSION_S = 3600
BRANCHES = itertools.count()


@dataclass(frozen=True)
class Broker:
    ports: tuple[int, ...]
    # Its faults, which differences.toml lists, are avoided by equivalent steps.
    is_mosquitto: bool = False


@dataclass(frozen=True, repr=False)
class Delivery(Message):
    identifiers: tuple[int, ...] = ()
    dup: bool = False
    # It is a retained message that a subscription has asked for.
    is_initial: bool = False
    # The session has received the same packet before, with the same identifier, and has not acknowledged it.
    is_resent: bool = False


@dataclass(frozen=True, repr=False)
class Outcome(Shown):
    """What one step has caused."""

    answer: str = ""
    deliveries: dict[str, list[Delivery]] = field(default_factory=dict)
    error: str = ""
    # The error has interrupted the step.
    is_incomplete: bool = False


@dataclass
class Session:
    lasts: bool = False
    filters: dict[str, Filter] = field(default_factory=dict)
    # By packet identifier, each with the protocol version in which it was sent last.
    unacknowledged: dict[int, tuple[Delivery, int]] = field(default_factory=dict)


@dataclass
class Connection:
    client: Client
    will: Message | None
    acknowledges: bool = True


def play(broker: Broker, steps: list[Step]) -> list[Outcome]:
    """One outcome for each step, up to the first error."""
    outcomes = []
    with ExitStack() as sockets:
        try:
            player = Player(broker, sockets)
            for step in steps:
                outcomes.append(player.take(step))
            player.end_sessions()
        except (AssertionError, EOFError, OSError) as error:
            # An error after the last step is added to its outcome, whose deliveries are still compared.
            last = outcomes.pop() if len(outcomes) == len(steps) else Outcome(is_incomplete=True)
            outcomes.append(replace(last, error=repr(error)))
    return outcomes


class Player:
    def __init__(self, broker: Broker, sockets: ExitStack) -> None:
        self.broker, self.sockets = broker, sockets
        number = next(BRANCHES)
        self.branch, self.marker = f"branch{number}", f"marker{number}"
        self.source = f"127.2.{number // 250 % 250}.{number % 250 + 1}"
        self.markers = itertools.count()
        self.sessions: dict[str, Session] = {}
        self.connections: dict[str, Connection] = {}
        self.connect(Connect(OBSERVER, 0, 5, clean=True))
        self.observer = self.connections[OBSERVER].client
        self.observer.subscribe(self.placed("+/~/#"), p.AS_PUBLISHED)

    def placed(self, name: str) -> str:
        return name.replace("~", self.branch)

    def open(self, node: int) -> Client:
        client = Client(self.broker.ports[node % len(self.broker.ports)], self.source)
        self.sockets.callback(client.socket.close)
        client.socket.settimeout(PATIENCE_S)
        return client

    def take(self, step: Step) -> Outcome:
        connection, answer = self.connections.get(step.client), ""
        match step:
            case Connect():
                answer = self.connect(step)
            case _ if connection is None:
                # Only in a sequence that has been shortened.
                return Outcome()
            case Subscribe():
                answer = self.subscribe(step, connection.client)
            case Unsubscribe():
                answer = f"UNSUBACK {connection.client.unsubscribe(*map(self.placed, step.names))}"
                for name in step.names:
                    self.sessions[step.client].filters.pop(name, None)
            case Publish():
                for it in step.messages:
                    topic = self.placed(it.topic)
                    connection.client.publish(topic, it.payload, it.qos, retain=it.retain, **it.properties)
            case StopAcknowledging():
                connection.acknowledges = False
            case Disconnect():
                self.disconnect(step)
            case LoseConnection():
                self.lose_connection(step.client)
        # Markers are most of the load. If a step that should be silent causes a message, the next marker finds it.
        is_silent = not self.observer.skipped and (
            not isinstance(step, Connect | Subscribe | Publish) or answer == NEW_SESSION
        )
        return Outcome(answer, {} if is_silent else self.collect(step))

    def connect(self, step: Connect) -> str:
        former = self.connections.get(step.client)
        if former and former.will and self.broker.is_mosquitto:
            # See will_at_takeover in differences.toml.
            self.lose_connection(step.client)
            former = None
        client = self.open(step.node)
        options: dict[str, Any] = {"session_expiry": SESSION_S} if step.lasts else {}
        if it := step.will:
            flags, _ = p.will(it.topic, it.payload, it.qos, it.retain)
            properties = p.properties(step.version, **it.properties)
            options["will"] = flags, properties + p.text(self.placed(it.topic)) + p.text(it.payload)
        answer = log_in(client, f"{self.branch}{step.client}", step.version, clean=step.clean, **options)
        if former:
            former.client.until_closed()
            self.await_will(former)
        self.connections[step.client] = Connection(client, step.will)
        if not answer.present:
            self.sessions[step.client] = Session()
            client.subscribe(self.marker)
        self.sessions.setdefault(step.client, Session()).lasts = step.lasts
        return "CONNACK with Session Present 1" if answer.present else NEW_SESSION

    def subscribe(self, step: Subscribe, client: Client) -> str:
        known, listed = self.sessions[step.client].filters, []
        values = {"subscription_ids": [step.identifier]} if step.identifier else {}
        reasons = []

        def send() -> None:
            if listed:
                client.send(p.subscribe(*listed, packet_id=next(client.ids), version=client.version, **values))
                reasons.extend(client.expect(p.SUBACK).reasons)
                listed.clear()

        for it in step.filters:
            it = it if client.version == 5 else Filter(it.name, it.qos)
            former, known[it.name] = known.get(it.name, it), it
            if self.broker.is_mosquitto and (former.no_local, former.as_published) != (it.no_local, it.as_published):
                # See replaced_options in differences.toml.
                send()
                client.unsubscribe(self.placed(it.name))
                it = replace(it, retain_handling=2 if it.retain_handling else 0)
            flags = it.no_local * p.NO_LOCAL | it.as_published * p.AS_PUBLISHED | it.retain_handling * p.RETAINED_IF_NEW
            listed.append((self.placed(it.name), it.qos | flags))
        send()
        return f"SUBACK {reasons}"

    def disconnect(self, step: Disconnect) -> None:
        connection = self.connections.pop(step.client)
        if connection.client.version == 4:
            connection.client.send(p.packet(p.DISCONNECT << 4))
            connection.client.until_closed()
            return
        values = {"session_expiry": 0} if step.ends_session else {}
        connection.client.leave(4 if step.with_will else 0, **values)
        self.sessions[step.client].lasts &= not step.ends_session
        if step.with_will:
            self.await_will(connection)

    def lose_connection(self, name: str) -> None:
        connection = self.connections.pop(name)
        connection.client.drop()
        self.await_will(connection)

    def await_will(self, ended: Connection) -> None:
        """A broker may publish the will after it has closed the connection, and so after the next marker."""
        if ended.will:
            try:
                self.observer.skipped.insert(0, self.observer.message())
            except TimeoutError:
                raise AssertionError(f"the will {ended.will} has not been published") from None

    def collect(self, step: Step) -> dict[str, list[Delivery]]:
        """The client that took the step sends the marker, because nothing else follows its messages with QoS 0."""
        marker = b"%d" % next(self.markers)
        self.connections.get(step.client, self.connections[OBSERVER]).client.publish(self.marker, marker, qos=0)
        deliveries = {
            name: self.receive(name, marker, isinstance(step, Subscribe)) for name in sorted(self.connections)
        }
        return {name: found for name, found in deliveries.items() if found}

    def receive(self, name: str, marker: bytes, are_initial: bool) -> list[Delivery]:
        connection, session = self.connections[name], self.sessions[name]
        client, packets = connection.client, []
        while ((found := client.message()).topic, found.payload) != (self.marker, marker):
            # Mosquitto keeps the markers that an absent client has missed.
            if found.topic != self.marker or not self.broker.is_mosquitto:
                packets.append(found)
        deliveries = [self.delivery(found, session, client.version, are_initial) for found in packets]
        owed = [found for found in packets if found.qos]
        if connection.acknowledges:
            acknowledge(client, owed)
            session.unacknowledged.clear()
        else:
            session.unacknowledged |= {
                found.packet_id: (it, client.version) for found, it in zip(packets, deliveries) if found.qos
            }
        assert not client.skipped, f"{name} has received {client.skipped} after the marker"
        return deliveries

    def delivery(self, found: p.Packet, session: Session, version: int, is_initial: bool) -> Delivery:
        properties = dict(found.properties)
        identifiers = tuple(sorted(properties.pop("subscription_ids", [])))
        it = Delivery(
            found.topic.replace(self.branch, "~"),
            found.payload,
            found.qos,
            found.retain,
            properties,
            identifiers,
            found.dup,
            is_initial,
        )
        first, first_version = session.unacknowledged.get(found.packet_id, (None, version))
        # MQTT 3.1.1 has no subscription identifiers.
        if first and content(first) == content(it) and (first.identifiers == identifiers or first_version != version):
            return replace(it, is_initial=first.is_initial, is_resent=True)
        return it

    def end_sessions(self) -> None:
        """Their filters would add up to the broker's limits in a long run."""
        for name, session in self.sessions.items():
            connection = self.connections.get(name)
            if connection and (connection.client.version == 5 or not session.lasts):
                self.disconnect(Disconnect(name, ends_session=True))
            elif session.lasts:
                client = self.open(0)
                log_in(client, f"{self.branch}{name}", 5)
                client.leave()


def log_in(client: Client, name: str, version: int, **options: Any) -> p.Packet:
    """The CONNACK that accepts the client."""
    began = time.monotonic()
    try:
        answer = client.connect(name, version=version, **options)
    except TimeoutError:
        raise AssertionError(CONNECT_TIMEOUT) from None
    is_unavailable = answer.reason == (0x88 if version == 5 else 3)
    assert not (is_unavailable and time.monotonic() - began >= HANDSHAKE_S), CONNECT_TIMEOUT
    assert answer.reason == 0, answer
    return answer


def content(it: Delivery) -> tuple[object, ...]:
    """Without the properties, because the Message Expiry Interval counts down."""
    return it.topic, it.payload, it.qos, it.retain


def acknowledge(client: Client, messages: list[p.Packet]) -> None:
    """Returns when the broker has read the last acknowledgement. It answers repeated PUBREL packets too."""
    client.send(*(p.ack(p.PUBACK if it.qos == 1 else p.PUBREC, it.packet_id) for it in messages))
    unreleased = {it.packet_id for it in messages if it.qos == 2}
    has_sent = bool(messages)
    while unreleased or any(it.kind == p.PUBREL for it in client.skipped):
        packet_id = client.expect(p.PUBREL).packet_id
        unreleased.discard(packet_id)
        client.send(p.ack(p.PUBCOMP, packet_id))
        has_sent = True
    if has_sent:
        client.ping()
