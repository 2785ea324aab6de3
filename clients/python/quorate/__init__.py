"""Client for Quorate over WebSocket, for asyncio. `quorate.sync` blocks instead. See `docs/clients/python.md`."""

from ._api.authentication import LoginRequest
from ._api.conditions import Condition
from ._api.jobs import Job
from ._api.locks import Lock, LockScope
from ._api.transactions import Check, Done, Publish, Remove, Set, Step
from ._client import Client, connect
from ._protocol.calls import Request
from ._protocol.credentials import Token
from ._resources import Opening, Selection, Stream, Subscription
from ._values import (
    Appended,
    Event,
    History,
    MissingTopics,
    QuorateError,
    ReadLevel,
    Revision,
    SeriesEvent,
    SeriesPage,
    SeriesUpdate,
    SessionEvent,
    SessionInfo,
    Topic,
    TopicType,
)

__all__ = [
    "Appended",
    "Check",
    "Client",
    "Condition",
    "Done",
    "Event",
    "History",
    "Job",
    "Lock",
    "LockScope",
    "LoginRequest",
    "MissingTopics",
    "Opening",
    "Publish",
    "QuorateError",
    "ReadLevel",
    "Remove",
    "Request",
    "Revision",
    "Selection",
    "SeriesEvent",
    "SeriesPage",
    "SeriesUpdate",
    "SessionEvent",
    "SessionInfo",
    "Set",
    "Step",
    "Stream",
    "Subscription",
    "Token",
    "Topic",
    "TopicType",
    "connect",
]
