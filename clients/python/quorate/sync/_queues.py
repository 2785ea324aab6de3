"""The blocking forms of jobs and workers."""

import asyncio
import threading
from collections.abc import Callable

from .._api import queues
from ._runner import WAIT_STEP_S, Runner
from ._wrappers import Wrapper, blocking


class Job(Wrapper[queues.Job], queues.JobFields):
    """A leased job. Times are in seconds. Each method returns False if the receipt is no longer valid."""

    def __init__(self, runner: Runner, inner: queues.Job) -> None:
        Wrapper.__init__(self, runner, inner)
        queues.JobFields.__init__(self, inner._fields)

    done = blocking(queues.Job.done)
    retry = blocking(queues.Job.retry)
    reject = blocking(queues.Job.reject)
    extend = blocking(queues.Job.extend)
    release = blocking(queues.Job.release)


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

    async def handle(job: queues.Job) -> None:
        await asyncio.to_thread(call, Job(runner, job))

    watching = stop and asyncio.create_task(watch(stop))
    try:
        await client.work(queue, handle, concurrency=concurrency, stop=stopped)
    finally:
        if watching:
            watching.cancel()
