"""The cluster of one seed: its topics, its administrator, and the credentials that have been issued."""

import json
import secrets
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from access.fronts import Denied, Front, Http, Secret, WebSocket, persist
from access.handler import Handler
from access.jury import Jury
from access.model import BACKEND, EXPOSE, MODIFY, READ, SELECT, UPDATE, Credential, Fault, Model, ancestors
from testkit.cluster import Cluster
from testkit.issuer import Issuer
from testkit.waiting import wait

# Every identity has this role, with which it reads the fence. That is the last topic that a round sets.
GUEST, FENCE = "GUEST", "fence"
LEAVES = """
    open open/deep open/deep/er plant plant/keys plant/sites/red plant/sites/blue
    users users/ann users/bob users/hal users/corp:ann users/corp:bob users/partner:ann users/shop:ann
    homes/ann homes/bob tenants/red tenants/blue rooms/red rooms/blue/talk rooms/blue
""".split()
TOPICS = [*(f"{leaf}/t" for leaf in LEAVES), FENCE]
VIEWS, MAPPED = ["copies/one", "copies/two"], ["desk", "me"]
BRANCHES = sorted({branch for leaf in [*LEAVES, *VIEWS, *MAPPED] for branch in ancestors(leaf)})
EVERYTHING = frozenset({SELECT, READ, UPDATE, MODIFY, EXPOSE})


@dataclass(frozen=True)
class Statement:
    text: str
    effect: Callable[[Model], object] = lambda model: None


def names(listed: Iterable[str]) -> str:
    return "[" + " ".join(json.dumps(name) for name in sorted(listed)) + "]"


def permissions(listed: Iterable[str]) -> str:
    return f"permissions [{' '.join(sorted(listed))}]"


def new_password() -> str:
    """Its length exempts it from the limit on guesses, which withdrawn passwords would reach."""
    return secrets.token_hex(32)


def origin(value: str) -> str:
    return value.split()[0]


class Scene:
    def __init__(self, cluster: Cluster, log: Callable[[str], None]) -> None:
        self.cluster, self.log = cluster, log
        self.jury = Jury(TOPICS)
        self.model = self.jury.model
        self.round = 0
        self.credentials = [Credential("anonymous")]
        self.issuers: dict[str, Issuer] = {}
        self.backend_password = new_password()
        self.revoked_at = 0.0
        # The values of denied writes, which nobody may ever see.
        self.denied_values: set[str] = set()
        self.is_after_failover = False
        # The sessions of a removed key end within a second. All other changes take effect at their place in the log.
        self.ends_sessions_late = False
        self.admin_secret = Secret(cluster.password(), "admin")
        self.admin = WebSocket(cluster, 0)
        persist(lambda: self.admin.log_in(self.admin_secret, {}))
        # The administrator observes everything, so no generated rule may shut it out.
        rules = [f'set "ADMINISTRATOR" path "{branch}" {permissions(EVERYTHING)}' for branch in BRANCHES]
        rules += [f'set "ADMINISTRATOR" default path {permissions(EVERYTHING)}']
        rules += [f'add principal "directory" "{(password := new_password())}" ["AUTHENTICATION_HANDLER"]']
        self.apply(*map(Statement, rules))
        self.handler = Handler(cluster, Secret(password, "directory"))

    def close(self) -> None:
        self.handler.close()

    # Rules

    def apply(self, *statements: Statement) -> bool:
        """Returns whether the cluster has accepted the script."""
        script = "\n".join(statement.text for statement in statements)
        self.log(script)
        # With its identifier, a repeated change is applied once.
        change = {"id": str(secrets.randbits(63)), "script": script}
        effects = [statement.effect for statement in statements]
        try:
            persist(lambda: self.admin.read({"change_security": change}))
        except Denied as refusal:
            self.log(f"refused: {refusal}")
            self.jury.check(f"the script is accepted, but: {refusal}", False, lambda model: model.accepts(effects))
            return False
        self.jury.check("the script is accepted", True, lambda model: model.accepts(effects))
        for effect in [*effects, Model.take_back_roles]:
            self.jury.tell(effect, but=Fault.FAILOVER_FORGETS_A_CHANGE if self.is_after_failover else None)
        self.is_after_failover = False
        return True

    def command(self, *arguments: str) -> str:
        self.log(" ".join(arguments))
        return self.cluster.run(*arguments)

    def await_nodes(self) -> None:
        """A node that is behind may serve old values under the old rules, and a view may need several steps."""
        for place in range(len(self.cluster.running)):
            persist(lambda: Http(self.cluster, place).log_in(self.admin_secret, {}))

        def views_are_complete() -> bool:
            views = self.admin.read({"views": None})["views"].get("views", [])
            return all(view["state"] == "complete" for view in views)

        wait("the views are complete", views_are_complete)

    # Credentials

    def issue(self, credential: Credential) -> None:
        self.log(f"issue {credential}")
        if credential.kind == "token":
            wish = {"principal": credential.principal, "valid_ms": 86_400_000}
            answer = persist(lambda: self.admin.read({"add_token": wish}))
            credential = replace(credential, secret=answer["token"]["token"])
        elif credential.kind == "jwt":
            # The issue time has whole seconds, and must follow the last revocation.
            time.sleep(max(0, int(self.revoked_at) + 1 - time.time()))
            claims = {"groups": credential.roles, "tenant": credential.tenant, "rooms": credential.rooms}
            subject = credential.principal.partition(":")[2]
            token = self.issuers[credential.source].token(subject, jti=new_password(), **claims)
            credential = replace(credential, secret=token)
        elif credential.kind == "handler":
            credential = replace(credential, secret=new_password())
            self.handler.users[credential.secret] = credential
        self.credentials.append(credential)
        self.jury.tell(lambda model: model.valid.add(credential))

    def secret(self, credential: Credential, place: int) -> Secret:
        if credential.kind != "ticket":
            return Secret(credential.secret, credential.principal if credential.kind in ("password", "handler") else "")
        backend = Http(self.cluster, place)
        backend.secret = Secret(self.backend_password, BACKEND)
        properties = {"Rooms": credential.rooms} | ({"Tenant": credential.tenant} if credential.tenant else {})
        wish = {"user": credential.principal.partition(":")[2], "roles": credential.roles, "properties": properties}
        return Secret(backend.post("/v1/tickets", wish)["ticket"], is_ticket=True)

    def log_in(self, front: Front, credential: Credential, proposed: dict[str, str]) -> None:
        front.log_in(self.secret(credential, front.place + 1), proposed)

    # Topics

    def value(self, topic: str, writer: str = "admin") -> str:
        """A value names its topic, so that it shows where it comes from after a view or a mapping."""
        return f"{topic} {self.round} {writer}"

    def stamp(self, topics: Iterable[str] = TOPICS) -> None:
        string = {"specification": {"type": "string"}}
        steps = [{"path": at, "action": {"set": string | {"value": {"string": self.value(at)}}}} for at in topics]
        persist(lambda: self.admin.command({"transact": {"steps": steps}}))

    def values(self, branch: str) -> dict[str, str]:
        return dict(persist(lambda: self.admin.fetch(branch)))

    def check_views(self) -> None:
        found = {path: origin(value) for path, value in self.values("copies").items()}
        self.jury.check(
            "the topics of the views",
            found,
            lambda model: {path: source for path, source in model.origins().items() if path != source},
        )
