"""What the users whom make_access.py has set up can and cannot do."""

import base64
import json
import urllib.error
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path

import wire

from testkit import mqtt_packets
from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.mqtt_client import Client
from testkit.reporting import Tally
from testkit.waiting import PATIENCE_S

PASSWORD = "a password"
UNSATISFIED, QUOTA_EXCEEDED, DENIED, BAD_CREDENTIALS = 306, 324, 401, 402
GRANTED_QOS_1 = 1


def refusal(call: Callable[[], object]) -> int | None:
    try:
        call()
    except wire.Refused as refused:
        return refused.code
    return None


def write(session: wire.Session, path: str, value: str = "new") -> int | None:
    topic = {"path": path, "specification": {"type": "string", "properties": {}}, "value": {"string": value}}
    return refusal(lambda: session.command({"set_topic": topic}))


class Users:
    def __init__(self, tally: Tally, cluster: Cluster, root: str, facts: Json) -> None:
        self.tally, self.cluster, self.root, self.facts = tally, cluster, root, facts

    def check(self) -> None:
        self.logins()
        self.shared_subjects()
        self.templates()
        self.quotas()
        self.tickets()
        self.device()
        self.shared_groups()
        self.backup_job()
        self.transaction()

    def equal(self, what: str, expected: Json, found: Json) -> None:
        self.tally.equal(f"{Path(self.cluster.directory).name}, {self.root}: {what}", expected, found)

    def session(self, hello: Json) -> wire.Session:
        return wire.Session(self.cluster.port("web"), hello, timeout=PATIENCE_S)

    def login(self, hello: Json) -> int | None:
        return refusal(lambda: self.session(hello).goodbye())

    def logins(self) -> None:
        for name, (token, code) in self.facts["tokens"].items():
            self.equal(f"the token '{name}'", code, self.login({"credentials": {"token": token}}))
        for name in self.facts["imported"]:
            self.equal(f"{name} with a wrong password", BAD_CREDENTIALS, self.login(wire.password(name, "wrong")))
            self.equal(f"{name} with the imported password", None, self.login(wire.password(name, "open sesame")))

    def shared_subjects(self) -> None:
        """Four sources share the template of `users`, so it is closed until the changelog's step has been taken."""
        ann = self.session({"credentials": {"token": self.facts["tokens"]["ann"][0]}})
        self.equal("ann writes a shared branch", DENIED, write(ann, f"{self.root}/users/ann/1"))
        ann.goodbye()
        role, branch = f"{self.root}-USER", f"{self.root}/users"
        self.cluster.apply(
            f'remove "{role}" permissions for template "{branch}/{{$Subject}}"\n'
            f'set "{role}" template "{branch}/{{$Principal}}" permissions [READ_TOPIC SELECT_TOPIC UPDATE_TOPIC MODIFY_TOPIC]'
        )

    def templates(self) -> None:
        root = self.root
        ann = self.session({"credentials": {"token": self.facts["tokens"]["ann"][0]}})
        info = ann.read("session_info")["session"]
        self.equal("the principal of a token", f"{root}-app:ann", info["principal"])
        self.equal("the roles of a token", [f"{root}-OPS", f"{root}-USER"], sorted(info["roles"]))
        self.equal(
            "the properties of a token", ["acme", None], [info["properties"].get(k) for k in ("Tenant", "Floor")]
        )
        for path, code in {
            f"users/{root}-app:ann/1": None,
            "users/bob/1": DENIED,
            f"inboxes/{root}-app:ann/1": None,
            "inboxes/ann/1": DENIED,
            "tenants/acme/plan": DENIED,
            "former/ann/1": DENIED,
        }.items():
            self.equal(f"ann writes {path}", code, write(ann, f"{root}/{path}"))
        for tenant, code in {"acme": None, "other": DENIED}.items():
            fetch = {"fetch": {"selector": f"{root}/tenants/{tenant}/plan"}}
            self.equal(f"ann reads the branch of {tenant}", code, refusal(partial(ann.read, fetch)))
        ann.goodbye()

    def quotas(self) -> None:
        admin, users = self.session(wire.password("admin", self.cluster.password())), f"{self.root}/users"
        self.equal("a third topic", QUOTA_EXCEEDED, write(admin, f"{users}/full/3"))
        admin.command({"remove_topics": {"selector": f"{users}/full/1"}})
        self.equal("a topic in place of a removed one", None, write(admin, f"{users}/full/3"))
        self.equal("too many bytes", QUOTA_EXCEEDED, write(admin, f"{users}/heavy/2", "x" * 1000))
        self.equal("few enough bytes", None, write(admin, f"{users}/heavy/2"))
        self.equal("a removed quota", [None] * 2, [write(admin, f"{self.root}/inboxes/bob/{at}") for at in range(2)])
        admin.goodbye()

    def ticket(self, user: str, role: str) -> str | int:
        """The ticket, or the HTTP status that refuses it."""
        login = base64.b64encode(f"{self.root}-shop:{PASSWORD}".encode()).decode()
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.cluster.port('web')}/v1/tickets",
            json.dumps({"user": user, "roles": [role]}).encode(),
            {"Authorization": f"Basic {login}", "Content-Type": "application/json"},
        )
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_S) as answer:
                return json.load(answer)["ticket"]
        except urllib.error.HTTPError as error:
            return error.code

    def tickets(self) -> None:
        role = f"{self.root}-USER"
        self.equal("a ticket with another role", 403, self.ticket("ann", "ADMINISTRATOR"))
        self.equal("a ticket for a blocked user", 403, self.ticket("blocked", role))
        visitor = self.session({"credentials": {"ticket": self.ticket("ann", role)}})
        self.equal("a visitor's branch", None, write(visitor, f"{self.root}/users/{self.root}-shop:ann/1"))
        visitor.goodbye()

    def device(self) -> None:
        fleet, path = f"{self.root}-fleet", f"{self.root}/users/{self.root}-fleet:pump/state"
        profile = self.cluster.write_profile(
            "user.toml", f'certificate = "{fleet}/pump.pem"\nkey = "{fleet}/pump.key"\n'
        )
        self.cluster.run("topics", "set", path, "on", "--add", "string", profile=profile)
        self.equal("a device's branch", "on\n", self.cluster.run("topics", "get", path, profile=profile))

    def shared_groups(self) -> None:
        for principal, group, expected in [
            ("worker", "reserved", GRANTED_QOS_1),
            ("shop", "reserved", mqtt_packets.NOT_AUTHORIZED),
            ("shop", "released", GRANTED_QOS_1),
        ]:
            client = Client(self.cluster.port("mqtt"))
            client.log_in(user=f"{self.root}-{principal}", password=PASSWORD)
            client.send(mqtt_packets.subscribe((f"$share/{self.root}-{group}/jobs/+", 1)))
            found = client.expect(mqtt_packets.SUBACK).reason
            client.leave()
            self.equal(f"{principal} joins the {group} group", expected, found)

    def backup_job(self) -> None:
        Path(self.cluster.directory, "user.password").write_text(PASSWORD)
        for principal, is_allowed in {"backup": True, "shop": False}.items():
            profile = self.cluster.write_profile(
                "user.toml", f'principal = "{self.root}-{principal}"\npassword_file = "user.password"\n'
            )
            file = Path(self.cluster.directory, f"{self.root}-{principal}.backup")
            self.cluster.run("backup", str(file), profile=profile, code=None)
            self.equal(f"{principal} downloads a backup", is_allowed, file.exists())

    def transaction(self) -> None:
        """The version that a stored transaction has given to a topic is good for exactly one further transaction."""
        version = self.facts["points"][1]["options"][1]
        steps = json.dumps({"steps": [{"set": f"{self.root}/shop/stock", "value": 10, "ifVersion": version}]})
        results = [self.cluster.json("topics", "transact", "-", stdin=steps, code=None)[0] for _ in range(2)]
        self.equal("a transaction, sent twice", [None, UNSATISFIED], [result.get("code") for result in results])
