"""Client for Quorate over WebSocket, for asyncio. The manual is `docs/python.md`."""

from ._client import Client, connect
from ._queues import Request
from ._values import Event, QuorateError, Revision, Topic, TopicType

__all__ = ["Client", "Event", "QuorateError", "Request", "Revision", "Topic", "TopicType", "connect"]
