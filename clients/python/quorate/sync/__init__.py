"""The client with blocking calls, for scripts and threaded servers. The manual is `docs/clients/python.md`."""

from ._client import Client, connect
from ._queues import Job
from ._wrappers import Lock, LoginRequest, Request, Selection, Stream, Subscription

__all__ = ["Client", "Job", "Lock", "LoginRequest", "Request", "Selection", "Stream", "Subscription", "connect"]
