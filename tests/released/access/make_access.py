"""See make.sh. The rules of `a` are read from a snapshot later, and the rules of `b` from the log. Who may log in follows
from the rules, not from what the program answers."""

import gzip
import json
import sys
import time
from pathlib import Path

import store
import wire
from kit import pack
from recorded import RecordedCluster

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.issuer import Issuer
from testkit.provider import serving
from testkit.reporting import empty_directory, say
from testkit.waiting import wait

HERE = Path(__file__).resolve().parent
SMALL = '[log]\nsegment_bytes = "4MiB"\n'
ALL = "[SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]"
MOSQUITTO = HERE.parents[1] / "fixtures/mosquitto/hashes.txt"
BAD_CREDENTIALS, EXPIRED, REVOKED = 402, 408, 409


def branches(cluster: Cluster, root: str) -> None:
    """Templates and quotas. `full` has as many topics as its quota allows, and `heavy` has most of the bytes."""
    cluster.apply(
        f"""
isolate path "{root}"
set "ADMINISTRATOR" path "{root}" permissions {ALL}
set "{root}-USER" template "{root}/users/{{$Subject}}" permissions {ALL}
set "{root}-USER" template "{root}/inboxes/{{$Principal}}" permissions {ALL}
set "{root}-USER" template "{root}/tenants/{{Tenant}}" permissions [SELECT_TOPIC READ_TOPIC]
set "{root}-USER" template "{root}/former/{{$Subject}}" permissions {ALL}
limit each branch below "{root}/users" to 2 topics 4 KiB
limit each branch below "{root}/inboxes" to 1 topics
""",
    )
    cluster.apply(
        f'remove "{root}-USER" permissions for template "{root}/former/{{$Subject}}"\n'
        f'remove limit below "{root}/inboxes"',
    )
    for path in ["tenants/acme/plan", "tenants/other/plan", "users/full/1", "users/full/2"]:
        cluster.run("topics", "set", f"{root}/{path}", "stored", "--add", "string")
    cluster.run("topics", "set", f"{root}/users/heavy/1", "x" * 3000, "--add", "string")


def issuers(cluster: Cluster, root: str, keys: Path) -> tuple[Issuer, Json]:
    """The issuer whose key is in the rules, and tokens with the code that refuses each, or with None."""
    app, former = (
        Issuer(f"https://{root}-{name}.example", keys / f"{root}-{name}.pem", kid="1") for name in ("app", "former")
    )
    port = cluster.first_port + 8 + "ab".index(root)
    provider = Issuer(f"http://127.0.0.1:{port}", keys / f"{root}-provider.pem", kid="1")

    cluster.apply(
        f"""
{app.rule(f"{root}-app", f"{root}-USER")}
{former.rule(f"{root}-former", f"{root}-USER")}
map issuer "{root}-app" claim "/groups" value "ops" to roles ["{root}-OPS"]
map issuer "{root}-app" claim "/groups" value "dev" to roles ["{root}-DEV"]
map issuer "{root}-app" claim "/tenant" to property "Tenant"
map issuer "{root}-app" claim "/floor" to property "Floor"
""",
    )
    cluster.apply(
        f'remove issuer "{root}-former"\nunmap issuer "{root}-app" claim "/groups" value "dev"\n'
        f'unmap issuer "{root}-app" property "Floor"',
    )
    fetched = provider.token("ann")
    with serving(port) as server:
        server.keys = [provider.public]
        cluster.apply(f'trust issuer "{root}-provider" url "{provider.url}" audience "quorate" roles ["{root}-USER"]')
        wait(
            "the provider's key", lambda: wire.Session(cluster.port("web"), {"credentials": {"token": fetched}})
        ).goodbye()
    past = int(time.time()) - 3600
    return app, {
        "ann": [app.token("ann", groups=["dev", "ops"], tenant="acme", floor="7"), None],
        "a provider that is down": [fetched, None],
        "another audience": [app.token("ann", aud="other"), BAD_CREDENTIALS],
        "another key": [provider.token("ann", iss=app.url), BAD_CREDENTIALS],
        "a removed issuer": [former.token("ann"), BAD_CREDENTIALS],
        "expired": [app.token("ann", iat=past - 1, exp=past), EXPIRED],
    }


def revocations(cluster: Cluster, root: str, app: Issuer) -> Json:
    """For each kind of revocation, a token from before it and a token from after it."""
    kinds = {
        "revoked": ([["revoke"]], REVOKED, None),
        "blocked": ([["revoke", "--remove"]], REVOKED, REVOKED),
        "unblocked": ([["revoke", "--remove"], ["unblock"]], REVOKED, None),
        "forgotten": ([["revoke", "--remove"], ["unblock", "--forget"]], None, None),
    }
    tokens = {}
    for user, (commands, older, newer) in kinds.items():
        for command in commands:
            cluster.run("security", *command, f"{root}-app:{user}")
        now = int(time.time())
        tokens[f"{user}, issued before"] = [app.token(user, iat=now - 3600), older]
        tokens[f"{user}, issued after"] = [app.token(user, iat=now + 2), newer]
    return tokens


