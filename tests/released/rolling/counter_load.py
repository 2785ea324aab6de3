"""A writer that counts upwards in a topic, and watchers that have to receive every number once and in order."""

import json
import os
import subprocess
import threading
import time
from pathlib import Path

from testkit.waiting import PATIENCE_S, wait

BATCH, INTERVAL = 10, 0.02
# Ten minutes: the load of a test that hangs ends by itself.
UPDATES_MAX = 300_000


class CounterLoad:
    """Each client keeps one session throughout, and ends at its first error."""

    def __init__(self, program: str | Path, profile: str | Path, topic: str, scratch: Path, nodes: list[str]) -> None:
        self.topic, self.sent = topic, 0
        environment = {**os.environ, "QUORATE_PROFILE": str(profile)}
        self.watchers: dict[Path, subprocess.Popen[bytes]] = {}
        for number, node in enumerate(nodes):
            path = scratch / f"{topic}-{number}.jsonl"
            log = path.with_suffix(".log")
            with open(path, "w") as events, open(log, "w") as notes:
                command = [program, "topics", "watch", topic, "--json", "--node", node]
                self.watchers[path] = subprocess.Popen(command, env=environment, stdout=events, stderr=notes)
            wait(f"{path.stem} watches", lambda: "watching" in log.read_text())
        command = [program, "topics", "load", "-", "--json"]
        self.writer = subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.is_over = threading.Event()
        self.feeder = threading.Thread(target=self.feed, daemon=True)
        self.feeder.start()

    def feed(self) -> None:
        while self.sent < UPDATES_MAX and not self.is_over.is_set():
            for value in range(self.sent, self.sent + BATCH):
                self.writer.stdin.write(json.dumps({"topic": self.topic, "value": value}) + "\n")
            self.writer.stdin.flush()
            self.sent += BATCH
            time.sleep(INTERVAL)

    def await_progress(self) -> None:
        """Until numbers that are not written yet have reached every watcher."""
        self.await_value(self.sent + 25 * BATCH)

    def await_value(self, value: int) -> None:
        for path in self.watchers:
            wait(f"{path.stem} receives {value}", lambda: newest(path) >= value)

    def finish(self) -> str:
        """Ends the clients and checks them; the figures."""
        self.is_over.set()
        self.feeder.join(PATIENCE_S)
        report = json.loads(self.writer.communicate(timeout=PATIENCE_S)[0].splitlines()[-1])
        assert self.writer.returncode == 0 and report["acknowledged"] == self.sent, report
        self.await_value(self.sent - 1)
        for path, watcher in self.watchers.items():
            assert watcher.poll() is None, f"{path.stem} has ended"
            watcher.terminate()
            watcher.wait(PATIENCE_S)
            events = [json.loads(line) for line in path.read_text().splitlines()]
            assert {event["kind"] for event in events} <= {"subscribed", "value"}, f"{path.stem} was reset"
            values = [event["value"] for event in events if event["kind"] == "value"]
            lost, doubled = self.sent - len(set(values)), len(values) - len(set(values))
            assert values == list(range(self.sent)), f"{path.stem}: {lost} lost, {doubled} doubled, or out of order"
        return f"{self.topic}: 0 errors, 0 lost, 0 doubled at {len(self.watchers)} watchers; {json.dumps(report)}"


def newest(path: Path) -> int:
    """The value of the last complete line."""
    with open(path, "rb") as file:
        file.seek(max(0, path.stat().st_size - 1024))
        return json.loads(file.read().split(b"\n")[-2])["value"]
