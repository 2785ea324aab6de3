"""See check.sh."""

import glob
import json
import os
import shutil
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable

import collect
import store
import wire
from recorded import RecordedCluster, await_newest_level, dev
from safe_defaults import risen_record

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import say
from testkit.waiting import wait

HERE = os.path.dirname(os.path.abspath(__file__))
# What a start changes by its nature. `*` is any one key.
IGNORED = [
    "remotes/*/state",
    "remotes/*/since_ms",
    "remotes/*/error",
    "remotes/*/node",
    "counts/*/node",
]
# Numbers that rise with a release.
RISING = ["cluster/feature_level"]
# Lists to which something is added as soon as somebody looks.
GROWING = ["audit", "versions", "life of *"]


class Comparison:
    def __init__(self) -> None:
        self.count = 0
        self.differences: list[str] = []

    def that(self, what: str, holds: object, found: object = "") -> None:
        self.count += 1
        if not holds:
            self.differences.append(f"{what}: {str(found)[:400]}")
            print("DIFFERS", self.differences[-1], flush=True)

    def equal(self, what: str, expected: Json, found: Json, at: tuple[str, ...] = ()) -> None:
        """What was there has to be there. A later release may add keys to an object."""
        if any(matches(at, pattern) for pattern in IGNORED):
            return
        if isinstance(expected, dict) and isinstance(found, dict):
            for key, value in expected.items():
                if key not in found:
                    self.that(f"{what}: {'/'.join(at + (key,))}", False, "is missing")
                else:
                    self.equal(what, value, found[key], at + (key,))
            if len(at) == 1 and at[0] in ("topics", "sessions"):
                more = sorted(set(found) - set(expected))
                self.that(f"{what}: {'/'.join(at)}", not more, f"there are more: {more[:9]}")
        elif isinstance(expected, list) and isinstance(found, list):
            grows = any(matches(at, pattern) for pattern in GROWING)
            is_long = len(found) >= len(expected) if grows else len(found) == len(expected)
            self.that(f"{what}: {'/'.join(at)}", is_long, f"{len(found)} items, not {len(expected)}")
            for number, pair in enumerate(zip(expected, found)):
                self.equal(what, *pair, at + (str(number),))
        elif any(matches(at, pattern) for pattern in RISING):
            self.that(f"{what}: {'/'.join(at)}", found >= expected, f"{found!r}, less than {expected!r}")
        else:
            self.that(f"{what}: {'/'.join(at)}", expected == found, f"{found!r}, not {expected!r}")


def matches(at: tuple[str, ...], pattern: str) -> bool:
    parts = pattern.split("/") if "/" in pattern else [pattern]
    return len(at) == len(parts) and all(
        part == "*" or part == key or part.endswith("*") and key.startswith(part[:-1]) for part, key in zip(parts, at)
    )


def refused(code: int, call: Callable[[], object]) -> bool:
    try:
        call()
    except wire.Refused as error:
        return error.code == code
    return False


def offline(compare: Comparison, program: str, cluster: Cluster, expected: Json | None) -> None:
    """Commands that read a stopped node's directory."""
    for name in cluster.names:
        home = os.path.join(cluster.directory, name)
        verified = subprocess.run([program, "log", "verify", home], capture_output=True, text=True)
        compare.that(f"log verify {name}", verified.returncode == 0, verified.stdout + verified.stderr)
        inspected = cluster.json("log", "inspect", home)
        compare.that(f"log inspect {name}", inspected, inspected)
    if expected:
        home = os.path.join(cluster.directory, cluster.names[0])
        state = {topic["topic"]: topic.get("value") for topic in cluster.json("state", home)}
        there = {path: topic.get("value") for path, topic in expected["topics"].items()}
        # Admin sees these through session trees.
        there = {path: value for path, value in there.items() if "/settings" not in path}
        compare.equal("state of a stopped node", there, state)


