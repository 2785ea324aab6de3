"""Time limits of many futures. A timer for each would cost more than encoding its command."""

import asyncio
from typing import Any


class Deadlines:
    """Futures with the same time limit expire in the order of their arrival, so they share one timer."""

    def __init__(self) -> None:
        # Both are by time limit.
        self._due: dict[float, dict[asyncio.Future[Any], float]] = {}
        self._timers: dict[float, asyncio.TimerHandle] = {}

    def add(self, future: asyncio.Future[Any], seconds: float) -> None:
        """Fails the future with `TimeoutError` after this time. The caller has to `remove` it in any case."""
        loop = future.get_loop()
        deadline = loop.time() + seconds
        if seconds not in self._due:
            self._timers[seconds] = loop.call_at(deadline, self._expire, seconds, deadline)
            self._due[seconds] = {}
        self._due[seconds][future] = deadline

    def remove(self, future: asyncio.Future[Any], seconds: float) -> None:
        if (due := self._due.get(seconds)) and due.pop(future, None) is not None and not due:
            del self._due[seconds]
            self._timers.pop(seconds).cancel()

    def _expire(self, seconds: float, timer_at: float) -> None:
        loop, due = asyncio.get_running_loop(), self._due[seconds]
        now = max(timer_at, loop.time())  # A timer may run early by the resolution of the clock.
        expired = []
        for future, deadline in due.items():
            if deadline > now:
                self._timers[seconds] = loop.call_at(deadline, self._expire, seconds, deadline)
                break
            expired.append(future)
        for future in expired:
            self.remove(future, seconds)
            if not future.done():
                future.set_exception(TimeoutError())
