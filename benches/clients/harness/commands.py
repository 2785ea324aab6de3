"""The rows of the `quorate` command. Each function prepares a row and returns its timed part."""

import itertools
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from row import Row
from systems.quorate_system import QuorateSystem
from systems.system import System
from systems.values import text_of
from testkit.waiting import PATIENCE_S, within

# Returns the number of its operations.
Action = Callable[[], int]
NUMBERS = itertools.count(time.time_ns() // 1000 % 10**9)
# The largest window of one `quorate bench publish`.
SESSION_WINDOW = 1024


def prepare(system: System, row: Row) -> Action:
    if row.kind == "load":
        return load(system, row)
    assert isinstance(system, QuorateSystem), "NATS has a counterpart only for load"
    selector, first = f"?{row.branch}/", f"{row.branch}/0"
    match row.kind:
        case "write":
            return repeat(system, row, lambda n: ["set", f"{row.branch}/{n % row.topics}", text_of(row, n)])
        case "get":
            return repeat(system, row, lambda n: ["get", f"{row.branch}/{n % row.topics}"])
        case "patch":
            return repeat(system, row, lambda n: ["patch", first, f'[{{"op":"replace","path":"/n","value":{n}}}]'])
        case "history":
            return repeat(system, row, lambda _: ["history", first, "--limit", str(row.each), "--json"])
        case "first":
            # Each topic has one line for its subscription and one for its value.
            count = str(2 * row.topics)
            return lambda: lines_of(spawn(system, "topics", "watch", selector, "--json", "--count", count)) // 2
        case "export":
            return lambda: lines_of(spawn(system, "topics", "list", selector, "--values", "--json"))
        case _:
            return {"receive": receive, "work": work, "publish": publish}[row.kind](system, row)


def repeat(system: QuorateSystem, row: Row, words_of: Callable[[int], list[str]]) -> Action:
    """Starts a process of `quorate topics` for each operation."""

    def calls(until: float) -> int:
        count = 0
        while time.monotonic() < until:
            system.cluster.run("topics", *words_of(next(NUMBERS)))
            count += 1
        return count

    def action() -> int:
        with ThreadPoolExecutor(row.window) as pool:
            return row.each * sum(pool.map(calls, [time.monotonic() + row.seconds] * row.window))

    return action


def receive(system: QuorateSystem, row: Row) -> Action:
    """The client's CPU time includes that of the writer."""
    feed = system.feeder(row, row.count)
    options = ["--json", "--node", system.order[row.node], "--count", str(2 * row.topics + row.count)]
    watcher = spawn(system, "topics", "watch", f"?{row.branch}/", *options)
    watcher.stdout.readline()

    def action() -> int:
        with ThreadPoolExecutor(1) as pool:
            feeding = pool.submit(feed)
            lines_of(watcher)
            feeding.result()
        return row.count

    return action


def work(system: QuorateSystem, row: Row) -> Action:
    before = system.waiting_jobs(row.branch)

    def action() -> int:
        worker = spawn(system, "queues", "work", row.branch, "--", "true")
        time.sleep(row.seconds)
        worker.terminate()
        worker.wait()
        return before - system.waiting_jobs(row.branch)

    return action


def publish(system: QuorateSystem, row: Row) -> Action:
    """The nodes count the acknowledgements, because the publishers do not start at the same time.

    The client's CPU time includes the warm-up.
    """

    cluster = system.cluster

    def acknowledged() -> int:
        # A publisher moves to another node if the leader answers too slowly.
        return int(sum(cluster.metric("commands_answered_total", name, 'result="done"') for name in cluster.names))

    options = ["--window", str(SESSION_WINDOW), "--value-bytes", str(row.size), "--topics", "100", "--seconds", "600"]
    profile = cluster.write_profile("leader.toml", names=system.order[:1])
    command = ["bench", "publish", "--profile", str(profile), *options]
    publishers = [spawn(system, *command) for _ in range(row.window // SESSION_WINDOW)]
    if not within(PATIENCE_S, lambda: system.other_output().count(f"window {SESSION_WINDOW}:") == len(publishers)):
        raise RuntimeError(f"the publishers have not started: {system.other_output()[-1000:]}")
    time.sleep(row.warm)

    def action() -> int:
        before = acknowledged()
        time.sleep(row.seconds)
        count = acknowledged() - before
        if any(publisher.poll() is not None for publisher in publishers):
            raise RuntimeError(f"a publisher has ended: {system.other_output()[-1000:]}")
        for publisher in publishers:
            publisher.kill()
        for publisher in publishers:
            publisher.wait()
        return count

    return action


def load(system: System, row: Row) -> Action:
    feed = system.feeder(row, row.count)

    def has_last_value() -> bool:
        assert isinstance(system, QuorateSystem)
        last = f"{row.branch}{row.views - 1}/{row.topics - 1}"
        return system.cluster.run("topics", "get", last, code=None).strip() == str(row.count - 1)

    def action() -> int:
        feed()
        if row.views and not within(PATIENCE_S, has_last_value, pause_s=0.02):
            raise RuntimeError("the last view does not get the last value")
        return row.count

    return action


def spawn(system: QuorateSystem, *words: str) -> "subprocess.Popen[bytes]":
    environment = system.cluster.environment() | {"QUORATE_PROFILE": str(system.cluster.profile)}
    return system.spawn(system.cluster.program, *words, stdout=subprocess.PIPE, env=environment, bufsize=1 << 20)


def lines_of(process: "subprocess.Popen[bytes]") -> int:
    count = sum(part.count(b"\n") for part in iter(lambda: process.stdout.read(1 << 20), b""))
    if process.wait():
        raise RuntimeError(f"the command has ended with code {process.returncode}")
    return count
