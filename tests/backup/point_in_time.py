#!/usr/bin/env python3
"""Continuous backup to S3 from end to end, with three nodes under load.

Leaders are killed during uploads, and the store is stopped. Restores to random positions must then have the state hashes
that the running nodes reported at `/status`. A wrong removal is undone, damaged and missing objects must be named, and a
restored cluster backs up to the same store.
"""

from __future__ import annotations

import argparse
import gzip
import json
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import zlib
from http.client import HTTPException
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from s3_store import HeldUpload, S3Store

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import Tally, empty_directory, say
from testkit.waiting import PATIENCE_S, wait

USAGE, DAMAGED = 2, 73


class Load:
    """Writes without a pause, and notes the state hashes that the nodes report. It does not use the store."""

    def __init__(self, cluster: Cluster, first_entry: int, rate: int) -> None:
        self.cluster, self.first_entry = cluster, first_entry
        self.hashes: dict[int, str] = {}
        self.written = 0
        self.stopped = threading.Event()
        command = [cluster.program, "topics", f"--profile={cluster.profile}", "load", "-", "--json"]
        self.loader = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.threads = [
            threading.Thread(target=self.write, args=[rate], daemon=True),
            threading.Thread(target=self.observe, daemon=True),
        ]
        for thread in self.threads:
            thread.start()

    def write(self, rate: int) -> None:
        while not self.stopped.wait(0.02):
            for _ in range(rate // 50):
                self.written += 1
                print(
                    json.dumps({"topic": f"load/{self.written % 500}", "value": self.written}), file=self.loader.stdin
                )
            self.loader.stdin.flush()

    def observe(self) -> None:
        while not self.stopped.wait(0.1):
            try:
                status = json.loads(self.cluster.monitoring("/status", random.choice(self.cluster.names), timeout=2))
            except (OSError, HTTPException, ValueError):  # The node has been killed.
                continue
            for node in status.get("nodes", []):
                # A restarted node reports old entries while it replays its log.
                if node.get("state_hash") and status["hash_index"] >= self.first_entry:
                    self.hashes[status["hash_index"]] = node["state_hash"]

    def finish(self) -> int:
        """Returns the number of acknowledged updates."""
        self.stopped.set()
        for thread in self.threads:
            thread.join(PATIENCE_S)
        return json.loads(self.loader.communicate(timeout=PATIENCE_S)[0])["acknowledged"]


class Check(Tally):
    def __init__(self, cluster: Cluster, store: S3Store, scratch: Path, seed: int) -> None:
        super().__init__()
        self.cluster, self.store, self.target = cluster, store, scratch / "restored"
        self.random = random.Random(seed)
        self.hashes: dict[int, str] = {}

    def command(self, *arguments: str, stdin: bytes = b"") -> tuple[int, str, str]:
        done = subprocess.run(
            [self.cluster.program, *arguments], input=stdin, capture_output=True, timeout=PATIENCE_S * 2
        )
        return done.returncode, done.stdout.decode(), done.stderr.decode()

    def restore(self, *arguments: str, stdin: bytes = b"") -> tuple[int, Json, str]:
        shutil.rmtree(self.target, ignore_errors=True)
        source = "-" if stdin else self.store.url
        code, out, error = self.command(
            "restore", source, str(self.target), "--name", "n1", "--json", *arguments, stdin=stdin
        )
        return code, json.loads(out or "{}"), error

    def refused(self, code: int, text: str, *arguments: str, stdin: bytes = b"") -> None:
        found, _, error = self.restore(*arguments, stdin=stdin)
        self.equal(
            f"restore {arguments} names {text}: {error}",
            (code, True, False),
            (found, text in error, self.target.exists()),
        )

    def periods(self) -> list[Json]:
        return self.cluster.json("backups", "list", self.store.url)

    def objects(self) -> list[str]:
        return sorted(self.store.names(".backup") + self.store.names(".entries"))

    def await_upload(self) -> int:
        """Returns the newest applied entry, as soon as the store has it."""
        entry = wait("a status", lambda: max(node["applied_index"] or 0 for node in self.cluster.status()["nodes"]))
        wait(f"entry {entry} is in the store", lambda: self.periods()[-1]["last_entry"] >= entry)
        return entry

    def kill_leader_during(self, upload: HeldUpload) -> None:
        self.store.held = upload
        wait(f"an upload of {upload.suffix}", upload.arrived.is_set)
        leader = wait("a leader", lambda: self.cluster.status()["leader"])
        self.cluster.kill(leader)
        self.cluster.start(leader)
        self.cluster.ready(leader)
        # An object that arrives only now overlaps with those of the next leader.
        self.await_upload()
        upload.released.set()
        say(
            f"killed {leader} during an upload of {upload.suffix}, which {'arrived late' if upload.is_stored else 'was lost'}"
        )

    def run_faults(self, is_full: bool) -> None:
        load = Load(self.cluster, self.await_upload(), 2_000 if is_full else 200)
        try:
            kills = [(".entries", True), (".backup", False), (".entries", False), (".backup", True)]
            for suffix, is_stored in kills if is_full else kills[:2]:
                self.kill_leader_during(HeldUpload(suffix, is_stored))
            self.store.stop()
            seconds, before = 60 if is_full else 3, len(load.hashes)
            time.sleep(seconds)
            wait("writes continue without the store", lambda: len(load.hashes) > before + seconds)
            self.store.start()
            self.await_upload()
            say(f"the store was stopped for {seconds} s, and has caught up")
            wait("enough observed positions", lambda: len(load.hashes) >= (100 if is_full else 20))
            acknowledged = load.finish()
            self.equal("acknowledged updates", load.written, acknowledged)
        finally:
            load.stopped.set()
            load.loader.kill()
        self.hashes = load.hashes
        say(f"{acknowledged} updates were acknowledged")

    def undo_a_removal(self) -> None:
        run, read = self.cluster.run, self.cluster.json
        # A removal of so many topics takes several commands.
        run("topics", "load", "-", stdin="".join(f'{{"topic":"shop/many/{n}","value":{n}.50}}\n' for n in range(1_100)))
        run("topics", "set", "shop/image", "AAH/", "--add", "binary")
        run("topics", "add", "shop/empty", "int64", "--property", "PRIORITY=high")
        run(
            "topics",
            "add",
            "shop/prices",
            "double",
            "--property",
            "TIME_SERIES=true",
            "--property",
            "TIME_SERIES_RETAINED_RANGE=limit 10",
        )
        times = [f"2020-01-0{day}T00:00:00Z" for day in (1, 2)]
        for at in times:
            run("topics", "append", "shop/prices", "1.5", "--at", at)
        run("topics", "edit", "shop/prices", "0", "2.5")
        run("views", "put", "copy", "map shop/image to shop/copy")

        def branch() -> list[Json]:
            topics = read("topics", "list", "?shop//", "--values")
            return [[topic.get(key) for key in ("topic", "type", "properties", "time", "value")] for topic in topics]

        wait("the view has its topic", lambda: len(branch()) == 1_106)
        before = branch()
        run("topics", "remove", "?shop//")
        self.await_upload()
        (removal,) = read("backups", "removals", self.store.url)
        self.equal("the removal", ("admin", 1_103), (removal["principal"], removal["topics"]))
        selection = ["?shop//", "--before", removal["position"], "--json"]
        lines = run("state", self.store.url, *selection)
        self.equal("the store and a node's log agree", True, lines == run("state", "n1", *selection))
        run("topics", "load", "-", stdin=lines)
        wait("the branch is as before", lambda: branch() == before)
        events = [(event["time"], event["value"]["number"]) for event in read("topics", "series", "shop/prices")]
        self.equal("the time series", list(zip(times, ["2.5", "1.5"])), events)
        self.await_upload()
        say("a removal was undone")

    def restore_random_positions(self, count: int) -> None:
        self.equal("one period without a gap", ["restorable"], [period["kind"] for period in self.periods()])
        for entry in self.random.sample(sorted(self.hashes), count):
            _, found, error = self.restore("--at", str(entry))
            self.equal(
                f"entry {entry} {error}", (entry, self.hashes[entry]), (found.get("entry"), found.get("state_hash"))
            )
        at = found["time"]
        self.equal("the time of an entry", at, self.restore("--at", at)[1].get("time"))
        states = [
            self.command("state", source, "--at", at) for source in (self.store.url, f"{self.cluster.directory}/n1")
        ]
        self.equal("a time in the store and in a node's log", *states)
        self.refused(USAGE, "these periods can be restored", "--at", "2 days ago")
        self.refused(USAGE, "the backup ends before", "--at", "2999-01-01 00:00 UTC")
        (verified,) = self.cluster.json("backups", "verify", self.store.url)
        self.equal("verified objects", len(self.objects()), verified["objects"])
        say(f"restored {count} of {len(self.hashes)} observed positions; verified {verified['objects']} objects")

    def flip_a_bit(self, content: bytes) -> bytes:
        """Avoids the bits of a gzip file that do not affect its content, such as the time in its header."""
        while True:
            changed = bytearray(content)
            changed[self.random.randrange(len(changed))] ^= 1
            try:
                gzip.decompress(changed)
            except (OSError, EOFError, zlib.error):
                return bytes(changed)

    def damage_objects(self) -> None:
        def entries_of(name: str) -> range:
            numbers = name.split("/")[1].split("-")
            return range(int(numbers[0]), int(numbers[1 if name.endswith(".entries") else 0]) + 1)

        names = self.objects()
        ranges = [entries_of(name) for name in names]
        # No other object can replace these, and the objects after them show when they are missing.
        unique = [name for name, own in zip(names[:-2], ranges) if sum(own[0] in other for other in ranges) == 1]
        entries = self.random.choice([name for name in unique if name.endswith(".entries")])
        for name in (entries, self.store.names(".backup")[0]):
            content, at = self.store.get(name), entries_of(name)[0] + name.endswith(".backup")
            # The rest of a missing object's name is not known.
            pattern = f"{name.split('/')[0]}/{entries_of(name)[0]:020}-*{Path(name).suffix}"
            for wrong, text in [(self.flip_a_bit(content), name), (content[:-1], name), (None, pattern)]:
                self.store.put(name, wrong)
                self.refused(DAMAGED, text, "--at", str(at))
                code, out, _ = self.command("backups", "verify", self.store.url)
                self.equal(f"verify names {text}: {out}", (DAMAGED, True), (code, text in out))
            self.store.put(name, content)
        say("damaged, truncated and missing objects were named")

    def restore_from_a_pipe(self) -> None:
        content = self.store.get(self.store.names(".backup")[-1])
        _, piped, _ = self.restore(stdin=content)
        # Only the store knows the name of a history and the later changes of credentials.
        expected = self.restore("--at", str(piped["entry"]))[1]
        del expected["name"], expected["withdrawals"], expected["may_lack_withdrawals"]
        self.equal("a snapshot on standard input", expected, piped)
        self.refused(1, "unexpected end of file", stdin=content[:-1])
        self.refused(1, "ends before its footer", stdin=gzip.decompress(content)[:-1])
        self.equal("verify of a truncated file", DAMAGED, self.command("backups", "verify", "-", stdin=content[:-1])[0])

    def start_a_restored_cluster(self) -> None:
        cluster, at = self.cluster, str(max(self.hashes))
        expected = cluster.json("state", "n1", "--at", at)
        _, restored, _ = self.restore("--at", at)
        cluster.erase_data()
        home = Path(cluster.directory, "n1")
        (home / "restoring").mkdir()
        code, out, error = self.command("run", "--config", str(home / "node.toml"))
        self.equal("a node refuses an unfinished restore", (1, True), (code, "has not finished" in out + error))
        (home / "restoring").rmdir()
        shutil.copytree(self.target, home, dirs_exist_ok=True)
        cluster.start()
        cluster.ready()
        served = cluster.json("topics", "list", "?.*//", "--values")
        self.equal(
            "the restored values", *({it["topic"]: it.get("value") for it in topics} for topics in (expected, served))
        )
        wait("the new cluster is in the store", lambda: len(self.periods()) == 2)
        _, newest, error = self.restore()
        (successor,) = {period["cluster"] for period in self.periods()} - {restored["of_cluster"]}
        self.equal(f"a plain succession needs no identifier: {error}", successor, newest.get("of_cluster"))
        self.equal("--cluster", restored, self.restore("--at", at, "--cluster", restored["of_cluster"][:8])[1])
        self.equal(
            "a time chooses the cluster",
            restored["of_cluster"],
            self.restore("--at", restored["time"])[1].get("of_cluster"),
        )
        say("a restored cluster serves the values, and backs up to the same store")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="a quorate binary with the feature s3")
    parser.add_argument("--full", action="store_true", help="four kills, a minute without the store, and 100 restores")
    parser.add_argument("--port", type=int, default=23_400, help="the first of 31 ports on loopback")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="chooses positions and damage")
    options = parser.parse_args()
    store = S3Store(options.port + 30)
    settings = (
        f'\n[backup]\nurl = "{store.url}"\ninterval = "500ms"\nsnapshot_interval = "{10 if options.full else 3}s"\n'
    )
    with empty_directory(tempfile.mkdtemp(prefix="quorate-backup-")) as scratch:
        say(f"seed {options.seed}, files in {scratch}")
        cluster = Cluster(options.program, scratch / "cluster", options.port)
        check = Check(cluster, store, scratch, options.seed)
        with cluster:
            cluster.create(settings)
            cluster.start()
            cluster.ready()
            check.run_faults(options.full)
            check.undo_a_removal()
            cluster.stop()
            check.restore_random_positions(100 if options.full else 10)
            check.damage_objects()
            check.restore_from_a_pipe()
            check.start_a_restored_cluster()
        check.finish()


if __name__ == "__main__":
    main()
