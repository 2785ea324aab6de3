#!/usr/bin/env python3
"""The continuous backup with strict, failing and wrong stores.

Moto serves S3 on loopback. A proxy in front of it adds the faults, and the rules of other stores. The checks need `age`
and Mosquitto's clients, and `--full` also needs the Python packages `lz4` and `xxhash`.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import store_buckets
import store_leaders
import store_release
import store_succession
from s3_store import S3Store
from store_scene import PORTS, Scene

from testkit.reporting import empty_directory, say

LAST_PROGRAM = Path(__file__).resolve().parents[1] / "released/last-program"
SHORT = [*store_leaders.CHECKS, *store_buckets.CHECKS, *store_succession.CHECKS]
ALL: list[Callable[[Scene], None]] = [*SHORT, store_release.upgrade, store_release.one_day]


def run(check: Callable[[Scene], None], options: argparse.Namespace, scratch: Path) -> bool:
    port = options.port + 1 + PORTS * ALL.index(check)
    scene = Scene(str(options.program), str(options.released), scratch / check.__name__, port, options.port)
    try:
        check(scene)
    except Exception:
        traceback.print_exc()
        scene.differences += 1
    finally:
        if scene.cluster:
            scene.cluster.kill()
    has_passed = scene.count > 0 and not scene.differences
    say(f"{check.__name__}: {'ok' if has_passed else 'FAILED'}, {scene.count} comparisons")
    return has_passed


def absolute(path: str) -> Path:
    return Path(path).resolve()


def main() -> None:
    named = {check.__name__: check for check in ALL}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=absolute, help="a quorate binary with the feature s3")
    parser.add_argument("--full", action="store_true", help="also an upgrade from the last release, and a long restore")
    parser.add_argument("--released", type=absolute, help="by default, the result of tests/released/last-program")
    parser.add_argument("--only", nargs="+", choices=named, help="run only these checks")
    parser.add_argument("--jobs", type=int, default=3, help="how many checks run at once")
    parser.add_argument("--port", type=int, default=26_000, help=f"the first of {1 + PORTS * len(ALL)} loopback ports")
    options = parser.parse_args()
    checks = [named[name] for name in options.only] if options.only else ALL if options.full else SHORT
    if not options.released and store_release.upgrade in checks:
        options.released = subprocess.check_output([LAST_PROGRAM], text=True).strip()
    S3Store(options.port)
    with empty_directory(tempfile.mkdtemp(prefix="quorate-stores-")) as scratch:
        say(f"files in {scratch}")
        with ProcessPoolExecutor(options.jobs, max_tasks_per_child=1) as pool:
            results = {check.__name__: pool.submit(run, check, options, scratch) for check in checks}
            failed = [name for name, result in results.items() if not result.result()]
        if failed:
            raise SystemExit(f"failed: {', '.join(failed)}")
        say(f"ok: {len(checks)} checks")


if __name__ == "__main__":
    main()
