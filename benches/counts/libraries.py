#!/usr/bin/env python3
"""Counts what the client libraries send, with the drivers of benches/clients and three nodes.

    benches/counts/libraries.py target/release/quorate [python|blocking|js|java]… [--check]

The counts are socket writes for each command and for each answer of a handler, commands for each job, and bytes on the wire for
each byte of a binary value. It needs root, `ip`, `ss`, Linux 6.3, and the tools of benches/clients.
"""

import argparse
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
ROOT = Path(__file__).resolve().parents[2]
sys.path[1:1] = [str(ROOT / "benches/clients"), str(ROOT / "tests")]
import counters
from count import isolate, listed, violations
from harness import options
from harness.contender import Contender
from harness.driver import Driver
from harness.libraries import Libraries, install
from harness.rows import LIBRARIES, row
from row import Row
from systems.quorate_system import QuorateSystem

# Without a warm-up, the counters can start before the row does, so they miss no operation on a busy machine.
TIMES: dict[str, Any] = {"warm": 0, "seconds": 1}
WRITE = row("", [], "write", window=256, **TIMES)
ASK = row("", [], "ask", "", window=64, **TIMES)
WORK = row("", [], "work", "jobs", **TIMES)
BINARY_WRITE = row("", [], "write", "blob", **TIMES)
# With 16 topics, successive values of a topic share no bytes, so deltas save nothing.
BINARY_EVENTS = replace(row("", [], "receive", "feedblob", warm=0, seconds=30), topics=16, preloaded=32, count=96)


class Counting:
    """The counts of one library. `partner` sends the requests for its handler from another process."""

    def __init__(self, contender: Contender, partner: Driver, interface: str) -> None:
        self.contender, self.partner = contender, partner
        self.driver = contender.driver(interface, contender.prepare(WRITE)[0])

    def all(self) -> dict[str, float]:
        # A compiler that has just started would slow the caller down, and its batches would then be smaller.
        self.writes_per_command()
        return {
            "writes_per_command": self.writes_per_command(),
            "writes_per_answer": self.writes_per_answer(),
            "commands_per_job": self.commands_per_job(1),
            "commands_per_job_of_64": self.commands_per_job(64),
            "bytes_per_byte_set": self.bytes_per_byte(BINARY_WRITE, "sent"),
            "bytes_per_byte_get": self.bytes_per_byte(replace(BINARY_WRITE, kind="get"), "received"),
            "bytes_per_byte_event": self.bytes_per_byte(BINARY_EVENTS, "received"),
        }

    def writes_per_command(self) -> float:
        with self.socket_writes() as writes, self.running(self.driver, WRITE) as commands:
            return writes() / commands

    def writes_per_answer(self) -> float:
        with self.running(self.driver, replace(ASK, kind="handle")), self.socket_writes() as writes:
            with self.running(self.partner, ASK) as answers:
                return writes() / answers

    def commands_per_job(self, concurrency: int) -> float:
        system, work = self.contender.prepare(replace(WORK, window=concurrency))
        assert isinstance(system, QuorateSystem)
        nodes = system.cluster

        def answered() -> float:
            return sum(nodes.metric("commands_answered_total", name) for name in nodes.names)

        waiting, before = system.waiting_jobs(work.branch), answered()
        self.driver.begin(work)
        self.driver.receive()
        self.driver.receive()
        self.driver.finish()
        return (answered() - before) / (waiting - system.waiting_jobs(work.branch))

    def bytes_per_byte(self, binary: Row, direction: str) -> float:
        with self.running(self.driver, binary) as values:
            # A subscriber also receives the current values.
            values += binary.topics if binary.kind == "receive" else 0
            return counters.tcp_bytes(self.driver.pid, direction) / (values * binary.size)

    @contextmanager
    def running(self, driver: Driver, planned: Row) -> Iterator[int]:
        """Runs a row, and yields its number of operations while its client is still connected."""
        system, prepared = self.contender.prepare(planned)
        driver.begin(prepared)
        driver.receive()
        if prepared.kind == "receive":
            system.feeder(prepared, prepared.count)()
        yield driver.receive()["ops"]
        driver.finish()

    @contextmanager
    def socket_writes(self) -> Iterator[Callable[[], int]]:
        with ExitStack() as stack:
            opened = []
            for thread, _, _ in counters.threads(self.driver.pid):
                with suppress(ProcessLookupError):
                    opened.append(stack.enter_context(closing(counters.tcp_writes(thread))))
            yield lambda: sum(counter.read() for counter in opened)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=options.program, help="the quorate program")
    parser.add_argument("libraries", nargs="*", metavar="|".join(LIBRARIES), help="by default all")
    parser.add_argument("--tree", type=options.tree, default=ROOT, help="the source tree with the libraries")
    parser.add_argument("--check", action="store_true", help="exit with code 1 if a count exceeds budgets.toml")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.libraries) - set(LIBRARIES):
        parser.error(f"there is no library {unknown.pop()}; the libraries are {', '.join(LIBRARIES)}")
    install()
    isolate()
    if not counters.has_trace_point("sock/sock_send_length"):
        sys.exit("the kernel lacks the trace point sock_send_length; use Linux 6.3 or later")
    budgets = tomllib.loads(Path(__file__).with_name("budgets.toml").read_text())
    is_over = False
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        folder, libraries = Path(name), Libraries(arguments.tree)
        contender = Contender("Quorate", partial(QuorateSystem, arguments.program), libraries, folder)
        stack.enter_context(closing(contender))
        partner = Driver(libraries.command("js", "quorate"), libraries.environment(), folder / "partner.log")
        stack.enter_context(closing(partner))
        for library in arguments.libraries or LIBRARIES:
            counts = {count: round(value, 3) for count, value in Counting(contender, partner, library).all().items()}
            print(f"{library}: {listed(counts)}", flush=True)
            for violation in (
                violations(counts, budgets["libraries"] | budgets.get(library, {})) if arguments.check else []
            ):
                is_over = True
                print(f"{library}: {violation}", file=sys.stderr)
    return int(is_over)


if __name__ == "__main__":
    sys.exit(main())
