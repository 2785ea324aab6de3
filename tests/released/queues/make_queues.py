"""See make.sh. The queues and keys of `a` are read from a snapshot later, and those of `b` from the log."""

import gzip
import json
import sys
import time
from pathlib import Path

import hook_receiver
import store
from kit import pack
from recorded import RecordedCluster
from web_api import WebApi

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import empty_directory, say
from testkit.waiting import wait

HERE = Path(__file__).resolve().parent
SMALL = '[log]\nsegment_bytes = "4MiB"\n'
PASSWORD = "a password"
STATES = ("waiting", "leased", "retrying", "delayed", "dead", "done", "dropped")
THIRTY_DAYS = 30 * 86_400


class Queues:
    """The queues of one root. Leases and backoffs count only the time with a quorum, so they last as long as the record."""

    def __init__(self, cluster: Cluster, root: str) -> None:
        self.cluster, self.root = cluster, root
        rules = f"""
add principal "{root}-worker" "{PASSWORD}" ["{root}-WORKER"]
set "{root}-WORKER" path "{root}/result" permissions [READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
"""
        cluster.run("security", "apply", "-", stdin=rules)
        self.admin = WebApi(cluster.port("web"), "admin", cluster.password())
        self.worker = WebApi(cluster.port("web"), f"{root}-worker", PASSWORD)

    def put(self, name: str, *options: str) -> None:
        common = ["--select", f"?{self.root}/{name}//", "--workers", f"{self.root}-WORKER", "--lease", "30d"]
        self.cluster.run("queues", "put", f"{self.root}-{name}", *common, *options)

    def publish(self, path: str, value: Json, headers: dict[str, str] | None = None) -> None:
        self.admin.post(f"topics/{self.root}/{path}", value, headers)

    def take(self, name: str) -> Json:
        [job] = self.worker.post(f"queues/{self.root}-{name}/take", {"wait": "20s"})["jobs"]
        return job

    def settle(self, name: str, result: str, job: Json, **options: str) -> None:
        report = {result: [{"receipt": job["receipt"], **options}]}
        assert self.worker.post(f"queues/{self.root}-{name}/settle", report) == {"stale": 0}

    def counts(self, name: str) -> dict[str, int]:
        [queue] = (it for it in self.cluster.json("queues", "list") if it["name"] == f"{self.root}-{name}")
        return {state: queue[state] for state in STATES if queue[state]}

    def expect(self, name: str, **counts: int) -> None:
        wait(f"the queue {name} has {counts}", lambda: self.counts(name) == counts)

    def all_states(self) -> Json:
        self.put("jobs", "--attempts", "2")
        taken = {}
        for name in ("done", "transacted", "leased", "retrying", "rejected", "dropped", "exhausted"):
            self.publish(f"jobs/{name}", {"job": name})
            taken[name] = self.take("jobs")
        self.settle("jobs", "done", taken["done"])
        steps = [{"done": taken["transacted"]["receipt"]}, {"set": f"{self.root}/result", "value": 1}]
        self.worker.post("transactions", {"steps": steps})
        self.settle("jobs", "extend", taken["leased"])
        self.settle("jobs", "retry", taken["retrying"], delay="30d", error="busy")
        self.settle("jobs", "reject", taken["rejected"], error="not a valid order")
        self.settle("jobs", "reject", taken["dropped"])
        self.cluster.run("queues", "drop", f"{self.root}-jobs", taken["dropped"]["position"])
        self.settle("jobs", "retry", taken["exhausted"], delay="1ms", error="first failure")
        self.settle("jobs", "retry", self.take("jobs"), error="second failure")
        self.cluster.run(
            "topics", "set", f"{self.root}/jobs/released", "AP8=", "--add", "binary", "--header", "unit=bytes"
        )
        released = self.take("jobs")
        self.settle("jobs", "release", released)
        self.expect("jobs", waiting=1, leased=1, retrying=1, dead=2, done=2)
        self.publish("jobs/ready", {"job": "ready"})
        self.expect("jobs", waiting=2, leased=1, retrying=1, dead=2, done=2)
        del released["receipt"]
        ready = {"path": f"{self.root}/jobs/ready", "value": {"job": "ready"}, "principal": "admin", "attempt": 1}
        return {"ready": [released, ready], "leased": taken["leased"]["receipt"], "stale": taken["done"]["receipt"]}

    def delayed(self) -> int:
        """Delays follow the wall clock, so this job becomes due while the record is stored."""
        self.put("later")
        due_ms = int(time.time() + THIRTY_DAYS - 60) * 1000
        self.publish("later/reminder", "due", {"quorate-at": str(due_ms)})
        self.expect("later", delayed=1)
        return due_ms

    def ordered(self) -> str:
        """Returns the receipt of the leased job that blocks two others."""
        self.put("ordered", "--ordered")
        for value in (1, 2, 3):
            self.publish("ordered/account", value)
        receipt = self.take("ordered")["receipt"]
        self.expect("ordered", waiting=2, leased=1)
        return receipt

    def other_options(self) -> None:
        self.put("latest", "--latest", "--removals")
        for path, text in [("kept", "1"), ("kept", "2"), ("removed", "1")]:
            self.cluster.run("topics", "set", f"{self.root}/latest/{path}", text, "--add", "int64")
        self.cluster.run("topics", "remove", f"{self.root}/latest/removed")
        self.put("lossy", "--max-jobs", "2", "--when-full", "drop-oldest")
        for value in (1, 2, 3):
            self.publish("lossy/reading", value)
        self.expect("lossy", waiting=2, dropped=1)
        self.put("full", "--max-jobs", "1")
        self.publish("full/order", 1)
        assert self.admin.send("POST", f"topics/{self.root}/full/order", 2).body["code"] == 733
        self.put("removed")
        self.publish("removed/order", 1)
        self.cluster.run("queues", "remove", f"{self.root}-removed", "--with-jobs")

    def webhook(self) -> Json:
        """The value of each job is the status that answers it. Returns the request whose status has paused the queue."""
        hook_receiver.write_files(self.cluster, [f"{self.root}-hook"])
        self.put("hook", "--webhook", "--when-full", "refuse", "--ordered", "--attempts", "1")
        with hook_receiver.receiving(self.cluster, int) as received:
            for status in (204, 400, 410, 200):
                self.publish("hook/event", status)
            wait("three requests of the webhook", lambda: len(received) == 3)
            self.expect("hook", waiting=2, dead=1, done=1)
        return received[2]

    def keys(self) -> list[Json]:
        """Writes with idempotency keys, and their first answers."""
        series = f"{self.root}/keyed/series"
        self.cluster.run(
            "topics",
            "add",
            series,
            "json",
            "--property",
            "TIME_SERIES=true",
            "--property",
            "TIME_SERIES_RETAINED_RANGE=limit 10",
        )
        self.put("keyed")
        # A repetition needs the same body, and the record sorts the keys of its objects.
        order = {"ifMissing": True, "set": f"{self.root}/keyed/order", "value": 1}
        writes: list[Json] = [
            {"method": "PUT", "path": f"topics/{series}", "body": 43},
            {"method": "POST", "path": f"topics/{self.root}/keyed/message", "body": "welcome"},
            {"method": "POST", "path": "transactions", "body": {"steps": [order]}},
        ]
        for number, write in enumerate(writes):
            write["headers"] = {"Idempotency-Key": f"{self.root}-{number}"}
            response = self.admin.send(**write)
            assert response.status < 300, response
            writes[number] = {"request": write, "status": response.status, "answer": response.body}
        self.expect("keyed", waiting=3)
        return writes

    def fill(self) -> Json:
        self.other_options()
        return {
            "jobs": self.all_states(),
            "due_ms": self.delayed(),
            "ordered": self.ordered(),
            "webhook": self.webhook(),
            "keys": self.keys(),
        }


