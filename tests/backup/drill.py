#!/usr/bin/env python3
"""A disaster drill with all features together.

A clone shares production's store, and all three production nodes lose their disks. The manual's commands restore an
earlier point. Each feature is checked then, after the leader is killed, and after a second loss. Persistent sessions are
also restored from backup files. The recipe of verify-backup.md needs unshare, iproute2 and curl.
"""

from __future__ import annotations

import argparse
import re
import shutil
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from drill_devices import LOGIN, VARIANTS, Fleet
from drill_features import Credentials, Locks, Oracle, Policies, RemoteLink, Transactions, UndoneRemoval, values
from drill_manual import manual_command, manual_script, shell
from drill_queues import Queues

from testkit.cluster import Cluster
from testkit.reporting import empty_directory, say
from testkit.waiting import wait

USAGE = 2


def lose_disks(cluster: Cluster) -> None:
    """Only the files that the manual tells operators to save survive, and the text logs for a diagnosis."""
    cluster.kill()
    for name in cluster.names:
        home, saved = Path(cluster.directory, name), Path(cluster.directory, "saved", name)
        saved.mkdir(0o700, parents=True)
        for path in home.iterdir():
            if path.name in ("node.toml", "node.pem", "node.key", "node.log", "remotes"):
                path.rename(saved / path.name)
        shutil.rmtree(home)


def start_restored(cluster: Cluster) -> None:
    saved = Path(cluster.directory, "saved")
    shutil.copytree(saved, cluster.directory, dirs_exist_ok=True)
    shutil.rmtree(saved)
    cluster.start()
    cluster.ready()
    wait("all nodes vote", lambda: cluster.status()["quorum"]["live"] == cluster.count)


