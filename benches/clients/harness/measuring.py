"""Measures one row once, with one interface of one contender."""

import json
import os
import re
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from row import Row
from systems.quorate_system import QuorateSystem
from systems.system import System
from testkit.ports import free_ports

from harness import commands
from harness.contender import Contender
from harness.driver import LINE_TIMEOUT_S, Driver, cpu_seconds
from harness.libraries import HERE
from harness.rows import COMPILING

WARM_UP_S = {"python": 0.1, "blocking": 0.1, "js": 0.5, "http": 0.5, "java": 1, "cli": 0}
WITH_COMPILER = ("js", "http", "java")
# During these kinds of rows, another process writes.
FED = ("receive", "batches", "typed")
# These kinds time one pass, so a driver has no warm-up for them.
SINGLE_PASS = (*FED, "first", "fetch")
FEEDERS = ThreadPoolExecutor()


@dataclass
class Result:
    """The CPU time of the client and of the three nodes is in seconds, and the latencies are in milliseconds."""

    ops: int
    seconds: float
    client: float
    servers: float
    p50: float | None = None
    p99: float | None = None
    note: str = ""


@dataclass(frozen=True)
class Meter:
    # The timed part of the rows that have no duration.
    seconds: float
    # A shell command that starts with each timed part.
    during: str = ""

    def measure(self, contender: Contender, interface: str, row: Row) -> Result:
        warm = WARM_UP_S[interface] if row.warm is None else row.warm
        system, row = contender.prepare(replace(row, warm=warm, seconds=row.seconds or self.seconds))
        try:
            if interface == "cli":
                return self.run_command(system, row)
            driver = contender.driver(interface, system)
            if interface == "java" and not driver.warmed:
                driver.warmed.add("compiled")
                for first in COMPILING:
                    Meter(0).drive(driver, *contender.prepare(replace(first, round_trip_ms=row.round_trip_ms)))
            is_single = row.kind in SINGLE_PASS or (row.kind == "subscribe" and row.count == 100)
            mark = (row.kind, row.branch, row.plain)
            if is_single and interface in WITH_COMPILER and mark not in driver.warmed:
                driver.warmed.add(mark)
                Meter(0).drive(driver, system, row)
            return self.drive(driver, system, replace(row, urls=system.urls()))
        except BaseException:
            contender.discard_driver(interface)
            raise
        finally:
            # The snapshots of a large state would take CPU time from the next measurement.
            if row.fresh:
                contender.stop_cluster()

    def drive(self, driver: Driver, system: System, row: Row) -> Result:
        def spent() -> tuple[float, float]:
            return driver.cpu_seconds(), sum(map(cpu_seconds, system.pids))

        feed = system.feeder(row, row.count) if row.kind in FED else None
        with ExitStack() as stack:
            sinks = Sinks(system, row) if row.sinks else None
            if row.kind == "webhook" and isinstance(system, QuorateSystem):
                stack.enter_context(webhook(driver, system, replace(row, port=free_ports(1))))
            else:
                driver.begin(row)
            driver.receive()
            client, servers = spent()
            stack.enter_context(self.accompanied(system, row, str(driver.pid)))
            feeding = FEEDERS.submit(feed) if feed else None
            fields, after = driver.receive(), spent()
            result = Result(client=after[0] - client, servers=after[1] - servers, **fields)
            if row.kind == "subscribe" and row.count > 1:
                result.note = driver.resources()
            if sinks:
                result.ops *= 1 + row.sinks
                result.note += f", {sinks.finish()}"
            driver.finish()
            if feeding:
                feeding.result()
        if row.kind in (*SINGLE_PASS, "subscribe", "paced"):
            system.tidy()
        return result

    def run_command(self, system: System, row: Row) -> Result:
        def spent() -> tuple[float, float, float]:
            # The writer for NATS runs in this process.
            usage = resource.getrusage(resource.RUSAGE_SELF if system.name == "nats" else resource.RUSAGE_CHILDREN)
            return time.monotonic(), usage.ru_utime + usage.ru_stime, sum(map(cpu_seconds, system.pids))

        action = commands.prepare(system, row)
        relay_before = cpu_seconds(system.relay_pid) if system.relay_pid else 0
        with self.accompanied(system, row, ""):
            before, ops, after = spent(), action(), spent()
        result = Result(ops, after[0] - before[0], after[1] - before[1], after[2] - before[2])
        if system.relay_pid:
            # The relay has one thread, so it limits the rate when it needs a whole core.
            result.note = f"relay {(cpu_seconds(system.relay_pid) - relay_before) / result.seconds:.2f} cores"
        return result

    @contextmanager
    def accompanied(self, system: System, row: Row, client: str) -> Iterator[None]:
        with ExitStack() as stack:
            if self.during:
                variables = {"CLIENT": client, "SERVERS": ",".join(map(str, system.pids))}
                variables |= {"SYSTEM": system.name, "ROW": re.sub(r"\W+", "-", row.name)}
                stack.enter_context(subprocess.Popen(self.during, shell=True, env=os.environ | variables))
            yield


@contextmanager
def webhook(driver: Driver, system: QuorateSystem, row: Row) -> Iterator[None]:
    """Begins the row, and resumes a full queue when the driver listens."""
    queue = system.create_webhook(row)
    driver.begin(row)
    driver.receive()
    system.cluster.run("queues", "resume", queue)
    yield
    system.cluster.run("queues", "remove", queue, "--with-jobs")


class Sinks:
    """The row's sinks, which connect to the followers and have their current values."""

    def __init__(self, system: System, row: Row) -> None:
        self.row = row
        arguments = [system.name, str(row.sinks), row.branch, row.password, *row.urls[1:]]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = system.spawn(sys.executable, HERE / "systems/sinks.py", *arguments, **pipes)
        self.seconds = json.loads(FEEDERS.submit(self.process.stdout.readline).result(2 * LINE_TIMEOUT_S))["seconds"]

    def finish(self) -> str:
        size = json.loads(self.process.communicate(b"", LINE_TIMEOUT_S)[0])["bytes"]
        updates = self.row.sinks * self.row.rate * (self.row.warm + self.row.seconds)
        return f"sinks current after {self.seconds:.1f} s, read {size / updates:.0f} B an update"
