"""Events and requests that wait for the program."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from time import monotonic
from typing import Any, TypeVar

from .._values import QuorateError

Item = TypeVar("Item")
TURN_S = 0.002  # How long a loop over items that are ready may keep the event loop.


class Inbox(AsyncIterator[Item]):
    """Unlike a generator, it is still usable after a cancelled wait."""

    def __init__(self) -> None:
        self.items: deque[Any] = deque()
        self.has_ended = False
        self.error: QuorateError | None = None
        self._changed = asyncio.Event()
        self._turn_ends_at = 0.0

    def put(self, item: Item) -> None:
        self.items.append(item)
        self._changed.set()

    def end(self, error: QuorateError | None = None) -> None:
        if not self.has_ended:
            self.has_ended, self.error = True, error
        self._changed.set()

    async def __anext__(self) -> Item:
        if not self.has_item() or monotonic() >= self._turn_ends_at:
            if self.has_item() or self.has_ended:
                # A loop that awaits nothing else must not keep the connection from being served.
                await asyncio.sleep(0)
            await self.wait()
            self._turn_ends_at = monotonic() + TURN_S
        item: Item = self.unpack(self.pop())
        return item

    async def wait(self) -> None:
        """Returns when there is an item to pop."""
        while not self.has_item():
            if self.has_ended:
                raise self.error or StopAsyncIteration
            self._ask_for_more()
            self._changed.clear()
            await self._changed.wait()

    def has_item(self) -> bool:
        return bool(self.items)

    def pop(self) -> Any:
        return self.items.popleft()

    def pop_several(self) -> list[Any]:
        """For a loop on another thread, which then needs to ask less often."""
        return [self.pop()]

    def unpack(self, popped: Any) -> Any:
        """The item for the program. Any thread may call this."""
        return popped

    def _ask_for_more(self) -> None:
        """The node sends items unasked."""


class PolledInbox(Inbox[Item]):
    """Polls only while the program waits. A poll outlasts a cancelled wait, so its items are not lost."""

    def __init__(self, poll: Callable[[], Awaitable[Iterable[Item]]]) -> None:
        super().__init__()
        self._poll = poll
        self._polling: asyncio.Task[None] | None = None

    def end(self, error: QuorateError | None = None) -> None:
        super().end(error)
        if self._polling:
            self._polling.cancel()

    def _ask_for_more(self) -> None:
        if not self._polling or self._polling.done():
            self._polling = asyncio.create_task(self._fill())

    async def _fill(self) -> None:
        try:
            while not self.items:
                for item in await self._poll():
                    self.put(item)
        except StopAsyncIteration:
            super().end()
        except Exception as error:
            super().end(error if isinstance(error, QuorateError) else QuorateError(f"bad answer: {error!r}", 103))
