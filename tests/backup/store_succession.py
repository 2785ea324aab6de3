"""Checks of several clusters that are restored from one store or file."""

import os
import shutil
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

from store_scene import Scene

PARTS, REMEMBERED_RESTORES = 32, 29
ACCEPT = "--accept-missing-revocations"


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
        cluster.apply(f'add principal "{name}" "a long password" ["CLIENT"]')
    scene.await_upload()
    before = datetime.now(UTC).isoformat()
    time.sleep(0.1)
    scene.write({"later": 1})
    for name in ("ann", "bob"):
        succeed(scene)
        cluster.apply(f'remove principal "{name}"')
    scene.await_upload()
    cluster.stop()

    removals = [f'the principal "{name}" stays removed' for name in ("ann", "bob")]
    _, second, _ = sorted(store.glob("*/*.start.backup"), key=lambda path: path.name)
    for is_damaged in (False, True):
        if is_damaged:
            second.write_bytes(second.read_bytes()[:-100])
            scene.restore("--at", before, code=73)
            scene.equal("a refusal has written", False, (scene.directory / "restored").exists())
        report = scene.restore("--at", before, *[ACCEPT] * is_damaged)
        scene.equal("the withdrawals", removals, report["withdrawals"])
        scene.equal("the report of damage", is_damaged, report.get("may_lack_withdrawals"))


def unproven_successor(scene: Scene) -> None:
    """Without its status, a successor looks like a clone. That matters only once it has withdrawn a credential."""
    store, cluster = scene.use_directory(), scene.start()
    cluster.apply('add principal "ann" "a long password" ["CLIENT"]')
    scene.await_upload()
    before = datetime.now(UTC).isoformat()
    time.sleep(0.1)
    scene.write({"later": 1})
    (first,) = store.glob("*/status.json")
    succeed(scene)
    for has_removed in (False, True):
        if has_removed:
            cluster.start()
            cluster.ready()
            cluster.apply('remove principal "ann"')
        scene.await_upload()
        cluster.stop()
        (second,) = set(store.glob("*/status.json")) - {first}
        second.unlink()
        scene.restore("--at", before, code=2 if has_removed else 0)
        scene.equal("the restore has written", not has_removed, (scene.directory / "restored").exists())
        scene.equal("the report", has_removed, scene.restore("--at", before, ACCEPT)["may_lack_withdrawals"])


def repeated_file(scene: Scene) -> None:
    """The lineage determines the part of the QoS 2 packet identifiers that a cluster uses."""
    scene.use_directory()
    cluster = scene.start()
    login = ["-h", "127.0.0.1", "-p", str(cluster.port("mqtt")), "-u", "admin", "-P", cluster.password()]
    subprocess.run(["mosquitto_sub", *login, "-i", "pump", "-c", "-q", "2", "-t", "pump", "-E"], check=True)
    scene.url = str(scene.directory / "monday.backup")
    cluster.run("backup", scene.url)
    record = Path(f"{scene.url}.restores")
    scene.restore("--dry-run")
    scene.equal("a dry run has written", False, record.exists())
    for number in range(REMEMBERED_RESTORES + 1):
        with patch.dict(os.environ, XDG_STATE_HOME=str(scene.directory / f"machine{number}")):
            scene.restore()
        restore_from_pipe(scene, scene.directory / "operator")
    for files in (record.iterdir(), scene.directory.glob("operator/quorate/restores/*/*")):
        scene.equal("the different parts", REMEMBERED_RESTORES + 1, len({int(it.name, 16) % PARTS for it in files}))
    scene.equal("a warning", True, b"without a record" in restore_from_pipe(scene, Path(os.devnull)))


def restore_from_pipe(scene: Scene, state_home: Path) -> bytes:
    target = scene.directory / "piped"
    shutil.rmtree(target, ignore_errors=True)
    command = [scene.program, "restore", "-", str(target), "--name", "n1"]
    backup, variables = Path(scene.url).read_bytes(), os.environ | {"XDG_STATE_HOME": str(state_home)}
    return subprocess.run(command, input=backup, env=variables, capture_output=True, check=True).stderr


CHECKS = [damaged_successor, unproven_successor, repeated_file]
