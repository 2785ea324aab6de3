#!/usr/bin/env python3
"""Lets the receivers of ordered webhooks fail for an hour, each in another way, and reports what arrives afterwards.

The exit code is 1 if a job is dead or missing, if a path is out of order, or if a queue does not become empty.
"""

import argparse
import asyncio
import itertools
import math
import sys
import time
from contextlib import AsyncExitStack
from typing import Any

sys.dont_write_bytecode = True

from webhook_rig import STATES, AppCluster, RawReceiver, connect, response, three_nodes

PATHS = 5
INTERVAL_S = 20
RECOVERY_S_MAX = 300
POLL_S = 0.5
# Each kind of failure has its response during the outage.
KINDS: dict[str, bytes | None] = dict.fromkeys(["refused", "closed", "no-answer"])
KINDS |= {f"status-{status}": response(status) for status in (500, 502, 503, 504)}
KINDS |= {"status-429": response(429, "Retry-After: 30"), "status-401": response(401)}
COLUMNS = "{:<12}{:>6}{:>17}{:>8}{:>12}{:>20}{:>13}  {}"


class Outage:
    """The receiver of one queue, and what it has seen."""

    def __init__(self, kind: str) -> None:
        self.kind, self.is_over = kind, False
        self.receiver = RawReceiver(self.answer)
        self.receiver.closes_connections = kind == "closed"
        self.accepted: dict[str, list[int]] = {f"{kind}/{number}": [] for number in range(PATHS)}
        self.failed_requests = self.attempt_max = 0
        self.empty_after_s: float | None = None

    def answer(self, job: dict[str, Any]) -> bytes | None:
        self.attempt_max = max(self.attempt_max, job["attempt"])
        if not self.is_over:
            self.failed_requests += 1
            return KINDS[self.kind]
        self.accepted[job["path"]].append(int(job["value"]))
        return response(200)

    async def end(self) -> None:
        self.is_over, self.receiver.closes_connections = True, False
        await self.receiver.listen()

    def report(self, values: int, dead: int) -> bool:
        """Prints a row, and returns whether it is right. Delivery is at least once, so a value may follow itself."""
        is_ordered = all(a <= b for numbers in self.accepted.values() for a, b in itertools.pairwise(numbers))
        arrived = sum(len(set(numbers)) for numbers in self.accepted.values())
        requests = self.failed_requests + self.receiver.closed_count
        # The receiver cannot count the connections that the kernel refuses.
        is_counted = self.kind != "refused"
        is_right = not dead and is_ordered and arrived == PATHS * values and self.empty_after_s is not None
        is_right = is_right and (requests > 0 or not is_counted)
        cells = [self.kind, dead, self.attempt_max, "held" if is_ordered else "broken", f"{arrived}/{PATHS * values}"]
        cells += [requests if is_counted else "unknown"]
        cells += ["never" if self.empty_after_s is None else f"{self.empty_after_s:.1f} s"]
        print(COLUMNS.format(*cells, "ok" if is_right else "FAILED"))
        return is_right


async def publish(cluster: AppCluster, paths: list[str], seconds: int) -> int:
    """Publishes for so long, and returns the number of values that each path has got."""
    values, start = math.ceil(seconds / INTERVAL_S), time.monotonic()
    async with connect(cluster) as client:
        for number in range(values):
            await asyncio.gather(*(client.publish(path, number) for path in paths))
            await asyncio.sleep(start + min((number + 1) * INTERVAL_S, seconds) - time.monotonic())
    return values


async def recover(cluster: AppCluster, outages: list[Outage]) -> dict[str, Any]:
    """Ends the outages, waits until the queues are empty, and returns their figures."""
    start = time.monotonic()
    for outage in outages:
        await outage.end()
    while True:
        figures = {queue["name"]: queue for queue in await asyncio.to_thread(cluster.json, "queues", "list")}
        elapsed_s = time.monotonic() - start
        for outage in outages:
            if outage.empty_after_s is None and not any(figures[outage.kind][state] for state in STATES):
                outage.empty_after_s = elapsed_s
        if elapsed_s > RECOVERY_S_MAX or all(outage.empty_after_s is not None for outage in outages):
            return figures
        await asyncio.sleep(POLL_S)


async def survives(cluster: AppCluster, seconds: int) -> bool:
    outages = [Outage(kind) for kind in KINDS]
    async with AsyncExitStack() as stack:
        attaching = (outage.receiver.attached(cluster, outage.kind, "--ordered") for outage in outages)
        await asyncio.gather(*map(stack.enter_async_context, attaching))
        for outage in outages:
            if outage.kind != "refused":
                await outage.receiver.listen()
        print(f"The receivers fail for {seconds} s.", flush=True)
        values = await publish(cluster, [path for outage in outages for path in outage.accepted], seconds)
        figures = await recover(cluster, outages)
        print(
            COLUMNS.format(
                "failure", "dead", "highest attempt", "order", "arrived", "requests in outage", "empty after", ""
            )
        )
        return all([outage.report(values, figures[outage.kind]["dead"]) for outage in outages])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--seconds", type=int, default=3600, help="the length of the outage")
    options = parser.parse_args()
    if options.seconds < 1:
        parser.error("--seconds must be at least 1")
    with three_nodes(options.program) as cluster:
        sys.exit(not asyncio.run(survives(cluster, options.seconds)))


if __name__ == "__main__":
    main()
