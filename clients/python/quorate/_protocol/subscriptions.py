"""The subscriptions of a session, its topics with their newest values, and which events go to which subscription."""

import asyncio
from collections.abc import Callable, Iterable

from .._values import Event, QuorateError
from .backlog import Backlog
from .event_queue import Content, EventQueue, KnownTopic, Update
from .selectors import Member, ancestors_of

ALL_TOPICS = [Member("", lambda _: True)]


class Subscriber(EventQueue):
    """The queue of the selection scope `scope`, or without a scope that of all events of the session.

    Without `members`, it gets no events.
    """

    def __init__(
        self,
        name: str,
        scope: str | None,
        members: list[Member],
        backlog: Backlog,
        buffer_bytes: int,
        decimals: bool,
        on_end: Callable[["Subscriber"], None],
    ) -> None:
        super().__init__(name, backlog, buffer_bytes, decimals)
        self.scope, self.members, self._on_end = scope, members, on_end
        self.is_selected = scope is None  # The initial values of its own selection have arrived.
        self.is_current = asyncio.Event()  # Its end sets this too, so that nothing waits for ever.

    def end(self, error: QuorateError | None = None) -> None:
        if not self.has_ended:
            super().end(error)
            self.is_current.set()
            self._on_end(self)


class Subscriptions:
    def __init__(self) -> None:
        self.by_scope: dict[str, Subscriber] = {}
        self._topics: dict[str, KnownTopic] = {}  # By path.
        # A subscriber is attached at the place of its selection in the event stream, and gets events from then on.
        self._attached: dict[Subscriber, None] = {}
        self._by_prefix: dict[str, dict[Subscriber, list[Member]]] = {}
        # Topics mostly arrive in the order of their paths, so neighbours share the search and its result.
        self._parent: str | None = None
        self._above: list[tuple[Subscriber, Member]] = []  # The members whose prefix is `_parent` or above it.
        self._queues: tuple[EventQueue, ...] = ()
        self._open: set[EventQueue] = set()  # They have an unfinished batch.
        self._due: dict[Subscriber, None] = {}  # They get their event `initial` at the end of the batch.
        self._renewing: set[Subscriber] = set()

    @property
    def is_unsettled(self) -> bool:
        return bool(self._open or self._due)

    def add(self, subscriber: Subscriber) -> None:
        if subscriber.scope is None:
            self.attach(subscriber)
            self.selected(subscriber)
        else:
            self.by_scope[subscriber.scope] = subscriber

    def remove(self, subscriber: Subscriber) -> None:
        self.by_scope.pop(subscriber.scope or "", None)
        self._due.pop(subscriber, None)
        self._renewing.discard(subscriber)
        self._detach(subscriber)

    def end(self, error: QuorateError | None) -> None:
        self._topics.clear()
        for subscriber in [*self.by_scope.values(), *self._attached]:
            subscriber.end(error)

    def attach(self, subscriber: Subscriber | None) -> None:
        """The node does not send the topics that the session has already, so they come from the table."""
        if subscriber is None or subscriber.has_ended or not subscriber.members or subscriber in self._attached:
            return
        self._attached[subscriber] = None
        self._parent = None
        for member in subscriber.members:
            self._by_prefix.setdefault(member.prefix, {}).setdefault(subscriber, []).append(member)
        for topic in sorted(self._topics_of(subscriber), key=lambda topic: topic.path):
            if not subscriber.has_ended:
                topic.queues += (subscriber,)
                subscriber.add(topic.path)
                if topic.newest and topic.is_retained and not topic.newest.clears:
                    subscriber.add(topic.newest, is_initial=True)

    def selected(self, subscriber: Subscriber | None) -> None:
        if subscriber is not None and not subscriber.has_ended:
            subscriber.is_selected = True
            self._renewing.discard(subscriber)
            self._due[subscriber] = None

    def add_topic(self, topic: KnownTopic, is_initial: bool) -> None:
        path = topic.path
        self._topics[path] = topic
        if (parent := path.rpartition("/")[0]) != self._parent:
            self._parent, self._above = parent, self._members_at((*ancestors_of(path), ""))
        candidates = self._members_at((path,)) + self._above if path in self._by_prefix else self._above
        matching: dict[Subscriber, None] = {}
        for subscriber, (prefix, matches) in candidates:
            if subscriber not in matching and (matches(path) if matches else prefix == path):
                matching[subscriber] = None
        if (queues := tuple(matching)) != self._queues:
            self._queues = queues
        topic.queues = self._queues
        self._send(topic.queues, path, is_initial)

    def _members_at(self, prefixes: Iterable[str]) -> list[tuple[Subscriber, Member]]:
        return [
            (subscriber, member)
            for prefix in prefixes
            if prefix in self._by_prefix
            for subscriber, members in self._by_prefix[prefix].items()
            for member in members
        ]

    def update(self, update: Update, is_initial: bool) -> None:
        self._send(update.topic.queues, update, is_initial)

    def remove_topic(self, topic: KnownTopic, reason: str) -> None:
        if self._topics.get(topic.path) is topic:
            del self._topics[topic.path]
        self._send(topic.queues, Event("unsubscribed", topic.path, reason=reason))
        topic.end()

    def lagged(self, skipped: int) -> None:
        """The node does not say which topics it has skipped."""
        self._send(list(self._attached), Event("lagged", skipped=skipped))

    def reset(self, reason: str) -> None:
        self._reset(reason, list(self._attached))

    def _reset(self, reason: str, subscribers: Iterable[Subscriber]) -> None:
        while self._topics:
            self._topics.popitem()[1].end()
        for subscriber in subscribers:
            subscriber.owes_initial = True
            if subscriber.has_events:
                subscriber.add(Event("reset", reason=reason))
            subscriber.has_events = False
            if subscriber.is_selected:
                self.selected(subscriber)

    def renew(self) -> None:
        """The session has ended. Each subscription continues when the next session has made its selection."""
        self._reset("session_renewed", dict.fromkeys([*self._attached, *self.by_scope.values()]))
        self._renewing.update(self.by_scope.values())
        for subscriber in self._renewing:
            subscriber.is_selected = False
            self._due.pop(subscriber, None)
            self._detach(subscriber)

    def settle(self) -> None:
        """The topics are as they were after one command."""
        for subscriber in list(self._due):
            if subscriber.scope is not None or not self._renewing:
                del self._due[subscriber]
                if subscriber.members and subscriber.owes_initial:
                    subscriber.add(Event("initial"))
                subscriber.owes_initial = False
                subscriber.is_current.set()
                self._open.add(subscriber)
        while self._open:
            if not (queue := self._open.pop()).owes_initial:
                queue.end_batch()

    def _send(self, queues: Iterable[EventQueue], content: Content, is_initial: bool = False) -> None:
        for queue in queues:
            self._open.add(queue)
            queue.add(content, is_initial)

    def _detach(self, subscriber: Subscriber) -> None:
        if subscriber not in self._attached:
            return
        del self._attached[subscriber]
        self._parent, self._above, self._queues = None, [], ()
        for prefix in {member.prefix for member in subscriber.members}:
            del self._by_prefix[prefix][subscriber]
            if not self._by_prefix[prefix]:
                del self._by_prefix[prefix]
        for topic in self._topics_of(subscriber):
            topic.queues = tuple(queue for queue in topic.queues if queue is not subscriber)

    def _topics_of(self, subscriber: Subscriber) -> set[KnownTopic]:
        found: set[KnownTopic] = set()
        for prefix, matches in subscriber.members:
            if matches:
                found.update(it for path, it in self._topics.items() if path.startswith(prefix) and matches(path))
            elif topic := self._topics.get(prefix):
                found.add(topic)
        return found