def principals(cluster: Cluster, root: str) -> list[str]:
    """A backend, a device, a worker and a backup job. Returns further principals, which have Mosquitto's hashes."""
    fleet = Path(cluster.directory, f"{root}-fleet")
    cluster.run("cert", "ca", "--dir", str(fleet))
    cluster.run("cert", "client", "pump", "--dir", str(fleet))
    lines = [line.split(":", 1) for line in MOSQUITTO.read_text().splitlines() if not line.startswith("#")]
    hashes = {f"{root}-{name}": text for name, text in lines if name in ("sha512", "pbkdf2")}
    cluster.apply(
        f"""
add principal "{root}-shop" "a password" ["{root}-BACKEND"]
set "{root}-BACKEND" ticket roles ["{root}-USER"]
trust authority "{root}-fleet" certificate {json.dumps((fleet / "ca.pem").read_text())} roles ["{root}-USER"]
add principal "{root}-worker" "a password" ["{root}-WORKER"]
reserve shared group "{root}-reserved" for ["{root}-WORKER"]
reserve shared group "{root}-released" for ["{root}-WORKER"]
add principal "{root}-backup" "a password" ["{root}-BACKUP"]
set "{root}-BACKUP" permissions [CREATE_BACKUP]
"""
        + "".join(f'add principal "{name}" hash "{text}"\n' for name, text in hashes.items()),
    )
    cluster.apply(f'release shared group "{root}-released"')
    cluster.run("security", "revoke", f"{root}-shop:blocked", "--remove")
    return list(hashes)


def shop(cluster: Cluster, root: str) -> list[Json]:
    """Transactions and a removal. Returns points of the log, as options of `restore`, with the topics at each point."""
    stock, cart, order = (f"{root}/shop/{name}" for name in ("stock", "cart", "order"))

    def transact(*steps: Json, code: int = 0) -> Json:
        return cluster.json("topics", "transact", "-", stdin=json.dumps({"steps": steps}), code=code)[0]

    first = transact({"set": stock, "value": 12, "type": "int64"}, {"set": cart, "value": 1})["position"]
    second = transact(
        {"set": stock, "value": 11, "ifVersion": first}, {"set": order, "value": 1, "ifMissing": True}, {"remove": cart}
    )["position"]
    transact({"remove": order}, {"check": stock, "ifValue": 12}, code=1)
    # The time of the last transaction must differ from the time of the next command.
    time.sleep(0.1)
    cluster.run("topics", "remove", order)
    moment = cluster.json("topics", "history", stock, "--limit", "1")[0]["time"]
    return [
        {"options": ["--before", second], "topics": {stock: 12, cart: 1}},
        {"options": ["--at", second], "topics": {stock: 11, order: 1}},
        {"options": ["--at", moment], "topics": {stock: 11, order: 1}},
    ]


def fill(cluster: Cluster, root: str, keys: Path) -> Json:
    branches(cluster, root)
    app, tokens = issuers(cluster, root, keys)
    return {
        "tokens": tokens | revocations(cluster, root, app),
        "imported": principals(cluster, root),
        "points": shop(cluster, root),
    }


def main(program: str, scratch: str, port: str, version: str) -> None:
    with empty_directory(scratch) as directory:
        cluster = RecordedCluster(str(Path(program).resolve()), str(directory / "node"), int(port), 1)
        cluster.generate(SMALL + store.SETTINGS)
        try:
            cluster.start()
            cluster.ready()
            store.await_upload(cluster)
            roots = {"a": fill(cluster, "a", directory)}
            cluster.run("cluster", "snapshot")
            roots["b"] = fill(cluster, "b", directory)
            listings = [["security", "show"], ["security", "revocations"], ["topics", "list", "--values"]]
            printed = {" ".join(command): cluster.json(*command) for command in listings}
            cluster.run("backup", str(directory / "downloaded"))
            store.await_upload(cluster)
            assert cluster.stop() == {"n1": 0}
        finally:
            cluster.kill()
        (directory / "backup.gz").write_bytes(gzip.compress((directory / "downloaded").read_bytes()))
        for number, point in enumerate(point for facts in roots.values() for point in facts["points"]):
            [restored] = cluster.json("restore", "store", f"../point-{number}", "--name", "n1", *point["options"])
            point["state_hash"] = restored["state_hash"]
        removals = cluster.json("backups", "removals", "store", "--since", "2020-01-01")
        for removal in removals:
            # Texts for people may change.
            del removal["command"]
        expected = {
            "roots": roots,
            "printed": printed,
            "store": store.replayed(cluster),
            "removals": removals,
        }
        (HERE / "expected" / f"{version}.json").write_text(json.dumps(expected, indent=1, sort_keys=True) + "\n")
        pack(str(HERE / f"{version}.tar.gz"), str(directory), ["node", "backup.gz"])
        say("rules, users and backups")


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: make.sh Q SCRATCH PORT VERSION")
    main(*sys.argv[1:])
