#!/usr/bin/env python3
"""Three nodes with 512 MiB each, and writers on every front that try to add ten times that.

Meanwhile 50 readers stall, and 20 read the past. Once a minute the topics are removed, and the nodes fill up again.
The run passes if no node ends, the leader stays, every refusal is the one of the state limit, and every front can
write within 5 s after each removal. A shorter run writes at the same rate. A full run needs 10 GB of disk space.

Exit codes: 0 passed, 1 failed, 2 cannot run.
"""

from __future__ import annotations

import collections
import contextlib
import pathlib
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from fronts import CLOSED, DONE, FRONTS, LOST, Counter, Front, text_of
from nodes import MIB, NODES, PATIENCE_S, Nodes, arguments, judge, say, within

CAP_MIB = 512
BYTES_PER_S = 10 * CAP_MIB * MIB / 600
STALLED_READERS, READERS_OF_THE_PAST = 50, 20
RECOVERY_S = 5
# Of each front's writers. They are enough to keep the rate when each write takes 200 ms.
CONNECTIONS = 6
# Topics are refused from 15/16 of the limit, and a value has up to 1 MB.
FULL_PART = 0.92
MIXED = (100, 3_000, 65_537, 250_000)
# For each front: its share of the bytes, the sizes of its values, and its refusal. Two fronts have only a few large
# values, since each of their refusals costs a login.
WRITERS = {
    "QUIC": (0.1, (900_000,), "515"),
    "WebSocket": (0.27, MIXED, "515"),
    "HTTP": (0.26, MIXED, "507 with 515"),
    "MQTT 3.1.1": (0.1, (900_000,), CLOSED),
    "MQTT 5": (0.27, MIXED, "0x97"),
}


