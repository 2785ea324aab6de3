"""Checks of a store that holds several successive clusters."""

import shutil
import time
from datetime import UTC, datetime
from pathlib import Path

from store_scene import Scene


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
