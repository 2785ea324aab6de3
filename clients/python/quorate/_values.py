"""The records and the exception that programs receive."""

from collections.abc import Callable
from dataclasses import dataclass, field, fields, make_dataclass
from datetime import datetime
from typing import Any, Literal, ParamSpec, TypeVar, cast

TopicType = Literal["json", "string", "binary", "int64", "double"]
ReadLevel = Literal["local", "linearizable", "stale"]
Fields = ParamSpec("Fields")
Record = TypeVar("Record")


class QuorateError(Exception):
    """`code` is a number of `docs/reference/errors.md`, or 0 for a failure that has none.

    If a step of a transaction has failed, `step` is its number, counted from 1, and `path` is its topic.
    If `outcome_unknown` is true, the change or request was sent and may still take effect.
    """

    outcome_unknown = False

    def __init__(self, text: str, code: int = 0, step: int | None = None, path: str | None = None) -> None:
        super().__init__(text)
        self.code, self.step, self.path = code, step, path


@dataclass(frozen=True, slots=True)
class Topic:
    """A fetched topic. One without a value has no version."""

    path: str
    type: TopicType
    value: Any
    version: str | None
    headers: dict[str, str]


@dataclass(frozen=True, slots=True)
class Revision:
    """A value in the history of a topic."""

    version: str
    time: datetime
    value: Any
    headers: dict[str, str]


class History(list[Revision]):
    """Past values of a topic. `is_complete` is false if requested values may have been purged from the log."""

    is_complete = True


@dataclass(frozen=True, slots=True)
class SeriesEvent:
    """An event of a time series. For an edit, `original` is the sequence number of the edited event."""

    sequence: int
    time: datetime
    author: str
    value: Any
    original: int | None = None

    @property
    def id(self) -> int:
        """The sequence number that an event shares with its edits."""
        return self.sequence if self.original is None else self.original


@dataclass(frozen=True, slots=True)
class SeriesPage:
    """Events of a time series, oldest first. `has_more` is true if the limit has cut the range short."""

    events: list[SeriesEvent]
    has_more: bool


@dataclass(frozen=True, slots=True)
class SeriesUpdate:
    """A `snapshot` replaces all earlier updates. An `append` or an `edit` has one event."""

    kind: Literal["snapshot", "append", "edit"]
    events: list[SeriesEvent]


@dataclass(frozen=True, slots=True)
class Appended:
    """The result of `append` or `edit`. A read with `at_least=version` includes the event."""

    sequence: int
    time: datetime
    version: str


@dataclass(frozen=True, slots=True)
class Event:
    """An event of a subscription. `docs/clients/python.md` lists the fields of each kind."""

    kind: Literal["subscribed", "value", "unsubscribed", "initial", "reset", "lagged"]
    path: str = ""
    value: Any = None
    version: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    initial: bool = False
    transient: bool = False
    reason: str = ""
    skipped: int = 0


@dataclass(frozen=True, slots=True)
class MissingTopics:
    """The session `session` has subscribed to `selector`, which matches no topic. `prefix` is its fixed part."""

    selector: str
    prefix: str
    session: str
    properties: dict[str, str]


@dataclass(frozen=True, slots=True)
class SessionInfo:
    """A session of the cluster."""

    id: str
    principal: str
    roles: list[str]
    properties: dict[str, str]
    node: str


@dataclass(frozen=True, slots=True)
class SessionEvent:
    """A change of a session, and the session after that change. `code` is the reason of `closed`."""

    kind: Literal["present", "opened", "disconnected", "reconnected", "failed_over", "changed", "closed", "reset"]
    session: SessionInfo
    code: int = 0


def _maker(record: Callable[Fields, Record]) -> Callable[Fields, Record]:
    """A faster constructor of a frozen record, which needs all fields.

    A frozen dataclass sets each field by a call. This one fills a mutable twin, and then changes its class.
    """

    def freeze(twin: Any) -> None:
        twin.__class__ = record

    names = [it.name for it in fields(cast(Any, record))]
    return make_dataclass(record.__name__, names, namespace={"__post_init__": freeze}, slots=True)


new_event = _maker(Event)
new_revision = _maker(Revision)
new_series_event = _maker(SeriesEvent)
new_topic = _maker(Topic)
