"""The flow control of a client: the bytes of all unread events, and what happens when they are too many."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from time import monotonic
from typing import Protocol

from .._values import QuorateError

COMPACTION_BYTES = 2 << 20
BACKLOG_BYTES_MAX = 4 << 20
CHECK_S = 0.25
SLOW_S = 1  # A reader is slow when its oldest event has waited for this long.
STALLED_S = 10


class Queue(Protocol):
    name: str
    counted_bytes: int
    has_skippable: bool

    def waiting_s(self) -> float: ...
    def compact(self, before: float) -> None: ...


class Backlog:
    def __init__(self, may_skip: Callable[[], Awaitable[bool]], proceed: Callable[[], None]) -> None:
        """`may_skip` asks the node whether the session conflates. `proceed` is called when there is room again."""
        self.bytes = 0
        self.queues: set[Queue] = set()
        self._may_skip, self._proceed = may_skip, proceed
        self._raised_limits: list[int] = []
        self._watching: asyncio.Task[None] | None = None

    @property
    def is_full(self) -> bool:
        return self.bytes > BACKLOG_BYTES_MAX and all(self.bytes > limit for limit in self._raised_limits)

    @property
    def fullest(self) -> Queue:
        return max(self.queues, key=lambda queue: queue.counted_bytes)

    @contextmanager
    def raised_to(self, limit: int) -> Iterator[None]:
        """A loop that waits for a subscription cannot make room for the events that precede its current values."""
        if self.is_full:
            asyncio.get_running_loop().call_soon(self._proceed)
        self._raised_limits.append(limit)
        try:
            yield
        finally:
            self._raised_limits.remove(limit)

    def add(self, size: int) -> None:
        self.bytes += size
        if self.bytes > COMPACTION_BYTES and (not self._watching or self._watching.done()):
            self._watching = asyncio.create_task(self._watch())

    def remove(self, size: int) -> None:
        was_full = self.bytes > BACKLOG_BYTES_MAX and self.is_full
        self.bytes -= size
        if was_full and not self.is_full:
            asyncio.get_running_loop().call_soon(self._proceed)

    def stop(self) -> None:
        if self._watching:
            self._watching.cancel()

    async def _watch(self) -> None:
        has_warned = False
        while self.bytes > COMPACTION_BYTES:
            if slow := [queue for queue in self.queues if queue.has_skippable and queue.waiting_s() > SLOW_S]:
                with suppress(QuorateError):  # Nothing is skipped during an outage.
                    await self._compact(slow)
            if self.is_full and not has_warned:
                fullest = self.fullest
                if has_warned := fullest.waiting_s() > STALLED_S:
                    text = "all events of this client wait for the loop over %s: read its events, or close it"
                    logging.getLogger("quorate").warning(text, fullest.name)
            await asyncio.sleep(CHECK_S)

    async def _compact(self, slow: list[Queue]) -> None:
        # Another client may turn conflation off at any time, so the answer holds only for earlier events.
        asked_at = monotonic()
        if not await self._may_skip():
            return await asyncio.sleep(SLOW_S)
        for queue in self.queues.intersection(slow):
            queue.compact(asked_at)
