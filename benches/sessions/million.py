#!/usr/bin/env python3
"""Measures three nodes with a million persistent MQTT sessions, and prints each row as soon as it is measured.

    benches/sessions/million.py target/release/quorate target/million [ROW…] [--earlier PROGRAM]

DIRECTORY keeps the nodes' data and the figures for the ratios, so a later run can repeat single rows with the same sizes.
Delete it afterwards. A row that fails does not end the run, but makes the exit code 1. The rows are:

"""

import argparse
import json
import resource
import signal
import statistics
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

from fleet_cluster import ROOT, TIMEOUT, Crowd, FleetCluster, in_parallel, role_rule
from testkit import mqtt_packets as p
from testkit.waiting import wait
from write_probe import beside

# The number of sessions between two lines of progress.
STEP = 100_000
BEGAN = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:6.0f} s  {text}", flush=True)


def listed(figures: list[float], digits: int) -> str:
    return " / ".join(f"{figure:.{digits}f}" for figure in figures)


class Trial:
    """Each method that ROWS names measures one row, and returns its text."""

    def __init__(self, options: argparse.Namespace, cluster: FleetCluster) -> None:
        self.options, self.cluster = options, cluster
        half = options.sessions // 2
        self.fleet = Crowd("fleet", 1, range(half))
        self.others = Crowd("other", options.principals, range(half, options.sessions - options.connected))
        self.file = options.directory / "figures.json"
        self.figures: dict[str, float] = json.loads(self.file.read_text()) if self.file.exists() else {}

    def keep(self, name: str, figure: float) -> None:
        self.figures[name] = figure
        self.file.write_text(json.dumps(self.figures))

    def median(self, name: str, rounds: list[float], digits: int, baseline: str = "") -> str:
        """Keeps the median of the rounds, and compares it with the row `baseline` if that has been measured."""
        self.keep(name, median := statistics.median(rounds))
        ratio = f", {median / self.figures[baseline]:.2f} times {baseline}" if baseline in self.figures else ""
        return f"median {median:.{digits}f} of {listed(rounds, digits)}{ratio}"

    def prepare(self, cluster: FleetCluster, *crowds: Crowd) -> None:
        """Starts the nodes, and creates the cluster first if it is new."""
        is_new = not cluster.profile.exists()
        if is_new:
            cluster.create("".join(f"{line}\n" for line in self.options.set))
        cluster.revive()
        for crowd in crowds if is_new else ():
            cluster.add_principals(crowd)

    def add(self, cluster: FleetCluster, crowd: Crowd) -> None:
        for first in range(0, len(crowd.numbers), STEP):
            cluster.visit(self.options.program, crowd, crowd.numbers[first : first + STEP])
            say(f"  {self.state(cluster)}")

    def state(self, cluster: FleetCluster) -> str:
        return (
            f"{cluster.session_count()} sessions, {cluster.total('sessions_hosted')} connected, "
            f"state {cluster.metric('state_bytes') / 2**20:.0f} of {cluster.metric('state_limit_bytes') / 2**20:.0f} MiB, "
            f"resident {listed([cluster.memory_mib(name) for name in cluster.names], 0)} MiB, "
            f"peak {listed(list(cluster.peak_mib.values()), 0)} MiB"
        )

    def await_devices(self) -> None:
        wait("the devices have caught up", lambda: self.cluster.total("sessions_behind") == 0, TIMEOUT)

    def connect_devices(self) -> None:
        began, were_away = time.monotonic(), not self.cluster.online
        self.cluster.connect_devices(self.options.connected, self.fleet.principal(0))
        self.await_devices()
        if were_away:
            say(f"  the devices have connected and caught up in {time.monotonic() - began:.0f} s")
        self.cluster.await_idle()

    def bench(self, leader: str, *arguments: str) -> dict[str, Any]:
        """The report of a scenario, also of one that has lost messages."""
        profile = self.cluster.write_profile("leader.toml", names=[leader])
        done = self.cluster.attempt("bench", *arguments, "--profile", profile, "--json", timeout=TIMEOUT)
        assert done.stdout, done.stderr
        return dict(json.loads(done.stdout))

    def kill_once(self) -> dict[str, Any]:
        cluster = self.cluster
        cluster.await_idle()
        leader, victim, other = cluster.by_role()
        nodes = [*cluster.mqtt_addresses([victim, other, leader]), f"--kill={cluster.running[victim].pid}"]
        try:
            return dict(self.bench(leader, "fleet", f"--devices={self.options.connected}", *nodes)["figures"])
        finally:
            say(f"  {victim} has returned in {cluster.revive():.1f} s")
            cluster.run("sessions", "close", "--filter", '$Principal is "device0"', code=None)
            cluster.run("security", "apply", "-", stdin='remove principal "device0"', code=None)
            cluster.await_idle()
            cluster.run("topics", "remove", "?quorate-bench//", code=None)

    def kills(self, name: str, baseline: str = "") -> str:
        self.cluster.disconnect_devices()
        rounds = [self.kill_once() for _ in range(self.options.rounds)]
        counts = ", ".join(f"{sum(one[key] for one in rounds)} {key}" for key in ("lost", "false_wills", "resets"))
        assert all(one["current_s"] for one in rounds), f"the fleet has not recovered: {rounds}"
        return (
            f"seconds until current: {self.median(name, [one['current_s'] for one in rounds], 2, baseline)}; {counts}"
        )

    def rates(self, name: str, baseline: str = "") -> str:
        self.connect_devices()
        load = ["publish", f"--window={self.options.window}", f"--seconds={self.options.seconds}"]
        rounds = [self.bench(self.cluster.by_role()[0], *load)["rate_per_s"] for _ in range(self.options.rounds)]
        return f"writes a second: {self.median(name, rounds, 0, baseline)}"

    def restarts(self, cluster: FleetCluster, name: str, baseline: str = "") -> str:
        cluster.disconnect_devices()
        cluster.await_idle()
        cluster.snapshot()
        seconds, cpu = [], []
        for _ in range(self.options.rounds):
            cluster.await_idle()
            follower = cluster.by_role()[1]
            cluster.kill(follower)
            seconds.append(cluster.revive())
            cpu.append(cluster.cpu_seconds(follower))
        return f"seconds until ready: {self.median(name, seconds, 2, baseline)}; CPU seconds {listed(cpu, 2)}"

    def earlier_restart(self) -> str:
        """The restart of the program --earlier, in a cluster of its own."""
        if not self.options.earlier:
            return "skipped without --earlier"
        self.cluster.disconnect_devices()
        self.cluster.kill()
        crowd = Crowd("fleet", 5, range(self.options.earlier_sessions))
        with FleetCluster(self.options.earlier, self.options.directory / "earlier", self.options.port) as cluster:
            self.prepare(cluster, crowd)
            if cluster.session_count() < len(crowd.numbers):
                self.add(cluster, crowd)
            assert cluster.session_count() >= len(crowd.numbers), self.state(cluster)
            return f"{self.restarts(cluster, 'earlier_restart')}; {self.state(cluster)}"

    def baseline_kill(self) -> str:
        """`quorate bench fleet`, without the disconnected sessions."""
        assert "fill" not in self.figures, "the cluster has been filled; use a new directory"
        return self.kills("baseline_kill")

    def baseline_writes(self) -> str:
        """`quorate bench publish` beside the connected devices, without the disconnected sessions."""
        assert "fill" not in self.figures, "the cluster has been filled; use a new directory"
        return self.rates("baseline_writes")

    def fill(self) -> str:
        """Adds the disconnected sessions, and measures the resident memory that each adds."""
        cluster = self.cluster
        # New processes have no free memory left over from the baselines.
        cluster.disconnect_devices()
        cluster.snapshot()
        cluster.kill()
        cluster.revive()
        cluster.await_idle()
        before = {name: cluster.memory_mib(name) for name in cluster.names}
        sessions, began = cluster.session_count(), time.monotonic()
        self.add(cluster, self.fleet)
        first_half = time.monotonic() - began
        self.add(cluster, self.others)
        seconds = time.monotonic() - began
        self.keep("fill", max(first_half, seconds - first_half))
        cluster.await_idle()
        added = max(1, cluster.session_count() - sessions)
        each = [1024 * (cluster.memory_mib(name) - before[name]) / added for name in cluster.names]
        return f"{added} sessions in {seconds:.0f} s, resident KiB for each: {listed(each, 2)}"

    def quiet(self) -> str:
        """The memory with all sessions, and the longest write while nothing else happens."""
        self.connect_devices()
        assert self.cluster.session_count() >= self.options.sessions, "sessions are missing"
        return beside(self.cluster, lambda: time.sleep(5))

    def writes(self) -> str:
        """`quorate bench publish` with all sessions."""
        return self.rates("writes", "baseline_writes")

    def roles(self) -> str:
        """The longest write while the principal of half the sessions gets a new role."""
        self.connect_devices()
        role, principal = f"DEVICE{time.time_ns()}", self.fleet.principal(0)
        self.cluster.apply(role_rule(role))
        found = beside(self.cluster, lambda: self.cluster.apply(f'assign roles "{principal}" ["{role}"]'))
        # A filter matches the new role at once, but a listing shows it only when the change has reached the session.
        sample = self.cluster.sessions(f'$Principal is "{principal}" and $SessionId matches ".*0"')
        left = sum(role not in session["roles"] for session in sample)
        assert sample and not left, f"{left} of {len(sample)} sampled sessions lack the new role; {found}"
        return found

    def snapshot(self) -> str:
        """The longest write while all nodes write a snapshot."""
        self.connect_devices()
        return beside(self.cluster, self.cluster.snapshot)

    def kill(self) -> str:
        """`quorate bench fleet` with all sessions."""
        return self.kills("kill", "baseline_kill")

    def restart(self) -> str:
        """The time until a follower that was killed after a snapshot is ready again."""
        return self.restarts(self.cluster, "restart", "earlier_restart")

    def sleepers(self) -> str:
        """A message to each of --sleepers devices, a kill of all nodes, and the return of these devices."""
        cluster, payload = self.cluster, str(time.time_ns()).encode()
        cluster.disconnect_devices()
        numbers = self.others.numbers[:: len(self.others.numbers) // self.options.sleepers][: self.options.sleepers]
        with closing(cluster.administrator("n1")) as sender:
            for first in range(0, len(numbers), 100):
                batch = numbers[first : first + 100]
                sender.send(*(p.publish(f"{ROOT}/{n}/command", payload, 1, i) for i, n in enumerate(batch, 1)))
                assert all(sender.expect(p.PUBACK).reason == 0 for _ in batch), "a message has no subscriber"
        cluster.kill()
        seconds = cluster.revive()

        def receives(number: int) -> bool:
            with closing(cluster.log_in(number + 1, f"absent-{number}", self.others.principal(number))) as device:
                if not device.connack.present:
                    return False
                # An interrupted run may have left an older message.
                while (message := device.message()).payload != payload:
                    device.acknowledge(message)
                device.acknowledge(message)
                device.leave()
                return message.topic == f"{ROOT}/{number}/command"

        arrived = sum(in_parallel(receives, numbers))
        assert arrived == len(numbers), f"only {arrived} of {len(numbers)} messages have arrived"
        return f"{arrived} of {len(numbers)} messages have arrived; the cluster was ready after {seconds:.1f} s"

    def crowd(self) -> str:
        """The time until --connected devices that have slept since `fill` have caught up, after a kill of all nodes."""
        cluster = self.cluster
        cluster.disconnect_devices()
        cluster.kill()
        cluster.revive()
        began = time.monotonic()
        numbers = self.fleet.numbers[: self.options.connected]
        cluster.online = in_parallel(lambda n: cluster.log_in(n, f"absent-{n}", self.fleet.principal(n)), numbers)
        assert all(device.connack.present for device in cluster.online), "a session is missing"
        self.await_devices()
        seconds = time.monotonic() - began
        cluster.disconnect_devices()
        return f"{len(numbers)} devices have caught up in {seconds:.0f} s"

    def expiry(self) -> str:
        """The longest write while half the sessions expire together. Run `fill` again before other rows."""
        cluster, count = self.cluster, len(self.fleet.numbers)
        self.connect_devices()
        # Each device returns once, and leaves with the Session Expiry Interval that ends at the common time.
        seconds = self.options.expire_in or int(2.2 * self.figures["fill"]) + 10
        due = time.monotonic() + seconds
        cluster.visit(self.options.program, self.fleet, self.fleet.numbers, f"--expire-in={seconds}")
        say(f"  {count} sessions expire in {due - time.monotonic():.0f} s")
        time.sleep(max(0, due - time.monotonic() - 4))
        before = cluster.session_count()
        assert before >= self.options.sessions, "sessions have expired too early"

        def have_expired() -> bool:
            time.sleep(0.5)
            return cluster.session_count() <= before - count + len(cluster.names)

        found = beside(cluster, lambda: wait("the sessions have expired", have_expired, TIMEOUT))
        return f"{found}, {before - cluster.session_count()} sessions have expired"


ROWS: dict[str, Callable[[Trial], str]] = {
    row.__name__: row
    for row in (
        *(Trial.earlier_restart, Trial.baseline_kill, Trial.baseline_writes, Trial.fill, Trial.quiet, Trial.writes),
        *(Trial.roles, Trial.snapshot, Trial.kill, Trial.restart, Trial.sleepers, Trial.crowd, Trial.expiry),
    )
}


def arguments() -> argparse.Namespace:
    description = __doc__ + "".join(f"  {name:16} {row.__doc__}\n" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="the quorate program, as a release build")
    parser.add_argument("directory", type=Path, help="where the nodes keep their data")
    parser.add_argument("rows", nargs="*", metavar="ROW", help="the rows to measure (all)")
    parser.add_argument("--earlier", type=Path, metavar="PROGRAM", help="the release to compare the restart with")
    parser.add_argument("--set", action="append", default=[], metavar="LINE", help="a setting of a new cluster")
    for name, default, text in (
        ("sessions", 1_000_000, "all sessions, of which half have one principal"),
        ("connected", 15_000, "the connected devices among them"),
        ("principals", 100, "the principals of the other half"),
        ("sleepers", 10_000, "the disconnected devices that get a message"),
        ("earlier-sessions", 132_800, "the sessions of the program --earlier"),
        ("rounds", 3, "the rounds of each kill, rate and restart"),
        ("window", 1024, "the writes in flight"),
        ("seconds", 4, "the duration of a round of writes"),
        ("expire-in", 0, "the seconds in which the expiring devices must return; 0 derives them from `fill`"),
        ("port", 24_300, "the first of 30 ports on loopback"),
    ):
        parser.add_argument(f"--{name}", type=int, default=default, metavar="N", help=f"{text} ({default})")
    options = parser.parse_intermixed_args()
    if unknown := [row for row in options.rows if row not in ROWS]:
        parser.error(f"there is no row {unknown[0]}; the rows are {', '.join(ROWS)}")
    if not 0 < options.sleepers <= options.sessions // 2 - options.connected:
        parser.error("--sleepers and --connected together must not exceed half of --sessions")
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if files < options.connected + 1000:
        parser.error(f"the limit of open files is {files}; raise `ulimit -Hn`, or lower --connected")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    options.program = options.program.resolve()
    return options


def main() -> int:
    options = arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    code = 0
    with FleetCluster(options.program, options.directory / "cluster", options.port) as cluster:
        trial = Trial(options, cluster)
        for name in options.rows or ROWS:
            try:
                if name != "earlier_restart":
                    trial.prepare(cluster, trial.fleet, trial.others)
                say(f"{name}: {ROWS[name](trial)}")
                if cluster.running:
                    say(f"  {trial.state(cluster)}")
            except Exception as error:
                traceback.print_exc()
                say(f"{name}: FAILED: {error}")
                cluster.disconnect_devices()
                code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
