"""The features of the drill. Each one keeps its own record of what a restored cluster must have."""

from __future__ import annotations

import json
import shutil
import subprocess
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from drill_devices import connect, disconnect
from drill_manual import manual_command, shell

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import Tally
from testkit.waiting import PATIENCE_S, wait


def values(cluster: Cluster, branch: str) -> dict[str, Json]:
    return {it["topic"]: it.get("value") for it in cluster.json("topics", "list", f"?{branch}//", "--values")}


def lines(*updates: Json) -> str:
    return "".join(json.dumps(update) + "\n" for update in updates)


class Oracle(Tally):
    def eventually(self, what: str, expected: Json, read: Callable[[], Json]) -> None:
        with suppress(TimeoutError):
            wait(what, lambda: read() == expected)
        self.equal(what, expected, read())


class Feature(ABC):
    def __init__(self, cluster: Cluster, oracle: Oracle, cleanup: ExitStack) -> None:
        self.cluster, self.oracle, self.cleanup = cluster, oracle, cleanup
        self.run = cluster.run

    def spawn(self, group: str, *arguments: str) -> subprocess.Popen[str]:
        """Starts a client that runs until its input ends, or until the disks are lost."""
        command = [self.cluster.program, group, f"--profile={self.cluster.profile}", *arguments]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    @abstractmethod
    def before(self) -> None:
        """Acts before the restored point."""

    @abstractmethod
    def after(self) -> None:
        """Acts between the restored point and the loss of the disks."""

    @abstractmethod
    def check(self) -> None:
        """Checks the restored cluster. It can be repeated."""


class Credentials(Feature):
    def before(self) -> None:
        self.logins: dict[str, Path] = {}
        for name in ("kept", "removed", "revoked", "rotated"):
            self.add_password(f"password of {name}", name, "--create", "--role", "TOPIC_CONTROL")
        for name in ("kept", "removed", "revoked"):
            self.add_token(f"token of {name}", name)
        self.oracle.equal("the logins at first", set(self.logins), self.accepted())

    def add_login(self, label: str, secret: str, settings: str) -> None:
        self.cluster.write_secret(label, secret)
        self.logins[label] = self.cluster.write_profile(f"{label}.toml", settings)

    def add_password(self, label: str, name: str, *options: str) -> None:
        self.add_login(label, label, f'principal = "{name}"\npassword_file = "{label}"')
        self.run("admin", "password", "--principal", name, "--file", label, *options)

    def add_token(self, label: str, name: str) -> None:
        self.add_login(label, self.cluster.json("security", "add-token", name)[0]["token"], f'token_file = "{label}"')

    def accepted(self) -> set[str]:
        return {
            label
            for label, profile in self.logins.items()
            if self.run("topics", "get", "greeting", profile=profile, code=None)
        }

    def after(self) -> None:
        self.run("security", "revoke", "removed", "--remove")
        self.run("security", "revoke", "revoked")
        self.add_password("new password of rotated", "rotated")
        self.add_token("later token of kept", "kept")

    def check(self) -> None:
        expected = {"password of kept", "token of kept", "password of revoked", "new password of rotated"}
        self.oracle.equal("the accepted logins", expected, self.accepted())


class Locks(Feature):
    highest = 0

    def before(self) -> None:
        self.holder = self.spawn("locks", "run", "job", "--", "sh", "-c", "echo $QUORATE_LOCK_TOKEN; exec cat")
        self.highest = int(self.holder.stdout.readline())

    def acquire(self, cluster: Cluster) -> None:
        token = int(cluster.run("locks", "run", "job", "--", "printenv", "QUORATE_LOCK_TOKEN"))
        self.oracle.equal(f"the token {token} is above {self.highest}", True, self.highest < token < 1 << 64)
        self.highest = max(self.highest, token)

    def after(self) -> None:
        self.holder.communicate(timeout=PATIENCE_S)
        self.acquire(self.cluster)

    def check(self) -> None:
        self.oracle.equal("the held locks", [], self.cluster.json("locks", "list"))
        self.acquire(self.cluster)


