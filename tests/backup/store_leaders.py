"""Checks of leaders that lose their store or stop, and of commands that read a store while it is in use."""

from __future__ import annotations

import base64
import http.client
import itertools
import json
import re
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

from store_proxy import Request, refusal
from store_scene import Scene

from testkit.waiting import PATIENCE_S, wait

USAGE, DAMAGED = 2, 73


@contextmanager
def writers(scene: Scene, pause: float) -> Iterator[list[str]]:
    """Adds topics through each node until its connection ends. The list has the acknowledged topics."""
    acknowledged, stopped = [], threading.Event()
    login = base64.b64encode(f"admin:{scene.cluster.password()}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}

    def write(node: str) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", scene.cluster.port("web", node), timeout=PATIENCE_S)
        with closing(connection), suppress(OSError, http.client.HTTPException):
            for number in itertools.count():
                connection.request("PUT", f"/v1/topics/{node}/{number}", b"1", headers)
                answer = connection.getresponse()
                if answer.status < 300:
                    acknowledged.append(f"{node}/{number}")
                answer.read()
                if stopped.wait(pause):
                    return

    threads = [threading.Thread(target=write, args=[node]) for node in scene.cluster.names]
    for thread in threads:
        thread.start()
    try:
        yield acknowledged
    finally:
        stopped.set()
        for thread in threads:
            thread.join()


def expect_alarm(scene: Scene, node: str) -> None:
    scene.write({"alarm": time.time_ns() // 1_000})
    failures = scene.metric("failures_total", node)
    wait("the failures rise", lambda: scene.metric("failures_total", node) > failures)
    with suppress(TimeoutError):
        wait("the lag rises", lambda: scene.metric("lag_seconds", node) >= 3, 15)
    scene.equal("the lag, up to 3 s", 3, min(3, scene.metric("lag_seconds", node)))
    scene.equal("the log has Q-151", True, "Q-151" in scene.cluster.log(node))


def expect_calm(scene: Scene, node: str, seconds: float = 2.5) -> None:
    wait("the lag ends", lambda: scene.metric("lag_seconds", node) == 0)
    failures = scene.metric("failures_total", node)
    time.sleep(seconds)
    scene.equal("the failures have ended", failures, scene.metric("failures_total", node))
    scene.equal("the leader", node, scene.cluster.status()["leader"])


def expect_recovery(scene: Scene, node: str) -> None:
    mark = time.time_ns() // 1_000
    scene.write({"repaired": mark})
    scene.await_upload()
    expect_calm(scene, node)
    scene.equal("the newest value", mark, scene.values().get("repaired"))
    scene.cluster.run("backups", "verify", scene.url)


def lead_with(scene: Scene, node: str, url: str | None) -> None:
    """Restarts a node with another store, and makes it the leader."""
    cluster = scene.cluster
    cluster.stop(node)
    file = Path(cluster.directory, node, "node.toml")
    section = f'[backup]\nurl = "{url}"\ninterval = "200ms"\n' if url else ""
    file.write_text(file.read_text().partition("\n[backup]")[0] + "\n" + section)
    cluster.start(node)
    cluster.ready()
    wait(f"{node} leads", lambda: cluster.run("cluster", "transfer", node))


def unmounted_share(scene: Scene) -> None:
    share, mount = scene.use_directory(), scene.directory / "mount"
    cluster = scene.start(3)
    scene.await_record()
    lead_with(scene, "n2", str(mount))
    expect_alarm(scene, "n2")
    scene.equal("the share lacks the write", {}, scene.values())
    # The node is paused so that both steps appear as one, like a mount.
    cluster.running["n2"].send_signal(signal.SIGSTOP)
    mount.rename(scene.directory / "hidden")
    mount.symlink_to(share)
    cluster.running["n2"].send_signal(signal.SIGCONT)
    expect_recovery(scene, "n2")


def emptied_store(scene: Scene) -> None:
    store = scene.use_directory()
    cluster = scene.start()
    scene.await_record()
    saved = store.rename(scene.directory / "saved")
    expect_alarm(scene, "n1")
    cluster.running["n1"].send_signal(signal.SIGSTOP)
    store.rename(scene.directory / "substitute")
    saved.rename(store)
    cluster.running["n1"].send_signal(signal.SIGCONT)
    expect_recovery(scene, "n1")
    store.rename(scene.directory / "lost")
    expect_alarm(scene, "n1")
    cluster.run("cluster", "forget-backup")
    expect_recovery(scene, "n1")
    scene.await_record()


def leader_without_url(scene: Scene) -> None:
    scene.use_directory()
    cluster = scene.start(3)
    scene.await_record()
    lead_with(scene, "n2", None)
    expect_alarm(scene, "n2")
    scene.equal("the status shows the delay", True, cluster.status()["backup"]["age_ms"] >= 3_000)
    lead_with(scene, "n2", scene.url)
    expect_recovery(scene, "n2")
    lead_with(scene, "n2", None)
    expect_alarm(scene, "n2")
    cluster.run("cluster", "forget-backup")
    # Such a node updates its metrics every 10 seconds.
    expect_calm(scene, "n2", 11)
    scene.equal("the status has no backup", None, cluster.status()["backup"])


def fresh_snapshot(scene: Scene) -> None:
    store = scene.use_directory()
    cluster = scene.start()
    scene.await_record()
    scene.write({"kept": 1})
    (snapshot,) = store.glob("*/*.backup")
    snapshot.write_bytes(snapshot.read_bytes()[:-30])
    scene.equal("verify names it", True, snapshot.name in cluster.run("backups", "verify", scene.url, code=DAMAGED))
    scene.restore(code=DAMAGED)
    began = time.time()
    (uploaded,) = cluster.json("cluster", "upload-snapshot")
    record = cluster.status()["backup"]
    scene.equal("the age", True, record["age_ms"] <= (time.time() - began) * 1_000)
    scene.equal("the new object", 1, len(list(store.glob(f"*/{uploaded['entry']:020}-*.backup"))))
    scene.equal("the values", {"kept": 1}, scene.values())
    scene.equal("the restored topics", 1, scene.restore()["topics"])
    lines = re.findall(r"the backup reached entry \d+, .+ ago", cluster.run("cluster", "status"))
    scene.equal("lines with the age", 1, len(lines))


def stop_together(scene: Scene) -> None:
    def delay(request: Request) -> None:
        time.sleep(1.2 if request.path.endswith(".entries") and request.method == "PUT" else 0)

    scene.create_bucket()
    cluster = scene.start(3, interval="5m")
    scene.await_record()
    scene.proxy.rule = delay
    with writers(scene, 0) as acknowledged:
        wait("writes through all nodes", lambda: all(f"{node}/50" in acknowledged for node in cluster.names))
        scene.equal("the exit codes", dict.fromkeys(cluster.names, 0), cluster.stop())
    scene.equal(f"lost of {len(acknowledged)} writes", set(), set(acknowledged) - set(scene.values()))
    cluster.run("backups", "verify", scene.url)


def stop_with_dead_store(scene: Scene) -> None:
    scene.create_bucket()
    cluster = scene.start(3)
    scene.await_record()
    scene.proxy.rule = lambda _: refusal(503, "ServiceUnavailable")
    scene.write({"late": 1})
    leader = cluster.status()["leader"]
    scene.equal("the leader's exit code", 1, cluster.stop()[leader])
    scene.proxy.rule = lambda _: None
    cluster.start()
    cluster.ready()
    wait("the next leader completes the upload", lambda: scene.values() == {"late": 1})


def verify_during_expiry(scene: Scene) -> None:
    scene.create_bucket()
    cluster = scene.start(snapshot_interval="1s", retain="2s")
    scene.await_record()
    # Slow downloads let objects expire between the listing and their turn.
    scene.proxy.rule = lambda it: time.sleep(0.3 if it.method == "GET" and it.path.endswith(".entries") else 0)

    def races() -> int:
        return sum(status == 404 and not it.path.endswith(".json") for it, status in scene.proxy.answered)

    began = time.monotonic()
    with writers(scene, 0.05):
        while time.monotonic() < began + (10 if races() else PATIENCE_S):
            scene.equal("the verdict", True, "intact" in cluster.run("backups", "verify", scene.url))
    scene.equal("an object expired during a verification", True, races() > 0)


def idle_cluster(scene: Scene) -> None:
    def text(seconds: float) -> str:
        return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")

    store = scene.use_directory()
    cluster = scene.start()
    scene.await_record()
    scene.write({"kept": 1})
    (status,) = store.glob("*/status.json")

    def idle_ms() -> int:
        newest = max(int(path.name.split("-")[3]) for path in store.glob("*/*.entries"))
        return json.loads(status.read_text())["complete_ms"] - newest

    scene.await_upload()
    wait("the store proves an idle second", lambda: idle_ms() > 1_000)
    cluster.kill()
    newest = scene.restore()
    later = datetime.fromisoformat(newest["time"]).timestamp() + 0.5
    found = scene.restore("--at", text(later))
    scene.equal("the state at an idle time", (newest["state_hash"], 1), (found["state_hash"], found["topics"]))
    scene.restore("--at", text(time.time()), code=USAGE)
    scene.equal("a time without proof writes nothing", False, (scene.directory / "restored").exists())


def lone_snapshot(scene: Scene) -> None:
    """A snapshot needs no earlier object for the messages that were published just before it."""
    store = scene.use_directory()
    cluster = scene.start()
    scene.await_record()

    def mosquitto(program: str, options: str, lines: str = "") -> str:
        address = ["-h", "127.0.0.1", "-p", str(cluster.port("mqtt")), "-u", "admin", "-P", cluster.password()]
        command = [program, *address, "-q", "2", "-t", "door/orders", *options.split()]
        return subprocess.run(command, input=lines, capture_output=True, text=True, timeout=PATIENCE_S).stdout

    orders = "".join(f"{number}\n" for number in range(10))
    mosquitto("mosquitto_sub", "-i door -c -E")
    mosquitto("mosquitto_pub", "-l", orders)
    cluster.run("cluster", "upload-snapshot")
    cluster.kill()
    newest = max(store.glob("*/*.backup"))
    for path in set(store.glob("*/*")) - {newest}:
        path.unlink()
    scene.restore()
    home = Path(cluster.directory) / "n1"
    for name in ("node.toml", "node.pem", "node.key"):
        shutil.copy(home / name, scene.directory / "restored")
    shutil.rmtree(home)
    (scene.directory / "restored").rename(home)
    cluster.start()
    cluster.ready()
    scene.equal("the messages of the absent device", orders, mosquitto("mosquitto_sub", "-i door -c -C 10 -W 15"))


CHECKS = [
    leader_without_url,
    unmounted_share,
    emptied_store,
    fresh_snapshot,
    stop_together,
    stop_with_dead_store,
    verify_during_expiry,
    idle_cluster,
    lone_snapshot,
]
