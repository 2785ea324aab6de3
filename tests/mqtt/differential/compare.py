"""Runs random sequences of MQTT steps against three nodes and against Mosquitto, and compares what each client receives.

    python3 tests/mqtt/differential/compare.py PROGRAM                     the seeds 0 to 199
    python3 tests/mqtt/differential/compare.py PROGRAM --sequences 5000
    python3 tests/mqtt/differential/compare.py PROGRAM --seed 17           one sequence, with a trace
    python3 tests/mqtt/differential/compare.py PROGRAM --seed 17 --shrink  only the steps that its failure needs

It needs the program `mosquitto`, and starts the brokers itself. differences.toml lists the allowed differences.
"""

import argparse
import signal
import sys
import time
from collections import Counter
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "standard"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from differences import ALLOWED, Verdict, judge
from mqtt_mosquitto import mosquitto
from mqtt_nodes import started
from planted import FAULTY_SETTINGS, missed_faults
from player import Broker, Outcome, play
from sequences import NODES, Step, sequence

SETTINGS = """
# With a full window, the marker would overtake the messages that wait.
max_inflight_messages 1000
# Otherwise a client of MQTT 3.1.1 gets the copy for an arbitrary filter, instead of the copy with the highest QoS.
allow_duplicate_messages true
# Otherwise the subscription identifiers of filters with QoS 0 are missing among the copies of a missed message.
queue_qos0_messages true
set_tcp_nodelay true
connection_messages false
"""
# No node fails in this test. A node that a saturated machine holds up must not be taken for a failed one, whose clients are
# disconnected and have their wills published.
CLUSTER_SETTINGS = {
    "cluster_election_min": "1s",
    "cluster_election_max": "2s",
    "cluster_quorum_timeout": "60s",
    "cluster_node_lost_timeout": "60s",
}
FAILURES_MAX = 5
REPLAYED_PERCENT_MAX = 5


@dataclass
class Run:
    steps: list[Step]
    found: list[Outcome]
    expected: list[Outcome]
    verdict: Verdict

    def has_failed(self) -> bool:
        return self.verdict.failed_step is not None

    def trace(self, only_failed_step: bool = False) -> str:
        """Lines that both brokers share are shown once."""
        lines = []
        for index, (step, *outcomes) in enumerate(zip(self.steps, self.found, self.expected)):
            is_failed = index == self.verdict.failed_step
            if is_failed or not only_failed_step:
                lines.append(f"{index + 1:3} {step}{'   <-- THE BROKERS DIFFER' if is_failed else ''}")
                ours, theirs = map(described, outcomes)
                for receiver in ours | theirs:
                    sides = {"Quorate": ours.get(receiver, ["nothing"]), "Mosquitto": theirs.get(receiver, ["nothing"])}
                    sides = {"both": sides["Quorate"]} if sides["Quorate"] == sides["Mosquitto"] else sides
                    lines += [f"      {side:10}{receiver:9}{line}" for side, part in sides.items() for line in part]
            if is_failed:
                break
        return "\n".join(lines)


def described(outcome: Outcome) -> dict[str, list[str]]:
    notes = {"error": outcome.error, "answer": outcome.answer}
    deliveries = {client: list(map(repr, received)) for client, received in outcome.deliveries.items()}
    return {name: [note] for name, note in notes.items() if note} | deliveries


@dataclass
class Comparison:
    subject: Broker
    oracle: Broker
    length: int

    def run(self, steps: list[Step]) -> Run:
        found, expected = play(self.subject, steps), play(self.oracle, steps)
        return Run(steps, found, expected, judge(steps, found, expected))

    def run_seed(self, seed: int) -> Run:
        return self.run(sequence(seed, self.length))

    def shrunk(self, run: Run) -> Run:
        """Leaves out one step after the other, as long as the sequence still fails."""
        run = replay if (replay := self.run(run.steps[: run.verdict.failed_step + 1])).has_failed() else run
        for index in reversed(range(len(run.steps))):
            steps = run.steps[:index] + run.steps[index + 1 :]
            if steps and (shorter := self.run(steps)).has_failed():
                run = shorter
        return run


def replay_one(comparison: Comparison, seed: int, shrinks: bool) -> bool:
    run = comparison.run_seed(seed)
    print((comparison.shrunk(run) if shrinks and run.has_failed() else run).trace())
    print(f"seed {seed} {'FAILED' if run.has_failed() else 'passed'}")
    return not run.has_failed()


