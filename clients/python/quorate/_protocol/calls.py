"""Calls of the node: requests of other sessions, and notifications of missing topics."""

from typing import Any, Literal

from .._values import MissingTopics, TopicType
from .encoding import Json, decode, dump, encode
from .inbox import Inbox
from .link import Link

WAITING_CALLS_MAX = 256
# The cluster knows the handlers of the first two. The last one receives requests that are addressed to the session.
Purpose = Literal["requests", "missing_topics", "session_requests"]
Handlers = dict[tuple[Purpose, str], Inbox[Any]]


class Request:
    """A request of the session `sender`. Only the first answer counts."""

    def __init__(self, link: Link, call: int, asked: Json) -> None:
        self.path: str = asked["path"]
        self.value: Any = decode(*asked["value"].popitem())
        self.sender: str = asked["sender"]
        self.properties: dict[str, str] = asked.get("properties", {})
        self._link: Link | None = link  # The number of a call is valid on its connection only.
        self._call = call

    def respond(self, value: object, *, type: TopicType | None = None) -> None:
        self._send(self._response(value, type))

    def reject(self, reason: str) -> None:
        """The sender gets error 605 with this reason."""
        self._send(self._rejection(reason))

    def _response(self, value: object, type: TopicType | None) -> bytes:
        return dump({"call": self._call, "answer": {"value": encode(value, type)}})

    def _rejection(self, reason: str) -> bytes:
        return dump({"call": self._call, "answer": {"rejected": str(reason)}})

    def _send(self, answer: bytes) -> None:
        if self._link:
            self._link.send(answer)
        self._link = None


def dispatch(handlers: Handlers, link: Link, call: int, asked: Json) -> None:
    """Passes a call to its handler, or answers that nobody takes it."""
    inbox = _inbox_of(handlers, asked)
    answer: Json | str
    if not inbox:
        is_for_handler = "handler" in asked.get("request", ())
        answer = {"rejected": "this client has no such handler"} if is_for_handler else "no_stream"
    elif len(inbox.items) >= WAITING_CALLS_MAX:
        answer = {"rejected": f"{len(inbox.items)} requests wait for the handler"}
    elif missing := asked.get("missing_topics"):
        properties = missing.get("properties", {})
        inbox.put(MissingTopics(missing["selector"], missing["prefix"], missing["session"], properties))
        answer = "received"
    else:
        return inbox.put(Request(link, call, asked["request"]))
    link.send(dump({"call": call, "answer": answer}))


def _inbox_of(handlers: Handlers, asked: Json) -> Inbox[Any] | None:
    match asked:
        case {"missing_topics": {"handler": path}}:
            return handlers.get(("missing_topics", path))
        case {"request": {"handler": path}}:
            return handlers.get(("requests", path))
        case {"request": {"path": path}}:
            while path and ("session_requests", path) not in handlers:
                path = path.rpartition("/")[0]
            return handlers.get(("session_requests", path))
    return None
