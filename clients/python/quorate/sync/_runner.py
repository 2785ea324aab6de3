"""The background thread whose event loop serves all blocking clients of a process."""

import asyncio
import atexit
import logging
import os
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import Context, copy_context
from queue import Empty, SimpleQueue
from typing import Any, TypeVar

from .._api.queues import Queues
from .._resources import Resource
from .._values import QuorateError

Result = TypeVar("Result")
Opened = TypeVar("Opened", bound=Resource | None)
WAIT_STEP_S = 0.2  # A wait without a time limit does not notice Ctrl-C on every system.
IDLE_S = 1  # A thread waits for this long for another call, because starting one costs more than a short job.


class DaemonThreads(ThreadPoolExecutor):
    """For DNS look-ups, token callbacks and jobs. A standard pool refuses work once the main thread has returned."""

    def __init__(self) -> None:
        super().__init__()
        self._calls: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self._idle = threading.Semaphore(0)  # The waiting threads for which no call is in the queue.

    def submit(self, work: Callable[..., Result], /, *args: Any, **kwargs: Any) -> Future[Result]:
        outcome: Future[Result] = Future()
        outcome.set_running_or_notify_cancel()

        def perform() -> None:
            try:
                outcome.set_result(work(*args, **kwargs))
            except BaseException as error:
                outcome.set_exception(error)

        if not self._idle.acquire(blocking=False):
            threading.Thread(target=self._serve, name="quorate-call", daemon=True).start()
        self._calls.put(perform)
        return outcome

    def _serve(self) -> None:
        while True:
            try:
                self._calls.get(timeout=IDLE_S)()
                self._idle.release()
            except Empty:
                if self._idle.acquire(blocking=False):
                    return


class Runner:
    def __init__(self) -> None:
        self._process = os.getpid()
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(DaemonThreads())
        self._tasks: set[asyncio.Task[None]] = set()
        self._posted: deque[tuple[Context, Callable[[], object]]] = deque()
        self._is_woken = False
        # What is open, with the client that it belongs to. Only the background thread uses it.
        self._open: dict[Resource, Resource] = {}
        self._thread = threading.Thread(target=self._serve, name="quorate", daemon=True)
        self._thread.start()
        # Otherwise the cluster would keep the sessions, and their locks, until the reconnect timeout.
        atexit.register(self.close, None)

    @property
    def is_inherited(self) -> bool:
        """A forked process has the parent's sockets, but not its thread."""
        return os.getpid() != self._process

    def check(self) -> None:
        if self.is_inherited:
            raise QuorateError("this client was connected before the process forked: connect again in each process")

    def post(self, call: Callable[[], object]) -> None:
        """Makes a call on the background thread, after those posted before. Calls that are ready share a wake-up."""
        self.check()
        self._posted.append((copy_context(), call))
        if not self._is_woken:
            try:
                self._is_woken = True
                self._loop.call_soon_threadsafe(self._call_posted)
            except BaseException:
                # Ctrl-C may have prevented the wake-up, on which other threads rely.
                self._loop.call_soon_threadsafe(self._call_posted)
                raise

    def run(self, work: Callable[[], Awaitable[Result]], undo: Callable[[Result], object] | None = None) -> Result:
        """Waits for `work` on the background thread. Ctrl-C cancels it; `undo` gets a result that came anyway."""
        self.check()
        if threading.current_thread() is self._thread:
            raise QuorateError("an async token callback cannot use a blocking client: pass a plain function")
        results: list[Result] = []
        errors: list[BaseException] = []
        started: list[asyncio.Task[None]] = []
        running = threading.Lock()  # The cheapest way for one thread to wait for another.
        running.acquire()

        async def perform() -> None:
            try:
                results.append(await work())
            except BaseException as error:
                errors.append(error)
            running.release()

        def discard(_: object) -> None:
            if undo and results:
                undo(results[0])

        def abandon() -> None:
            for task in started:
                task.cancel()
                task.add_done_callback(discard)

        try:
            self.post(lambda: started.append(self._start(perform())))
            while not running.acquire(timeout=WAIT_STEP_S):
                if self._posted:
                    # A signal handler that waits for this call may have interrupted the `post` that owes the wake-up.
                    self._loop.call_soon_threadsafe(self._call_posted)
        except BaseException:
            self.post(abandon)
            raise
        if errors:
            raise errors.pop()
        return results[0]

    def open(self, work: Callable[[], Awaitable[Opened]], owner: Resource | None) -> Opened:
        """Like `run`, for what has to be closed: at the latest with `owner`, or when the program exits."""

        async def register() -> Opened:
            if (resource := await work()) is not None:
                self._open[resource] = owner or resource
                if owner and owner not in self._open:
                    await self._close(resource)
                    raise QuorateError("the client is closed: connect again")
            return resource

        return self.run(register, lambda resource: resource and self._start(self._close(resource)))

    def close(self, resource: Resource | None) -> None:
        """Closes a resource and what belongs to it, or everything. A forked process leaves them to its parent."""
        if not self.is_inherited:
            self.run(lambda: self._close(resource))

    def _call_posted(self) -> None:
        self._is_woken = False
        for _ in range(len(self._posted)):
            context, call = self._posted.popleft()
            context.run(call)

    def _serve(self) -> None:
        """These two exceptions stop an event loop. Without the loop, every later call would wait for ever."""
        while True:
            try:
                return self._loop.run_forever()
            except (SystemExit, KeyboardInterrupt) as error:
                logging.getLogger("quorate").warning("a token callback raised %r, and is not called again", error)

    async def _close(self, resource: Resource | None) -> None:
        # The handlers of jobs may still need their client's streams and locks.
        closing = self._open if resource is None else self._open.keys() & {resource}
        workers = [client._workers for client in closing if isinstance(client, Queues)]
        for some in workers:
            some.stop()
        if any(some.runs_caller for some in workers):
            Context().run(self._start, self._close(resource))
            return
        for some in workers:
            await some.finish()
        if resource and self._open.get(resource) is not resource:
            chosen = [resource] if resource in self._open else []
        else:
            chosen = [other for other, owner in self._open.items() if resource in (None, owner)]
        for other in chosen:
            del self._open[other]
        # A client comes after its handlers, so that they can still reject the requests that wait.
        await asyncio.gather(*(other.close() for other in reversed(chosen)))

    def _start(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


# By process ID. A forked process keeps its parent's runner, since finalizing that would close the parent's connections.
_runners: dict[int, Runner] = {}
_guards: dict[int, threading.Lock] = {}


def runner() -> Runner:
    """The runner of this process, which starts at the first call."""
    process = os.getpid()
    with _guards.setdefault(process, threading.Lock()):
        if process not in _runners:
            _runners[process] = Runner()
        return _runners[process]
