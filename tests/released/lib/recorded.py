"""Recorded clusters: unpacks them, runs them at the newest feature level, and restores their backups."""

import json
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import store
from kit import Cluster, Json, kill_all, wait


def unpack(archive: Path, name: str, program: str, directory: Path, port: int) -> Cluster:
    """The cluster in the folder `name` of an archive, with the ports from `port` on."""
    with tarfile.open(archive) as stored:
        stored.extractall(directory)
    nodes = json.loads((directory / name / "cluster.json").read_text())["nodes"]
    cluster = Cluster(str(Path(program).resolve()), str(directory / name), port, nodes)
    cluster.rebase()
    return cluster


def await_newest_level(cluster: Cluster) -> None:
    [defaults] = cluster.json("config", "print")
    newest = defaults["cluster"]["feature_level"]
    wait(f"the cluster rises to feature level {newest}", lambda: cluster.status()["feature_level"] == newest)


@contextmanager
def running(cluster: Cluster) -> Iterator[None]:
    try:
        cluster.start()
        cluster.ready()
        await_newest_level(cluster)
        yield
        cluster.stop()
    finally:
        kill_all([cluster])


def restore(origin: Cluster, name: str, *arguments: str) -> tuple[Cluster, Json]:
    """A new node with the certificates and settings of the recorded node n1, and the output of `quorate restore`."""
    former, directory = Path(origin.directory), Path(origin.directory).with_name(name)
    shutil.copytree(former, directory, ignore=shutil.ignore_patterns(*origin.names, "store"))
    [result] = origin.json("restore", arguments[0], str(directory / "n1"), "--name", "n1", *arguments[1:])
    for file in (former / "n1").glob("node.*"):
        shutil.copy(file, directory / "n1")
    cluster = Cluster(origin.program, str(directory), origin.port, 1)
    store.freeze(cluster)
    return cluster, result
