"""See make.sh. The topics of `a` are read from a snapshot later, and the topics of `b` from the log."""

import gzip
import json
import os
import subprocess
import sys
from pathlib import Path

import store
from kit import pack
from recorded import RecordedCluster

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import empty_directory, say
from testkit.waiting import wait

HERE = Path(__file__).resolve().parent
SMALL = '[log]\nsegment_bytes = "4MiB"\nsnapshot_bytes = "4MiB"\n'
PINNED_LEVEL = 7
VALUES = {
    "string": "ä€😀",
    "json": '{"b": 1.0, "a":[1e2,null]}',
    "binary": "AP8=",
    "int64": "-9223372036854775808",
    "double": "0.5",
}
PROPERTIES = [
    "COMPRESSION=high",
    "CONFLATION=off",
    "DONT_RETAIN_VALUE=true",
    'OWNER=$Principal is "ann"',
    "PRIORITY=high",
    "PUBLISH_VALUES_ONLY=true",
    "TIDY_ON_UNSUBSCRIBE=true",
    "VALIDATE_VALUES=true",
]


def topics(cluster: Cluster, root: str) -> None:
    """Everything that the command line of the first format can store."""
    for kind, value in VALUES.items():
        cluster.run("topics", "set", f"{root}/values/{kind}", value, "--add", kind)
    cluster.run("topics", "add", f"{root}/values/none", "string")
    cluster.run("topics", "set", f"{root}/values/null", "--null", "--add", "string")
    for number, text in enumerate(PROPERTIES):
        cluster.run("topics", "add", f"{root}/properties/{number}", "int64", "--property", text)
        cluster.run("topics", "set", f"{root}/properties/{number}", "7")
    for value in "1223":
        cluster.run("topics", "set", f"{root}/history", value, "--add", "int64")
    cluster.run("topics", "add", f"{root}/history", "string", code=1)
    for number in (1, 2):
        cluster.run("topics", "set", f"{root}/removed/{number}", "x", "--add", "string")
    cluster.run("topics", "remove", f"?{root}/removed//")
    cluster.run("topics", "set", f"{root}/removed/2", "7", "--add", "int64")


def lost_session(cluster: Cluster, root: str) -> None:
    """A subscriber that is killed, so that the cluster keeps its session."""
    command = [cluster.program, "topics", "watch", f"?{root}/values//"]
    environment = os.environ | {"QUORATE_PROFILE": str(cluster.profile)}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as watcher:
        has_events = watcher.stdout.readline()
        watcher.kill()
    assert has_events


def snapshots_by_size(cluster: Cluster) -> None:
    """The first format has no command for snapshots, so this writes long values that can be compressed."""
    lines = [json.dumps({"topic": "filler", "value": f"{number}" + "x" * 500_000}) for number in range(12)]
    file = Path(cluster.directory).with_name("filler.ndjson")
    file.write_text("\n".join(lines) + "\n")
    cluster.run("topics", "load", str(file), "--window", "1")
    cluster.run("topics", "remove", "filler")
    folders = [Path(cluster.directory, name, "snapshots") for name in cluster.names]
    wait("a snapshot on every node", lambda: all(any(folder.iterdir()) for folder in folders))


def rules_of_level_7(cluster: Cluster, root: str) -> None:
    """A transaction, and a removal that only level 7 refuses."""
    steps = [{"check": f"{root}/history", "ifValue": 3}, {"set": f"{root}/expensive/--", "value": 1}]
    cluster.run("topics", "transact", "-", stdin=json.dumps({"steps": steps}))
    cluster.run("topics", "remove", rf"?{root}/expensive/(?i)[\W_][\W_]", code=1)
    cluster.run("queues", "put", root, "--select", f"?{root}//", code=1)


def listed(cluster: Cluster) -> Json:
    return {topic["topic"]: topic for topic in cluster.json("topics", "list", "--values")}


def first(cluster: RecordedCluster) -> Json:
    cluster.generate(SMALL)
    cluster.start()
    cluster.ready()
    for root in "ab":
        topics(cluster, root)
        lost_session(cluster, root)
        if root == "a":
            snapshots_by_size(cluster)
    expected = {"three": {"topics": listed(cluster), "cluster": {"feature_level": 1}}}
    assert len(cluster.hashes()) == 1
    assert set(cluster.stop().values()) == {0}
    return expected


def pinned(cluster: RecordedCluster) -> Json:
    cluster.generate(SMALL + store.SETTINGS)
    for name in cluster.names:
        file = Path(cluster.directory, name, "node.toml")
        file.write_text(file.read_text().replace("[cluster]\n", f"[cluster]\nfeature_level = {PINNED_LEVEL}\n"))
    cluster.start()
    cluster.ready()
    store.await_upload(cluster)
    for root in "ab":
        topics(cluster, root)
        rules_of_level_7(cluster, root)
        lost_session(cluster, root)
        if root == "a":
            cluster.run("cluster", "snapshot")
    assert cluster.status()["feature_level"] == PINNED_LEVEL
    expected: Json = {"three": {"topics": listed(cluster), "cluster": {"feature_level": PINNED_LEVEL}}}
    downloaded = Path(cluster.directory).with_name("downloaded")
    cluster.run("backup", str(downloaded))
    Path(cluster.directory, "backup.gz").write_bytes(gzip.compress(downloaded.read_bytes()))
    assert len(cluster.hashes()) == 1
    store.await_upload(cluster)
    assert set(cluster.stop().values()) == {0}
    store.freeze(cluster)
    return expected | {"store": store.replayed(cluster)}


def main(program: str, scratch: str, port: str, version: str, kind: str) -> None:
    with empty_directory(scratch) as directory:
        cluster = RecordedCluster(str(Path(program).resolve()), str(directory / "three"), int(port), 3)
        try:
            expected = {"first": first, "pinned": pinned}[kind](cluster)
        finally:
            cluster.kill()
        (HERE / "expected" / f"{version}.json").write_text(json.dumps(expected, indent=1, sort_keys=True) + "\n")
        pack(str(HERE / f"{version}.tar.gz"), str(directory), ["three"])
        say(f"three nodes at feature level {expected['three']['cluster']['feature_level']}")


if __name__ == "__main__":
    if len(sys.argv) != 6:
        raise SystemExit("usage: make.sh Q SCRATCH PORT VERSION first|pinned")
    main(*sys.argv[1:])
