"""The unread events of one subscription.

Values wait as JSON text, or as bytes if they are binary. That takes less memory than Python objects, queues can share
it, and each loop gets a separate object, which it may change.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from time import monotonic
from typing import Any

from .._values import Event, QuorateError, new_event
from .backlog import Backlog
from .encoding import TEXT_TYPES, Position, decode, load
from .inbox import Inbox

EVENT_BYTES = 100  # What an event counts beside its value.
HAND_OVER_BYTES = 64 << 10


class KnownTopic:
    """A topic that the session is subscribed to."""

    __slots__ = (
        "has_ended",
        "is_binary",
        "is_conflated",
        "is_retained",
        "is_series",
        "newest",
        "path",
        "queues",
        "type",
        "until",
    )

    def __init__(self, path: str, type: str, properties: dict[str, str]) -> None:
        self.path, self.type = path, type
        self.is_retained = properties.get("DONT_RETAIN_VALUE") != "true"
        self.is_binary = type not in TEXT_TYPES
        self.is_series = is_series = properties.get("TIME_SERIES") == "true"
        self.is_conflated = properties.get("CONFLATION", "conflate") in ("conflate", "always") and not is_series
        self.until: Position = ()  # Up to where its values have arrived.
        self.newest: Update | None = None
        self.queues: tuple[EventQueue, ...] = ()
        self.has_ended = False

    def end(self) -> None:
        for queue in self.queues:
            queue.recount(self)
        self.has_ended, self.newest, self.queues = True, None, ()


@dataclass(slots=True)
class Update:
    """A value of a topic. `is_single` is false if its command may have written other topics too."""

    topic: KnownTopic
    version: str
    payload: bytes  # The value itself if `is_binary`, and otherwise a text that begins with its JSON.
    is_binary: bool
    headers: dict[str, str] | None
    is_transient: bool
    is_single: bool

    @property
    def is_stored(self) -> bool:
        return self.topic.is_retained and not self.is_transient

    @property
    def clears(self) -> bool:
        """Whether it leaves the topic without a value. Only in JSON is null a value."""
        return self.topic.type != "json" and not self.is_binary and self.payload.startswith(b"null")

    @property
    def is_skippable(self) -> bool:
        """Whether a node could skip it: `src/gateway/delivery/journal_cursor/conflation.rs`."""
        return self.is_single and self.topic.is_conflated and self.is_stored


# A path means the event `subscribed`. Unlike a waiting `Event`, it gives the garbage collector no work.
Content = Event | Update | str


@dataclass(slots=True)
class Entry:
    content: Content
    size: int
    time: float
    is_initial: bool = False
    is_exempt: bool = False  # It counts against `buffer_bytes` instead of the backlog.
    ends_batch: bool = False


class EventQueue(Inbox[Any]):
    """It yields events, or lists of events while `is_grouped` is true."""

    def __init__(self, name: str, backlog: Backlog, buffer_bytes: int, decimals: bool) -> None:
        super().__init__()
        self.name = name
        self.is_grouped = False
        self.owes_initial = True
        self.has_events = False  # Since the last reset.
        self.has_skippable = False  # Since the last compaction.
        self.counted_bytes = 0
        self._backlog, self._buffer_bytes, self._decimals = backlog, buffer_bytes, decimals
        self._exempt_bytes = 0
        self._survivors: dict[KnownTopic, Entry] = {}  # The newest values that a compaction has stopped counting.
        # The last entries are an unfinished batch. A loop may have to wait for its end, so it does not count yet.
        self._open_count = self._open_bytes = 0
        backlog.queues.add(self)

    def add(self, content: Content, is_initial: bool = False) -> None:
        if self.has_ended:
            return
        if isinstance(content, Update):
            size = EVENT_BYTES + len(content.payload)
            if content.is_single and not self.has_skippable:
                self.has_skippable = content.is_skippable
        else:
            size = EVENT_BYTES + len(content if isinstance(content, str) else content.path)
        is_exempt = is_initial or self.owes_initial
        if not is_exempt:
            self._open_bytes += size
        elif self._exempt_bytes + size > self._buffer_bytes:
            text = f"the unread current values of {self.name} exceed {self._buffer_bytes} bytes"
            return self.end(QuorateError(f"{text}: select less, or raise buffer_bytes"))
        else:
            self._exempt_bytes += size
        self._open_count += 1
        self.has_events = True
        if not self.items:
            self._changed.set()  # Otherwise a loop can only be waiting for `end_batch`.
        self.items.append(Entry(content, size, monotonic(), is_initial, is_exempt))

    def end_batch(self) -> None:
        if self._open_count and not self.has_ended:
            self.items[-1].ends_batch = True
            self._count(self._open_bytes)
            self._open_count = self._open_bytes = 0
            self._changed.set()

    def end(self, error: QuorateError | None = None) -> None:
        """The unread events stay readable, but no longer hold back others."""
        self._uncount(self.counted_bytes)
        self._backlog.queues.discard(self)
        super().end(error)

    def waiting_s(self) -> float:
        return monotonic() - self.items[0].time if self.items else 0

    def compact(self, before: float) -> None:
        """Replaces the outdated skippable values that have arrived before this time by one event `lagged`."""
        newest = {it.content.topic: it for it in self.items if isinstance(it.content, Update) and it.content.is_stored}
        finished = len(self.items) - self._open_count
        kept: deque[Entry] = deque()
        notice, skipped, freed = None, 0, 0
        self.has_skippable = self._open_count > 0
        for entry in islice(self.items, finished):
            content, count = entry.content, 0
            if isinstance(content, Event):
                count = content.skipped
            elif isinstance(content, Update) and content.is_skippable and not entry.is_exempt:
                if entry.time >= before:
                    self.has_skippable = True
                elif newest[content.topic] is not entry:
                    count = 1
                    if self._survivors.get(content.topic) is entry:
                        del self._survivors[content.topic]
                elif not content.topic.has_ended:
                    # Each topic has at most one such value, so these are bounded as the current values are.
                    freed, entry.size = freed + entry.size, 0
                    self._survivors[content.topic] = entry
            if not count or entry.is_exempt:
                kept.append(entry)
                continue
            skipped, freed = skipped + count, freed + entry.size
            if not notice:
                kept.append(notice := Entry(content, 0, entry.time))
            kept[-1].ends_batch |= entry.ends_batch
        if notice:
            notice.content = Event("lagged", skipped=skipped)
        kept.extend(islice(self.items, finished, None))
        self.items = kept
        self._uncount(freed)

    def recount(self, topic: KnownTopic) -> None:
        """The unread value of a topic that has ended is no current value, so the backlog has to bound it."""
        if (entry := self._survivors.pop(topic, None)) and isinstance(entry.content, Update):
            entry.size = EVENT_BYTES + len(entry.content.payload)
            self._count(entry.size)

    def has_item(self) -> bool:
        return len(self.items) > (self._open_count if self.is_grouped else 0)

    def pop(self) -> Entry | list[Entry]:
        if not self.is_grouped:
            return self._pop_entry()
        batch = [self._pop_entry()]
        while not batch[-1].ends_batch:
            batch.append(self._pop_entry())
        return batch

    def pop_several(self) -> list[Any]:
        """Unless it is the only one, no entry is from an unfinished batch, so that `put_back` can restore them."""
        popped: list[Any] = []
        size = 0
        while not popped or (len(self.items) > self._open_count and size < HAND_OVER_BYTES):
            popped.append(last := self.pop())
            for entry in last if isinstance(last, list) else (last,):
                size += EVENT_BYTES + len(it.payload) if isinstance(it := entry.content, Update) else entry.size
        return popped

    def put_back(self, entries: Sequence[Entry]) -> None:
        for entry in reversed(entries):
            entry.size = 0
            self.items.appendleft(entry)

    def unpack(self, popped: Entry | list[Entry]) -> Any:
        if isinstance(popped, list):
            return list(map(self.unpack, popped))
        if isinstance(it := popped.content, str):
            return new_event("subscribed", it, None, "", {}, False, False, "", 0)
        if not isinstance(it, Update):
            return it
        value = it.payload if it.is_binary else decode(it.topic.type, load(it.payload, self._decimals))
        headers = dict(it.headers) if it.headers else {}
        return new_event("value", it.topic.path, value, it.version, headers, popped.is_initial, it.is_transient, "", 0)

    def _pop_entry(self) -> Entry:
        entry: Entry = self.items.popleft()
        if self._survivors and isinstance(it := entry.content, Update) and self._survivors.get(it.topic) is entry:
            del self._survivors[it.topic]
        is_open = len(self.items) < self._open_count
        self._open_count -= is_open
        if entry.is_exempt:
            self._exempt_bytes -= entry.size
        elif is_open:
            self._open_bytes -= entry.size
        else:
            self._uncount(entry.size)
        return entry

    def _count(self, size: int) -> None:
        if not self.has_ended:
            self.counted_bytes += size
            self._backlog.add(size)

    def _uncount(self, size: int) -> None:
        if not self.has_ended:
            self.counted_bytes -= size
            self._backlog.remove(size)
