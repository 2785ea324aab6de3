"""Client for Quorate over WebSocket, for asyncio. `quorate.sync` blocks instead. The manual is `docs/python.md`."""

from ._api.authentication import LoginRequest
from ._api.locks import Lock, LockScope
from ._client import Client, connect
from ._protocol.calls import Request
from ._protocol.credentials import Token
from ._resources import Opening, Stream
from ._values import Event, MissingTopics, QuorateError, Revision, SessionEvent, SessionInfo, Topic, TopicType

__all__ = [
    "Client",
    "Event",
    "Lock",
    "LockScope",
    "LoginRequest",
    "MissingTopics",
    "Opening",
    "QuorateError",
    "Request",
    "Revision",
    "SessionEvent",
    "SessionInfo",
    "Stream",
    "Token",
    "Topic",
    "TopicType",
    "connect",
]
