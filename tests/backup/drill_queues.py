"""The work queues of the drill, with jobs in every state."""

from __future__ import annotations

import json
import urllib.request
from base64 import b64encode

from drill_devices import LOGIN
from drill_features import Feature, lines

from testkit.exact_json import Json
from testkit.waiting import PATIENCE_S

# Each check works off one queue, so the jobs of the others must survive the next failure too.
NAMES = ("first", "second", "third")
OPTIONS = "--workers TOPIC_CONTROL --ordered --lease 1h --attempts 3 --max-jobs 50"
RESTORED = {"waiting": 4, "leased": 1, "retrying": 1, "delayed": 1, "dead": 1, "accepted": 9, "done": 1, "dropped": 0}
# A job that is due tomorrow and one that is retried tomorrow must not become due through a restore.
WORKED_OFF = RESTORED | {"waiting": 0, "leased": 0, "dead": 0, "done": 7}


class Queues(Feature):
    def before(self) -> None:
        self.remaining = list(NAMES)
        self.leased: dict[str, Json] = {}
        self.dead: dict[str, Json] = {}
        for name in NAMES:
            self.run("queues", "put", name, "--select", f"?jobs/{name}//", *OPTIONS.split())
        self.publish(*({"path": state, "value": state} for state in ("done", "dead", "retrying", "leased")))
        self.publish({"path": "delayed", "value": "tomorrow", "headers": {"quorate-delay": "1d"}})
        for name in NAMES:
            done, self.dead[name], retrying, self.leased[name] = self.post(name, "take", max=10)["jobs"]
            self.post(
                name,
                "settle",
                done=[done["receipt"]],
                reject=[{"receipt": self.dead[name]["receipt"], "error": "no such customer"}],
                retry=[{"receipt": retrying["receipt"], "delay": "1d"}],
            )
        self.publish({"path": "leased", "value": "behind"}, {"path": "waiting", "value": "one"})
        self.publish({"path": "waiting", "value": "two"})
        self.run("queues", "pause", NAMES[-1])
        self.definitions = self.listed("options", "paused")

    def just_before(self) -> None:
        """Adds jobs that become due while the cluster is lost."""
        self.publish({"path": "soon", "value": "soon", "headers": {"quorate-delay": "2s"}})

    def after(self) -> None:
        self.publish({"path": "lost", "value": "lost"})
        first = NAMES[0]
        self.lost_receipts = [job["receipt"] for job in self.post(first, "take", max=10)["jobs"]]
        assert self.lost_receipts
        self.post(first, "settle", done=[self.leased[first]["receipt"]])
        self.run("queues", "drop", first, "--all")
        self.run("queues", "remove", NAMES[1], "--with-jobs")

    def check(self) -> None:
        self.oracle.equal("the definitions of the queues", self.definitions, self.listed("options", "paused"))
        self.check_figures()
        self.work_off(self.remaining.pop(0))
        self.check_figures()

    def check_figures(self) -> None:
        expected = {name: RESTORED if name in self.remaining else WORKED_OFF for name in NAMES}
        self.oracle.eventually("the figures of the queues", expected, lambda: self.listed(*RESTORED))

    def work_off(self, name: str) -> None:
        if self.definitions[name]["paused"]:
            self.oracle.equal("the jobs of a paused queue", [], self.post(name, "take")["jobs"])
            self.run("queues", "resume", name)
        dead = [(job["id"], job["value"], job["error"]) for job in self.cluster.json("queues", "dead", name)]
        self.oracle.equal(f"the dead jobs of {name}", [(self.dead[name]["id"], "dead", "no such customer")], dead)
        receipts = self.take(name, ["one", "soon"])
        if name == NAMES[0]:
            stale = self.post(name, "settle", done=self.lost_receipts)["stale"]
            self.oracle.equal("stale receipts from after the point", len(self.lost_receipts), stale)
        receipts = self.take(name, ["behind", "two"], *receipts, self.leased[name]["receipt"])
        self.run("queues", "retry", name, "--all")
        self.take(name, [], *self.take(name, ["dead"], *receipts))

    def take(self, name: str, expected: list[str], *done: str) -> list[str]:
        """Finishes some jobs, and returns the receipts of all jobs that are ready then."""
        answer = self.post(name, "take", max=10, done=done)
        found = sorted(job["value"] for job in answer["jobs"])
        self.oracle.equal(f"the ready jobs and stale receipts of {name}", (expected, 0), (found, answer["stale"]))
        return [job["receipt"] for job in answer["jobs"]]

    def publish(self, *jobs: Json) -> None:
        steps = [job | {"publish": f"jobs/{name}/{job['path']}"} for name in NAMES for job in jobs]
        for step in steps:
            del step["path"]
        self.run("topics", "transact", "-", stdin=lines({"steps": steps}))

    def listed(self, *fields: str) -> dict[str, Json]:
        return {it["name"]: {field: it[field] for field in fields} for it in self.cluster.json("queues", "list")}

    def post(self, name: str, verb: str, **body: Json) -> Json:
        url = f"http://{self.cluster.address('web', next(iter(self.cluster.running)))}/v1/queues/{name}/{verb}"
        headers = {"Authorization": f"Basic {b64encode(':'.join(LOGIN).encode()).decode()}"}
        request = urllib.request.Request(url, json.dumps(body).encode(), headers | {"Content-Type": "application/json"})
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as answer:
            return json.load(answer)