def clients_return(compare: Comparison, cluster: Cluster, root: str, facts: Json) -> None:
    """The client that was lost when the data was stored: it has its secret and the position of its last event."""
    admin = wire.password("admin", cluster.password())
    path = f"{root}/flights/2"
    writer = wire.Session(cluster.port("web", "n2"), admin)
    new = writer.command({"set_topic": {"path": path, "value": {"json": {"delay": 1}}}})
    resume = {
        "session": facts["session"],
        "secret": facts["secret"],
        "lineage": facts["lineage"],
        "position": facts["position"],
        "initial_missing": False,
        "seen": facts["seen"],
    }
    client = wire.Session(cluster.port("web", "n3"), {"credentials": "anonymous", "resume": resume, "features": 15})
    verdict = client.welcome["verdict"]
    # Rules and session trees were changed after the client of `a` was lost: it may get current values instead.
    compare.that(f"{root}: a session continues", "continuous" in verdict or root == "a", verdict)
    compare.equal(f"{root}: its commands", facts["last_request"], client.welcome["last_request"])
    client.until(
        lambda line: line.get("v") == {"delay": 1} and new["index"] in (line.get("version"), line.get("p")),
        "the value that was set meanwhile",
    )
    compare.count += 1
    # The same request again: it is not carried out a second time.
    client.number = facts["last_request"] - 1
    again = client.command(
        {
            "set_topic": {
                "path": f"{root}/counted",
                "specification": {"type": "int64", "properties": {}},
                "value": {"int64": 1},
            }
        }
    )
    compare.equal(f"{root}: an answer that was given before", facts["last_index"], again["index"])
    # It still has its lock, and may write where it is the exclusive writer.
    client.command(
        {
            "set_topic": {
                "path": f"{root}/plant/7",
                "specification": {"type": "string", "properties": {}},
                "value": {"string": "mine"},
            }
        }
    )
    compare.that(
        f"{root}: the branch of another writer",
        refused(313, lambda: writer.command({"set_topic": {"path": f"{root}/plant/7", "value": {"string": "theirs"}}})),
    )
    # Its will, its lock and its topic depend on its end.
    client.lose()
    cluster.run("sessions", "close", facts["session"])
    wait("the will", lambda: cluster.run("topics", "get", f"{root}/state").strip() == "offline")
    wait(
        "the topic of the session is removed",
        lambda: cluster.run("topics", "get", f"{root}/of-a-session", code=None) == "",
    )
    lock = next(lock for lock in cluster.json("locks", "list") if lock["lock"] == f"{root}/jobs/report")
    compare.equal(f"{root}: who waited has the lock", f"{root}-ann", lock["principal"])
    compare.count += 2
    writer.goodbye()


def credentials(compare: Comparison, cluster: Cluster, root: str, token: str) -> None:
    """Stored passwords, tokens and rules."""
    for who, hello in {
        "ann": wire.password(f"{root}-ann", "ann's password"),
        "app": wire.password(f"{root}-app", "app"),
        "a token": {"credentials": {"token": token}},
        "anonymous": {"credentials": "anonymous"},
    }.items():
        session = wire.Session(cluster.port("web", "n2"), hello)
        compare.that(
            f"{root}: {who} reads",
            session.read({"fetch": {"selector": f"{root}/history", "values": 0}})["rows"]["rows"][0]["value"] == 3,
        )
        compare.that(
            f"{root}: {who} and a closed branch",
            session.read({"fetch": {"selector": f"{root}/vault/key"}})["rows"]["rows"] == []
            if who == "never"
            else refused(401, lambda: session.read({"fetch": {"selector": f"{root}/vault/key"}})),
        )
        session.goodbye()
    compare.that(
        f"{root}: a wrong password",
        refused(402, lambda: wire.Session(cluster.port("web", "n2"), wire.password(f"{root}-ann", "wrong"))),
    )
    compare.that(
        f"{root}: a removed principal",
        refused(402, lambda: wire.Session(cluster.port("web", "n2"), wire.password(f"{root}-gone", "x"))),
    )