class Drill:
    def __init__(self, program: str, scratch: Path, port: int, clients: ExitStack) -> None:
        self.store, self.clients, self.oracle = scratch / "production/backups", clients, Oracle()
        self.production = Cluster(program, scratch / "production", port)
        self.clone = Cluster(program, scratch / "clone", port + 30, 1)
        self.remote = Cluster(program, scratch / "remote", port + 40, 1)
        context = (self.production, self.oracle, clients)
        self.locks = Locks(*context)
        self.queues = Queues(*context)
        self.features = [
            self.locks,
            self.queues,
            Credentials(*context),
            Transactions(*context),
            Policies(*context),
            RemoteLink(*context, self.remote),
            UndoneRemoval(*context),
        ]
        self.commands_in_files: dict[str, list[str]] = {}

    def start(self, devices: int) -> None:
        backup = f'\n[backup]\nurl = "{self.store}"\ninterval = "200ms"\nsnapshot_interval = "8s"\n'
        self.production.create(backup + 'name = "production"\n')
        self.clone.create(backup + 'name = "staging"\n', self.production.password())
        self.remote.create()
        for cluster in (self.production, self.remote):
            cluster.start()
            cluster.ready()
        self.first_id = self.production.status()["cluster_id"]
        self.production.run("topics", "set", "greeting", "hello", "--add", "string")
        self.production.apply(f'add principal "{LOGIN[0]}" "{LOGIN[1]}" ["TOPIC_CONTROL"]')
        self.fleet = Fleet(self.production, self.oracle, devices)
        self.fleet.send("before a snapshot")
        entry = self.mark(self.production)
        for feature in self.features:
            feature.before()
        wait("a periodic snapshot", lambda: any(int(it.name[:20]) >= entry for it in self.store.glob("*/*.backup")))
        say(f"production has {devices} devices, and a removal was undone")

    def mark(self, cluster: Cluster) -> int:
        """Returns a log entry that follows all acknowledged writes."""
        return int(cluster.run("topics", "set", "mark", "1", "--add", "int64").split(".")[0])

    def await_upload(self, cluster: Cluster) -> None:
        entry, identity = self.mark(cluster), cluster.status()["cluster_id"]

        def is_stored() -> bool:
            periods = cluster.json("backups", "list", str(self.store))
            return any(it["cluster"] == identity and it["last_entry"] >= entry for it in periods)

        wait(f"entry {entry} is in the store", is_stored)

    def rehearse(self) -> None:
        """The recipe must also be safe in a shell that has production's settings."""
        folders, store = set(self.store.iterdir()), str(self.store)
        printed = shell(self.production, manual_script("verify-backup.md"), STORE=store, QUORATE_BACKUP_URL=store)
        self.oracle.equal("the value in the recipe's copy", "hello", printed.splitlines()[-1])
        (identity,) = re.findall(r"cluster (\w+) +lineage", printed)
        self.oracle.equal("the recipe has asked production", False, self.first_id.startswith(identity))
        self.oracle.equal("the store's folders after the recipe", folders, set(self.store.iterdir()))
        say("followed the recipe for a drill")

    def restore_clone(self, source: Path, *options: str) -> None:
        lose_disks(self.clone)
        self.clone.run("restore", str(source), "n1", "--name", "n1", *options)
        start_restored(self.clone)

    def suffer_disaster(self) -> None:
        self.restore_clone(self.store)
        self.clone.run("topics", "set", "greeting", "staging")
        for file, directory in [("download.backup", []), ("directory.backup", ["n2"])]:
            self.commands_in_files[file] = self.fleet.send(f"just before {file}")
            self.production.run("backup", *directory, file)
        self.commands = self.fleet.send("just before the point")
        self.queues.just_before()
        self.point = self.mark(self.production)
        self.fleet.send("after the point")
        for feature in self.features:
            feature.after()
        self.await_upload(self.production)
        lose_disks(self.production)
        self.clients.close()
        # The clone now has the newest entry in the store.
        self.await_upload(self.clone)
        say("production has lost all disks")

    def restore(self, identity: str, options: str = "") -> None:
        command = manual_command("restore.md", "quorate restore backups")
        refusal = shell(self.production, command, USAGE)
        self.oracle.equal(f"the refusal names the option: {refusal}", True, "--cluster" in refusal)
        self.oracle.equal("the refusal has written", False, Path(self.production.directory, "n1").exists())
        printed = shell(self.production, f"{command} --cluster production {options}")
        self.oracle.equal(f"the chosen cluster: {printed}", True, f"chosen: cluster {identity}" in printed)
        start_restored(self.production)
        audit = self.production.run("audit", "--act", "backup", "--json")
        self.oracle.equal(f"the audit trail has the restore: {audit}", True, "restore" in audit and identity in audit)

    def check(self, third: int, when: str) -> None:
        """Only a third of the devices return, so the other queues must survive the next failure too."""
        self.oracle.equal("the greeting", "hello\n", self.production.run("topics", "get", "greeting"))
        for feature in self.features:
            feature.check()
        self.oracle.eventually("the wills", self.fleet.presence(), lambda: values(self.production, "presence"))
        self.fleet.check(self.production, self.fleet.third(third), self.commands)
        say(f"checked all features {when}")

    def recover(self, is_full: bool) -> None:
        production = self.production
        self.restore(self.first_id, f"--at {self.point}")
        self.check(0, "after the restore")
        leader = production.status()["leader"]
        production.kill(leader)
        wait("another leader", lambda: production.status()["leader"] in production.running)
        # Commands take longer while a node is down.
        if not is_full:
            production.start(leader)
        production.ready()
        self.check(1, "after the leader was killed")
        second_id = production.status()["cluster_id"]
        self.await_upload(production)
        lose_disks(production)
        self.restore(second_id)
        self.check(2, "after a restore of the restored cluster")
        self.oracle.equal("the number of different states", 1, len(production.hashes()))
        production.kill()

    def restore_elsewhere(self) -> None:
        self.restore_clone(self.store, "--cluster", self.first_id, "--at", str(self.point))
        self.locks.acquire(self.clone)
        for file, commands in self.commands_in_files.items():
            self.restore_clone(Path(self.production.directory, file))
            self.locks.acquire(self.clone)
            self.oracle.eventually("the wills", self.fleet.presence(), lambda: values(self.clone, "presence"))
            self.fleet.check(self.clone, self.fleet.devices, commands)
            say(f"checked the sessions of {file}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="a quorate binary")
    parser.add_argument(
        "--full", action="store_true", help="360 devices instead of 36, and the killed leader stays down"
    )
    parser.add_argument("--port", type=int, default=25_000, help="the first of 50 ports on loopback")
    options = parser.parse_args()
    with empty_directory(tempfile.mkdtemp(prefix="quorate-drill-")) as scratch, ExitStack() as clients:
        say(f"files in {scratch}")
        program = scratch / "quorate"
        program.symlink_to(options.program.resolve())
        drill = Drill(str(program), scratch, options.port, clients)
        with drill.production, drill.clone, drill.remote:
            drill.start(VARIANTS * (30 if options.full else 3))
            drill.rehearse()
            drill.suffer_disaster()
            drill.recover(options.full)
            drill.restore_elsewhere()
        drill.oracle.finish()


if __name__ == "__main__":
    main()
