"""The loop of a worker: `docs/clients/behaviour.md`, "Workers"."""

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import Any

from .._protocol.encoding import Json
from .._protocol.restoration import STALE_ROLES
from .._protocol.search import ENDED, TRANSIENT
from .._values import QuorateError
from .base import Base
from .jobs import BATCH_JOBS_MAX, Job

FINISH_S = 30
READ_S = 30
FAILURE_PAUSE_S = 0.5
FORGOTTEN = 205
CREDENTIALS_EXPIRED = 225
# A worker outlasts a change of roles, and the end of a session that is renewed.
PASSING = {*TRANSIENT, *ENDED, FORGOTTEN, CREDENTIALS_EXPIRED, STALE_ROLES}

log = logging.getLogger("quorate")


@dataclass(eq=False, slots=True)
class Lease:
    job: Job
    renewed_at: float  # When the command that began or last extended the lease was sent.
    is_quiet: bool = False  # A stale receipt is expected, or has been logged.

    @property
    def due_at(self) -> float:
        return self.renewed_at + self.job.lease / 3


# The lease of the handler in whose task or thread the current code runs.
_handled: ContextVar[Lease | None] = ContextVar("quorate_lease", default=None)


class Worker:
    """Has one command in flight, which carries the due extensions and the results, and fills the free places."""

    def __init__(
        self, client: Base, queue: str, handler: Callable[[Job], object], concurrency: int, stop: asyncio.Event
    ) -> None:
        self._client, self._queue, self._handler, self._concurrency = client, queue, handler, concurrency
        self._stop = stop
        self._is_stopped = False
        self.failure: Exception | None = None
        self.running: dict[Lease, asyncio.Task[None]] = {}
        self._results: list[tuple[Lease, Json]] = []
        self._arriving = 0  # The number of jobs that are leased, but not read yet.
        self._is_ready = self._is_polling = False
        self._changed = asyncio.Event()
        self._calls: set[asyncio.Task[None]] = set()
        self._limit: asyncio.Timeout | None = None

    @property
    def _is_stopping(self) -> bool:
        return self._is_stopped or self._stop.is_set()

    @property
    def runs_caller(self) -> bool:
        return _handled.get() in self.running

    def stop(self) -> None:
        self._is_stopped = True
        self._wake()

    async def run(self) -> None:
        self._spawn(self._watch_stop())
        try:
            async with asyncio.timeout(None) as self._limit:
                while self.running or self._results or self._arriving or not self._is_stopping:
                    await self._step()
        except TimeoutError:
            log.warning("the worker of %s has stopped without an answer, so jobs may run again", self._queue)
        finally:
            self._limit = None
            for task in (*self._calls, *self.running.values()):
                task.cancel()

    async def _step(self) -> None:
        self._changed.clear()
        now = monotonic()
        free = 0 if self._is_stopping else self._concurrency - len(self.running) - self._arriving
        due = [lease for lease in self.running if lease.due_at <= now]
        if due or self._results or (free and self._is_ready):
            room = BATCH_JOBS_MAX - len(due)
            results, self._results = self._results[:room], self._results[room:]
            return await self._exchange(due, results, free)
        if free and not self._is_polling:
            self._is_polling = True
            self._spawn(self._poll(free))
        pause = min((lease.due_at - now for lease in self.running), default=None)
        timer = None if pause is None else asyncio.get_running_loop().call_later(pause, self._changed.set)
        await self._changed.wait()
        if timer:
            timer.cancel()

    async def _exchange(self, due: list[Lease], results: list[tuple[Lease, Json]], most: int) -> None:
        reports = [lease.job._report("extend", delay=lease.job.lease) for lease in due]
        reports += [report for _, report in results]
        self._is_ready = False
        while True:
            sent_at = monotonic()
            try:
                command = {"take_jobs": {"queue": self._queue, "settle": reports, "max": most}}
                answer = await self._client._session.command_first(command)
            except QuorateError as error:
                if not (await self._outlasts(error) and reports):
                    break
                most = 0  # The worker may have been stopped meanwhile.
                for lease, _ in results:
                    lease.is_quiet = True
            else:
                if stale := answer["reply"]["jobs"]["stale"]:
                    self._log_lost(stale, due + [lease for lease, _ in results])
                if count := answer["reply"]["jobs"]["count"]:
                    self._arriving += count
                    self._spawn(self._receive(answer["index"], count, sent_at))
                break
        for lease in due:
            lease.renewed_at = sent_at

    def _log_lost(self, stale: int, leases: list[Lease]) -> None:
        """A receipt that is stale before its lease could expire belongs to a job that was finished or deleted."""
        now = monotonic()
        if late := [lease for lease in leases if not lease.is_quiet and lease.renewed_at + lease.job.lease <= now]:
            jobs = ", ".join(lease.job.id for lease in late)
            log.warning("lost the lease of %d of these jobs, which may run twice: %s", min(stale, len(late)), jobs)
        for lease in late:
            lease.is_quiet = True

    async def _poll(self, most: int) -> None:
        poll = partial(self._client._session.poll, "await_jobs", {"queue": self._queue, "max": most})
        self._is_ready = bool(await self._persist(poll))
        self._is_polling = False
        self._wake()

    async def _receive(self, index: str, count: int, sent_at: float) -> None:
        read = partial(self._client._session.read, {"jobs": {"queue": self._queue, "lease": index}}, READ_S)
        try:
            for fields in await self._persist(read) or ():
                lease = Lease(Job(self._client, self._queue, fields), sent_at)
                if self._is_stopping:
                    self._results.append((lease, lease.job._report("release")))
                else:
                    self.running[lease] = asyncio.create_task(self._handle(lease))
                    self.running[lease].add_done_callback(partial(self._finish, lease))
        except Exception as error:
            self._fail(error)
        self._arriving -= count
        self._wake()

    async def _handle(self, lease: Lease) -> None:
        _handled.set(lease)
        if inspect.isawaitable(handling := self._handler(lease.job)):
            await handling

    def _finish(self, lease: Lease, task: asyncio.Task[None]) -> None:
        job = lease.job
        del self.running[lease]
        if task.cancelled():
            report = job._report("retry", "the handler was cancelled")
        elif error := task.exception():
            log.warning("%r failed", job, exc_info=error)
            report = job._report("retry", repr(error))
        else:
            report = job._report("done")
        if not job._is_settled:
            lease.is_quiet |= job._own_report is not None
            self._results.append((lease, job._own_report or report))
        self._wake()

    async def _persist(self, read: Callable[[], Awaitable[Any]]) -> Any:
        """Returns None if the worker has failed."""
        while True:
            try:
                return await read()
            except QuorateError as error:
                if not await self._outlasts(error):
                    return None

    async def _outlasts(self, error: QuorateError) -> bool:
        """Pauses after a failure that passes. Any other failure stops the worker."""
        if self._client._session._end or not (error.outcome_unknown or error.code in PASSING):
            self._fail(error)
            return False
        await asyncio.sleep(FAILURE_PAUSE_S)
        return True

    def _fail(self, error: Exception) -> None:
        self.failure = self.failure or error
        self.stop()

    async def _watch_stop(self) -> None:
        await self._stop.wait()
        self.stop()

    def _wake(self) -> None:
        self._changed.set()
        if self._is_stopping and not self.running and self._limit and self._limit.when() is None:
            self._limit.reschedule(asyncio.get_running_loop().time() + FINISH_S)

    def _spawn(self, call: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(call)
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)


