"""Two native nodes and an ARM64 node under qemu reach the same state: `mixed_cluster.py NATIVE ARM64`.

Then the data directories change their architecture. Emulation does not test the memory ordering of ARM processors.
"""

import json
import os
import shlex
import sys
import time
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(TESTS), str(TESTS / "identity")]

from crowds.nodes import AppCluster, started

# An unoptimised build under qemu needs more than half an hour for the flight data.
PATIENCE_S = 3600
VIEWS = {
    "celsius": "map ?weather// to celsius/<path(1)> process { set(/celsius, calc '(/temp - 32) * 5 / 9') }",
    "wind": "map ?weather// to wind/<path(1)> as <value(/wind_speed)> type DOUBLE",
    "speeds": "map ?flights/JFK// to speeds/<path(2)> process { set(/mph, calc '/distance * 60 / /air_time') }",
}


def restart(cluster: AppCluster, node: str, program: str) -> None:
    cluster.kill(node)
    cluster.start(node, program=program)


def await_equal_hashes(cluster: AppCluster, step: str) -> None:
    cluster.run("topics", "set", "step", step, "--add", "string")
    entry = int(json.loads(cluster.run("topics", "get", "step", "--json"))["version"].split(".")[0])
    deadline = time.monotonic() + PATIENCE_S
    while True:
        status = json.loads(cluster.attempt("cluster", "status", "--json").stdout or "{}")
        hashes = [node.get("state_hash") for node in status.get("nodes", ())]
        if len(hashes) == 3 and all(hashes) and status["hash_index"] >= entry:
            break
        assert time.monotonic() < deadline, f"{status}\n{cluster.log_end()}"
        time.sleep(2)
    assert len(set(hashes)) == 1 and "Q-206" not in cluster.log(), status
    # A node that had received a peer's snapshot would have the same hash without having computed it.
    assert not any(cluster.metric("snapshots_installed_total", node) for node in cluster.names)
    print(f"{step}: {status['nodes'][0]['topics']} topics, state hash {hashes[0]} on all nodes", flush=True)


def main(native: str, foreign: str) -> None:
    with started(native, 24500, 3, {}) as cluster:
        emulated = cluster.directory / "emulated"
        emulated.write_text(f'#!/bin/sh\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu {shlex.quote(foreign)} "$@"\n')
        emulated.chmod(0o700)
        restart(cluster, "n3", str(emulated))
        for name, view in VIEWS.items():
            cluster.run("views", "put", name, view)
        await_equal_hashes(cluster, "started")
        cluster.run("topics", "load", str(TESTS / "data/flights-2013-01.ndjson.gz"))
        for name in VIEWS:
            assert cluster.run("topics", "list", f"?{name}//"), name
        await_equal_hashes(cluster, "loaded")
        cluster.run("cluster", "snapshot")
        restart(cluster, "n3", native)
        await_equal_hashes(cluster, "moved from ARM64")
        restart(cluster, "n2", str(emulated))
        await_equal_hashes(cluster, "moved to ARM64")


if __name__ == "__main__":
    main(*map(os.path.abspath, sys.argv[1:]))