class Trial:
    def __init__(self, nodes: Nodes, seconds: float, round_s: float, scale: float) -> None:
        self.scale, self.bytes_per_s = scale, scale * BYTES_PER_S
        self.nodes, self.seconds, self.round_s = nodes, seconds, round_s
        self.counter = Counter(nodes)
        # Each round writes to another branch.
        self.round = 0
        # The round in which the readers were last asked to begin, which is when the cluster is full.
        self.readers_round = -1
        self.lock = threading.Lock()
        self.outcomes: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
        # The number and the bytes of the values that each front has begun to write.
        self.plans = dict.fromkeys(WRITERS, (0, 0))
        self.offered = dict.fromkeys(WRITERS, 0)
        # When the first write of a front in a round was acknowledged.
        self.first_writes: dict[tuple[str, int], float] = {}
        self.full_at: list[float] = []
        self.closed_at: list[float] = []
        self.recoveries: list[float] = []
        self.reader_bytes_peak = 0.0

    def record(self, who: str, outcome: str, *allowed: str) -> None:
        with self.lock:
            self.outcomes[who][outcome] += 1
        if outcome not in (DONE, *allowed):
            self.nodes.fault(f"{who}: {outcome}")

    def write(self, name: str, node: str, began: float) -> None:
        share, sizes, refusal = WRITERS[name]
        client: Front | None = None
        while True:
            # The connections of a front take turns. A front that has fallen behind catches up.
            with self.lock:
                number, planned = self.plans[name]
                size = max(20, round(sizes[number % len(sizes)] * self.scale))
                self.plans[name] = (number + 1, planned + size)
            if self.nodes.stopping.wait(began + planned / (share * self.bytes_per_s) - time.monotonic()):
                return
            round_ = self.round
            try:
                client = client or FRONTS[name](self.nodes, node)
                outcome = client.set(f"fill/{round_}/{name[:4]}{name[-1]}/{number}", text_of(size, number))
            except LOST as error:
                outcome = repr(error)
            with self.lock:
                self.offered[name] += size
            self.record(name, outcome, refusal)
            if outcome == DONE:
                self.first_writes.setdefault((name, round_), time.monotonic())
            elif outcome == CLOSED:
                self.closed_at.append(time.monotonic())
            if client and (outcome == CLOSED or outcome not in (DONE, refusal)):
                client.close()
                client = None

    def count(self) -> None:
        while not self.nodes.stopping.wait(1):
            self.record("counter", self.counter.count())

    def stall(self, number: int) -> None:
        """Subscribes again in each round, when there is the most to hold on to, and never reads."""
        name, node = list(FRONTS)[number % len(FRONTS)], NODES[number % len(NODES)]
        client: Front | None = None
        round_ = None
        try:
            while not self.nodes.stopping.wait(0.2 + number / 10):
                if round_ != self.readers_round:
                    round_ = self.readers_round
                    if client:
                        client.close()
                    try:
                        client = FRONTS[name](self.nodes, node)
                        client.subscribe("fill")
                        self.record("stalled readers", DONE)
                    except LOST as error:
                        self.record("stalled readers", f"{name}: {error!r}")
                # A node may disconnect a reader that has stalled.
                with contextlib.suppress(OSError):
                    if client:
                        client.keep_alive()
        finally:
            if client:
                client.close()

    def read_past(self, number: int) -> None:
        """Reads once in each round, together with the others, from before the topics that fill the journal."""
        round_ = -1
        while not self.nodes.stopping.wait(0.5):
            if round_ != self.readers_round:
                round_ = self.readers_round
                try:
                    age_s = self.round_s * (0.4 + number / READERS_OF_THE_PAST)
                    outcome = self.counter.read_past(NODES[number % len(NODES)], age_s, over_quic=number % 2 == 0)
                except LOST as error:
                    outcome = repr(error)
                if not self.nodes.stopping.is_set():
                    self.record("readers of the past", outcome, "reset")

    def watch_until(self, end: float) -> bool:
        """Samples the nodes. Returns whether they all still run."""
        while time.monotonic() < end and self.nodes.all_run():
            for node in NODES:
                metrics = self.nodes.metrics(node)
                self.reader_bytes_peak = max(self.reader_bytes_peak, metrics.get("reader_bytes", 0))
                if metrics and metrics["state_bytes"] >= FULL_PART * metrics["state_limit_bytes"]:
                    self.full_at.append(time.monotonic())
                    self.readers_round = self.round
            time.sleep(1)
        return self.nodes.all_run()

    def remove(self) -> None:
        """Removes the topics of this round, and measures how long it takes until every front has written again."""
        if self.readers_round != self.round:
            self.nodes.fault(f"the cluster did not become full in round {self.round + 1}")
        resident = self.nodes.memories()
        code, _, errors = self.nodes.call(NODES[self.round % len(NODES)], "topics", "remove", "?fill/")
        removed = time.monotonic()
        self.round += 1
        if code:
            self.nodes.fault(f"a removal has failed: {errors}")
        within(PATIENCE_S, lambda: all((name, self.round) in self.first_writes for name in WRITERS))
        waits = {name: self.first_writes.get((name, self.round), time.monotonic()) - removed for name in WRITERS}
        self.recoveries.append(max(waits.values()))
        for name, wait in waits.items():
            if wait > RECOVERY_S:
                self.nodes.fault(f"{name} could not write for {wait:.1f} s after removal {self.round}")
        say(
            f"removal {self.round}: resident before it {resident}, all fronts write after {self.recoveries[-1]:.1f} s, "
            f"{sum(self.offered.values()) / MIB:.0f} MiB offered"
        )

    def leadership(self) -> tuple[str | None, list[float | None]]:
        return self.nodes.leader(), [self.nodes.metrics(node).get("term_number") for node in NODES]

    def run(self) -> None:
        nodes = self.nodes
        for _ in range(3):
            self.record("counter", self.counter.count())
        before = self.leadership()
        say(f"state limit {nodes.metrics('n1')['state_limit_bytes'] / MIB:.0f} MiB, resident {nodes.memories()}")
        began = time.monotonic()
        nodes.spawn(self.count)
        for name in WRITERS:
            for number in range(CONNECTIONS):
                nodes.spawn(self.write, name, NODES[number % len(NODES)], began)
        for number in range(STALLED_READERS):
            nodes.spawn(self.stall, number)
        for number in range(READERS_OF_THE_PAST):
            nodes.spawn(self.read_past, number)
        for number in range(1, max(1, round(self.seconds / self.round_s)) + 1):
            if not self.watch_until(began + number * self.round_s):
                break
            self.remove()
        else:
            due = self.seconds * self.bytes_per_s
            while sum(self.offered.values()) < due and time.monotonic() < began + 1.5 * self.seconds:
                self.watch_until(time.monotonic() + 1)
            if sum(self.offered.values()) < due:
                nodes.fault(f"the writers were too slow to offer {due / MIB:.0f} MiB")
        nodes.stop_clients()
        if (after := self.leadership()) != before:
            nodes.fault(f"leader and terms have changed from {before} to {after}")
        self.report(time.monotonic() - began)

    def report(self, seconds: float) -> None:
        for name, (_, _, refusal) in WRITERS.items():
            if not self.outcomes[name][refusal]:
                self.nodes.fault(f"{name} was never refused")
        if not self.outcomes["readers of the past"]:
            self.nodes.fault("no reader of the past has finished")
        if any(all(abs(closed - full) > 10 for full in self.full_at) for closed in self.closed_at):
            self.nodes.fault("an MQTT 3.1.1 connection was closed while the cluster was not full")
        for who, outcomes in self.outcomes.items():
            say(f"{who}: {dict(outcomes.most_common(5))}")
        say(f"{sum(self.offered.values()) / MIB:.0f} MiB offered in {seconds:.0f} s")
        say(f"writes worked again after at most {max(self.recoveries, default=0):.1f} s")
        say(f"readers used at most {self.reader_bytes_peak / MIB:.0f} MiB of a node")
        say(f"peak resident memory {self.nodes.memories('VmHWM')}")
        say(f"counted against `ulimit -d` at the end: {self.nodes.memories('VmData')} of {CAP_MIB}")


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--seconds", type=float, default=600, help="the length of the run (600)")
    parser.add_argument("--round-seconds", type=float, default=60, help="the time between removals, at least 30 (60)")
    parser.add_argument("--scale", type=float, default=1, help="shrinks values, state and journal, for a slow build")
    options = parser.parse_args()
    shrunk = {"state_bytes": 106, "journal_bytes": 64} if options.scale < 1 else {}
    settings = [f'limits.{key} = "{round(mib * options.scale)}MiB"' for key, mib in shrunk.items()]
    round_s = min(options.round_seconds, options.seconds)
    return judge(
        lambda: Nodes(options, settings, CAP_MIB),
        lambda nodes: Trial(nodes, options.seconds, round_s, options.scale).run(),
    )


if __name__ == "__main__":
    sys.exit(main())