def main(program: str, scratch: str, port: str, version: str) -> None:
    with empty_directory(scratch) as directory:
        cluster = RecordedCluster(str(Path(program).resolve()), str(directory / "node"), int(port), 1)
        cluster.generate(SMALL + store.SETTINGS)
        try:
            cluster.start()
            cluster.ready()
            store.await_upload(cluster)
            roots = {"a": Queues(cluster, "a").fill()}
            cluster.run("cluster", "snapshot")
            roots["b"] = Queues(cluster, "b").fill()
            queues = {queue["name"]: queue for queue in cluster.json("queues", "list")}
            dead = {name: cluster.json("queues", "dead", name) for name, queue in queues.items() if queue["dead"]}
            cluster.run("backup", str(directory / "downloaded"))
            store.await_upload(cluster)
            assert cluster.stop() == {"n1": 0}
        finally:
            cluster.kill()
        store.freeze(cluster)
        (directory / "backup.gz").write_bytes(gzip.compress((directory / "downloaded").read_bytes()))
        for queue in queues.values():
            # This age grows with the wall clock.
            del queue["oldest_ms"]
        expected = {
            "password": PASSWORD,
            "roots": roots,
            "queues": queues,
            "dead": dead,
            "store": store.replayed(cluster),
        }
        (HERE / "expected" / f"{version}.json").write_text(json.dumps(expected, indent=1, sort_keys=True) + "\n")
        pack(str(HERE / f"{version}.tar.gz"), str(directory), ["node", "backup.gz"])
        say("queues, webhooks and keys")


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: make.sh Q SCRATCH PORT VERSION")
    main(*sys.argv[1:])