class Transactions(Feature):
    """Each order reduces the stock, and a view shows both."""

    def before(self) -> None:
        self.orders = 0
        self.run("topics", "set", "sales/stock", "100", "--add", "int64")
        self.run("views", "put", "report", "map ?sales// to report/<path(1)>")
        self.version = self.current_version()
        for _ in range(3):
            self.sell()

    def current_version(self) -> str:
        return self.cluster.json("topics", "get", "sales/stock")[0]["version"]

    def order(self, version: str) -> bool:
        steps = [
            {"set": f"sales/orders/{self.orders}", "value": {"number": self.orders}, "ifMissing": True},
            {"set": "sales/stock", "value": 99 - self.orders, "ifVersion": version},
        ]
        return "applied" in self.run("topics", "transact", "-", stdin=lines({"steps": steps}), code=None)

    def sell(self) -> None:
        self.oracle.equal("an order with the known version", True, self.order(self.version))
        self.orders, self.version = self.orders + 1, self.current_version()

    def after(self) -> None:
        self.oracle.equal("the order that will be lost", True, self.order(self.version))
        self.lost_version = self.current_version()
        self.run("views", "remove", "report")

    def check(self) -> None:
        self.sell()
        self.oracle.equal("an order with a lost version", False, self.order(self.lost_version))
        for branch in ("sales", "report"):
            expected: Json = {f"{branch}/orders/{number}": {"number": number} for number in range(self.orders)}
            expected[f"{branch}/stock"] = 100 - self.orders
            self.oracle.eventually(branch, expected, lambda: values(self.cluster, branch))


class Policies(Feature):
    def before(self) -> None:
        policies = {"session": "when this session closes", "week": "when no updates for 7d"}
        owner = self.spawn("topics", "load", "-", "--typed")
        for name, policy in policies.items():
            update = {"topic": f"policies/{name}", "type": "int64", "properties": {"REMOVAL": policy}, "value": 1}
            print(json.dumps(update), file=owner.stdin, flush=True)
        wait("the topics with policies", lambda: len(values(self.cluster, "policies")) == 2)

    def after(self) -> None:
        self.run("topics", "remove", "policies/week")
        self.oracle.equal("the session's topic", {"policies/session": 1}, values(self.cluster, "policies"))

    def check(self) -> None:
        self.run("topics", "add", "policies/new", "int64", "--property", "REMOVAL=when this session closes")
        self.oracle.eventually(
            "the topics with policies", {"policies/week": 1}, lambda: values(self.cluster, "policies")
        )


class RemoteLink(Feature):
    def __init__(self, cluster: Cluster, oracle: Oracle, cleanup: ExitStack, remote: Cluster) -> None:
        super().__init__(cluster, oracle, cleanup)
        self.remote, self.count = remote, 0

    def before(self) -> None:
        for name in self.cluster.names:
            folder = Path(self.cluster.directory, name, "remotes")
            folder.mkdir(exist_ok=True)
            shutil.copy(Path(self.remote.directory, "ca.pem"), folder / "paris.pem")
            self.cluster.write_secret(f"{name}/remotes/paris.password", self.remote.password())
        address = self.remote.address("client")
        self.run("remotes", "put", "paris", "--address", address, "--select", "?prices//", "--principal", "admin")
        self.check()

    def after(self) -> None:
        """The restored link has to copy this change again."""
        self.check()

    def check(self) -> None:
        self.remote.run("topics", "set", f"prices/{self.count}", str(self.count), "--add", "int64")
        self.count += 1
        expected = {f"remote/paris/prices/{number}": number for number in range(self.count)}
        self.oracle.eventually("the copies", expected, lambda: values(self.cluster, "remote"))


