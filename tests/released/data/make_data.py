"""See make.sh. Everything is made twice, by `fill('a')` and `fill('b')`: a snapshot lies between the two, so the first
is read from a snapshot later and the second from the log."""

import base64
import json
import os
import shutil
import signal
import sys
import time

import collect
import store
import wire
from kit import pack
from recorded import RecordedCluster

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import say
from testkit.waiting import wait

HERE = os.path.dirname(os.path.abspath(__file__))
DAY = 86_400_000
SMALL = '[log]\nsegment_bytes = "4MiB"\nsnapshot_bytes = "4MiB"\n'
PROPERTIES = {
    "CONFLATION": ["off", "conflate", "unsubscribe", "always"],
    "PRIORITY": ["low", "default", "high"],
    "COMPRESSION": ["off", "low", "medium", "high"],
    "PUBLISH_VALUES_ONLY": ["true", "false"],
    "DONT_RETAIN_VALUE": ["true", "false"],
    "TIDY_ON_UNSUBSCRIBE": ["true", "false"],
    "PERSISTENT": ["true", "false"],
    "VALIDATE_VALUES": ["true", "false"],
    "OWNER": ['$Principal is "ann"'],
    "TIME_SERIES": ["true", "false"],
    "REMOVAL": [
        "when no updates for 7d",
        "when subscriptions < 1 for 7d after 30d",
        "when no session has 'Team is \"never\"' for 7d",
        'when time after "Tue, 03 Jun 2098 11:05:30 GMT" remove "?nothing//"',
        "when (no updates for 7d and subscriptions < 3 for 2d) or time after 4070908800000",
    ],
}
VALUES: dict[str, list[Json]] = {
    "string": ["", "text", 'ä€😀 \u0000\t\n "\\', None],
    "json": [
        '{"b": 1.0, "a":[1e2 ,"\\u0041"],"a":2}',
        "null",
        "12345678901234567890123.5",
        "[" * 127 + "]" * 127,
        '""',
    ],
    "binary": [b"", bytes(range(256))],
    "int64": [0, -(2**63), 2**63 - 1, None],
    "double": [0.5, "-0", "NaN", "Infinity", "-Infinity", 1.7976931348623157e308, 5e-324, None],
}
PATHS = [
    "/".join(["a"] * 512) + "b",  # 1,024 bytes, 512 parts
    "long/" + "ä" * 509 + "x",  # 1,024 bytes, 514 letters
    "odd/ leading and trailing ",
    "odd/.",
    "odd/..",
    "odd/?.*",
    "odd/*x",
    "odd/>x",
    "odd/#x",
    "odd/%2F",
    "odd/\"q'",
    "odd/back\\slash",
    "odd/\t\u0001",
    "odd/😀/é/e\u0301",
    "odd/$x",
    "?",
    "#",
    ">x",
]


def wire_value(kind: str, value: Json) -> Json:
    if kind == "binary":
        return {"binary": base64.b64encode(value).decode()}
    return {kind: value}


def topics(session: wire.Session, root: str) -> None:
    """Through the JSON protocol, many at a time."""
    numbers = []

    def set_topic(path: str, kind: str, value: Json, **properties: str) -> None:
        if properties.get("TIME_SERIES") == "true":
            properties["TIME_SERIES_RETAINED_RANGE"] = "limit 10"
        line = {"path": path, "specification": {"type": kind, "properties": properties}}
        if kind == "json":  # the text is kept byte for byte, so it is not parsed here
            text = json.dumps({"set_topic": {**line, "value": {"json": "VALUE"}}})
            numbers.append(session.begin_text(text.replace('"VALUE"', value)))
        else:
            numbers.append(session.begin({"set_topic": {**line, "value": wire_value(kind, value)}}))

    for kind, values in VALUES.items():
        for at, value in enumerate(values):
            set_topic(f"{root}/values/{kind}/{at}", kind, value)
        numbers.append(
            session.begin(
                {"add_topic": {"path": f"{root}/values/{kind}/none", "specification": {"type": kind, "properties": {}}}}
            )
        )
        for key, texts in PROPERTIES.items():
            for at, text in enumerate(texts):
                set_topic(f"{root}/properties/{kind}/{key}/{at}", kind, values[0], **{key: text})
        set_topic(
            f"{root}/properties/{kind}/several",
            kind,
            values[0],
            CONFLATION="off",
            PRIORITY="high",
            OWNER='$Principal is "ann"',
            REMOVAL="when no updates for 7d",
            COMPRESSION="low",
        )
    for path in PATHS if root == "a" else [f"{root}/{path}" for path in PATHS[2:]]:
        set_topic(path, "string", f"at {path[:20]}")
    for number in numbers:
        session.answer(number)


