"""Measures the selected rows with both contenders in turn."""

import json
import resource
import signal
import subprocess
import sys
import tempfile
from argparse import Namespace
from contextlib import ExitStack, closing
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

from row import Row
from systems.etcd_system import EtcdSystem
from systems.nats_system import NatsSystem
from systems.quorate_system import QuorateSystem

from harness.contender import Contender
from harness.libraries import PYTHON, Libraries, install
from harness.measuring import Meter, Result
from harness.options import parse
from harness.rows import INTERFACES
from harness.table import Cell, Table

# NATS has no blocking Python client and no HTTP interface, so these are compared with the nearest library.
NEAREST = {"blocking": "python", "http": "js"}
# The kinds of rows that the driver of etcd has.
ETCD_KINDS = ("write", "paced")
FAILURES = (AssertionError, OSError, RuntimeError, ValueError, subprocess.SubprocessError)


def main() -> int:
    """Returns 1 if a measurement has failed."""
    options, rows = parse()
    if options.list:
        print("\n".join(f"{row.name} @{interface}" for row in rows for interface in row.interfaces))
        return 0
    install()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    has_failed = False
    with ExitStack() as stack:
        comparison = Comparison(options, stack)
        interfaces = [interface for interface in INTERFACES if any(interface in row.interfaces for row in rows)]
        table = Table(interfaces, comparison.rival.title if comparison.rival else "", options.detail)
        if options.size or options.text != "ascii":
            print(f"The values have {options.text} text" + (f" and {options.size:,} bytes." if options.size else "."))
        table.print_head()
        for row in rows:
            cells = comparison.measure(row)
            table.print_row(row.name, cells)
            has_failed |= any(cell.failures for cell in cells.values())
    return int(has_failed)


class Comparison:
    def __init__(self, options: Namespace, stack: ExitStack) -> None:
        self.options, self.meter = options, Meter(options.seconds, options.during)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-clients-")))
        contender = partial(Contender, folder=folder, is_mixed=options.text == "mixed")
        self.ours = contender("Quorate", partial(QuorateSystem, options.program), Libraries(options.tree))
        stack.enter_context(closing(self.ours))
        self.rival: Contender | None = None
        if options.nats:
            self.rival = contender("NATS", partial(NatsSystem, options.nats, PYTHON), self.ours.libraries)
        if options.etcd:
            self.rival = contender("etcd", partial(EtcdSystem, options.etcd), self.ours.libraries)
        if options.baseline:
            program, tree = options.baseline
            self.rival = contender("baseline", partial(QuorateSystem, program), Libraries(tree))
        if self.rival:
            stack.enter_context(closing(self.rival))

    def measure(self, row: Row) -> dict[str, Cell]:
        cells = {interface: Cell() for interface in row.interfaces}
        for turn in range(self.options.rounds):
            theirs: dict[str, Result | None] = {}
            for interface, cell in cells.items():
                cell.ours.append(self.attempt(self.ours, interface, row, cell, turn))
                other, counterpart = self.counterpart(interface, row)
                if counterpart and other not in theirs:
                    theirs[other] = self.attempt(self.rival, other, counterpart, cell, turn)
                cell.theirs.append(theirs.get(other))
        return cells

    def counterpart(self, interface: str, row: Row) -> tuple[str, Row | None]:
        """The rival's interface and row."""
        if self.options.etcd:
            return interface, row if interface == "js" and row.kind in ETCD_KINDS else None
        if not self.options.nats:
            return interface, row if self.rival else None
        if row.nats_kind == "" or (interface == "cli" and row.kind != "load"):
            return interface, None
        return NEAREST.get(interface, interface), replace(row, kind=row.nats_kind or row.kind)

    def attempt(self, contender: Contender, interface: str, row: Row, cell: Cell, turn: int) -> Result | None:
        if interface != "cli" and contender.libraries.version() < tuple(row.since):
            return None
        try:
            result = self.meter.measure(contender, interface, row)
            if not result.ops:
                raise RuntimeError(f"no operation has succeeded. {result.note}")
        except FAILURES as error:
            print(f"{row.name} @{interface} has failed with {contender.title}: {error}", file=sys.stderr)
            cell.failures.append(f"**{contender.title} failed:** {str(error)[:100]}")
            return None
        if self.options.json:
            place = {"row": row.name, "interface": interface, "system": contender.title, "round": turn + 1}
            with self.options.json.open("a") as file:
                print(json.dumps(place | asdict(result)), file=file)
        return result
