"""The calls that take the jobs of work queues: `docs/guides/work-queues.md`."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from functools import cached_property

from .._protocol.session import POLL_MS
from .base import Base
from .jobs import BATCH_JOBS_MAX, Job
from .worker import Worker, Workers


class Queues(Base):
    @cached_property
    def _workers(self) -> Workers:
        return Workers()

    async def take_jobs(self, queue: str, *, max: int = 1, wait: float = 0) -> list[Job]:
        """Leases up to `max` jobs, and waits up to `wait` seconds for the first. The caller settles or extends them."""
        _check_count("max", max)
        until = time.monotonic() + wait
        while True:
            jobs = await self._lease(queue, max) if await self._await_jobs(queue, max, wait) else []
            if jobs or (wait := until - time.monotonic()) <= 0:
                return jobs

    async def work(
        self,
        queue: str,
        handler: Callable[[Job], Awaitable[object]],
        *,
        concurrency: int = 1,
        stop: asyncio.Event | None = None,
    ) -> None:
        """Calls `handler` for each job, and extends the lease meanwhile.

        A job is done when the handler returns, and is retried when it raises an exception. When `stop` is set or the
        client is closed, the call finishes the running jobs and returns.
        """
        _check_count("concurrency", concurrency)
        if not callable(handler):
            raise TypeError("pass a function that handles a job")
        self._session.check()
        worker = Worker(self, queue, handler, concurrency, stop or asyncio.Event())
        await self._workers.run(worker)
        if worker.failure and not self._session.is_closed:
            raise worker.failure

    async def _await_jobs(self, queue: str, most: int, wait: float) -> bool:
        query = {"await_jobs": {"queue": queue, "max": most, "wait_ms": math.ceil(min(1000 * wait, POLL_MS))}}
        return bool(await self._session.read(query, self._timeout, "local" if wait else "linearizable"))

    async def _lease(self, queue: str, most: int) -> list[Job]:
        answer = await self._write({"take_jobs": {"queue": queue, "max": most}})
        if not answer["reply"]["jobs"]["count"]:
            return []
        jobs = await self._session.read({"jobs": {"queue": queue, "lease": answer["index"]}}, self._timeout)
        return [Job(self, queue, fields) for fields in jobs]


def _check_count(name: str, count: int) -> None:
    if not 1 <= count <= BATCH_JOBS_MAX:
        raise ValueError(f"{name} is {count}, but must be between 1 and {BATCH_JOBS_MAX}")