def commands(cluster: Cluster, root: str, service: Cluster) -> str:
    """Through the command line, as its users do."""
    run = cluster.run
    # Former values, equal ones, headers, transient ones, a topic that is gone.
    for value in ["1", "2", "2", "3"]:
        run("topics", "set", f"{root}/history", value, "--add", "int64")
    run("topics", "set", f"{root}/history", "3", "--always")
    run("topics", "add", f"{root}/headers", "string")
    run("topics", "set", f"{root}/headers", "loud", "--header", "unit=words", "--header", "content-type=text/plain")
    run("topics", "set", f"{root}/headers", "gone", "--transient")
    run("topics", "set", f"{root}/removed/1", "x", "--add", "string")
    run("topics", "set", f"{root}/removed/2", "x", "--add", "string")
    run("topics", "remove", f"?{root}/removed//")
    run("topics", "set", f"{root}/removed/2", "7", "--add", "int64")
    run("topics", "set", f"{root}/patched", '{"on":true,"level":3}', "--add", "json")
    run("topics", "patch", f"{root}/patched", '[{"op":"replace","path":"/level","value":7}]')
    run("topics", "set", f"{root}/long", "x" * 100_000, "--add", "string")
    # A transaction with each kind of step, and one that is refused.
    steps = [
        {"check": f"{root}/history", "ifValue": 3},
        {"set": f"{root}/patched", "value": {"on": False}},
        {"set": f"{root}/order", "value": "new", "type": "string", "ifMissing": True},
        {"remove": f"{root}/removed/1"},
    ]
    run("topics", "set", f"{root}/removed/1", "x", "--add", "string")
    for code in (0, 1):
        run("topics", "transact", "-", stdin=json.dumps({"steps": steps}), code=code)
    # Time series: of each kind of range, with edits and times.
    for name, kept in [("all", "limit 1000 last 7d"), ("few", "limit 3"), ("recent", "last 1h")]:
        path = f"{root}/series/{name}"
        run(
            "topics",
            "add",
            path,
            "double",
            "--property",
            "TIME_SERIES=true",
            "--property",
            f"TIME_SERIES_RETAINED_RANGE={kept}",
        )
        for at in range(5):
            run("topics", "append", path, str(at + 0.5), "--at", f"20{20 + at}-01-0{at + 1}T00:00:00Z")
        run("topics", "edit", path, "4", "40.5")
        run("topics", "edit", path, "4", "41.5")
        run("topics", "set", path, "6.5")
    # Views: chained, expanding, converting, joined with others, waiting.
    for at, delay in [(1, 4), (2, 31), (3, 100)]:
        flight = {
            "carrier": "AA" if at < 3 else "U/A",
            "delay": delay,
            "to": "MIA",
            "items": [{"id": f"i{at}", "n": at}],
        }
        run("topics", "set", f"{root}/flights/{at}", json.dumps(flight), "--add", "json")
    run("topics", "set", f"{root}/names/MIA", '{"full":"Miami"}', "--add", "json")
    source, made = f"?{root}/flights//", f"{root}/views"
    for name, text in {
        "plain": f"map {source} to {made}/plain/<path(2)>",
        "delay": f"map {source} to {made}/delay/<path(2)> as <value(/delay)>",
        "chain1": f"map ?{made}/delay/ to {made}/chain1/<path(3)> type string",
        "chain2": f"map ?{made}/chain1/ to {made}/chain2/<path(3)> with properties CONFLATION:off, PRIORITY:high",
        "expand": f"map {source} to {made}/expand/<path(2)>/<expand(/items,/id)> as <value(/n)> type int64",
        "scalar": f"map {source} to {made}/scalar/<scalar(/carrier)>/<path(2)> separator '-'",
        "process": f"map {source} to {made}/process/<path(2)> process {{ if '/delay > 30' set(/late, true) "
        f"elseif '/delay > 3' set(/sum, calc '(/delay + 1) / 3') format 'type=string,scale=2,round=half_up' "
        "else continue }",
        "patch": f'map {source} to {made}/patch/<path(2)> patch \'[{{"op":"remove","path":"/to"}}]\'',
        "insert": f"map {source} to {made}/insert/<path(2)> insert {root}/names/<scalar(/to)> key /full at /name "
        "default 'unknown'",
        "preserve": f"map {source} to {made}/preserve/<scalar(/to)>/<path(2)> preserve topics",
        "throttle": f"map {source} to {made}/throttle/<path(2)> throttle to 1 updates every 6 hours",
        "days": f"map {source} to {made}/days/<path(2)> delay by 168 hours",
    }.items():
        run("views", "put", f"{root}-{name}", text)
    run("views", "put", f"{root}-gone", f"map {source} to {made}/gone/<path(2)>")
    run("views", "remove", f"{root}-gone")
    run("topics", "set", f"{root}/flights/1", '{"carrier":"AA","delay":5,"to":"ORD","items":[]}')
    run("topics", "set", f"{root}/flights/1", '{"carrier":"AA","delay":6,"to":"ORD","items":[]}')
    # Session trees.
    run("topics", "set", f"{root}/users/admin/theme", "dark", "--add", "string")
    run("topics", "set", f"{root}/users/guest/theme", "light", "--add", "string")
    run(
        "session-trees",
        "put",
        f"{root}/settings",
        "--row",
        f'$Principal is "admin" => {root}/users/admin',
        "--row",
        f"all => {root}/users/guest",
    )
    run("session-trees", "put", f"{root}/settings/deep", "--row", f"has Floor => {root}/users")
    run("session-trees", "put", f"{root}/nothing", "--row", f"all => {root}/users")
    run("session-trees", "remove", f"{root}/nothing")
    # Collectors.
    run("collectors", "put", f"{root}-topics", "--topics", f"?{root}//", "--by", "type", "--max-groups", "7")
    run("collectors", "put", f"{root}-parts", "--topics", f"?{root}/views//", "--by", "path:3", "--export")
    run("collectors", "put", f"{root}-views", "--topics", f"?{root}/views//", "--by", "view")
    run(
        "collectors",
        "put",
        f"{root}-sessions",
        "--sessions",
        "has Team",
        "--by",
        "$Principal",
        "--by",
        "Team",
        "--drop-empty",
        "--export",
    )
    # Remote servers: one with copies, one that has never answered. At the end nobody listens at their addresses.
    run(
        "remotes",
        "put",
        f"{root}-paris",
        "--address",
        f"127.0.0.1:{service.first_port}",
        "--select",
        "?prices//",
        "--principal",
        "admin",
        "--credentials",
        "paris",
    )
    wait("topics of the remote server", lambda: len(cluster.json("topics", "list", f"?remote/{root}-paris//")) == 3)
    run(
        "remotes",
        "put",
        f"{root}-paris",
        "--address",
        "127.0.0.1:1",
        "--select",
        "?prices//",
        "--principal",
        "admin",
        "--credentials",
        "paris",
    )
    run(
        "remotes",
        "put",
        f"{root}-rome",
        "--address",
        "127.0.0.1:1",
        "--address",
        "127.0.0.1:2",
        "--select",
        "?x//",
        "--branch",
        f"{root}/rome",
    )
    # Rules with versions, passwords, tokens.
    run(
        "security",
        "apply",
        "-",
        stdin=f'''
add principal "{root}-ann" "ann's password" ["TOPIC_CONTROL" "{root}-WRITER"]
add principal "{root}-bob" "bob's password" ["CLIENT_CONTROL"] locked by "admin"
add principal "{root}-gone" "x"
set "{root}-WRITER" path "{root}/flights" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
set "{root}-WRITER" permissions [VIEW_SESSION VIEW_SERVER]
set "{root}-WRITER" default path permissions [SEND_TO_SESSION ACQUIRE_LOCK]
set "{root}-BOSS" includes ["{root}-WRITER" "OPERATOR"]
set "CLIENT" path "{root}/internal" permissions []
set "ADMINISTRATOR" path "{root}/internal" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
isolate path "{root}/vault"
set "ADMINISTRATOR" path "{root}/vault" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
lock "{root}-BOSS" role by principal "admin"
trust client proposed property "{root}-Team" if value in ["blue" "red"]
trust client proposed property "{root}-Floor" if value matches "[0-9]+"
ignore client proposed property "{root}-Ignored"
set roles for named sessions ["CLIENT"]
allow anonymous connections ["ANONYMOUS"]
set authentication handlers ["system"]
''',
    )
    run(
        "security",
        "apply",
        "-",
        stdin=f'remove principal "{root}-gone"\nisolate path "{root}/x"\n'
        f'deisolate path "{root}/x"\nremove "{root}-WRITER" permissions for path "{root}/flights"\n',
    )
    run("admin", "password", "--create", "--principal", f"{root}-app", "--role", "CLIENT_CONTROL", stdin="app\n")
    run("admin", "anonymous", "true")
    token = run("security", "add-token", f"{root}-ann", "--days", "3650").strip()
    run("topics", "set", f"{root}/internal/costs", "7", "--add", "int64")
    run("topics", "set", f"{root}/vault/key", "k", "--add", "string")
    return token


