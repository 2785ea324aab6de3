"""Requests between clients, and handlers for requests and for missing topics: `docs/guides/requests.md`."""

import asyncio
from collections.abc import Sequence
from typing import Any
from weakref import WeakSet

from .._protocol.calls import Purpose, Request
from .._protocol.encoding import Json, decode, encode
from .._protocol.inbox import Inbox
from .._resources import Opening, Stream
from .._values import MissingTopics, QuorateError, TopicType
from .base import Base, texts


class CallInbox(Inbox[Any]):
    def __init__(self) -> None:
        super().__init__()
        self.taken: WeakSet[Request] = WeakSet()

    def pop(self) -> Any:
        if isinstance(call := super().pop(), Request):
            self.taken.add(call)
        return call


class Calls(Stream[Any]):
    _inbox: CallInbox

    async def _fail(self) -> None:
        """The exception stays with the program, because its text may contain secrets."""
        for request in self._inbox.taken:
            request.reject("the handler has failed")


class Requests(Base):
    async def request(
        self,
        path: str,
        value: object,
        *,
        type: TopicType | None = None,
        timeout: float | None = None,
        session: str | None = None,
        spread: bool = False,
    ) -> Any:
        """Sends a request to the handler of a path, or to `session`, at most once, and returns the response.

        With `spread`, the handlers of a path take turns.
        """
        request: Json = {"path": path, "value": encode(value, type), "session": session, "spread": spread}
        response = await self._session.read({"request": request}, self._timeout if timeout is None else timeout)
        return decode(*response.popitem())

    async def request_sessions(
        self, path: str, value: object, *, filter: str, type: TopicType | None = None, timeout: float | None = None
    ) -> dict[str, Any]:
        """Sends a request to all connected sessions that match a filter. Returns each response or `QuorateError`."""

        async def ask(session: str) -> Any:
            try:
                return await self.request(path, value, type=type, timeout=timeout, session=session)
            except QuorateError as error:
                return error

        encode(value, type)  # An invalid value fails before anything is sent.
        query = {"recipients": {"path": path, "filter": filter}}
        sessions = (await self._reader("local", None, timeout)(query))["sessions"]
        return dict(zip(sessions, await asyncio.gather(*map(ask, sessions)), strict=True))

    def handle(self, path: str, *, properties: Sequence[str] = ()) -> Opening[Stream[Request]]:
        """The requests to this path and the paths below it, with these properties of the senders' sessions."""
        return Opening(lambda: self._handle("requests", path, texts(properties)))

    def session_requests(self, path: str) -> Opening[Stream[Request]]:
        """The requests at this path and the paths below it that are addressed to this client's session."""
        return Opening(lambda: self._handle("session_requests", path, []))

    def missing_topics(self, path: str, *, properties: Sequence[str] = ()) -> Opening[Stream[MissingTopics]]:
        """Notifications of subscriptions at or below this path that match no topic."""
        return Opening(lambda: self._handle("missing_topics", path, texts(properties)))

    async def _handle(self, purpose: Purpose, path: str, properties: list[str]) -> Stream[Any]:
        session, path = self._session, path.strip("/")
        session.check()
        if (purpose, path) in session.handlers:
            raise QuorateError(f"this client already has a handler at {path}; use that handler (601)", 601)
        calls = session.handlers[purpose, path] = CallInbox()
        is_registered = purpose != "session_requests"

        async def close() -> None:
            session.handlers.pop((purpose, path)).end()
            session.registrations.pop(calls, None)
            while calls.items:
                if isinstance(call := calls.items.popleft(), Request):
                    call.reject("the handler has ended")
            if is_registered:
                # Not awaited: the block can be left while no node answers.
                session.clean_up({"unregister_handler": {"purpose": purpose, "path": path}})

        try:
            if is_registered:
                handler = {"purpose": purpose, "path": path, "properties": properties}
                await session.register(calls, {"register_handler": handler}, self._write_timeout)
        except BaseException:
            await close()
            raise
        return Calls(calls, close)
