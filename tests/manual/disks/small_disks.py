#!/usr/bin/env python3
"""Small disks under the real program, by hand: nodes with default settings never stop taking writes.

    python3 tests/manual/disks/small_disks.py [--sizes 64MiB 1GiB 3GiB] [--cases alone local one-of-three three]

Each case writes ten times the size of the disk to nodes whose directories are on file systems in memory
(needs root), to topics that take a sixteenth of it. Then another file fills the disk, the node is started
again, and the file is removed.

    alone         one node
    local         one node; half of the topics are not replicated
    one-of-three  the same with three nodes, one of them on a small disk
    three         the same with three nodes, each on a small disk of its own

Wrong is: a node reports that it is read-only during the load; an update is lost or refused; no write works
5 s after the file was removed. The exit code is the number of wrong cases. `--binary` is the program,
target/release/quorate without it. A debug program writes about 20 MB a second.
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import http.client
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from testkit.cluster import Cluster
from testkit.waiting import within

UNITS = {"MiB": 1 << 20, "GiB": 1 << 30}
VALUE_BYTES = 60_000
# The part of the disk that the newest values take.
STATE_PART = 16
START_PATIENCE_S = 90.0
RECOVERY_MAX_S = 5.0


class Wrong(Exception):
    """What a case has found."""


@dataclasses.dataclass(frozen=True)
class Case:
    """How many nodes there are, how many of them have small disks, and whether some topics are local."""

    nodes: int
    small: int
    has_local: bool


CASES = {
    "alone": Case(1, 1, False),
    "local": Case(1, 1, True),
    "one-of-three": Case(3, 1, True),
    "three": Case(3, 3, True),
}


def until(seconds: float, check: Callable[[], bool]) -> float | None:
    """How long it takes until `check` is true; none if that takes longer than `seconds`."""
    began = time.monotonic()
    return time.monotonic() - began if within(seconds, check) else None


def readiness(cluster: Cluster, node: str = "n1") -> str:
    """What /ready says: `yes`, or why not."""
    try:
        return cluster.monitoring("/ready", node, timeout=5).strip()
    except (OSError, http.client.HTTPException) as error:
        return f"no answer: {error}"


def put(cluster: Cluster, topic: str, value: str) -> bool:
    """Sets a topic through the first node, and says whether that is done."""
    try:
        return cluster.attempt("topics", "set", topic, value, timeout=5).returncode == 0
    except subprocess.TimeoutExpired:
        return False


class Watch:
    """Asks nodes whether they are ready, again and again, and keeps what else they say."""

    def __init__(self, cluster: Cluster, nodes: list[str]) -> None:
        self.cluster, self.nodes, self.ended = cluster, nodes, threading.Event()
        self.reasons: dict[str, int] = {}
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self) -> None:
        while not self.ended.wait(0.05):
            for node in self.nodes:
                said = readiness(self.cluster, node)
                if "read-only" in said or "disk" in said:
                    reason = f"{node}: {said}"
                    self.reasons[reason] = self.reasons.get(reason, 0) + 1

    def end(self) -> dict[str, int]:
        self.ended.set()
        self.thread.join()
        return self.reasons


def lines(topics: int, has_local: bool) -> Iterator[bytes]:
    """Updates without an end, of each topic in turn; every second topic is local."""
    # Not by json.dumps, which would take as long as the node.
    padding = b"x" * VALUE_BYTES
    number = 0
    while True:
        branch = b"local" if has_local and number % 2 else b"shared"
        yield b'{"topic": "%b/%d", "value": "%d %b"}\n' % (branch, number % topics, number, padding)
        number += 1


def load(cluster: Cluster, size: int, times: int, has_local: bool) -> float:
    """Writes through one node; how long that took."""
    topics = max(2, size // STATE_PART // VALUE_BYTES)
    command = [cluster.program, "topics", "--profile", "client.toml", "load", "--json", "-"]
    began, left = time.monotonic(), size * times
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=cluster.directory, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT) as loader:
        assert loader.stdin and loader.stdout
        with contextlib.suppress(BrokenPipeError):
            for line in lines(topics, has_local):
                if left <= 0:
                    break
                loader.stdin.write(line)
                left -= len(line)
        with contextlib.suppress(BrokenPipeError):
            loader.stdin.close()
        said = loader.stdout.read().decode(errors="replace").strip()
    if loader.returncode:
        raise Wrong(f"the load ended with exit code {loader.returncode}: {said[-400:]}")
    return time.monotonic() - began


def fill(place: pathlib.Path) -> pathlib.Path:
    """Fills a disk with one file."""
    filler = place / "filler"
    piece = bytes(1 << 20)
    with open(filler, "wb", buffering=0) as file, contextlib.suppress(OSError):
        while file.write(piece):
            pass
    return filler


def disk(place: pathlib.Path, size: int) -> None:
    place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "none", place], check=True)


def run(case: Case, size: int, options: argparse.Namespace) -> str:
    """Runs a case; gives its figures."""
    home = pathlib.Path(tempfile.mkdtemp(prefix="small-disks-"))
    mounted: list[pathlib.Path] = []
    cluster = Cluster(options.binary, home, options.base_port, case.nodes)
    try:
        cluster.create('replication.topics = { exclude = ["local"] }\n' if case.has_local else "")
        cluster.write_profile("client.toml", names=["n1"])
        for node in cluster.names[: case.small]:
            disk(place := home / f"disk-{node}", size)
            mounted.append(place)
            cluster.configure(node, dir=str(place / node))
        cluster.start()
        if until(START_PATIENCE_S, lambda: all(map(cluster.is_ready, cluster.names))) is None:
            raise Wrong(f"the nodes are not ready: {readiness(cluster)}\n{cluster.log_end('n1')}")
        watch = Watch(cluster, cluster.names[: case.small])
        try:
            seconds = load(cluster, size, options.times, case.has_local)
        finally:
            reasons = watch.end()
        if reasons:
            raise Wrong(f"not ready during the load: {reasons}\n{cluster.log_end('n1')}")
        free = shutil.disk_usage(mounted[0]).free
        filler = fill(mounted[0])
        topics = ["shared/0", "local/1"] if case.has_local else ["shared/0"]
        works = all(put(cluster, topic, "1") for topic in topics)
        cluster.stop("n1")
        cluster.start("n1")
        # Whether it finds the space to start depends on what else it can remove.
        starts = until(10, lambda: readiness(cluster) == "yes") is not None
        filler.unlink()
        recovered = until(RECOVERY_MAX_S, lambda: all(put(cluster, topic, "2") for topic in topics))
        if recovered is None:
            raise Wrong(
                f"no write {RECOVERY_MAX_S} s after there was space: {readiness(cluster)}\n{cluster.log_end('n1')}"
            )
        rate = size * options.times / seconds / 1e6
        return (
            f"{rate:.0f} MB/s, {free >> 20} MiB free afterwards; filled: "
            f"{'writes work' if works else 'no writes'}, {'starts' if starts else 'waits to start'}; "
            f"space again: writes after {recovered:.1f} s"
        )
    finally:
        cluster.kill()
        for place in mounted:
            subprocess.run(["umount", place], check=False)
        if options.keep:
            print(f"  left in {home}")
        else:
            shutil.rmtree(home, ignore_errors=True)


def size_of(text: str) -> int:
    found = re.fullmatch(r"(\d+)(MiB|GiB)", text)
    if not found:
        raise argparse.ArgumentTypeError(f"{text} is no size such as 64MiB or 3GiB")
    return int(found[1]) * UNITS[found[2]]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", nargs="+", type=size_of, default=[64 << 20, 1 << 30, 3 << 30])
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--times", type=int, default=10, help="how often the size of the disk is written")
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--base-port", type=int, default=17400, help="the first of 30 free ports")
    parser.add_argument("--keep", action="store_true", help="keep the logs of the nodes")
    options = parser.parse_args()
    options.binary = os.path.abspath(options.binary)
    if os.geteuid():
        parser.error("file systems can be mounted by root only")
    # Nodes are ended and disks unmounted on the way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    wrong = 0
    for size in options.sizes:
        for name in options.cases:
            try:
                figures = run(CASES[name], size, options)
            except Wrong as found:
                wrong += 1
                figures = f"WRONG: {found}"
            print(f"{size >> 20} MiB, {name}: {figures}", flush=True)
    return wrong


if __name__ == "__main__":
    sys.exit(main())