def sessions(cluster: Cluster, root: str, token: str) -> Json:
    """Sessions whose clients are lost. What the first one knows is kept: the check continues it."""
    admin = {**wire.password("admin", cluster.password()), "reconnect_timeout_ms": DAY, "features": 15}
    one = wire.Session(
        cluster.port("web", "n1"),
        {
            **admin,
            "client": "compat/lost",
            "properties": {
                "Team": "blue",
                "$ClientId": f"{root}-meter",
                "$Conflation": "off",
                "$EventsPerSecond": "1000",
            },
        },
    )
    one.command({"select": {"scope": "", "selector": f"?{root}/flights//", "select": True}})
    one.command({"select": {"scope": "s", "selector": f"?{root}/values//", "select": True}})
    one.command({"select": {"scope": "s", "selector": f"?{root}/values/json//", "select": False}})
    one.command({"listen": {"listener": 4, "selector": f"?{root}/flights//", "select": True}})
    one.command(
        {
            "set_topic": {
                "path": f"{root}/state",
                "specification": {"type": "string", "properties": {}},
                "value": {"string": "online"},
            }
        }
    )
    one.command({"set_will": {"will": {"path": f"{root}/state", "value": {"string": "offline"}, "delay_ms": DAY}}})
    one.command({"acquire_lock": {"name": f"{root}/jobs/report", "scope": "session", "wait": False}})
    one.command({"acquire_lock": {"name": f"writer:{root}/plant/7", "scope": "session", "wait": False}})
    one.command({"register_handler": {"purpose": "requests", "path": f"{root}/greetings", "properties": ["Team"]}})
    one.command({"register_handler": {"purpose": "missing_topics", "path": f"{root}/rooms", "properties": []}})
    one.command(
        {
            "add_topic": {
                "path": f"{root}/of-a-session",
                "specification": {"type": "string", "properties": {"REMOVAL": "when this session closes"}},
            }
        }
    )
    one.until(lambda event: event.get("initial", {}).get("request") == 4, "initial notifications")
    newest = one.command(
        {
            "set_topic": {
                "path": f"{root}/counted",
                "specification": {"type": "int64", "properties": {}},
                "value": {"int64": 1},
            }
        }
    )
    two = wire.Session(
        cluster.port("web", "n2"),
        {
            **wire.password(f"{root}-ann", "ann's password"),
            "client": "compat/waits",
            "reconnect_timeout_ms": DAY,
            "properties": {f"{root}-Team": "red"},
        },
    )
    two.command({"acquire_lock": {"name": f"{root}/jobs/report", "scope": "session", "wait": True}})
    three = wire.Session(
        cluster.port("web", "n3"),
        {"credentials": {"token": token}, "client": "compat/token", "reconnect_timeout_ms": DAY},
    )
    four = wire.Session(
        cluster.port("web", "n3"),
        {"credentials": "anonymous", "client": "compat/anonymous", "reconnect_timeout_ms": DAY},
    )
    cluster.run("sessions", "select", f"?{root}/users//", four.welcome["session"], "--scope", "by-others")
    cluster.run("sessions", "set", four.welcome["session"], "--property", "Team=green", "--add-role", "OPERATOR")
    lost = wire.Session(cluster.port("web", "n1"), {**admin, "client": "compat/will"})
    lost.command(
        {
            "set_topic": {
                "path": f"{root}/lost",
                "specification": {"type": "string", "properties": {}},
                "value": {"string": "online"},
            }
        }
    )
    lost.command({"set_will": {"will": {"path": f"{root}/lost", "value": {"string": "offline"}, "delay_ms": 0}}})
    time.sleep(2.5)  # so that the newest position is that of a progress event
    last = one.read("ping")
    assert last == "pong"
    with one.changed:
        complete = [event["p"] for event in one.events if "progress" in event or event.get("last")][-1]
    facts = {
        "session": one.welcome["session"],
        "secret": one.welcome["secret"],
        "lineage": one.welcome["lineage"],
        "position": complete,
        "seen": newest["index"],
        "last_request": one.number,
        "last_index": newest["index"],
    }
    for each in [one, two, three, four, lost]:
        each.lose()
    wait("the will", lambda: cluster.run("topics", "get", f"{root}/lost").strip() == "offline")
    wait(
        "all are noticed",
        lambda: len(cluster.json("sessions", "list", "--disconnected", "--filter", '$Client matches "compat/.*"')) >= 5,
    )
    return facts


