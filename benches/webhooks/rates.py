#!/usr/bin/env python3
"""Measures how fast three nodes post a backlog to a receiver that takes 50 ms, without and with jobs that always fail.

The rate counts the good jobs from the first to the last good request. The exit code is 1 if good jobs are missing.
"""

import argparse
import asyncio
import statistics
import sys
import time
from contextlib import suppress
from typing import Any

sys.dont_write_bytecode = True

from webhook_rig import AppCluster, RawReceiver, connect, in_lanes, response, three_nodes

DELAY_S = 0.05
GOOD_PER_BAD = 10
PUBLISHING_LANES = 256
TIMEOUT_S = 120
OK = response(200)
BASELINE = "no bad jobs"
# Each row has the response to its bad jobs.
ROWS = {BASELINE: None, "10 % get 502": response(502), "10 % get 503": response(503), "10 % get no answer": None}


async def measure(cluster: AppCluster, name: str, row: str, jobs: int) -> float:
    """Returns the good jobs per second."""
    arrivals: dict[int, float] = {}
    complete = asyncio.Event()

    def answer(job: dict[str, Any]) -> bytes | None:
        if job["path"].endswith("/bad"):
            return ROWS[row]
        arrivals.setdefault(int(job["value"]), time.monotonic())
        if len(arrivals) == jobs:
            complete.set()
        return OK

    backlog = []
    for number in range(jobs):
        if row != BASELINE and number % GOOD_PER_BAD == GOOD_PER_BAD // 2:
            backlog.append((f"{name}/bad", number))
        backlog.append((f"{name}/good", number))

    receiver = RawReceiver(answer, DELAY_S)
    async with receiver.attached(cluster, name) as queue:
        await receiver.listen()
        await queue.command("pause")
        async with connect(cluster) as client:
            await in_lanes(PUBLISHING_LANES, (client.publish(path, number) for path, number in backlog))
        await queue.command("resume")
        with suppress(TimeoutError):
            await asyncio.wait_for(complete.wait(), TIMEOUT_S)
        assert complete.is_set(), f"{row}: {len(arrivals)} of {jobs} good jobs have arrived\n{cluster.log_end()}"
        await queue.expect(done=jobs)
    return jobs / (max(arrivals.values()) - min(arrivals.values()))


def show(label: str, row: str, rate: float, baseline: float) -> None:
    print(f"{label:<8}{row:<20}{rate:>12,.0f}{rate / baseline:>8.2f}", flush=True)


async def measure_rows(cluster: AppCluster, jobs: int, rounds: int) -> None:
    rates: dict[str, list[float]] = {row: [] for row in ROWS}
    print(f"{'round':<8}{'backlog':<20}{'good jobs/s':>12}{'ratio':>8}", flush=True)
    for count in range(1, rounds + 1):
        for number, row in enumerate(ROWS):
            rates[row].append(await measure(cluster, f"round{count}-row{number}", row, jobs))
            show(str(count), row, rates[row][-1], rates[BASELINE][-1])
    if rounds > 1:
        for row in ROWS:
            show("median", row, statistics.median(rates[row]), statistics.median(rates[BASELINE]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--jobs", type=int, default=20_000, help="the good jobs of each row")
    parser.add_argument("--rounds", type=int, default=1, help="how often each row is measured")
    options = parser.parse_args()
    if options.jobs < GOOD_PER_BAD or options.rounds < 1:
        parser.error(f"--jobs must be at least {GOOD_PER_BAD}, and --rounds at least 1")
    with three_nodes(options.program) as cluster:
        asyncio.run(measure_rows(cluster, options.jobs, options.rounds))


if __name__ == "__main__":
    main()