class Workers:
    """The workers of a client, which finish their jobs before it closes."""

    def __init__(self) -> None:
        self._loops: dict[Worker, asyncio.Task[None]] = {}
        self._finish_at: float | None = None

    @property
    def runs_caller(self) -> bool:
        """Whether the current code is part of a handler, and so cannot wait for the end of the handlers."""
        return any(worker.runs_caller for worker in self._loops)

    async def run(self, worker: Worker) -> None:
        """A cancellation cancels the handlers. The loop has a separate task, so that it still reports their results."""
        if self._finish_at is not None:
            return
        loop = self._loops[worker] = asyncio.create_task(worker.run())
        loop.add_done_callback(lambda _: self._loops.pop(worker))
        try:
            await asyncio.shield(loop)
        except asyncio.CancelledError:
            worker.stop()
            for task in worker.running.values():
                task.cancel()
            await asyncio.gather(*worker.running.values(), return_exceptions=True)
            raise

    def stop(self) -> float:
        """Returns the seconds that the workers have left."""
        self._finish_at = self._finish_at or monotonic() + FINISH_S
        for worker in self._loops:
            worker.stop()
        return self._finish_at - monotonic()

    async def finish(self) -> None:
        left = self.stop()
        if self._loops and left > 0 and (await asyncio.wait(self._loops.values(), timeout=left))[1]:
            log.warning("closing with jobs that are unfinished after %d s, and will run again", FINISH_S)
