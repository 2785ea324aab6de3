"""The continuous backup of a recorded cluster."""

import json
import subprocess
from pathlib import Path

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.waiting import PATIENCE_S, wait

# The store is a folder beside the directories of the nodes.
SETTINGS = '[backup]\nurl = "../store"\ninterval = "1s"\nretain = "3650d"\n'


def path_of(cluster: Cluster) -> str:
    return str(Path(cluster.directory, "store"))


def await_upload(cluster: Cluster) -> None:
    """Waits until the store has every entry that the cluster has applied so far."""
    newest = max(int(str(node["applied_index"]).partition(".")[0]) for node in cluster.status()["nodes"])
    wait(
        f"entry {newest} is in the store",
        lambda: cluster.json("backups", "list", path_of(cluster))[-1]["last_entry"] >= newest,
    )


def freeze(cluster: Cluster) -> None:
    """Removes the backup from the settings of a stopped cluster, so that later starts leave the store as it is."""
    for name in cluster.names:
        settings = Path(cluster.directory, name, "node.toml")
        settings.write_text(settings.read_text().replace(SETTINGS, ""))


def replayed(cluster: Cluster) -> Json:
    """The result of `backups verify`, which replays the log and compares it with the state hashes of the release."""
    command = [cluster.program, "backups", "verify", path_of(cluster), "--json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=5 * PATIENCE_S)
    if done.returncode:
        raise SystemExit(f"backups verify ended with exit code {done.returncode}:\n{done.stdout}{done.stderr}")
    return json.loads(done.stdout)