def final_runs(
    comparison: Comparison, seeds: range, threads: int, replayed: list[int]
) -> Generator[tuple[int, Run], None, None]:
    """A seed in which a CONNECT has timed out is added to `replayed`, and runs alone after all others."""
    pool = ThreadPoolExecutor(threads)
    try:
        for seed, run in zip(seeds, pool.map(comparison.run_seed, seeds)):
            if run.verdict.is_timeout:
                print(f"seed {seed} will be replayed alone\n{run.trace(only_failed_step=True)}", flush=True)
                replayed.append(seed)
            else:
                yield seed, run
            if 100 * len(replayed) > REPLAYED_PERCENT_MAX * len(seeds):
                print(f"FAILED: more than {REPLAYED_PERCENT_MAX} % of the seeds need a replay")
                return
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
    for seed in replayed:
        yield seed, comparison.run_seed(seed)


def run_many(comparison: Comparison, seeds: range, threads: int) -> bool:
    begin, counts, allowed = time.monotonic(), Counter[str](), Counter[str]()
    replayed: list[int] = []
    with closing(final_runs(comparison, seeds, threads, replayed)) as runs:
        for finished, (seed, run) in enumerate(runs, 1):
            counts["steps"] += len(run.found)
            counts["deliveries"] += sum(len(part) for outcome in run.found for part in outcome.deliveries.values())
            allowed.update(run.verdict.allowed)
            if run.has_failed():
                print(
                    f"FAILED: seed {seed}; add --seed {seed} to replay it\n{run.trace(only_failed_step=True)}",
                    flush=True,
                )
            elif missed := list(missed_faults(seed, run.steps, run.found, run.expected)):
                print(f"FAILED: the comparison of seed {seed} misses {', '.join(missed)}", flush=True)
            else:
                counts["passed"] += 1
            if finished - counts["passed"] == FAILURES_MAX:
                print(f"Stopped after {FAILURES_MAX} failures.")
                break
    print("allowed differences:", ", ".join(f"{name} {allowed[name]}" for name in ALLOWED))
    print(
        f"{counts['passed']} of {len(seeds)} sequences passed in {time.monotonic() - begin:.0f} s,",
        f"with {counts['steps']} steps and {counts['deliveries']} deliveries; {len(replayed)} needed a replay alone",
    )
    return counts["passed"] == len(seeds) and counts["deliveries"] > 0


def finds_faulty_broker(oracle: Broker, port: int, setting: str) -> bool:
    with mosquitto(port, f"{SETTINGS}\n{setting}"):
        comparison = Comparison(Broker((port,), is_mosquitto=True), oracle, 30)
        for run in map(comparison.run_seed, range(20)):
            if run.has_failed() and not (run.found[-1].error or run.expected[-1].error):
                return True
    print(f"FAILED: the comparison finds no fault in a broker with `{setting}`")
    return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--port", type=int, default=24300, help="the first of 32 free ports (default: %(default)s)")
    parser.add_argument("--sequences", type=int, default=200, help="how many seeds run (default: %(default)s)")
    parser.add_argument("--first-seed", type=int, default=0, help="where they begin (default: %(default)s)")
    parser.add_argument("--steps", type=int, default=20, help="random steps in a sequence (default: %(default)s)")
    parser.add_argument("--threads", type=int, default=100, help="sequences that run at once (default: %(default)s)")
    parser.add_argument("--seed", type=int, help="run only this seed, and print its trace")
    parser.add_argument("--shrink", action="store_true", help="with --seed: leave out the steps that do not matter")
    arguments = parser.parse_args()
    # The brokers are ended on the way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    port = arguments.port + 10 * NODES
    with mosquitto(port, SETTINGS), started(arguments.program, arguments.port, NODES, **CLUSTER_SETTINGS) as nodes:
        oracle = Broker((port,), is_mosquitto=True)
        cluster = Broker(tuple(nodes.port("mqtt", name) for name in nodes.names))
        comparison = Comparison(cluster, oracle, arguments.steps)
        if arguments.seed is not None:
            return 0 if replay_one(comparison, arguments.seed, arguments.shrink) else 1
        can_fail = all(finds_faulty_broker(oracle, port + 1, setting) for setting in FAULTY_SETTINGS)
        seeds = range(arguments.first_seed, arguments.first_seed + arguments.sequences)
        return 0 if run_many(comparison, seeds, arguments.threads) and can_fail else 1


if __name__ == "__main__":
    sys.exit(main())
