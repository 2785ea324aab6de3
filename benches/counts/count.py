#!/usr/bin/env python3
"""Counts what one operation of `quorate bench` costs, for the client and three nodes together.

    benches/counts/count.py target/release/quorate [local|remote|update]… [--check] [--detail] [--json]

The operations are a request to a handler on the same node (local) or on another node (remote), and a durable update with a
window of 1 (update). The counts are datagrams, system calls, sleeps of threads, flushes, allocations and polls of tasks.
Polling before a sleep is off. Run it on an idle machine: at a low rate, the nodes' timers distort the counts.

It needs root, `ip`, binutils, a kernel with trace points and uprobes, and a program with symbols. It runs in separate network
and mount namespaces, with packets of 1,500 bytes.
"""

import argparse
import json
import os
import re
import resource
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

sys.dont_write_bytecode = True
import counters  # noqa: E402

SCENARIOS = {
    "local": ["requests", "--handler", "local"],
    "remote": ["requests", "--handler", "remote"],
    "update": ["publish", "--window", "1", "--topics", "1000"],
}
COLUMNS = ["datagrams", "calls", "sleeps", "flushes", "allocations", "polls"]
FLUSHES = ["fdatasync", "fsync"]
# The system calls that --detail lists by name. It lists the sum of the others.
NAMED_CALLS = """sendmsg sendmmsg sendto recvmsg recvmmsg recvfrom read write writev pread64 pwrite64 epoll_wait epoll_pwait
    epoll_pwait2 epoll_ctl futex sched_yield timerfd_settime statx lseek madvise getrandom""".split()
# The functions whose calls are counted. The first pattern that matches any function applies: the entry points of mimalloc,
# which link-time optimisation does not inline, or else Rust's own. Tokio polls each task through a function pointer.
FUNCTIONS = {
    "allocations": [r"^mi_(w[mz]alloc_small|(m|z|re|rez)alloc(_aligned)?)$", r"___rust_(alloc|alloc_zeroed|realloc)$"],
    "polls": [r"5tokio7runtime4task3raw4poll(17h\w+E)?(\.llvm\.\d+)?$"],
}
# Set in the process that runs within the namespaces.
ISOLATED = "COUNT_IS_ISOLATED"
WARM_UP_S = 1
# The second reading is taken so long before the benchmark ends.
MARGIN_S = 0.3
ALL = "all"

# By thread and column. What is not counted per thread is in the row ALL.
Counts = defaultdict[tuple[str, str], float]
# Gives the counts so far.
Meter = Callable[[], Counts]


def kernel_meter(client: int, events: list[tuple[str, str]], stack: ExitStack) -> Meter:
    """Counts datagrams, sleeps and trace points of a benchmark and its nodes."""
    processes = {client: "client"} | {pid: f"node {n}" for n, pid in enumerate(counters.children(client), 1)}
    opened = []
    for pid, process in processes.items():
        for thread, name, _ in counters.threads(pid):
            try:
                for column, event in events:
                    counter = stack.enter_context(closing(counters.trace_point(event, thread)))
                    opened.append((f"{process} {name}", column, counter))
            except ProcessLookupError:
                continue
    # A thread that ends keeps its last count.
    sleeps: dict[int, tuple[str, int]] = {}

    def read() -> Counts:
        counts: Counts = defaultdict(float, {(ALL, "datagrams"): counters.datagrams()})
        for row, column, counter in opened:
            counts[row, column] += counter.read()
        for pid, process in processes.items():
            sleeps.update({thread: (f"{process} {name}", slept) for thread, name, slept in counters.threads(pid)})
        for row, slept in sleeps.values():
            counts[row, "sleeps"] += slept
        return counts

    return read


def function_meter(program: Path, offsets: dict[str, set[int]], stack: ExitStack) -> Meter:
    """Counts the calls of functions in all processes of the program."""
    opened = [
        (column, stack.enter_context(closing(counter)))
        for column in offsets
        for offset in offsets[column]
        for counter in counters.probes(program, offset)
    ]

    def read() -> Counts:
        counts: Counts = defaultdict(float)
        for column, counter in opened:
            counts[ALL, column] += counter.read()
        return counts

    return read


def function_offsets(program: Path) -> dict[str, set[int]]:
    functions, offsets = counters.functions(program), {}
    for column, patterns in FUNCTIONS.items():
        for pattern in map(re.compile, patterns):
            if found := {offset for name in filter(pattern.search, functions) for offset in functions[name]}:
                offsets[column] = found
                break
        else:
            print(f"{column} are not counted: the program has no symbol for them; use a release build", file=sys.stderr)
    return offsets


def run(command: list[str], seconds: int, meter_for: Callable[[int], Meter]) -> tuple[float, Counts]:
    """Runs a benchmark, which notes `…: N s` before its warm-up. Gives its rate, and the counts per operation."""
    with subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as bench:
        notes: list[str] = []
        while not (notes and re.search(r": \d+ s$", notes[-1])):
            notes.append(bench.stderr.readline())
            if not notes[-1]:
                sys.exit("the benchmark has ended early:\n" + "".join(notes))
        warm = time.monotonic() + WARM_UP_S
        read = meter_for(bench.pid)
        time.sleep(max(0, warm - time.monotonic()))
        began, before = time.monotonic(), read()
        time.sleep(max(0, warm + seconds - MARGIN_S - time.monotonic()))
        ended, after = time.monotonic(), read()
        is_late = time.monotonic() > warm + seconds
        output, messages = bench.communicate()
    if bench.returncode:
        sys.exit("the benchmark has failed:\n" + messages)
    if is_late or ended - began < seconds / 2:
        sys.exit("the machine is too busy to count: stop other programs, or raise --seconds")
    rate = json.loads(output.splitlines()[-1])["rate_per_s"]
    return rate, defaultdict(float, {key: (after[key] - before[key]) / (rate * (ended - began)) for key in after})


