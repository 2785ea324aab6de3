"""What a program opens and has to close: with `async with`, or with `await` and `close`."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from typing import Any, Generic, Self, TypeVar

from ._protocol.event_queue import EventQueue
from ._protocol.inbox import Inbox
from ._values import Event

Item = TypeVar("Item")


class Resource(ABC):
    @abstractmethod
    async def close(self) -> None:
        """Takes a few seconds at most, or 30 s more for a client's running jobs. Closing again has no effect."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, exception: object, *_: object) -> None:
        if exception:
            await self._fail()
        await self.close()

    async def _fail(self) -> None:  # noqa: B027
        """An exception is ending the block that uses this resource."""


Opened = TypeVar("Opened", bound=Resource, covariant=True)


class Opening(Generic[Opened]):
    """Await it and close the result yourself, or use it in `async with`. Nothing happens before that."""

    def __init__(self, open: Callable[[], Awaitable[Opened]]) -> None:
        self._open = open

    def __await__(self) -> Generator[Any, None, Opened]:
        return self._open().__await__()

    async def __aenter__(self) -> Opened:
        self._opened = await self._open()
        return self._opened

    async def __aexit__(self, *details: object) -> None:
        await self._opened.__aexit__(*details)


class Stream(Resource, AsyncIterator[Item]):
    """Items for `async for`. A cancelled wait loses no item."""

    def __init__(self, inbox: Inbox[Item], close: Callable[[], Awaitable[None]] | None = None) -> None:
        self._inbox, self._close = inbox, close

    def __anext__(self) -> Coroutine[Any, Any, Item]:
        self._check()
        return self._inbox.__anext__()

    def _check(self) -> None:
        """Raises if this stream cannot be read."""

    async def close(self) -> None:
        """Stops the arrival of items, and so ends the loops over this stream."""
        close, self._close = self._close, None
        try:
            if close:
                await close()
        finally:
            self._inbox.end()


class Subscription(Stream[Event]):
    """The events of a subscription, for `async for`."""

    _inbox: EventQueue

    def _check(self) -> None:
        if self._inbox.is_grouped:
            raise RuntimeError("this subscription is read in batches: iterate over the result of batches()")

    def batches(self) -> Stream[list[Event]]:
        """The remaining events, with a list for the initial values and for each transaction or other change."""
        self._inbox.is_grouped = True
        return Stream(self._inbox, self.close)


class Selection(Resource):
    """Keeps the session subscribed to topics until it is closed."""

    def __init__(self, queue: EventQueue) -> None:
        self._queue = queue

    async def close(self) -> None:
        self._queue.end()