class UndoneRemoval(Feature):
    """A branch with a time series and awkward values is removed, and comes back while its publisher continues."""

    EVENTS = 2_500
    PAGE = 1_000
    READING = {"topic": "shop/meter", "type": "int64"}
    DOCUMENT = '{\n  "lines": [1.50,\r\n\t2]\n}'
    CONTROLS = "\x01\x02\x1f" * 300_000

    def before(self) -> None:
        self.count = self.EVENTS
        self.add_series()
        self.run(
            "topics", "load", "-", "--typed", stdin=lines(*(self.READING | {"value": n} for n in range(self.count)))
        )
        self.run("topics", "set", "shop/document", self.DOCUMENT, "--add", "json")
        self.run(
            "topics",
            "load",
            "-",
            "--typed",
            stdin=lines({"topic": "shop/controls", "type": "string", "value": self.CONTROLS}),
        )
        self.times = [event["time"] for event in self.events()]
        self.oracle.equal("the events before the removal", self.EVENTS, len(self.times))
        self.check_values()
        self.run("topics", "remove", "?shop//")
        self.add_series()
        stopped, publisher = threading.Event(), self.spawn("topics", "load", "-", "--typed", "--json")
        thread = threading.Thread(target=self.publish, args=[publisher, stopped], daemon=True)
        thread.start()
        try:
            wait("the publisher has continued", self.events)
            self.undo()
        finally:
            stopped.set()
            thread.join(PATIENCE_S)
        summary = json.loads(publisher.communicate(timeout=PATIENCE_S)[0])
        self.oracle.equal("the publisher's events", self.count - self.EVENTS, summary["acknowledged"])
        self.check()

    def add_series(self) -> None:
        properties = ["--property=TIME_SERIES=true", "--property=TIME_SERIES_RETAINED_RANGE=limit 10000"]
        self.run("topics", "add", "shop/meter", "int64", *properties)

    def publish(self, publisher: subprocess.Popen[str], stopped: threading.Event) -> None:
        """The MQTT messages are not retained, and must not count as removals."""
        device = connect(self.cluster.port("mqtt", "n2"), "door")
        while not stopped.wait(0.02):
            device.publish("shop/door", "open")
            print(json.dumps(self.READING | {"value": self.count}), file=publisher.stdin, flush=True)
            self.count += 1
        disconnect(device)

    def undo(self) -> None:
        def follow(start: str) -> str:
            return shell(self.cluster, manual_command("restore-topics.md", start))

        wait("the removal is in the store", lambda: "remove ?shop//" in follow("quorate backups removals"))
        follow("quorate state backups")
        count = self.count
        follow("quorate topics load shop.ndjson --keep-existing")
        self.oracle.equal("the publisher wrote during the load", True, self.count > count)

    def events(self) -> list[Json]:
        events: list[Json] = []
        while True:
            span = [f"--from={len(events)}", f"--to={len(events) + self.PAGE - 1}", f"--limit={self.PAGE}"]
            page = self.cluster.json("topics", "series", "shop/meter", *span)
            events += page
            if len(page) < self.PAGE:
                return events

    def after(self) -> None:
        self.run("topics", "remove", "?shop//")

    def check_values(self) -> None:
        """MQTT delivers the stored bytes."""
        for topic, expected in [("shop/document", self.DOCUMENT), ("shop/controls", self.CONTROLS)]:
            reader = connect(self.cluster.port("mqtt", next(iter(self.cluster.running))), "reader")
            reader.subscribe(topic, 0)
            found = reader.message().payload.decode()
            self.oracle.equal(f"{topic} is exact: {found[:40]!r}", True, found == expected)
            disconnect(reader)

    def check(self) -> None:
        self.check_values()
        self.run("topics", "append", "shop/meter", str(self.count))
        self.count += 1
        events = self.events()
        self.oracle.equal("the number of events", self.count, len(events))
        self.oracle.equal("misplaced events", [], [it for at, it in enumerate(events) if it["value"] != at][:3])
        self.oracle.equal("changed times", [], [it for at, it in zip(self.times, events) if it["time"] != at][:3])
