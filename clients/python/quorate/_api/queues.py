"""Workers of work queues: `docs/guides/work-queues.md`."""

import asyncio
import inspect
import logging
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from .._protocol.encoding import Json, decode, time_of
from .._protocol.restoration import STALE_ROLES
from .._protocol.search import ENDED, TRANSIENT
from .._protocol.session import POLL_MS
from .._values import QuorateError, TopicType
from .base import Base

BATCH_JOBS_MAX = 256
ERROR_LETTERS_MAX = 256
FAILURE_PAUSE_S = 0.5
CREDENTIALS_EXPIRED = 225
# A worker outlasts a change of roles, and the end of a session that is renewed.
PASSING = {*TRANSIENT, *ENDED, CREDENTIALS_EXPIRED, STALE_ROLES}


class JobFields:
    """`id` is the same in all attempts, which count from 1. `error` is the reason why an earlier attempt has failed."""

    def __init__(self, fields: Json) -> None:
        self.id: str = fields["id"]
        self.receipt: str = fields["receipt"]
        self.path: str = fields["path"]
        self.type: TopicType = fields["type"]
        self.value: Any = decode(self.type, fields["value"])
        self.removed: bool = fields["removed"]
        self.headers: dict[str, str] = fields["headers"]
        self.principal: str = fields["principal"]
        self.position: str = fields["position"]
        self.time = time_of(fields["timestamp_ms"])
        self.attempt: int = fields["attempt"]
        self.lease: float = fields["lease_ms"] / 1000
        self.error: str | None = fields.get("error")

    def __repr__(self) -> str:
        return f"Job(id={self.id!r}, path={self.path!r}, attempt={self.attempt})"


class Job(JobFields):
    """A leased job. Times are in seconds. Each method returns False if the receipt is no longer valid."""

    def __init__(self, client: Base, queue: str, fields: Json) -> None:
        super().__init__(fields)
        self._client = client
        self._queue = queue
        self._fields = fields
        self._is_settled = False

    async def done(self) -> bool:
        return await self._settle("done")

    async def retry(self, error: object = None, delay: float | None = None) -> bool:
        """Reports a failed attempt. `delay` replaces the backoff."""
        return await self._settle("retry", error, delay)

    async def reject(self, error: object = None) -> bool:
        """Moves the job to the dead list."""
        return await self._settle("reject", error)

    async def extend(self, duration: float | None = None) -> bool:
        return await self._settle("extend", None, duration)

    async def release(self, delay: float | None = None) -> bool:
        """Returns the job without using an attempt."""
        return await self._settle("release", None, delay)

    async def _settle(self, result: str, error: object = None, delay: float | None = None) -> bool:
        report: Json = {"receipt": self.receipt, "result": result}
        if error is not None:
            report["error"] = str(error)[:ERROR_LETTERS_MAX].encode(errors="replace").decode()
        if delay is not None:
            report["delay_ms"] = math.ceil(1000 * delay)
        self._is_settled |= result != "extend"
        answer = await self._client._write({"take_jobs": {"queue": self._queue, "settle": [report]}})
        return not answer["reply"]["jobs"]["stale"]

    async def _keep(self) -> None:
        while not (self._is_settled or self._client._session.ended.done()):
            await asyncio.sleep(self.lease / 3)
            with suppress(QuorateError):
                await self.extend()

    async def _run(self, handler: Callable[["Job"], Awaitable[object]]) -> None:
        keeping = asyncio.create_task(self._keep())
        failure = None
        try:
            if inspect.isawaitable(handling := handler(self)):
                await handling
        except Exception as error:
            logging.getLogger("quorate").warning("%r failed", self, exc_info=True)
            failure = repr(error)
        finally:
            keeping.cancel()
        # If the report is lost, the lease expires and the job runs again.
        with suppress(QuorateError):
            if not self._is_settled:
                await (self.done() if failure is None else self.retry(failure))


class Queues(Base):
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

        A job is done when the handler returns, and is retried when it raises an exception. When `stop` is set, the call
        finishes the running jobs and returns. It also returns after `close`, but cannot report the running jobs then.
        """
        _check_count("concurrency", concurrency)
        if not callable(handler):
            raise TypeError("pass a function that handles a job")
        self._session.check()
        stop = stop or asyncio.Event()
        running: set[asyncio.Task[None]] = set()
        failure = None
        async with asyncio.TaskGroup() as tasks:
            while not (stop.is_set() or failure):
                running = {task for task in running if not task.done()}
                if len(running) >= concurrency:
                    await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
                    continue
                try:
                    jobs = await self._next_jobs(queue, concurrency - len(running), stop)
                    running.update(tasks.create_task(job._run(handler)) for job in jobs)
                except QuorateError as error:
                    failure = error
        if failure and not self._session.is_closed:
            raise failure

    async def _next_jobs(self, queue: str, most: int, stop: asyncio.Event) -> list[Job]:
        """Stops only during the wait, because a cancelled command would leave its jobs leased."""
        ready = asyncio.create_task(self._session.poll("await_jobs", {"queue": queue, "max": most}))
        stopped = asyncio.create_task(stop.wait())
        try:
            await asyncio.wait([ready, stopped], return_when=asyncio.FIRST_COMPLETED)
            return await self._lease(queue, most) if ready.done() and ready.result() and not stop.is_set() else []
        except QuorateError as error:
            if self._session._end or not (error.outcome_unknown or error.code in PASSING):
                raise
            await asyncio.sleep(FAILURE_PAUSE_S)
            return []
        finally:
            ready.cancel()
            stopped.cancel()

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
