"""Follows docs/operate/upgrade.md under load, forth, back and forth: upgrade.py PROGRAM SCRATCH RELEASED_PROGRAM."""

import json
import re
import sys
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from counter_load import CounterLoad
from recorded import newest_level

from testkit.cluster import Cluster
from testkit.reporting import say
from testkit.waiting import PATIENCE_S, wait

# In the network namespace of the test.
PORT = 23000
JOBS = 250
UNSERVED_LEVEL = 7


class Load(Protocol):
    def await_progress(self) -> None: ...


def hold_level(cluster: Cluster, level: int | None) -> None:
    line = f"cluster.feature_level = {level}\n" if level else ""
    for name in cluster.names:
        path = Path(cluster.directory, name, "node.toml")
        path.write_text(line + re.sub(r"cluster\.feature_level = .*\n", "", path.read_text()))


def restart_in_turn(cluster: Cluster, program: str, loads: Sequence[Load]) -> None:
    for name in cluster.names:
        cluster.run("config", "check", f"{name}/node.toml", program=program)
        page = f"http://127.0.0.1:{cluster.port('http', name)}/safe-to-stop"
        wait(f"{name} is safe to stop", lambda: urllib.request.urlopen(page, timeout=2).read())
        assert cluster.stop(name) == {name: 0}
        cluster.start(name, program=program)
        cluster.ready(name)
        # So that each version leads the other one.
        wait(f"{name} leads", lambda: takes_lead(cluster, name))
        for load in loads:
            load.await_progress()
        wait("equal states", lambda: has_equal_states(cluster))


def takes_lead(cluster: Cluster, name: str) -> bool:
    cluster.run("cluster", "transfer", name, code=None)
    return cluster.status()["leader"] == name


def has_equal_states(cluster: Cluster) -> bool:
    hashes = {node["state_hash"] for node in cluster.status()["nodes"]}
    return len(hashes) == 1 and None not in hashes


def add_jobs(cluster: Cluster, step: str, program: str) -> None:
    values = "".join(json.dumps({"topic": f"orders/{step}/{number}", "value": number}) + "\n" for number in range(JOBS))
    cluster.run("topics", "load", "-", stdin=values, program=program)


def check_jobs(cluster: Cluster, count: int) -> None:
    [queue] = cluster.json("queues", "list")
    assert (queue["accepted"], queue["waiting"]) == (count, count), queue


def check(cluster: Cluster, old: str, new: str, scratch: Path) -> None:
    cluster.start()
    cluster.ready()
    held, newest = (newest_level(cluster, program) for program in (old, new))
    wait(f"feature level {held}", lambda: cluster.status()["feature_level"] == held)
    cluster.run("cluster", "upgrade-check", program=new, code=1)
    clients = [(old, "released"), (new, "new")]
    loads = [CounterLoad(program, cluster.profile, topic, scratch, cluster.names) for program, topic in clients]
    cluster.run("queues", "put", "billing", "--select", "?orders//")
    steps = [("upgrade", new, held), ("rollback", old, held), ("upgrade-again", new, held), ("rise", new, None)]
    for number, (step, program, level) in enumerate(steps, 1):
        add_jobs(cluster, step, program)
        if not level:
            cluster.run("cluster", "upgrade-check", program=new)
        hold_level(cluster, level)
        restart_in_turn(cluster, program, loads)
        wait(f"the feature level after the {step}", lambda: cluster.status()["feature_level"] == (level or newest))
        # The rollback must also read the snapshots that the new program writes at the pinned level.
        cluster.run("cluster", "snapshot")
        check_jobs(cluster, number * JOBS)
        say(f"{step}: feature level {level or newest}")
    if newest > held:
        cluster.stop("n1")
        cluster.start("n1", program=old)
        code = cluster.running["n1"].wait(PATIENCE_S)
        assert code == 78, f"the released program ends with {code} at level {newest}"
        del cluster.running["n1"]
        cluster.start("n1", program=new)
        cluster.ready("n1")
    for load in loads:
        print(f"ok: {load.finish()}")
    assert len(cluster.hashes()) == 1


def check_early_upgrade(cluster: Cluster, new: str) -> None:
    """A node that is upgraded below the served level waits, and leaves the leader's duties to the nodes that serve."""
    hold_level(cluster, UNSERVED_LEVEL)
    cluster.start()
    cluster.ready()
    cluster.stop("n1")
    hold_level(cluster, None)
    cluster.start("n1", program=new)
    wait("n1 waits for the level", lambda: cluster.has_logged("the rise from feature level"))
    term = cluster.status()["term"]
    wait("n1 is elected", lambda: cluster.attempt("cluster", "transfer", "n1") and cluster.status()["term"] > term)
    cluster.run("topics", "set", "brief", "1", "--add", "int64", "--property", "REMOVAL=when no updates for 1s")
    wait("the leader removes the topic", lambda: "no topic" in cluster.attempt("topics", "get", "brief").stderr)
    assert cluster.log("n1").count("the node is serving clients") == 1, "only its first run has served"
    print("ok: a waiting node leaves the leadership to the others")


def main(new: str, scratch: str, old: str) -> None:
    with Cluster(old, f"{scratch}/cluster", PORT) as cluster:
        cluster.create()
        check(cluster, old, new, Path(scratch))
    with Cluster(old, f"{scratch}/early", PORT) as cluster:
        cluster.create()
        check_early_upgrade(cluster, new)


if __name__ == "__main__":
    main(*sys.argv[1:])
