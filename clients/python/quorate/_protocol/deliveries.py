"""Which events have arrived, and where to resume: `docs/reference/protocol.md`, §6 and §8. It does no IO."""

import re
from dataclasses import dataclass

from .deltas import MissingBaseError, patched, patched_bytes, value_text_of
from .encoding import Json, Position, decode, load, position_of, text_of
from .event_queue import KnownTopic, Update
from .raw_values import RAW_VALUES, quoted_base64
from .subscriptions import Subscriber, Subscriptions

# The request of an `initial` that ends a reset or a resume, and the first of those that end changes by others.
EVERYTHING, BY_OTHERS = 0, 2**62
LAST_ORDINAL = 2**32  # One command can set a topic more than once; an initial value is the last one.
PLAIN_ITEM = re.compile(
    rb'\{"item":\{"t":"(\d+)","path":"([^"\\]+)","type":"(json|string|int64|double)"\},"version":"((\d+)\.(\d+))","v":'
)


@dataclass(slots=True)
class Change:
    """A change of the selections is unfinished until it is answered and its initial values have arrived."""

    subscriber: Subscriber | None
    begun: Position
    index: Position = ()
    is_delivered: bool = False


class Deliveries:
    def __init__(self, subscriptions: Subscriptions) -> None:
        self.lineage = ""
        self.is_resetting = False  # Until everything has arrived anew, there is no position to continue from.
        self._subscriptions = subscriptions
        # Where the events began, up to where all have arrived, the newest answer, the last reset, the newest event.
        self._first = self._complete = self._answered = self._reset_at = self.newest = Position()
        self._changes: dict[int, Change] = {}  # By request number.
        self._covered: set[int] = set()  # The changes whose initial values come with those of `EVERYTHING`.
        self._announced: list[int] = []
        self._by_others: int | None = None
        self._topics: dict[str, KnownTopic] = {}  # By ID.
        self._too_slow: set[str] = set()  # Topics that were unsubscribed for slowness, of which only this node knows.
        self._has_events = self._was_missing = self._has_byte_deltas = False

    def resume(self) -> Json:
        self._was_missing = bool(self._changes)
        position = min([self._complete, *(change.begun or self._first for change in self._changes.values())])
        return {
            "lineage": self.lineage,
            "position": None if self.is_resetting or self._too_slow else text_of(position) or None,
            "initial_missing": self._was_missing,
            "seen": text_of(max(self._answered, self.newest[:2])) or None,
            "selected_by_others": self._by_others,
        }

    def welcome(self, welcome: Json) -> None:
        if welcome["lineage"] != self.lineage:
            # Indexes of another lineage may never be reached in this one.
            self.lineage, self._answered, self._reset_at, self.newest = welcome["lineage"], (), (), ()
        self._has_byte_deltas = bool(welcome.get("features", 0) & RAW_VALUES)
        self._announced.clear()
        self._covered.clear()
        is_reset = "reset" in welcome["verdict"]
        self.is_resetting |= is_reset
        for request in list(self._changes):
            if (self._was_missing or is_reset) and request <= welcome["last_request"]:
                self._cover(request)

    def changing(self, request: int, subscriber: Subscriber | None) -> None:
        """A selection, or without a subscriber a deselection, is being sent for the first time."""
        self._changes[request] = Change(subscriber, self._complete)

    def answered(self, index: Position, request: int | None = None, is_refused: bool = False) -> None:
        if index > self._answered:
            self._answered = index
        if request is None or not (change := self._changes.get(request)):
            return
        change.index = index
        if is_refused or change.is_delivered:
            del self._changes[request]
            self._covered.discard(request)
        elif index <= self._reset_at:
            # The reset has overtaken this answer.
            self._cover(request)
            if not self.is_resetting:
                self._finish(request)
        self.settle()

    def settle(self, following: Json | None = None) -> None:
        """Ends the open batches, unless a part of a command or an initial value is outstanding.

        The `following` line shows the end of a command whose last event is not for this session.
        """
        if self._announced or self._covered or self.is_resetting or not self._subscriptions.is_unsettled:
            return
        if self._complete < self.newest:
            if not following or "p" not in following or following.keys() & {"events", "reset", "lagged"}:
                return
            if position_of(following["p"])[:2] <= self.newest:
                return
        self._subscriptions.settle()

    def take_plain_item(self, text: bytes) -> bool:
        """Takes an item of a new topic with a text value, no properties and no headers. Other lines are for `take`.

        Such items come in great numbers, and each loop parses the value anyway when it reads the event.
        """
        if not (self._announced and (item := PLAIN_ITEM.match(text))) or text.find(b'"h"') >= 0:
            return False
        id, path, type, version, entry, place = item.groups()
        if not (topic := self._add_topic(id.decode(), path.decode(), type.decode(), {}, True)):
            return False
        topic.until = (int(entry), int(place), LAST_ORDINAL)
        topic.newest = update = Update(topic, version.decode(), text[item.end() :], False, None, False, False)
        self._subscriptions.update(update, True)
        return True

    def take(self, line: Json, text: bytes) -> None:
        self.settle(line)
        position = position_of(line["p"]) if "p" in line else ()
        if "item" in line:
            self._introduce(line["item"], line, text)
        elif "bulk_end" in line:
            self._delivered()
        elif "events" in line:
            if not self._complete:
                self.newest = self._complete = self._first = position
        elif "reset" in line:
            self._reset(position, line["reset"])
        elif position >= self.newest or "initial" in line or "unsub" in line:
            # This raises before the event counts as received, so that a resume gets it again.
            self._happened(position, line, text)
            self._has_events = True
            if position > self.newest:
                self.newest = position
            if position > self._complete and (line.get("last") or "progress" in line or "initial" in line):
                self._complete = position
        self.settle()

    def _happened(self, position: Position, line: Json, text: bytes) -> None:
        if "t" in line:
            if (topic := self._topics.get(line["t"])) and position > topic.until:
                self._value(topic, position, line, text)
        elif "sub" in line:
            self._introduce(line["sub"], line, text)
        elif unsub := line.get("unsub"):
            if topic := self._topics.pop(unsub["t"], None):
                if unsub["reason"] == "back_pressure":
                    self._too_slow.add(unsub["t"])
                self._subscriptions.remove_topic(topic, unsub["reason"])
        elif "lagged" in line:
            self._subscriptions.lagged(line["lagged"]["skipped"])
        elif "initial" in line:
            self._announced.append(request := int(line["initial"]["request"]))
            if change := self._changes.get(request):
                self._subscriptions.attach(change.subscriber)
            if not line["initial"]["bulk"] and len(self._announced) == 1:
                self._delivered()

    def _introduce(self, fields: Json, line: Json, text: bytes) -> None:
        topic = self._add_topic(
            fields["t"], fields["path"], fields["type"], fields.get("properties", {}), "item" in line
        )
        if topic and "v" in line:
            self._value(topic, (*position_of(line["version"]), LAST_ORDINAL), line, text)

    def _add_topic(self, id: str, path: str, type: str, properties: Json, is_initial: bool) -> KnownTopic | None:
        """None if the topic is known."""
        if id in self._topics:
            return None
        topic = self._topics[id] = KnownTopic(path, type, properties)
        self._too_slow.discard(id)
        self._subscriptions.add_topic(topic, is_initial)
        return topic

    def _value(self, topic: KnownTopic, position: Position, line: Json, text: bytes) -> None:
        if "d" in line:
            payload, is_binary = self._patched(topic, line)
        elif is_binary := topic.is_binary and line["v"] is not None:
            payload = decode("binary", line["v"])
        else:
            payload = value_text_of(text)
        is_single = bool(line.get("single") or (line.get("last") and not any(position[2:])))
        version = f"{position[0]}.{position[1]}"
        update = Update(topic, version, payload, is_binary, line.get("h"), "transient" in line, is_single)
        topic.until = position
        if not update.is_transient:
            topic.newest = update
        self._subscriptions.update(update, "item" in line)

    def _patched(self, topic: KnownTopic, line: Json) -> tuple[bytes, bool]:
        """The payload, and whether it is binary. The base may be from a connection with the other kind of deltas."""
        if not (base := topic.newest) or base.version != line["base"]:
            raise MissingBaseError
        if not base.is_binary:
            return patched(base.payload, line["d"]), False
        if self._has_byte_deltas and topic.type == "binary" and not topic.is_series:
            return patched_bytes(base.payload, line["d"]), True
        return decode("binary", load(patched(quoted_base64(base.payload), line["d"]))), True

    def _reset(self, position: Position, reset: Json) -> None:
        # A session without a position asks for a reset whenever it moves, even if it has never had an event.
        if self._has_events or reset["reason"] != "asked":
            self._subscriptions.reset(reset["reason"])
        self.lineage, self._topics, self._too_slow, self._announced = reset["lineage"], {}, set(), []
        self.newest = self._complete = self._first = self._reset_at = position
        self.is_resetting = self._has_events = True
        self._changes[EVERYTHING] = Change(None, (), position)
        for request, change in list(self._changes.items()):
            change.begun = ()
            if () < change.index <= position:
                self._cover(request)

    def _cover(self, request: int) -> None:
        if not self._changes[request].is_delivered:
            self._covered.add(request)

    def _delivered(self) -> None:
        """Several changes can have their initial values in common."""
        announced, self._announced = self._announced, []
        for request in announced:
            if request > BY_OTHERS:
                self._by_others = request - BY_OTHERS
            elif request == EVERYTHING:
                for covered in sorted(self._covered):
                    self._finish(covered)
            elif request in self._changes and request not in self._covered:
                self._finish(request)
        self.is_resetting &= EVERYTHING in self._changes

    def _finish(self, request: int) -> None:
        change = self._changes[request]
        change.is_delivered = True
        self._covered.discard(request)
        if change.index:
            del self._changes[request]
        # A covered selection has no place of its own among the events, and until now the topics may have been outdated.
        self._subscriptions.attach(change.subscriber)
        self._subscriptions.selected(change.subscriber)