def totals(counts: Counts) -> dict[str, float]:
    sums: dict[str, float] = defaultdict(float)
    for (_, column), value in counts.items():
        sums["flushes" if column in FLUSHES else column] += value
    # No operation works without these. Profile-guided optimisation can inline a function, so that its probe never fires.
    for column in ("allocations", "polls"):
        if sums[column] < 1:
            del sums[column]
    return {column: round(sums[column], 2) for column in COLUMNS if column in sums}


def by_thread(counts: Counts) -> dict[str, dict[str, float]]:
    """The sleeps and system calls of the threads, without those that are rarer than one in 50 operations."""
    rows: dict[str, dict[str, float]] = defaultdict(dict)
    for (row, column), value in sorted(counts.items()):
        if row != ALL:
            rows[row][column] = value
    for cells in rows.values():
        cells["other"] = cells.get("calls", 0) - sum(cells.get(call, 0) for call in NAMED_CALLS + FLUSHES)
    shown = {
        row: {
            column: round(value, 2)
            for column, value in sorted(cells.items(), key=lambda cell: -cell[1])
            if value >= 0.02
        }
        for row, cells in rows.items()
    }
    return {row: cells for row, cells in shown.items() if cells}


def violations(sums: dict[str, float], budgets: dict[str, float]) -> list[str]:
    return [
        f"{column}: {sums[column]} is over the budget of {budget}" if column in sums else f"{column}: not counted"
        for column, budget in budgets.items()
        if column not in sums or sums[column] > budget
    ]


def listed(cells: dict[str, float]) -> str:
    return ", ".join(f"{column} {value:.2f}" for column, value in cells.items())


def isolate() -> None:
    """Continues in new namespaces, where only the benchmark sends datagrams and where tracefs can be mounted."""
    if os.geteuid() != 0:
        sys.exit("counting needs root, for the kernel's trace points and for namespaces")
    if ISOLATED not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv], os.environ | {ISOLATED: "1"})
    subprocess.run(["ip", "link", "set", "lo", "mtu", "1500", "up"], check=True)
    if not counters.has_trace_point("raw_syscalls"):
        subprocess.run(["mount", "-t", "tracefs", "tracefs", counters.TRACING], check=True)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="the quorate program")
    parser.add_argument("scenarios", nargs="*", metavar="|".join(SCENARIOS), help="by default all")
    parser.add_argument("--seconds", type=int, default=3, help="the duration of each run (default: 3)")
    parser.add_argument("--check", action="store_true", help="exit with code 1 if a count exceeds budgets.toml")
    parser.add_argument("--detail", action="store_true", help="list the system calls by thread and name")
    parser.add_argument("--json", action="store_true", help="print a line of JSON for each scenario")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"there is no scenario {unknown.pop()}; the scenarios are {', '.join(SCENARIOS)}")
    if not (arguments.program.is_file() and os.access(arguments.program, os.X_OK)):
        parser.error(f"{arguments.program} is not a program; build one with `cargo build --release`")
    if arguments.seconds < 1:
        parser.error("--seconds must be at least 1")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    isolate()
    budgets = tomllib.loads(Path(__file__).with_name("budgets.toml").read_text())
    calls = FLUSHES + (NAMED_CALLS if arguments.detail else [])
    events = [("calls", "raw_syscalls/sys_enter"), *((call, f"syscalls/sys_enter_{call}") for call in calls)]
    events = [(column, event) for column, event in events if counters.has_trace_point(event)]
    is_over = False
    with tempfile.TemporaryDirectory() as folder, ExitStack() as whole_run:
        # A probe affects every process of its file, so it gets a copy that no other process runs.
        program = Path(shutil.copy(arguments.program, Path(folder) / "quorate"))
        offsets = function_offsets(program)
        # The first counter of a trace point takes long to open, and the last one to close.
        for _, event in events:
            whole_run.enter_context(closing(counters.trace_point(event, 0)))
        can_poll = "--poll" in subprocess.check_output([program, "bench", "requests", "--help"], text=True)
        for name in arguments.scenarios or SCENARIOS:
            command = [str(program), "bench", *SCENARIOS[name], "--json", "--seconds", str(arguments.seconds)]
            command += ["--poll", "0"] if can_poll else []
            with ExitStack() as stack:
                rate, counts = run(command, arguments.seconds, lambda pid: kernel_meter(pid, events, stack))
            # Probes slow the program down, which changes how often it sleeps, so they have a separate run.
            with ExitStack() as stack:
                meter = function_meter(program, offsets, stack)
                counts |= run(command, arguments.seconds, lambda _: meter)[1]
            sums, threads = totals(counts), by_thread(counts) if arguments.detail else {}
            if arguments.json:
                detail = {"threads": threads} if arguments.detail else {}
                print(json.dumps({"scenario": name, "rate_per_s": round(rate), **sums, **detail}), flush=True)
            else:
                lines = [f"{name} ({rate:,.0f}/s): {listed(sums)}"]
                lines += [f"  {thread:23} {listed(cells)}" for thread, cells in threads.items()]
                print("\n".join(lines), flush=True)
            for violation in violations(sums, budgets[name]) if arguments.check else []:
                is_over = True
                print(f"{name}: {violation}", file=sys.stderr)
    return int(is_over)


if __name__ == "__main__":
    sys.exit(main())
