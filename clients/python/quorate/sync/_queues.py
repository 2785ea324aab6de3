"""The blocking forms of jobs and workers."""

import asyncio
import threading
from collections.abc import Callable

from .._api import jobs, queues
from ._runner import WAIT_STEP_S, Runner
from ._wrappers import Wrapper, blocking


class Job(Wrapper[jobs.Job], jobs.JobFields):
    """A leased job. Times are in seconds. Each method returns False if the receipt is no longer valid."""

    def __init__(self, runner: Runner, inner: jobs.Job) -> None:
        Wrapper.__init__(self, runner, inner)
        jobs.JobFields.__init__(self, inner._fields)

    done = blocking(jobs.Job.done)
    retry = blocking(jobs.Job.retry)
    reject = blocking(jobs.Job.reject)
    extend = blocking(jobs.Job.extend)
    release = blocking(jobs.Job.release)


async def work(
    runner: Runner,
    client: queues.Queues,
    queue: str,
    handler: Callable[[Job], object],
    concurrency: int,
    stop: threading.Event | None,
) -> None:
    stopped = asyncio.Event()

    async def watch(stop: threading.Event) -> None:
        while not stop.is_set():
            await asyncio.sleep(WAIT_STEP_S)
        stopped.set()

    def call(job: Job) -> None:
        try:
            result = handler(job)
        except (StopIteration, SystemExit) as error:
            # A future cannot carry the first exception, and the second would stop the shared event loop.
            raise RuntimeError(f"the handler raised {error!r}") from error
        if asyncio.iscoroutine(result):
            result.close()
            raise TypeError("the blocking client cannot run an async handler: use quorate.connect")

    async def handle(job: jobs.Job) -> None:
        try:
            await asyncio.to_thread(call, Job(runner, job))
        finally:
            if stop and stop.is_set():
                stopped.set()

    watching = stop and asyncio.create_task(watch(stop))
    try:
        # Ctrl-C cannot cancel the threads of the handlers, so it only stops the worker, which still reports their jobs.
        await asyncio.shield(client.work(queue, handle, concurrency=concurrency, stop=stopped))
    finally:
        stopped.set()
        if watching:
            watching.cancel()