def load(cluster: Cluster, root: str, bytes_min: int) -> None:
    """Enough log for another segment and a snapshot: long values that can be compressed."""
    session = wire.Session(cluster.port("web"), wire.password("admin", cluster.password()))
    for at in range(bytes_min // 500_000 + 1):
        session.command(
            {
                "set_topic": {
                    "path": f"{root}/filler",
                    "specification": {"type": "string", "properties": {}},
                    "value": {"string": f"{at}" + "x" * 500_000},
                }
            }
        )
    session.command({"set_topic": {"path": f"{root}/filler", "value": {"string": "short"}}})
    session.goodbye()


def three(cluster: RecordedCluster, single: Cluster) -> Json:
    cluster.generate(SMALL + store.SETTINGS)
    for name in cluster.names:
        home = os.path.join(cluster.directory, name, "remotes")
        os.makedirs(home)
        shutil.copy(os.path.join(single.directory, "ca.pem"), os.path.join(home, "paris.pem"))
        shutil.copy(os.path.join(single.directory, "admin.password"), os.path.join(home, "paris.password"))
        os.chmod(os.path.join(home, "paris.password"), 0o600)
    cluster.start()
    cluster.ready()
    store.await_upload(cluster)
    say("three nodes")
    facts = {}
    for root in "ab":
        admin = wire.Session(cluster.port("web"), wire.password("admin", cluster.password()))
        topics(admin, root)
        admin.goodbye()
        say(f"{root}: topics")
        token = commands(cluster, root, single)
        say(f"{root}: commands")
        facts[root] = {**sessions(cluster, root, token), "token": token}
        say(f"{root}: sessions")
        try:
            wire.Session(cluster.port("web"), wire.password("eve", "a guess"))
        except wire.Refused as refused:
            assert refused.code == 402, refused
        if root == "a":
            for _ in range(3):
                load(cluster, root, 6_000_000)
            homes = [os.path.join(cluster.directory, name) for name in cluster.names]
            wait("a snapshot on every node", lambda: all(os.listdir(home + "/snapshots") for home in homes))
            say("snapshots")
    return facts


def local(program: str, scratch: str, port: int) -> Cluster:
    cluster = RecordedCluster(program, os.path.join(scratch, "local"), port, 3)
    cluster.generate(SMALL + '[replication]\ntopics = { exclude = ["tmp", "plant/traces"] }\n')
    cluster.start()
    cluster.ready()
    for name in cluster.names:
        here = cluster.write_profile(f"{name}.toml", names=[name])
        for path in ["tmp", f"tmp/{name}", "plant/traces/1"]:
            for value in [f"before at {name}", f"at {name}"]:
                cluster.run("topics", "set", path, value, "--add", "string", profile=here)
        cluster.run("topics", "set", "tmp/gone", "x", "--add", "string", profile=here)
        cluster.run("topics", "remove", "tmp/gone", profile=here)
        cluster.run("topics", "set", "plant/state", f"{name}", "--add", "string", profile=here)
    load(cluster, "plant", 12_000_000)
    # Only native clients write in the local logs.
    lines = [json.dumps({"topic": "tmp/filler", "value": f"{at}" + "x" * 500_000}) for at in range(25)]
    lines.append('{"topic": "tmp/filler", "value": "short"}')
    cluster.run("topics", "load", "-", stdin="\n".join(lines), profile=os.path.join(cluster.directory, "n1.toml"))
    say("a cluster with local logs")
    return cluster


def single_node(program: str, scratch: str, port: int) -> Cluster:
    cluster = RecordedCluster(program, os.path.join(scratch, "single"), port, 1)
    cluster.generate(SMALL)
    cluster.start()
    cluster.ready()
    for path, value in [("prices/gold", '{"bid":1943,"ask":1944}'), ("prices/silver", '{"bid":23,"ask":24}')]:
        cluster.run("topics", "set", path, value, "--add", "json")
    cluster.run(
        "topics",
        "add",
        "prices/series",
        "int64",
        "--property",
        "TIME_SERIES=true",
        "--property",
        "TIME_SERIES_RETAINED_RANGE=limit 10",
    )
    cluster.run("topics", "append", "prices/series", "7")
    say("a single node")
    return cluster


def main(program: str, scratch: str, port: int, version: str) -> None:
    program, scratch = os.path.abspath(program), os.path.abspath(scratch)
    os.makedirs(scratch, exist_ok=True)
    clusters = []
    try:
        single = single_node(program, scratch, port + 30)
        clusters.append(single)
        cluster = RecordedCluster(program, os.path.join(scratch, "three"), port, 3)
        clusters.append(cluster)
        facts = three(cluster, single)
        apart = local(program, scratch, port + 40)
        clusters.append(apart)
        # What users see now is what they have to see later.
        expected = {
            "three": collect.all_of(cluster),
            "single": collect.all_of(single),
            "local": collect.local_of(apart),
        }
        say("recorded")
        # Changes that a view publishes 15 s later: after the next start.
        for root in "ab":
            cluster.run("topics", "add", f"soon/{root}", "int64")
            cluster.run("views", "put", f"{root}-soon", f"map soon/{root} to delayed/{root} delay by 15 seconds")
        for root in "ab":
            cluster.run("topics", "set", f"soon/{root}", "5")
        cluster.run("backup", os.path.join(cluster.directory, "n1"), os.path.join(scratch, "running.backup"))
        store.await_upload(cluster)
        # One after the other, as in a shutdown; the single node is killed.
        for name in ["n2", "n1", "n3"]:
            assert cluster.stop(name) == {name: 0}, name
        assert set(apart.stop().values()) == {0}
        single.stop(how=signal.SIGKILL)
        say("stopped")
    finally:
        for started in clusters:
            started.kill()
    cluster.run("backup", os.path.join(cluster.directory, "n3"), os.path.join(scratch, "stopped.backup"))
    store.freeze(cluster)
    expected["store"] = store.replayed(cluster)
    expected["facts"] = facts
    with open(os.path.join(HERE, "expected", f"{version}.json"), "w") as file:
        # Texts of errors name files in the scratch directory.
        file.write(json.dumps(expected, ensure_ascii=False, indent=1, sort_keys=True).replace(f"{scratch}/", ""))
    names = ["three", "single", "local", "running.backup", "stopped.backup"]
    pack(os.path.join(HERE, f"{version}.tar.gz"), scratch, names)
    say("packed")


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: make.sh Q SCRATCH PORT VERSION")
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4])
