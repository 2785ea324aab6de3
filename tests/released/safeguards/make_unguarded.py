"""See make.sh. Each act is tried twice after the last snapshot: its safeguard must refuse it, and then it must succeed with
that safeguard disabled. Each success leaves a topic, which is missing if a later release replays the act with the safeguard."""

import json
import sys
from collections.abc import Callable
from pathlib import Path

import store
import wire
from kit import pack
from recorded import RecordedCluster
from web_api import WebApi

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.issuer import Issuer
from testkit.reporting import empty_directory, say

HERE = Path(__file__).resolve().parent
SETTINGS = '[log]\nsegment_bytes = "4MiB"\n[replication]\ntopics = { exclude = ["local"] }\n'
PASSWORD = "a password"
ALL = "[SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]"
DAY = 86_400_000


def write(session: wire.Session, path: str, constraint: Json = None, **properties: str) -> None:
    topic = {"path": path, "specification": {"type": "string", "properties": properties}, "value": {"string": "stored"}}
    session.command({"set_topic": topic | ({"constraint": [constraint]} if constraint else {})})


class Acts:
    """Each act returns whether it has succeeded."""

    def __init__(self, cluster: Cluster, issuer: Issuer) -> None:
        self.cluster, self.issuer = cluster, issuer
        cluster.apply(f"""
{issuer.rule("app", "USER")}
set "USER" path "users" permissions {ALL}
set "USER" path "local" permissions {ALL}
add principal "shop" "{PASSWORD}" ["BACKEND"]
set "BACKEND" ticket roles ["USER"]
set "BACKEND" path "shop" permissions {ALL}
set "NAMED" path "named" permissions {ALL}
set roles for named sessions ["NAMED"]
""")
        cluster.run("topics", "set", "prices/gold", "1943", "--add", "int64")

    def user(self, **claims: Json) -> wire.Session:
        token = self.issuer.token("ann", **claims)
        return wire.Session(self.cluster.port("web"), {"credentials": {"token": token}, "reconnect_timeout_ms": DAY})

    def ticket_without_user(self) -> bool:
        response = WebApi(self.cluster.port("web"), "shop", PASSWORD).send("POST", "tickets", {})
        if response.status == 403:
            return False
        page = wire.Session(self.cluster.port("web"), {"credentials": {"ticket": response.body["ticket"]}})
        write(page, "shop/by-ticket")
        page.goodbye()
        return True

    def writer_lock(self) -> bool:
        """The session outlasts the record with its lock."""
        ann, name = self.user(), "writer:users/ann/locked"
        try:
            acquired = ann.command({"acquire_lock": {"name": name, "scope": "session", "wait": False}})
        except wire.Refused as refused:
            assert refused.code == 401, refused
            ann.goodbye()
            return False
        write(ann, "users/ann/locked", {"locked": {"name": name, "sequence": acquired["index"]}})
        ann.lose()
        return True

    def foreign_policy(self) -> bool:
        ann = self.user()
        try:
            write(ann, "users/ann/policy", REMOVAL='when time after 4070908800000 remove "?prices//"')
        except wire.Refused as refused:
            assert refused.code == 401, refused
            return False
        finally:
            ann.goodbye()
        return True

    def write_after_removal(self) -> bool:
        self.cluster.apply(f'add principal "former" "{PASSWORD}"')
        former = wire.Session(
            self.cluster.port("web"), wire.password("former", PASSWORD) | {"reconnect_timeout_ms": DAY}
        )
        self.cluster.apply('remove principal "former"')
        if not self.cluster.json("sessions", "list", "--filter", "has $PrincipalRemoved"):
            return False
        write(former, "named/after-removal")
        former.lose()
        return True

    def local_owner(self) -> bool:
        """Only native clients write local topics."""
        self.cluster.write_secret("ann.token", self.issuer.token("ann"))
        profile = self.cluster.write_profile("ann.toml", 'token_file = "ann.token"')
        self.cluster.run("topics", "add", "local/owned", "string", "--owner", "bob", profile=profile, code=None)
        return bool(self.cluster.json("topics", "list", "local/owned"))

    def bound_token(self) -> bool:
        try:
            ann = self.user(cnf={"jkt": "the thumbprint of a key"})
        except wire.Refused as refused:
            assert refused.code == 402, refused
            return False
        write(ann, "users/ann/by-bound-token")
        ann.goodbye()
        return True

    def by_safeguard(self) -> dict[str, Callable[[], bool]]:
        return {
            "TICKETS_NEED_USER": self.ticket_without_user,
            "WRITER_LOCKS_NEED_PERMISSION": self.writer_lock,
            "POLICIES_NEED_PERMISSION": self.foreign_policy,
            "REMOVAL_ENDS_SESSIONS": self.write_after_removal,
            "LOCAL_OWNERS_NEED_BACKEND": self.local_owner,
            "REFUSE_BOUND_TOKENS": self.bound_token,
        }


def main(program: str, scratch: str, port: str, version: str) -> None:
    with empty_directory(scratch) as directory:
        cluster = RecordedCluster(str(Path(program).resolve()), str(directory / "node"), int(port), 1)
        cluster.generate(SETTINGS + store.SETTINGS)
        try:
            cluster.start()
            cluster.ready()
            store.await_upload(cluster)
            acts = Acts(cluster, Issuer("https://app.example", directory / "issuer.pem"))
            cluster.run("cluster", "snapshot")
            for safeguard, act in acts.by_safeguard().items():
                cluster.apply(f"enable safeguard {safeguard}")
                assert not act(), f"{safeguard} does not refuse its act"
                cluster.apply(f"disable safeguard {safeguard}")
                assert act(), f"the act of {safeguard} fails without it"
            topics = cluster.json("topics", "list", "--values")
            assert len(topics) == 1 + len(acts.by_safeguard()), topics
            store.await_upload(cluster)
            assert cluster.stop() == {"n1": 0}
        finally:
            cluster.kill()
        store.freeze(cluster)
        expected = {"topics": topics, "store": store.replayed(cluster)}
        (HERE / "expected" / f"{version}.json").write_text(json.dumps(expected, indent=1, sort_keys=True) + "\n")
        pack(str(HERE / f"{version}.tar.gz"), str(directory), ["node"])
        say("commands without safeguards")


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: make.sh Q SCRATCH PORT VERSION")
    main(*sys.argv[1:])
