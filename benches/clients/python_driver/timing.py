"""The ways in which a row is timed."""

import asyncio
import itertools
import json
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from time import perf_counter as now
from typing import TypeVar

from row import Row

T = TypeVar("T")
NUMBERS = itertools.count(time.time_ns() // 1000 % 10**9)


def say(**fields: object) -> None:
    print(json.dumps(fields), flush=True)


def start() -> float:
    say(start=True)
    return now()


def report(ops: int, began: float, times: Sequence[float] = ()) -> None:
    seconds, times = now() - began, sorted(times)
    latency = {"p50": 1000 * times[len(times) // 2], "p99": 1000 * times[len(times) * 99 // 100]} if times else {}
    say(ops=ops, seconds=seconds, **latency)
    sys.stdin.readline()


async def wait_for_end() -> None:
    """Keeps the event loop running until the harness ends the row."""
    await asyncio.to_thread(report, 0, start())


async def repeat(row: Row, operation: Callable[[int], Awaitable[object]]) -> None:
    """Keeps `window` operations in flight, first to warm up and then timed."""

    async def worker(until: float) -> None:
        ended = 0.0
        while ended <= until:
            sent = now()
            await operation(next(NUMBERS))
            times.append((ended := now()) - sent)

    for seconds, begin in ((row.warm, now), (row.seconds, start)):
        times: list[float] = []
        began = begin()
        if seconds:
            await asyncio.gather(*(worker(began + seconds) for _ in range(row.window)))
    report(len(times) * row.each, began, times)


def repeat_in_threads(row: Row, operation: Callable[[int], object]) -> None:
    def worker() -> None:
        go.wait()
        while (sent := now()) < began + seconds:
            operation(next(NUMBERS))
            times.append(now() - sent)

    for seconds, begin in ((row.warm, now), (row.seconds, start)):
        times: list[float] = []
        go = threading.Event()
        with ThreadPoolExecutor(row.window) as pool:
            workers = [pool.submit(worker) for _ in range(row.window)]
            began = begin()
            go.set()
        for one in workers:
            one.result()
    report(len(times) * row.each, began, times)


class Tally:
    """Times events from the first one."""

    def __init__(self, row: Row) -> None:
        self.row, self.count, self.first = row, 0, 0.0
        start()

    def add(self) -> bool:
        """Reports and returns True when all events have come or the time is up."""
        self.count += 1
        self.first = self.first or now()
        if self.count >= self.row.count or (self.count % 16 == 0 and now() - self.first > 2 * self.row.seconds):
            report(self.count, self.first)
            return True
        return False


async def sample(row: Row, count: Callable[[], int]) -> None:
    """Reports how fast the count grows."""
    await asyncio.sleep(row.warm)
    began, before = start(), count()
    while now() - began < row.seconds and count() < row.count:
        await asyncio.sleep(0.02)
    report(count() - before, began)


async def subscriptions(
    row: Row, open_one: Callable[[int], Awaitable[T]], close_one: Callable[[T], Awaitable[object]]
) -> None:
    """Opens and closes one subscription repeatedly, or opens `count` of them at once."""

    async def visit(number: int) -> None:
        await close_one(await open_one(number % row.topics))

    if row.count == 1:
        return await repeat(row, visit)
    began = start()
    opened = await asyncio.gather(*map(open_one, range(row.count)))
    report(row.count, began)
    await asyncio.gather(*map(close_one, opened))
