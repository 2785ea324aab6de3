"""One identity on one protocol. Whatever it tries and receives is held against the model."""

import time
from collections.abc import Callable
from http.client import HTTPException
from random import Random

from access.fronts import Denied, Front, Http, Mqtt, Refused, Subscriber, T, persist
from access.model import MODIFY, READ, SELECT, UPDATE, Credential, Model
from access.scene import BRANCHES, FENCE, TOPICS, Scene, origin
from testkit.waiting import PATIENCE_S

SELECTABLE = ["", *BRANCHES, FENCE]


class Visitor:
    def __init__(
        self, scene: Scene, number: int, credential: Credential, front: Front, proposed: dict[str, str]
    ) -> None:
        self.scene, self.jury, self.model = scene, scene.jury, scene.model
        self.number, self.credential, self.front, self.proposed = number, credential, front, proposed
        self.branches: list[str] = []
        self.received: set[tuple[str, str]] = set()
        self.is_open = False

    def __str__(self) -> str:
        return f"session {self.number} ({type(self.front).__name__}, {self.credential}, proposed {self.proposed})"

    def may(self, permission: str, path: str) -> bool:
        return self.model.may(self.number, permission, path)

    def log_in(self) -> None:
        self.jury.tell(lambda model: model.log_in(self.number, self.credential, self.proposed))
        self.is_open = persist(self.try_login)
        self.jury.check(f"{self} logs in", self.is_open, lambda model: self.number in model.logins)

    def try_login(self) -> bool:
        # An MQTT client may subscribe to everything, and receives what it may read.
        self.branches = [""] if isinstance(self.front, Mqtt) else self.widest_branches()
        try:
            self.scene.log_in(self.front, self.credential, self.proposed)
            # Some clients present their credentials only with a request.
            if isinstance(self.front, Subscriber):
                self.front.subscribe(self.branches)
            else:
                self.front.reads["list"](FENCE)
        except (Refused, Denied) as refusal:
            self.scene.log(f"{self} is refused: {refusal}")
            return False
        return True

    def widest_branches(self) -> list[str]:
        allowed = [branch for branch in SELECTABLE if self.may(SELECT, branch)]
        if "" in allowed:
            return [""]
        return [branch for branch in allowed if branch.rpartition("/")[0] not in allowed] or [FENCE]

    def leave(self) -> None:
        self.front.close()
        self.is_open = False
        self.jury.tell(lambda model: model.logins.pop(self.number, None))

    # Reads and writes

    def probe(self, dice: Random) -> None:
        """Tries something that the model allows and something that it forbids, in each direction."""
        try:
            for is_allowed in (True, False):
                branches = [branch for branch in SELECTABLE if self.may(SELECT, branch) == is_allowed]
                if branches and self.front.reads:
                    self.read(dice.choice(branches))
                if self.front.writes:
                    way = dice.choice(sorted(self.front.writes))
                    topics = [at for at in TOPICS if at != FENCE and self.may_write(self.model, way, at) == is_allowed]
                    # A wrong permission is most likely where the session has some other permission.
                    near = [at for at in topics if self.may(SELECT, at)]
                    if topics:
                        self.write(way, dice.choice(dice.choice([near or topics, topics])))
            if isinstance(self.front, Http):
                self.get(dice.choice(sorted(self.model.tree(self.number))))
        except Refused as refusal:
            self.check_end(refusal)

    def read(self, branch: str) -> None:
        try:
            found = {
                path: origin(value) for path, value in persist(lambda: self.attempt(self.front.reads["list"], branch))
            }
        except Denied:
            found = None
        self.jury.check(
            f"{self} lists '{branch}'",
            found,
            lambda model: model.contents(self.number, branch) if model.may(self.number, SELECT, branch) else None,
        )

    def get(self, path: str) -> None:
        try:
            found = {path: origin(value) for _, value in persist(lambda: self.attempt(self.front.reads["get"], path))}
        except Denied:
            found = {}
        self.jury.check(f"{self} gets {path}", found, lambda model: model.contents(self.number, path))

    def may_write(self, model: Model, way: str, topic: str) -> bool:
        needed = [MODIFY if way == "remove" else UPDATE] + [READ] * self.front.reads_first
        return all(model.may(self.number, permission, topic) for permission in needed)

    def write(self, way: str, topic: str) -> None:
        value = self.scene.value(topic, f"{self.number}-{way}")
        try:
            persist(lambda: self.attempt(self.front.writes[way], topic, value))
            is_done = True
        except Denied:
            self.scene.denied_values.add(value)
            is_done = False
        what = f"{self}: {way} at {topic}"
        stored = self.scene.values(topic).get(topic)
        if way == "remove":
            # A removal skips what it may not remove, so only its effect tells.
            if is_done := stored is None:
                self.scene.stamp([topic])
        else:
            assert (stored == value) == (is_done and way != "message"), f"{what} is done: {is_done}, and left {stored}"
        self.jury.check(what, is_done, lambda model: self.may_write(model, way, topic))

    def attempt(self, call: Callable[..., T], *arguments: str) -> T:
        try:
            return call(*arguments)
        except (OSError, EOFError):
            if isinstance(self.front, Mqtt):
                self.log_in_again()
            raise

    def log_in_again(self) -> None:
        self.scene.log(f"{self} has lost its connection")
        self.log_in()
        if not self.is_open:
            raise Refused("the new login")

    def check_end(self, refusal: Refused) -> None:
        self.jury.check(f"{self} is open, but: {refusal}", False, lambda model: self.number in model.logins)
        self.leave()

    # Subscriptions

    def listen(self) -> None:
        """Checks each value that arrives, until the session has all of this round that it may read, or has ended."""
        assert isinstance(self.front, Subscriber)
        deadline = time.monotonic() + PATIENCE_S
        try:
            while self.missing(self.model) or (FENCE, self.scene.value(FENCE)) not in self.received:
                assert time.monotonic() < deadline, f"{self} has neither ended nor received {self.missing(self.model)}"
                try:
                    for path, value in self.front.receive():
                        self.check_value(path, value)
                except (OSError, EOFError, HTTPException):
                    if not self.front.resumes:
                        self.log_in_again()
        except Refused as refusal:
            self.check_end(refusal)
        else:
            self.jury.check(f"{self} lacks values", set(), self.missing)

    def missing(self, model: Model) -> set[str]:
        """A topic that a session sees at two paths arrives at one of them."""
        readable, origins = model.readable(self.number, *self.branches), model.origins()
        arrived = {real for path, real in readable.items() if (path, self.scene.value(origins[real])) in self.received}
        return set(readable.values()) - arrived

    def check_value(self, path: str, value: str) -> None:
        # After a new login, a value of an earlier round can arrive a second time.
        if (path, value) in self.received:
            return
        self.received.add((path, value))
        assert value not in self.scene.denied_values, f"{self} has received the denied write '{value}'"
        self.jury.check(
            f"{self} receives '{value}' at {path}",
            origin(value),
            lambda model: model.contents(self.number, *self.branches).get(path),
        )