def writes(compare: Comparison, cluster: Cluster, root: str, expected: Json) -> None:
    """Stored topics are still worked with: their versions, types, series and views."""
    session = wire.Session(cluster.port("web", "n3"), wire.password("admin", cluster.password()))
    known = expected["topics"][f"{root}/history"]
    for version, code in [("1.0", 306), (known["version"], None)]:

        def change() -> Json:
            return session.command(
                {
                    "set_topic": {
                        "path": f"{root}/history",
                        "constraint": [{"version": {"version": version}}],
                        "value": {"int64": 4},
                    }
                }
            )

        if code:
            compare.that(f"{root}: another version", refused(code, change))
        else:
            change()
            compare.count += 1
    compare.that(
        f"{root}: another type",
        refused(305, lambda: session.command({"set_topic": {"path": f"{root}/history", "value": {"string": "x"}}})),
    )
    compare.that(
        f"{root}: another specification",
        refused(
            302,
            lambda: session.command(
                {"add_topic": {"path": f"{root}/history", "specification": {"type": "json", "properties": {}}}}
            ),
        ),
    )
    added = session.command({"append_event": {"path": f"{root}/series/few", "value": {"double": 8.5}}})
    compare.equal(f"{root}: the next event", 8, added["reply"]["event"]["sequence"])
    edited = session.command({"edit_event": {"path": f"{root}/series/all", "original": 4, "value": {"double": 9.5}}})
    compare.equal(f"{root}: an edit of a stored event", 8, edited["reply"]["event"]["sequence"])
    session.command({"set_topic": {"path": f"{root}/flights/3", "value": {"json": {"delay": 77, "items": []}}}})
    wait("views follow", lambda: cluster.run("topics", "get", f"{root}/views/chain2/3").strip() == "77")
    wait("delayed changes arrive", lambda: cluster.run("topics", "get", f"delayed/{root}", code=None).strip() == "5")
    session.command({"remove_topics": {"selector": f"?{root}/values/string//"}})
    session.goodbye()
    compare.count += 2


def links(compare: Comparison, cluster: Cluster, single: Cluster) -> None:
    """The link to another cluster continues after the last event that it has copied."""
    cluster.run(
        "remotes",
        "put",
        "a-paris",
        "--address",
        f"127.0.0.1:{single.first_port}",
        "--select",
        "?prices//",
        "--principal",
        "admin",
        "--credentials",
        "paris",
    )
    single.run("topics", "set", "prices/gold", '{"bid":2000}')
    wait(
        "the remote server is copied",
        lambda: cluster.run("topics", "get", "remote/a-paris/prices/gold").strip() == '{"bid":2000}',
    )
    remote = next(remote for remote in cluster.json("remotes", "list") if remote["name"] == "a-paris")
    compare.equal("a link that continues", {"resets": 0, "topics": 3, "state": "connected"}, remote)


def restored(compare: Comparison, program: str, scratch: str, port: int, name: str, expected: Json, admin: str) -> None:
    """A backup becomes a new cluster, with everything but sessions."""
    cluster = Cluster(program, os.path.join(scratch, f"restored-{name}"), port, 1)
    cluster.create()
    home = os.path.join(cluster.directory, "n1")
    aside = {entry: open(os.path.join(home, entry)).read() for entry in os.listdir(home)}
    shutil.rmtree(home)
    cluster.run("restore", os.path.join(scratch, f"{name}.backup"), home, "--name", "n1")
    for entry, text in aside.items():
        with open(os.path.join(home, entry), "w") as file:
            file.write(text)
    with open(os.path.join(cluster.directory, "admin.password"), "w") as file:
        file.write(admin)
    try:
        cluster.start()
        cluster.ready()
        await_newest_level(cluster)
        # The removal of this one is due, since its session is gone; the others were made after the recording.
        topics = {path: topic for path, topic in expected["topics"].items() if not path.endswith("/of-a-session")}
        # The sessions end with their wills, which the releases wrongly dropped.
        wills = [path for path in ("a/state", "b/state") if path in topics]
        wait("the wills", lambda: all(cluster.run("topics", "get", path).strip() == "offline" for path in wills))
        found = collect.topics_of(cluster.json("topics", "list", "--values"))
        for path in wills:
            topics[path] = {**topics[path], "value": "offline", "version": found[path]["version"]}
        compare.equal(f"{name}.backup", topics, found)
        for what, arguments in {
            "rules": ["security", "show"],
            "session trees": ["session-trees", "list"],
            "collectors": ["collectors", "list"],
            "views": ["views", "list"],
            "remotes": ["remotes", "list"],
            "versions": ["config", "history"],
        }.items():
            listed = cluster.json(*arguments)
            if what == "views":
                listed = [view for view in listed if not view["name"].endswith("-soon")]
            compare.equal(f"{name}.backup", expected[what], listed, (what,))
        cluster.run("topics", "set", "a/history", "5")
        cluster.stop()
    finally:
        cluster.kill()


