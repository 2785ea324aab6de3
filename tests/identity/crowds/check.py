"""Checks that crowds of end users take neither the share of others nor more memory than a node has.

It needs Linux, openssl, prlimit and 16,384 file descriptors, and uses 30 ports. Use a release build with --full
and with --at-follower.
"""

import argparse
import asyncio
import resource
import sys
import time
import traceback
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from crowds import continuity, floods, growth, http2, memory, rules, shares, sockets, turns, upload_floods
from crowds.nodes import started
from crowds.transfers import PHASES

QUICK_CHECKS = shares.CHECKS | rules.CHECKS | continuity.CHECKS | http2.CHECKS | floods.CHECKS
QUICK_CHECKS |= sockets.CHECKS | upload_floods.CHECKS
FULL_CHECKS = growth.CHECKS | turns.CHECKS | upload_floods.FULL_CHECKS
CHECKS = QUICK_CHECKS | FULL_CHECKS
# This only ends a check that hangs. A debug build beside other tests needs over two minutes for some checks.
CHECK_TIMEOUT_S = 360


def passes(name: str, program: str, port: int) -> bool:
    check, settings = CHECKS[name]
    start = time.monotonic()
    try:
        with started(program, port, int(settings.get("cluster_expect", 1)), settings) as cluster:
            asyncio.run(asyncio.wait_for(check(cluster), CHECK_TIMEOUT_S))
    except Exception:
        print(f"FAILED {name}\n{traceback.format_exc(limit=-3)}", flush=True)
        return False
    print(f"ok     {name} ({time.monotonic() - start:.1f} s)", flush=True)
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument(
        "--full", action="store_true", help="instead of the quick checks, send expensive commands and measure memory"
    )
    parser.add_argument("--only", nargs="+", choices=[*CHECKS, *PHASES], help="run only these checks and phases")
    parser.add_argument(
        "--at-follower", action="store_true", help="run only the memory phases, and let a follower serve them"
    )
    parser.add_argument("--port", type=int, default=24000, help="the first port")
    parser.add_argument("--quic", type=Path, default="target/release/quic-crowd", help="the program with QUIC clients")
    options = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    shares.assert_table_is_covered()
    if options.only:
        names = options.only
    elif options.at_follower:
        names = [*PHASES]
    else:
        names = [*FULL_CHECKS, *PHASES] if options.full else [*QUICK_CHECKS]
    if any(name.startswith("quic_") for name in names) and not options.quic.exists():
        parser.error(f"{options.quic} is missing; run `cargo build --release -p quic-crowd`")
    failed = [name for name in names if name in CHECKS and not passes(name, options.program, options.port)]
    if phases := [name for name in names if name in PHASES]:
        with started(options.program, options.port, 3, memory.SETTINGS) as cluster:
            failed += memory.failed_phases(cluster, phases, options.at_follower, str(options.quic.resolve()))
    if failed:
        raise SystemExit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    main()
