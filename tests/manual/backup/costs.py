#!/usr/bin/env python3
"""Measures what backups cost. Use a release binary on an idle machine.

rate:   the write rate of three nodes with and without continuous backup, in interleaved rounds on new clusters.
memory: the peak resident memory of an upload, a network backup and restores, beside that of the node with the state.

The store is a directory on the disk of the nodes. With --s3 it is moto, which takes its CPU time from the same machine.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "backup"))

from s3_store import S3Store

from testkit.cluster import Cluster
from testkit.reporting import say
from testkit.waiting import wait

VALUE_BYTES = 10_000


@contextmanager
def running(cluster: Cluster) -> Iterator[None]:
    with cluster:
        cluster.start()
        cluster.ready()
        yield


def uploaded(cluster: Cluster, url: str) -> int:
    """The newest entry in a store, which must have no gap."""
    (period,) = cluster.json("backups", "list", url)
    return period["last_entry"]


def measure_rate(options: argparse.Namespace, scratch: Path) -> None:
    Cluster(options.program, str(scratch / "template"), options.port).create()
    rates: dict[bool, list[float]] = {False: [], True: []}
    for number in range(options.rounds):
        for has_backup in (False, True) if number % 2 else (True, False):
            home = shutil.copytree(scratch / "template", scratch / "cluster")
            cluster = Cluster(options.program, str(home), options.port)
            url = f"{S3Store.url}{number}" if options.s3 else (home / "store").as_uri()
            for name in cluster.names if has_backup else []:
                with open(home / name / "node.toml", "a") as file:
                    # With the default interval, a short round would end before its entries are uploaded.
                    file.write(f'\n[backup]\nurl = "{url}"\ninterval = "1s"\n')
            with running(cluster):
                if has_backup:
                    wait("the first snapshot", lambda: uploaded(cluster, url))
                load = ["--window", str(options.window), "--seconds", str(options.seconds)]
                result = cluster.run("bench", "publish", "--profile", cluster.profile, *load, "--json")
                rates[has_backup].append(json.loads(result.splitlines()[-1])["rate_per_s"])
                if has_backup:
                    entry, ended = cluster.status()["hash_index"], time.monotonic()
                    wait("the upload has kept up", lambda: uploaded(cluster, url) >= entry)
                    lag = time.monotonic() - ended
            shutil.rmtree(home)
        say(f"without {rates[False][-1]:,.0f}/s, with {rates[True][-1]:,.0f}/s, all uploaded {lag:.1f} s later")
    ratios = [backed_up / plain for plain, backed_up in zip(rates[False], rates[True])]
    print(
        f"medians: without {statistics.median(rates[False]):,.0f}/s, with {statistics.median(rates[True]):,.0f}/s; "
        f"ratio {statistics.median(ratios):.3f} (rounds from {min(ratios):.3f} to {max(ratios):.3f})"
    )


def megabytes(process: int, field: str) -> float:
    """A memory figure of a process, or 0 if it has exited."""
    found = re.search(rf"{field}:\s+(\d+) kB", Path(f"/proc/{process}/status").read_text())
    return int(found[1]) * 1024 / 1e6 if found else 0


@contextmanager
def node_peak(what: str, cluster: Cluster) -> Iterator[None]:
    process = cluster.running["n1"].pid
    Path(f"/proc/{process}/clear_refs").write_text("5")  # Resets the peak.
    before, began = megabytes(process, "VmRSS"), time.monotonic()
    yield
    say(
        f"node during {what}: {before:,.0f} MB before, peak {megabytes(process, 'VmHWM'):,.0f} MB, {time.monotonic() - began:.1f} s"
    )


def command_peak(what: str, cluster: Cluster, *arguments: str, stdin: str = os.devnull) -> None:
    """Samples the kernel's high-water mark. The figure of `wait4` would include this process's memory before `exec`."""
    peak, began = 0.0, time.monotonic()
    environment = {**os.environ, "QUORATE_PROFILE": str(cluster.profile)}
    with open(stdin) as source:
        process = subprocess.Popen(
            [cluster.program, *arguments], stdin=source, stdout=subprocess.DEVNULL, env=environment
        )
    while process.poll() is None:
        peak = max(peak, megabytes(process.pid, "VmHWM"))
        time.sleep(0.002)
    if process.returncode:
        raise SystemExit(f"{what} ended with exit code {process.returncode}")
    say(f"{what}: peak {peak:,.0f} MB, {time.monotonic() - began:.1f} s")


def fill(cluster: Cluster, topics: int) -> None:
    command = [cluster.program, "topics", f"--profile={cluster.profile}", "load", "-"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as loader:
        for number in range(topics):
            loader.stdin.write(f'{{"topic":"big/{number}","value":"{os.urandom(VALUE_BYTES // 2 - 1).hex()}"}}\n')
    if loader.returncode:
        raise SystemExit("the topics could not be loaded")


def measure_memory(options: argparse.Namespace, scratch: Path, store: S3Store | None) -> None:
    folder, file, target = scratch / "store", str(scratch / "file.backup"), str(scratch / "restored")
    url, topics = store.url if store else folder.as_uri(), options.megabytes * 1_000_000 // VALUE_BYTES
    settings = (
        f'\n[backup]\nurl = "{url}"\ninterval = "1s"\n[limits]\nstate_bytes = "{options.megabytes * 2 + 256}MiB"\n'
    )
    cluster = Cluster(options.program, str(scratch / "cluster"), options.port, 1)
    cluster.create(settings)
    # The store is unusable at first, so that the first snapshot has the whole state and can be measured on its own.
    store.stop() if store else folder.touch()
    with running(cluster):
        fill(cluster, topics)
        cluster.run("cluster", "snapshot")
        time.sleep(6)  # A node returns its free memory every 5 s.
        say(f"{topics:,} topics with {options.megabytes:,} MB of values")
        with node_peak("the upload", cluster):
            store.start() if store else folder.unlink()
            wait("the snapshot is uploaded", lambda: uploaded(cluster, url))
        with node_peak("a network backup", cluster):
            command_peak("backup over the network", cluster, "backup", file)
        # A restore from the store has entries to replay as well.
        fill(cluster, topics // 10)
        entry = cluster.status()["hash_index"]
        wait("the entries are uploaded", lambda: uploaded(cluster, url) >= entry)
    shutil.rmtree(Path(cluster.directory))
    for what, source in [("a file", file), ("standard input", "-"), ("the store", url)]:
        command_peak(f"restore from {what}", cluster, "restore", source, target, "--name", "n1", stdin=file)
        shutil.rmtree(target)
    command_peak("verify of the store", cluster, "backups", "verify", url)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.abspath, help="the quorate binary")
    parser.add_argument("what", choices=["rate", "memory"])
    parser.add_argument("--s3", action="store_true", help="back up to moto on loopback")
    parser.add_argument("--rounds", type=int, default=6, help="rate: the number of pairs of measurements")
    parser.add_argument("--seconds", type=int, default=4, help="rate: the length of each measurement")
    parser.add_argument("--window", type=int, default=64, help="rate: the number of updates in flight")
    parser.add_argument("--megabytes", type=int, default=1_000, help="memory: the size of all values")
    parser.add_argument("--port", type=int, default=23_500, help="the first of 31 ports on loopback")
    options = parser.parse_args()
    store = S3Store(options.port + 30) if options.s3 else None
    with tempfile.TemporaryDirectory(prefix="quorate-backup-") as scratch:
        if options.what == "rate":
            measure_rate(options, Path(scratch))
        else:
            measure_memory(options, Path(scratch), store)


if __name__ == "__main__":
    main()
