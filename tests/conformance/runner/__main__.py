"""Runs the conformance scenarios with the client libraries, and checks the manual's table of features."""

import argparse
import asyncio
import os
import signal
import sys
import tempfile
import time
from pathlib import Path

from testkit.ports import free_ports

from . import packages, table
from .player import play
from .scenario import Scenario, load
from .stage import Stage


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/conformance/run", description=__doc__)
    parser.add_argument("program", type=Path, help="the quorate program")
    parser.add_argument("--client", action="append", choices=packages.CLIENTS, help="run only this client")
    parser.add_argument("-k", default="", metavar="TEXT", help="run only scenarios with this text in their feature")
    parser.add_argument("--write", action="store_true", help="update the table if all scenarios pass")
    rust = parser.add_mutually_exclusive_group()
    rust.add_argument("--crates", type=Path, metavar="DIR", help="build the Rust driver from these packed crates")
    rust.add_argument("--rust-driver", type=Path, metavar="FILE", help="use this build of the test `conformance`")
    options = parser.parse_args()
    if options.write and (options.client or options.k):
        parser.error("--write needs all clients and scenarios")
    return options


async def count_failures(scenarios: list[Scenario], drivers: dict[str, list[str]], program: Path, folder: Path) -> int:
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    port = int(os.environ.get("QUORATE_BASE_PORT") or free_ports(100))
    stage = Stage(program, folder, port, list(drivers))
    count = 0
    try:
        await stage.create()
        for number, scenario in enumerate(scenarios):
            began = time.monotonic()
            chosen = {name: command for name, command in drivers.items() if name not in scenario.lacking}
            failures = await play(scenario, f"s{number}", chosen, stage)
            verdict = "FAILED" if failures else "ok" if chosen else "skipped"
            print(f"{verdict:7} {time.monotonic() - began:5.1f} s  {scenario.feature}", *failures, sep="\n", flush=True)
            count += len(failures)
    finally:
        await stage.kill()
    return count


def main() -> None:
    options = arguments()
    scenarios = load()
    chosen = [scenario for scenario in scenarios if options.k in scenario.feature]
    if not chosen:
        sys.exit(f"no feature contains {options.k!r}")
    with tempfile.TemporaryDirectory(prefix="conformance-") as name:
        folder = Path(name)
        # The command line records its restores there.
        os.environ["XDG_STATE_HOME"] = name
        clients = options.client or packages.CLIENTS
        drivers = {client: packages.CLIENTS[client].install(folder, options) for client in clients}
        if count := asyncio.run(count_failures(chosen, drivers, options.program.resolve(), folder)):
            sys.exit(f"{count} failures")
    if options.write:
        table.PAGE.write_text(table.render(scenarios))
    elif table.PAGE.read_text() != table.render(scenarios):
        sys.exit(f"{table.PAGE} is stale: run the suite with --write")


main()
