"""Recorded clusters: creates and unpacks them, runs them at the newest feature level, and restores their backups."""

import json
import re
import shutil
import signal
import subprocess
import tarfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import store

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.waiting import PATIENCE_S, wait


def dev(program: str, directory: Path, nodes: int, port: int) -> tuple[str, bool]:
    """Runs `quorate dev` until it is ready, and ends it. What it has printed, and whether it was ready in time."""
    process = subprocess.Popen(
        [program, "dev", "--dir", directory, "--nodes", str(nodes), "--base-port", str(port)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )
    # SIGINT ends the nodes too.
    limit = threading.Timer(PATIENCE_S, process.send_signal, [signal.SIGINT])
    limit.start()
    printed = []
    for line in process.stdout:
        printed.append(line)
        if line.strip() == "ready":
            break
    limit.cancel()
    if process.poll() is None:
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=PATIENCE_S)
    return "".join(printed), printed[-1:] == ["ready\n"]


def with_whole_log(settings: str) -> str:
    """The settings of a node that purges nothing for its age: the recorded log is older than the default of a day."""
    if "retain_age" in settings:
        return settings
    section = '[log]\nretain_age = "36500d"\n'
    return settings.replace("[log]\n", section) if "[log]\n" in settings else settings + section


class RecordedCluster(Cluster):
    """A cluster whose files are stored, so that it must still open years later."""

    def generate(self, extra: str = "") -> None:
        """Lets the release's own `quorate dev` write the files, adds settings, and erases the data of that first run."""
        self.directory.mkdir(parents=True)
        printed, is_ready = dev(self.program, self.directory, self.count, self.first_port)
        assert is_ready, f"quorate dev was not ready:\n{printed}"
        self.erase_data()
        for name in self.names:
            with (self.directory / name / "node.toml").open("a") as file:
                file.write(extra)

    def rebase(self) -> None:
        super().rebase()
        # On a loaded machine, a slow node must not count as lost: its clients would be disconnected.
        self.configure(cluster_quorum_timeout="30s", cluster_node_lost_timeout="30s")
        for name in self.names:
            file = self.directory / name / "node.toml"
            settings = with_whole_log(file.read_text())
            if "[web]" not in settings:
                # The first format has no web port, and nodes on one machine cannot share its default address.
                settings += f'[web]\nlisten = "{self.address("web", name)}"\nplain = true\n'
            file.write_text(settings)

    def remove_pin(self) -> None:
        """Removes `cluster.feature_level` from the settings, as an operator does before an upgrade."""
        for name in self.names:
            file = self.directory / name / "node.toml"
            file.write_text(re.sub(r"(?m)^feature_level = .*\n", "", file.read_text()))


def unpack(archive: Path, name: str, program: str, directory: Path, port: int) -> RecordedCluster:
    """The cluster in the folder `name` of an archive, with the ports from `port` on."""
    with tarfile.open(archive) as stored:
        stored.extractall(directory)
    nodes = json.loads((directory / name / "cluster.json").read_text())["nodes"]
    cluster = RecordedCluster(program, directory / name, port, nodes)
    cluster.rebase()
    return cluster


def newest_level(cluster: Cluster, program: str | None = None) -> int:
    """The highest feature level of the cluster's program, or of another one."""
    [defaults] = cluster.json("config", "print", program=program)
    return defaults["cluster"]["feature_level"]


def await_newest_level(cluster: Cluster) -> None:
    newest = newest_level(cluster)
    wait(f"the cluster rises to feature level {newest}", lambda: cluster.status()["feature_level"] == newest)


@contextmanager
def running(cluster: Cluster) -> Iterator[None]:
    with cluster:
        cluster.start()
        cluster.ready()
        await_newest_level(cluster)
        yield
        cluster.stop()


def restore(origin: Cluster, name: str, *arguments: str) -> tuple[Cluster, Json]:
    """A new node with the certificates and settings of the recorded node n1, and the output of `quorate restore`."""
    directory = origin.directory.with_name(name)
    shutil.copytree(origin.directory, directory, ignore=shutil.ignore_patterns(*origin.names, "store"))
    [result] = origin.json("restore", arguments[0], directory / "n1", "--name", "n1", *arguments[1:])
    for file in (origin.directory / "n1").glob("node.*"):
        shutil.copy(file, directory / "n1")
    cluster = Cluster(origin.program, directory, origin.first_port, 1)
    store.freeze(cluster)
    return cluster, result
