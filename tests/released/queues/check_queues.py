"""See check.sh."""

import json
import sys
import time
from pathlib import Path

import hook_receiver
import store
from kit import records, without_additions
from recorded import restore, running, unpack
from web_api import WebApi

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import Tally, empty_directory, say
from testkit.waiting import wait

HERE = Path(__file__).resolve().parent
KEY_REUSED, QUEUE_FULL = 326, 733


class Backend:
    """The publisher and the worker of one root of the record."""

    def __init__(self, tally: Tally, cluster: Cluster, root: str, expected: Json) -> None:
        self.tally, self.cluster, self.root, self.expected = tally, cluster, root, expected
        self.facts = expected["roots"][root]
        self.admin = WebApi(cluster.port("web"), "admin", cluster.password())
        self.worker = WebApi(cluster.port("web"), f"{root}-worker", expected["password"])

    def check(self) -> None:
        self.keys()
        self.listings()
        self.all_states()
        self.delayed()
        self.ordered()
        self.other_options()
        self.webhook()

    def equal(self, what: str, expected: Json, found: Json) -> None:
        where = f"{Path(self.cluster.directory).name}, {self.root}"
        self.tally.equal(f"{where}: {what}", expected, without_additions(expected, found))

    def listed(self) -> dict[str, Json]:
        return {queue["name"]: queue for queue in self.cluster.json("queues", "list")}

    def take(self, name: str, **fields: Json) -> list[Json]:
        return self.worker.post(f"queues/{self.root}-{name}/take", {"max": 100, **fields})["jobs"]

    def keys(self) -> None:
        """The listings that follow show that these repetitions have made no jobs."""
        for write in self.facts["keys"]:
            request = write["request"]
            again = self.admin.send(**request)
            found = [again.status, again.body, again.headers["Idempotent-Replayed"]]
            self.equal(f"a repetition of {request['path']}", [write["status"], write["answer"], "true"], found)
            other = self.admin.send("POST", f"topics/{self.root}/keyed/other", 0, request["headers"])
            self.equal(f"another write with the key of {request['path']}", {"code": KEY_REUSED}, other.body)

    def listings(self) -> None:
        listed = self.listed()
        for name, then in self.expected["queues"].items():
            if name.startswith(f"{self.root}-") and name != f"{self.root}-later":
                self.equal(f"the queue {name}", then, listed.get(name))
        for name, then in self.expected["dead"].items():
            if name.startswith(f"{self.root}-"):
                self.equal(f"the dead jobs of {name}", then, self.cluster.json("queues", "dead", name))

    def all_states(self) -> None:
        jobs, queue = self.facts["jobs"], f"{self.root}-jobs"
        self.equal("the jobs that were ready", jobs["ready"], self.take("jobs"))
        for name, stale in [("stale", 1), ("leased", 0)]:
            settled = self.worker.post(f"queues/{queue}/settle", {"done": [jobs[name]]})
            self.equal(f"the receipt of a job that was {name}", {"stale": stale}, settled)
        self.cluster.run("queues", "retry", queue, "--all")
        dead = [{key: job[key] for key in ("id", "path", "value")} for job in self.expected["dead"][queue]]
        self.equal("the dead jobs after a retry", dead, self.take("jobs"))

    def delayed(self) -> None:
        is_due = time.time() * 1000 >= self.facts["due_ms"]
        jobs = self.take("later", wait="20s") if is_due else self.take("later")
        self.equal("the delayed job", [{"value": "due"}] if is_due else [], jobs)
        self.equal(
            "its queue", {"delayed": int(not is_due), "leased": int(is_due)}, self.listed()[f"{self.root}-later"]
        )

    def ordered(self) -> None:
        self.equal("jobs behind a leased job of their path", [], self.take("ordered"))
        self.equal("the next job of that path", [{"value": 2}], self.take("ordered", done=[self.facts["ordered"]]))

    def other_options(self) -> None:
        latest = [{"value": 2, "removed": False}, {"path": f"{self.root}/latest/removed", "removed": True}]
        self.equal("the latest job of each path", latest, self.take("latest"))
        self.equal("the jobs that were not dropped", [{"value": 2}, {"value": 3}], self.take("lossy"))
        refused = self.admin.send("POST", f"topics/{self.root}/full/order", 2)
        self.equal("a value for a full queue", {"code": QUEUE_FULL}, refused.body)

    def webhook(self) -> None:
        queue = f"{self.root}-hook"
        with hook_receiver.receiving(self.cluster, lambda _: 204) as received:
            self.cluster.run("queues", "resume", queue)
            wait("the webhook has sent its jobs", lambda: self.listed()[queue]["done"] == 3)
        then = self.facts["webhook"]
        first = {**then, "data": {key: value for key, value in then["data"].items() if key != "error"}}
        self.equal("the requests of the webhook", [first, {"data": {"value": 200}}], received)


def check(tally: Tally, origin: Cluster, expected: Json) -> None:
    tally.equal("the replayed store", expected["store"], without_additions(expected["store"], store.replayed(origin)))
    restored = [
        restore(origin, name, source)[0] for name, source in [("from-file", "../backup.gz"), ("from-store", "store")]
    ]
    for cluster in [origin, *restored]:
        hook_receiver.write_files(cluster, [f"{root}-hook" for root in expected["roots"]])
        with running(cluster):
            for root in expected["roots"]:
                Backend(tally, cluster, root, expected).check()


def main(program: str, scratch: str, port: str) -> None:
    tally = Tally()
    with empty_directory(scratch) as directory:
        for path in records(HERE / "expected", "*.json"):
            origin = unpack(HERE / f"{path.stem}.tar.gz", "node", program, directory / path.stem, int(port))
            check(tally, origin, json.loads(path.read_text()))
            say(f"queues and keys of {path.stem}")
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
