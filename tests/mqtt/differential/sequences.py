"""The steps that clients take, and the random sequence of steps that a seed stands for."""

import random
from dataclasses import dataclass, field, fields
from typing import Any

CLIENTS = ("ann", "bob", "cat")
NODES = 3
# The player replaces ~ with a level that no other sequence uses.
TOPICS = ("t/~", "t/~/a", "t/~/b", "t/~/a/b", "t/~/a/", "t/~//b", "/~/a", "t/~/é %")
FILTERS = (*TOPICS, "t/~/#", "t/~/+", "t/~/a/#", "t/~/+/b", "t/~/+/+", "t/~/+/#", "+/~/a", "+/~/#")


@dataclass(frozen=True, repr=False)
class Shown:
    def __repr__(self) -> str:
        """Like the call that makes the value, without the fields that have their defaults."""
        values = ((it.name, getattr(self, it.name), it.default) for it in fields(self))
        listed = (f"{name}={value!r}" for name, value, default in values if value not in (default, {}))
        return f"{type(self).__name__}({', '.join(listed)})"


@dataclass(frozen=True, repr=False)
class Message(Shown):
    topic: str
    payload: bytes
    qos: int = 0
    retain: bool = False
    # MQTT 3.1.1 leaves these out.
    properties: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, repr=False)
class Filter(Shown):
    name: str
    qos: int = 0
    # MQTT 3.1.1 leaves these out.
    no_local: bool = False
    as_published: bool = False
    retain_handling: int = 0


@dataclass(frozen=True, repr=False)
class Step(Shown):
    client: str


@dataclass(frozen=True, repr=False)
class Connect(Step):
    """A takeover, if the client is connected."""

    node: int
    version: int
    clean: bool = False
    # Whether the session outlasts the connection. In MQTT 3.1.1, that is the opposite of `clean`.
    lasts: bool = False
    will: Message | None = None


@dataclass(frozen=True, repr=False)
class Subscribe(Step):
    filters: tuple[Filter, ...]
    identifier: int = 0


@dataclass(frozen=True, repr=False)
class Unsubscribe(Step):
    names: tuple[str, ...]


@dataclass(frozen=True, repr=False)
class Publish(Step):
    messages: tuple[Message, ...]


@dataclass(frozen=True, repr=False)
class StopAcknowledging(Step):
    """For the rest of the connection."""


@dataclass(frozen=True, repr=False)
class Disconnect(Step):
    # MQTT 3.1.1 leaves these out.
    with_will: bool = False
    ends_session: bool = False


@dataclass(frozen=True, repr=False)
class LoseConnection(Step):
    pass


def sequence(seed: int, length: int) -> list[Step]:
    """`length` random steps. Further steps then collect what the sessions and the retained messages still hold."""
    dice = Dice(seed)
    steps = [dice.step() for _ in range(length)]
    for client in CLIENTS:
        if client not in dice.acknowledging:
            steps.append(Connect(client, dice.randrange(NODES), dice.versions[client], lasts=True))
    return [*steps, Subscribe(CLIENTS[0], (Filter("+/~/#", 2),))]


class Dice(random.Random):
    """Knows enough about the clients to choose steps that are likely to have an effect."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.topics = self.sample(TOPICS, 4)
        self.filters = [name for name in FILTERS if name in self.topics or name not in TOPICS]
        self.versions = {client: self.choice((4, 5, 5)) for client in CLIENTS}
        self.connected: set[str] = set()
        self.acknowledging: set[str] = set()
        self.subscribed: dict[str, list[str]] = {client: [] for client in CLIENTS}
        self.emptied: set[str] = set()
        self.messages = 0

    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def step(self) -> Step:
        client = self.choice(CLIENTS)
        if client not in self.connected:
            # An absent client often stays away, so that it misses messages.
            if not self.connected or not self.subscribed[client] or self.chance(0.4):
                return self.connect(client)
            client = self.choice(sorted(self.connected))
        weights = {
            self.publish: 40,
            self.subscribe: 20 if self.subscribed[client] else 80,
            self.unsubscribe: 6,
            self.connect: 9,
            self.lose_connection: 9,
            self.disconnect: 6,
            self.stop_acknowledging: 5,
        }
        return self.choices(list(weights), list(weights.values()))[0](client)

    def connect(self, client: str) -> Step:
        if self.chance(0.1):
            self.versions[client] = self.choice((4, 5))
        self.connected.add(client)
        self.acknowledging.add(client)
        version, clean = self.versions[client], self.chance(0.2)
        lasts = self.chance(0.85) if version == 5 else not clean
        will = self.message() if self.chance(0.5) else None
        return Connect(client, self.randrange(NODES), version, clean, lasts, will)

    def subscribe(self, client: str) -> Step:
        names = [self.filter_name(client, 0.25) for _ in range(self.choice((1, 1, 1, 2)))]
        self.subscribed[client] += names
        filters = tuple(
            Filter(name, self.randrange(3), self.chance(0.2), self.chance(0.3), self.choice((0, 0, 1, 2)))
            for name in names
        )
        return Subscribe(client, filters, self.choice((0, self.randrange(1, 300))))

    def unsubscribe(self, client: str) -> Step:
        return Unsubscribe(client, tuple(self.filter_name(client, 0.8) for _ in range(self.choice((1, 1, 2)))))

    def filter_name(self, client: str, repetition: float) -> str:
        earlier = self.subscribed[client]
        return self.choice(earlier if earlier and self.chance(repetition) else self.filters)

    def publish(self, client: str) -> Step:
        return Publish(client, tuple(self.message() for _ in range(self.choice((1, 1, 2, 3)))))

    def stop_acknowledging(self, client: str) -> Step:
        self.acknowledging.discard(client)
        return StopAcknowledging(client)

    def disconnect(self, client: str) -> Step:
        self.lose_connection(client)
        return Disconnect(client, self.chance(0.25), self.chance(0.15))

    def lose_connection(self, client: str) -> Step:
        self.connected.discard(client)
        self.acknowledging.discard(client)
        return LoseConnection(client)

    def message(self) -> Message:
        """No two messages of a sequence have the same topic and payload, so that copies can be recognised."""
        self.messages += 1
        topic, qos, retain = self.choice(self.topics), self.randrange(3), self.chance(0.4)
        if topic not in self.emptied and self.chance(0.2 if retain else 0.03):
            self.emptied.add(topic)
            return Message(topic, b"", qos, retain)
        kinds: list[tuple[bytes, dict[str, Any]]] = [
            (b"m%d", {}),
            (b"\xff\0%d", {}),
            (b"text %d", {"format": 1}),
            (b"%d.50", {"content_type": "text/plain", "expiry": 3600}),
            (b'{"n": %d}', {"content_type": "application/json"}),
            (b"ask %d", {"response_topic": "answers", "correlation": b"\0\xff"}),
            (b"pairs %d", {"pairs": [("b", "1"), ("a", ""), ("b", "2")]}),
        ]
        payload, properties = self.choice(kinds) if self.chance(0.5) else kinds[0]
        return Message(topic, payload % self.messages, qos, retain, properties)
