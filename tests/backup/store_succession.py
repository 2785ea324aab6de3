"""Checks of several clusters that are restored from one store or file."""

import shutil
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

from store_scene import Scene

PARTS, REMEMBERED_RESTORES = 32, 29


def succeed(scene: Scene) -> None:
    """Replaces the cluster with one that is restored from its store."""
    scene.await_upload()
    scene.cluster.stop()
    scene.restore()
    home, restored = Path(scene.cluster.directory) / "n1", scene.directory / "restored"
    for name in ("node.toml", "node.pem", "node.key"):
        shutil.copy(home / name, restored)
    shutil.rmtree(home)
    restored.rename(home)
    scene.cluster.start()
    scene.cluster.ready()


def damaged_successor(scene: Scene) -> None:
    """The third cluster shows the removal in the second one, whose only snapshot is damaged."""
    store, cluster = scene.use_directory(), scene.start()
    for name in ("ann", "bob", "cy"):
        cluster.run("security", "apply", "-", text=f'add principal "{name}" "a long password" ["CLIENT"]')
    scene.await_upload()
    before = datetime.now(UTC).isoformat()
    time.sleep(0.1)
    scene.write({"later": 1})
    for name in ("ann", "bob"):
        succeed(scene)
        cluster.run("security", "apply", "-", text=f'remove principal "{name}"')
    scene.await_upload()
    cluster.stop()

    removals = [f'the principal "{name}" stays removed' for name in ("ann", "bob")]
    _, second, _ = sorted(store.glob("*/*.start.backup"), key=lambda path: path.name)
    for is_damaged in (False, True):
        if is_damaged:
            second.write_bytes(second.read_bytes()[:-100])
        report = scene.restore("--at", before)
        scene.equal("the withdrawals", removals, report["withdrawals"])
        scene.equal("the report of damage", is_damaged, report.get("may_lack_withdrawals"))


def repeated_file(scene: Scene) -> None:
    """The lineage determines the part of the QoS 2 packet identifiers that a cluster uses."""
    scene.use_directory()
    cluster = scene.start()
    login = ["-h", "127.0.0.1", "-p", str(cluster.mqtt("n1")), "-u", "admin", "-P", cluster.admin()]
    subprocess.run(["mosquitto_sub", *login, "-i", "pump", "-c", "-q", "2", "-t", "pump", "-E"], check=True)
    scene.url = str(scene.directory / "monday.backup")
    cluster.run("backup", scene.url)
    record = Path(f"{scene.url}.restores")
    scene.restore("--dry-run")
    scene.equal("a dry run has written", False, record.exists())
    for _ in range(REMEMBERED_RESTORES + 1):
        scene.restore()
    parts = {int(file.name, 16) % PARTS for file in record.iterdir()}
    scene.equal("the different parts", REMEMBERED_RESTORES + 1, len(parts))

    command = [scene.program, "restore", "-", str(scene.directory / "piped"), "--name", "n1"]
    piped = subprocess.run(command, input=Path(scene.url).read_bytes(), capture_output=True, check=True)
    scene.equal("a pipe draws a warning", True, b"cannot be recorded" in piped.stderr)


CHECKS = [damaged_successor, repeated_file]
