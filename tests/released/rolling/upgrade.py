"""Follows docs/operate/upgrade.md under load, forth, back and forth: upgrade.py PROGRAM SCRATCH RELEASED_PROGRAM."""

import json
import re
import subprocess
import sys
import urllib.request
from pathlib import Path

from counter_load import CounterLoad
from kit import PATIENCE, Cluster, kill_all, say, wait

# In the network namespace of the test.
PORT = 23000
PUT_QUEUE = ("queues", "put", "billing", "--select", "?orders//")
QUEUE_LEVEL, JOBS = 8, 1_000


def hold_level(cluster: Cluster, level: int | None) -> None:
    line = f"feature_level = {level}\n" if level else ""
    for name in cluster.names:
        path = Path(cluster.directory, name, "node.toml")
        path.write_text(re.sub(r"\[cluster\]\n(feature_level = .*\n)?", f"[cluster]\n{line}", path.read_text()))


def restart_in_turn(cluster: Cluster, program: str, loads: list[CounterLoad]) -> None:
    for name in cluster.names:
        cluster.run("config", "check", f"{name}/node.toml", program=program)
        page = f"http://127.0.0.1:{cluster.http(name)}/safe-to-stop"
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


def check_queue(cluster: Cluster, old: str, new: str, loads: list[CounterLoad]) -> None:
    """The values of a released client become jobs, which outlast another rolling restart."""
    cluster.run(*PUT_QUEUE, program=new)
    values = "".join(json.dumps({"topic": f"orders/{number}", "value": number}) + "\n" for number in range(JOBS))
    cluster.run("topics", "load", "-", text=values, program=old)
    restart_in_turn(cluster, new, loads)
    queue = json.loads(cluster.run("queues", "list", "--json", program=new))
    assert queue["waiting"] == JOBS, queue


def check(cluster: Cluster, old: str, new: str, scratch: Path) -> None:
    cluster.start()
    cluster.ready()
    held, newest = (
        json.loads(subprocess.check_output([program, "config", "print", "--json"]))["cluster"]["feature_level"]
        for program in (old, new)
    )
    wait(f"feature level {held}", lambda: cluster.status()["feature_level"] == held)
    clients = [(old, "released"), (new, "new")]
    loads = [CounterLoad(program, cluster.profile, topic, scratch, cluster.names) for program, topic in clients]
    for step, program, level in [("forth", new, held), ("back", old, held), ("forth", new, held), ("final", new, None)]:
        hold_level(cluster, level)
        restart_in_turn(cluster, program, loads)
        wait(f"the feature level after {step}", lambda: cluster.status()["feature_level"] == (level or newest))
        say(f"{step}: feature level {level or newest}")
        if program == new and (level or newest) < QUEUE_LEVEL:
            cluster.run(*PUT_QUEUE, program=new, code=1)
    check_queue(cluster, old, new, loads)
    if newest > held:
        cluster.stop("n1")
        cluster.start("n1", program=old)
        code = cluster.running["n1"].wait(PATIENCE)
        assert code == 78, f"the released program ends with {code} at level {newest}"
        cluster.start("n1", program=new)
        cluster.ready("n1")
    for load in loads:
        print(f"ok: {load.finish()}")
    assert len(cluster.hashes()) == 1


def main(new: str, scratch: str, old: str) -> None:
    cluster = Cluster(old, f"{scratch}/cluster", PORT)
    cluster.create()
    try:
        check(cluster, old, new, Path(scratch))
    finally:
        kill_all([cluster])


if __name__ == "__main__":
    main(*sys.argv[1:])
