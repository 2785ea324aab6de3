"""Checks on real nodes that work queues and webhooks lose nothing, and that a full queue stops no other publisher.

It needs curl, openssl, 8,192 file descriptors and 680 ports. The packages paho-mqtt, standardwebhooks and websockets
must be in $QUORATE_MODULES/python, by default in target/tools/python. Use a release build with --full.
"""

import argparse
import asyncio
import os
import resource
import sys
import time
import traceback
from multiprocessing import Process
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = ["tests", "tests/identity", "clients/python"]
PACKAGES = Path(os.environ.get("QUORATE_MODULES", ROOT / "target/tools"), "python").resolve()
sys.path[:1] = [*(str(ROOT / folder) for folder in FOLDERS), str(PACKAGES)]

from crowds.nodes import started

from queues import answers, full_queue, hostile_text, kills, mqtt_workers, outage, roles, rolling, single_jobs

CHECKS = kills.CHECKS | outage.CHECKS | answers.CHECKS | full_queue.CHECKS | hostile_text.CHECKS | mqtt_workers.CHECKS
CHECKS |= roles.CHECKS | single_jobs.CHECKS | rolling.CHECKS
PORTS_PER_CHECK = 40
# These only end a check that hangs.
TIMEOUT_S, FULL_TIMEOUT_S = 240, 1800


def passes(name: str, program: str, first_port: int, is_full: bool) -> bool:
    check, settings = CHECKS[name]
    port = first_port + PORTS_PER_CHECK * list(CHECKS).index(name)
    start = time.monotonic()
    try:
        with started(program, port, int(settings.get("cluster_expect", 1)), settings) as cluster:
            asyncio.run(asyncio.wait_for(check(cluster, is_full), FULL_TIMEOUT_S if is_full else TIMEOUT_S))
    except Exception:
        print(f"FAILED {name}\n{traceback.format_exc(limit=-4)}", flush=True)
        return False
    print(f"ok     {name} ({time.monotonic() - start:.1f} s)", flush=True)
    return True


def run_checks(names: list[str], options: argparse.Namespace) -> None:
    if failed := [name for name in names if not passes(name, options.program, options.port, options.full)]:
        raise SystemExit(f"failed: {' '.join(failed)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--full", action="store_true", help="100,000 jobs, a long outage and 2,000 publishers")
    parser.add_argument("--only", nargs="+", choices=CHECKS, help="run only these checks")
    parser.add_argument("--port", type=int, default=25500, help="the first port")
    options = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    # The small checks spend much of their time waiting for leases and elections, so two run at a time.
    names, count = options.only or list(CHECKS), 1 if options.full else 2
    lanes = [Process(target=run_checks, args=[names[lane::count], options]) for lane in range(count)]
    for lane in lanes:
        lane.start()
    for lane in lanes:
        lane.join()
    sys.exit(any(lane.exitcode for lane in lanes))


if __name__ == "__main__":
    main()