def three(
    compare: Comparison, program: str, scratch: str, port: int, expected: Json, order: list[str], single: Cluster
) -> None:
    cluster = RecordedCluster(program, os.path.join(scratch, "three"), port)
    cluster.rebase()
    offline(compare, program, cluster, expected["three"])
    if "store" in expected:
        compare.equal("the replayed store", expected["store"], store.replayed(cluster))
    try:
        for name in order:
            cluster.start(name)
            time.sleep(0.3)
        cluster.ready()
        await_newest_level(cluster)
        say("three nodes are open")
        found = collect.all_of(cluster)
        for path in [f"{new}/{root}" for root in "ab" for new in ("soon", "delayed")]:
            found["topics"].pop(path, None)
        found["views"] = [view for view in found["views"] if not view["name"].endswith("-soon")]
        for node in found["members"].values():
            node["topics"] = expected["three"]["members"]["n1"]["topics"]
        compare.equal("three nodes", expected["three"], found)
        say(f"compared: {compare.count}")
        for root in "ab":
            facts = expected["facts"][root]
            credentials(compare, cluster, root, facts["token"])
            clients_return(compare, cluster, root, facts)
            writes(compare, cluster, root, expected["three"])
        links(compare, cluster, single)
        say("written")
        before = collect.topics_of(cluster.json("topics", "list", "--values"))
        compare.equal("exit codes", {name: 0 for name in cluster.names}, cluster.stop())
        for name in reversed(order):
            cluster.start(name)
            time.sleep(0.3)
        cluster.ready()
        await_newest_level(cluster)
        compare.equal("after another restart", before, collect.topics_of(cluster.json("topics", "list", "--values")))
        compare.that("equal states", len(cluster.hashes()) == 1)
        say("restarted")
        cluster.stop()
    finally:
        cluster.kill()


def apart(compare: Comparison, program: str, scratch: str, port: int, expected: Json) -> None:
    cluster = RecordedCluster(program, os.path.join(scratch, "local"), port)
    cluster.rebase()
    for name in cluster.names:
        cluster.write_profile(f"{name}.toml", names=[name])
    offline(compare, program, cluster, None)
    try:
        cluster.start()
        cluster.ready()
        await_newest_level(cluster)
        compare.equal("topics outside of replication", expected, collect.local_of(cluster))
        cluster.run("topics", "set", "tmp", "new", profile=os.path.join(cluster.directory, "n2.toml"))
        cluster.stop()
        say("a cluster with local logs")
    finally:
        cluster.kill()


def check(program: str, scratch: str, port: int, version: str) -> Comparison:
    compare = Comparison()
    with open(os.path.join(HERE, "expected", f"{version}.json")) as file:
        expected = json.load(file)
    expected |= {name: risen_record(expected[name]) for name in ("single", "three")}
    with tarfile.open(os.path.join(HERE, f"{version}.tar.gz")) as archive:
        archive.extractall(scratch)
    say(f"unpacked {version}")
    single = RecordedCluster(program, os.path.join(scratch, "single"), port + 30, 1)
    single.rebase()
    offline(compare, program, single, None)
    try:
        # It continues in a directory that its predecessor has written.
        printed, is_ready = dev(program, single.directory, 1, single.first_port)
        compare.that("quorate dev", is_ready, printed)
        single.start()
        single.ready()
        await_newest_level(single)
        compare.equal("a single node", expected["single"], collect.all_of(single))
        order = os.environ.get("ORDER", "n1 n2 n3").split()
        with open(os.path.join(scratch, "three", "admin.password")) as file:
            admin = file.read()
        three(compare, program, scratch, port, expected, order, single)
        single.stop()
    finally:
        single.kill()
    apart(compare, program, scratch, port + 40, expected["local"])
    for at, name in enumerate(["running", "stopped"]):
        restored(compare, program, scratch, port + 70 + 10 * at, name, expected["three"], admin)
    say("restored")
    return compare


def main(program: str, scratch: str, port: str, *versions: str) -> None:
    program, scratch = os.path.abspath(program), os.path.abspath(scratch)
    if os.path.exists(scratch) and os.listdir(scratch):
        raise SystemExit(f"{scratch} is not empty")
    recorded = sorted(
        os.path.basename(path).removesuffix(".tar.gz") for path in glob.glob(os.path.join(HERE, "*.tar.gz"))
    )
    count, differences = 0, []
    for version in versions or recorded:
        home = os.path.join(scratch, version)
        os.makedirs(home)
        compare = check(program, home, int(port), version)
        count += compare.count
        differences += compare.differences
        if not os.environ.get("KEEP") and not compare.differences:
            shutil.rmtree(home)
    if differences:
        raise SystemExit(f"{len(differences)} of {count} comparisons differ")
    print(f"ok: {count} comparisons")


if __name__ == "__main__":
    if len(sys.argv) < 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT [VERSION]")
    main(*sys.argv[1:])
