#!/usr/bin/env python3
"""Whether three nodes with default settings have a leader, and how soon another one, at any distance and on any disk.

    tests/manual/timing/matrix.py                                  all 30 cells, about 45 minutes
    tests/manual/timing/matrix.py --round-trip 70 --flush 60       one cell
    tests/manual/timing/matrix.py --round-trip 1 10 --flush 0 20   four cells

A cell is a time to another node and back, and what each flush takes longer. The nodes bootstrap a cluster within 20 s. Then one of them
leads for 20 s, while a value is written each 100 ms. Then the leader is killed, and a value is written within 5 s, or within 20 times
(round trip + flush) if that is more. In the first cell the leader is killed 20 times, and half of the times a value is written within
0.6 s, and always within 1.5 s. With other loads on the machine the numbers get worse; cells run one after the other for that reason.

The last lines are a table in Markdown. The exit code is 1 if a cell has failed, and 2 if something is missing here. Needs gcc.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import dataclasses
import functools
import pathlib
import signal
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from slow_nodes import SlowNodes
from timed_nodes import NODES, Unable

from testkit.waiting import within

ROUND_TRIPS = (1, 10, 30, 70, 130, 250)
FLUSHES = (0, 20, 60, 100, 400)
BOOTSTRAP_S = 20.0
STEADY_S = 20.0
WRITE_INTERVAL_S = 0.1
# Of the first cell.
KILLS, MEDIAN_S, LONGEST_S = 20, 0.6, 1.5
READY_S = 60.0
WRITERS = 32


@dataclasses.dataclass
class Cell:
    """What was seen at one distance with one disk."""

    round_trip: int
    flush: int
    bootstrap: float | None = None
    leaders: int = 0
    writes: list[float] = dataclasses.field(default_factory=list)
    refused: list[int] = dataclasses.field(default_factory=list)
    failovers: list[float] = dataclasses.field(default_factory=list)
    faults: list[str] = dataclasses.field(default_factory=list)

    @property
    def failover_limit(self) -> float:
        return max(5.0, 20 * (self.round_trip + self.flush) / 1000)

    def row(self) -> str:
        def seconds(of: float | None) -> str:
            return "-" if of is None else f"{of:.2f} s"

        found = sorted(self.failovers)
        failover = seconds(statistics.median(found) if found else None)
        if len(found) > 1:
            failover += f", at most {seconds(found[-1])}"
        median = seconds(statistics.median(self.writes) if self.writes else None)
        verdict = "; ".join(self.faults) or "yes"
        cells = (f"{self.round_trip} ms", f"+{self.flush} ms", seconds(self.bootstrap), median, failover, verdict)
        return f"| {' | '.join(cells)} |"


HEAD = """| round trip | flush | bootstrap | a write | leader killed, next write after | good |
|---|---|---|---|---|---|"""


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')}  {text}", flush=True)


def write_steadily(nodes: SlowNodes, cell: Cell) -> None:
    """Writes by every node in turn, without waiting for the answers."""

    def write(number: int) -> tuple[int, float]:
        began = time.monotonic()
        return nodes.put(NODES[number % len(NODES)], number, 10), time.monotonic() - began

    # Later writes do not have to add the topic, nor to check the password anew.
    if not all([within(20, functools.partial(nodes.write, node, 0, 10)) for node in NODES]):
        cell.faults.append("no write before the steady ones")
        return
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(WRITERS) as writers:
        tasks = []
        while time.monotonic() < began + STEADY_S:
            tasks.append(writers.submit(write, len(tasks)))
            time.sleep(max(0.0, began + len(tasks) * WRITE_INTERVAL_S - time.monotonic()))
        took = [task.result() for task in tasks]
    cell.writes = [seconds for status, seconds in took if status in (200, 201)]
    cell.refused = sorted(status for status, _ in took if status not in (200, 201))


def kill_leader(nodes: SlowNodes, cell: Cell, limit: float) -> str | None:
    """Kills the leader and writes by the others until it works; returns who was killed."""
    leader = within(20, nodes.leader)
    if not leader:
        cell.faults.append("no leader to kill")
        return None
    others = [node for node in NODES if node != leader]
    nodes.kill(leader)
    began = time.monotonic()
    # An attempt may wait for the new leader, so each node gets several at a time.
    with concurrent.futures.ThreadPoolExecutor(WRITERS) as writers:
        tries: set[concurrent.futures.Future[bool]] = set()
        written = False
        while not written and time.monotonic() < began + limit + 5:
            if len(tries) < WRITERS - 2:
                tries |= {writers.submit(nodes.write, node, 1, limit) for node in others}
            done, tries = concurrent.futures.wait(tries, 0.02, concurrent.futures.FIRST_COMPLETED)
            written = any(task.result() for task in done)
        took = time.monotonic() - began
    if not written:
        cell.faults.append(f"no write {limit + 5:.0f} s after the leader was killed")
        return leader
    cell.failovers.append(took)
    if took > limit:
        cell.faults.append(f"written {took:.1f} s after the leader was killed, not {limit:.1f} s")
    return leader


def look_at(cell: Cell, arguments: argparse.Namespace) -> None:
    """Runs one cell and fills it in."""
    with SlowNodes(arguments.binary, arguments.port, arguments.keep) as nodes:
        nodes.slow(cell.round_trip, cell.flush)
        began = time.monotonic()
        nodes.start()
        if not within(BOOTSTRAP_S + 20, lambda: all(nodes.is_ready(node, timeout=1) for node in NODES)):
            cell.faults.append(f"no cluster after {BOOTSTRAP_S + 20:.0f} s")
            return
        cell.bootstrap = time.monotonic() - began
        if cell.bootstrap > BOOTSTRAP_S:
            cell.faults.append(f"bootstrapped after {cell.bootstrap:.0f} s")
        before = nodes.status_at("n1").get("term")
        lost = nodes.log().count("Q-203")
        write_steadily(nodes, cell)
        after = nodes.status_at("n1").get("term")
        lost = nodes.log().count("Q-203") - lost
        if before != after or before is None:
            cell.faults.append(f"the leader changed: term {before}, then {after}")
        if lost:
            cell.faults.append(f"the quorum was lost {lost} times")
        if cell.refused:
            cell.faults.append(f"{len(cell.refused)} writes failed with {sorted(set(cell.refused))}")
        is_first = (cell.round_trip, cell.flush) == (ROUND_TRIPS[0], FLUSHES[0])
        for kill in range(arguments.kills or (KILLS if is_first else 1)):
            killed = kill_leader(nodes, cell, cell.failover_limit)
            if killed is None or cell.faults:
                break
            if kill + 1 < (arguments.kills or (KILLS if is_first else 1)):
                nodes.start(killed)
                if not within(READY_S, lambda: all(nodes.is_ready(node, timeout=1) for node in NODES)):
                    cell.faults.append("the killed node did not return")
                    break
        if is_first and len(cell.failovers) == KILLS:
            median, longest = statistics.median(cell.failovers), max(cell.failovers)
            if median > MEDIAN_S or longest > LONGEST_S:
                cell.faults.append(f"too slow for a good network: median {median:.2f} s, at most {longest:.2f} s")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=pathlib.Path, default=pathlib.Path("target/release/quorate"))
    parser.add_argument("--round-trip", type=int, nargs="+", default=ROUND_TRIPS, metavar="MS")
    parser.add_argument("--flush", type=int, nargs="+", default=FLUSHES, metavar="MS")
    parser.add_argument(
        "--kills", type=int, help="how often the leader is killed; 20 times in the first cell, else once"
    )
    parser.add_argument("--port", type=int, default=31000, help="the first of 30 free ports on 127.0.0.1")
    parser.add_argument("--keep", action="store_true", help="leave the nodes' folders and logs there")
    arguments = parser.parse_args()
    # `with` ends the nodes then too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    cells = [Cell(round_trip, flush) for round_trip in arguments.round_trip for flush in arguments.flush]
    for number, cell in enumerate(cells, 1):
        say(f"cell {number} of {len(cells)}: round trip {cell.round_trip} ms, flush +{cell.flush} ms")
        try:
            look_at(cell, arguments)
        except Unable as why:
            print(why, file=sys.stderr)
            return 2
        say(cell.row())
    print("\n".join([HEAD, *(cell.row() for cell in cells)]))
    return 1 if any(cell.faults for cell in cells) else 0


if __name__ == "__main__":
    sys.exit(main())
