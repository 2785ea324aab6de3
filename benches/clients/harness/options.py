"""The command line, and the rows that it selects."""

import argparse
import re
import shutil
import sys
from dataclasses import replace
from pathlib import Path

from row import Row

from harness.libraries import ROOT
from harness.measuring import FED
from harness.rows import REQUIRED, ROWS

SIZES = range(64, 1_000_001)
# With --size, a row writes at most so many bytes for its subscriber, and needs at most so many in the cluster.
FED_BYTES_MAX, STORED_BYTES_MAX = 100_000_000, 500_000_000


def parse() -> tuple[argparse.Namespace, list[Row]]:
    parser = argparse.ArgumentParser(
        description=sys.modules["__main__"].__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("program", type=program, help="the quorate program, normally a release build")
    add("patterns", nargs="*", type=pattern, help='regular expressions for "ROW @INTERFACE" (default: all rows)')
    add("--required", action="store_true", help="select the rows that have a target")
    add("--list", action="store_true", help="print the selected rows, and measure nothing")
    rival = parser.add_mutually_exclusive_group().add_argument
    rival("--nats", type=program, metavar="PROGRAM", help="compare with this nats-server")
    rival("--etcd", type=program, metavar="PROGRAM", help="compare the writes and deliveries of JavaScript with etcd")
    rival("--baseline", nargs=2, metavar=("PROGRAM", "TREE"), help="compare with another quorate and its source tree")
    add("--tree", type=tree, default=ROOT, help="the source tree with the program's libraries (default: this one)")
    add("--rounds", type=int, default=3, help="the measurements of each side (default: 3)")
    add("--seconds", type=float, default=1, help="the timed part of most rows (default: 1)")
    add("--size", type=int, metavar="BYTES", help="the size of the values in all selected rows")
    add("--text", choices=["ascii", "mixed"], default="ascii", help="mixed has Latin, Cyrillic and Chinese letters")
    add("--detail", action="store_true", help="print CPU time and latency, with a line for each interface")
    add("--json", type=Path, metavar="FILE", help="append every result to this file")
    add("--during", default="", metavar="COMMAND", help="start it with each timed part: $CLIENT $SERVERS $SYSTEM $ROW")
    options = parser.parse_intermixed_args()
    try:
        if options.baseline:
            options.baseline = program(options.baseline[0]), tree(options.baseline[1])
        if options.rounds < 1 or options.seconds <= 0:
            raise argparse.ArgumentTypeError("--rounds and --seconds must be positive")
        rows = selected(options.patterns + (list(map(pattern, REQUIRED)) if options.required else []))
        return options, rows if options.size is None else [resized(row, options.size) for row in rows]
    except argparse.ArgumentTypeError as error:
        parser.error(str(error))


def selected(patterns: list[re.Pattern[str]]) -> list[Row]:
    names = [f"{row.name} @{interface}" for row in ROWS for interface in row.interfaces]
    for one in patterns:
        if not any(map(one.search, names)):
            raise argparse.ArgumentTypeError(f"no row matches '{one.pattern}'; --list prints the rows")
    chosen = {name for name in names if not patterns or any(one.search(name) for one in patterns)}
    rows = [replace(row, interfaces=[one for one in row.interfaces if f"{row.name} @{one}" in chosen]) for row in ROWS]
    return [row for row in rows if row.interfaces]


def resized(row: Row, size: int) -> Row:
    if size not in SIZES:
        raise argparse.ArgumentTypeError(f"--size must be between {SIZES[0]} and {SIZES[-1]}")
    if row.kind in FED:
        # A topic that is written only once would get its present value, which causes no event.
        row = replace(row, count=min(row.count, max(2 * row.topics, FED_BYTES_MAX // size)))
    if size * max(row.preloaded, row.count) > STORED_BYTES_MAX:
        raise argparse.ArgumentTypeError(f"'{row.name}' has too many values for this --size; select rows of 100 kB")
    return replace(row, size=size)


def program(name: str) -> Path:
    if not (found := shutil.which(name)):
        raise argparse.ArgumentTypeError(f"{name} is not a program")
    return Path(found).absolute()


def tree(name: str) -> Path:
    if not Path(name, "clients/javascript/package.json").is_file():
        raise argparse.ArgumentTypeError(f"{name} is not a source tree of Quorate: it lacks the client libraries")
    return Path(name).resolve()


def pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"'{text}' is not a regular expression: {error}") from None
