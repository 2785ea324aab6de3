"""See check.sh."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable

import flags
import shapes
import store

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import say
from testkit.waiting import wait

HERE = os.path.dirname(os.path.abspath(__file__))
RULES = """add principal "ann" "a password" ["TOPIC_CONTROL"]
set "CLIENT" path "internal" permissions []
set "ADMINISTRATOR" path "internal" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
"""
UPDATES = "".join(f'{{"topic":"load/{at % 7}","value":{{"number":{at}}}}}\n' for at in range(300))


def compare_flags(recorded: list[str], found: Iterable[str]) -> list[str]:
    """Items that are gone. Of what has to be given, there may be less."""
    found = set(found)
    needs = dict(item.split(": ", 1) for item in found if item.startswith("needs "))
    gone = []
    for item in recorded:
        if item.startswith("needs "):
            name, needed = item.split(": ", 1)
            *before, places = needed.split()
            *now, places_now = needs.get(name, "0").split()
            if set(now) - set(before) or int(places_now) > int(places):
                gone.append(f"{item}, but now: {needs[name]}")
        elif item not in found:
            gone.append(item)
    return gone


class Commands:
    """Runs commands, and gives each its exit code and the shape of its output."""

    def __init__(self, cluster: Cluster, scratch: str) -> None:
        self.cluster, self.scratch = cluster, scratch
        self.found: dict[str, Json] = {}

    def __call__(
        self,
        name: str,
        *arguments: str,
        text: str | None = None,
        profile: str | None = None,
        exact: bool = False,
        first: int | None = None,
    ) -> str:
        environment = {**os.environ, "QUORATE_PROFILE": profile or self.cluster.profile, "COLUMNS": "200"}
        done = subprocess.run(
            [self.cluster.program, *arguments],
            input=text,
            capture_output=True,
            text=True,
            timeout=180,
            cwd=self.scratch,
            env=environment,
        )
        result: Json = {"code": done.returncode}
        if "--json" in arguments:
            lines = [line for line in done.stdout.splitlines() if line.startswith("{")]
            result["keys"] = shapes.of_lines(lines[:first] if first else lines)
        if exact:
            result["prints"] = done.stdout
        assert name not in self.found, name
        self.found[name] = result
        if os.environ.get("VERBOSE"):
            print(name, done.returncode, done.stdout[:300], done.stderr[:300], flush=True)
        return done.stdout


def topics(run: Commands) -> None:
    run("add", "topics", "add", "a/lamp", "json", "--json")
    run("add with properties", "topics", "add", "a/bell", "string", "--property", "CONFLATION=off", "--owner", "ann")
    run("add again", "topics", "add", "a/lamp", "json")
    run("add with another type", "topics", "add", "a/lamp", "string")
    run("add an illegal type", "topics", "add", "a/x", "text")
    run("set", "topics", "set", "a/lamp", '{"on":true,"level":3}', "--json")
    run("set the same", "topics", "set", "a/lamp", '{"on":true,"level":3}', "--json")
    run("set a new topic", "topics", "set", "a/new", "7", "--add", "int64", "--json")
    run("set no number", "topics", "set", "a/new", "seven")
    run("set a missing topic", "topics", "set", "a/missing", "7")
    run("set null", "topics", "set", "a/new", "--null")
    run("set with headers", "topics", "set", "a/bell", "loud", "--always", "--header", "unit=words")
    run("set transient", "topics", "set", "a/bell", "x", "--transient", "--json")
    # A patch no longer sorts the fields, so this one puts them into the recorded order.
    patch = '[{"op":"replace","path":"/level","value":7},{"op":"remove","path":"/on"},{"op":"add","path":"/on","value":true}]'
    run("patch", "topics", "patch", "a/lamp", patch, "--json")
    run("get", "topics", "get", "a/lamp", exact=True)
    run("get json", "topics", "get", "a/bell", "--json")
    run("get stale", "topics", "get", "a/lamp", "--read", "stale", "--node", "n2", exact=True)
    run("get a missing topic", "topics", "get", "a/missing", exact=True)
    run("list", "topics", "list", exact=True)
    run("list values", "topics", "list", "?a//", "--values", exact=True)
    run("list json", "topics", "list", "?a//", "--values", "--json")
    run("list an illegal selector", "topics", "list", "?a(/")
    run("history", "topics", "history", "a/lamp", "--oldest-first", "--limit", "5", "--json")
    run(
        "add a series",
        "topics",
        "add",
        "a/noise",
        "double",
        "--property",
        "TIME_SERIES=true",
        "--property",
        "TIME_SERIES_RETAINED_RANGE=limit 10",
    )
    run("append", "topics", "append", "a/noise", "41.5", "--at", "2020-01-01T00:00:00Z", "--json")
    run("append too early", "topics", "append", "a/noise", "41.5", "--at", "2019-01-01T00:00:00Z")
    run("edit", "topics", "edit", "a/noise", "0", "40.5", "--json")
    run("series", "topics", "series", "a/noise", "--json")
    run("series with edits", "topics", "series", "a/noise", "--edits", "--last", "3", "--json")
    run("series edits latest", "topics", "series", "a/noise", "--edits=latest", "--from", "0", "--to", "5", "--json")
    run("load", "topics", "load", "-", "--conflation", "conflate", "--window", "64", "--json", text=UPDATES)
    run("watch", "topics", "watch", "?a//", "--count", "3", "--json")
    run("watch topics", "topics", "watch", "?a//", "--topics", "--count", "3", "--json")
    run("watch the past", "topics", "watch", "?a/lamp", "--from", "start", "--count", "3", "--json")
    run("remove", "topics", "remove", "?load//", "--json")


def transactions(run: Commands) -> None:
    steps = '{"steps":[{"set":"shop/order","value":1,"ifMissing":true},{"remove":"shop/cart"}]}'
    run("transact", "topics", "transact", "-", "--json", text=steps)
    run("transact refused", "topics", "transact", "-", "--json", text=steps)
    run("transact an illegal file", "topics", "transact", "-", text='{"steps":[{"put":"shop/order"}]}')
    run("set text", "topics", "set", "shop/note", "open", "--add", "binary", "--text", "--property", "CONFLATION=off")
    run("get text", "topics", "get", "shop/note", "--text", exact=True)
    run("list text", "topics", "list", "shop/note", "--text", exact=True)
    run("history text", "topics", "history", "shop/note", "--text")
    run("watch batches", "topics", "watch", "?shop//", "--batches", "--count", "1", "--json")


def loading(run: Commands) -> None:
    typed = '{"topic":"typed/1","type":"int64","value":%d,"properties":{"CONFLATION":"off"}}\n'
    run("load typed", "topics", "load", "-", "--typed", "--json", text=typed % 1)
    run("load keeping", "topics", "load", "-", "--typed", "--keep-existing", "--json", text=typed % 2)
    run("get a kept topic", "topics", "get", "typed/1", exact=True)
    table = os.path.join(run.scratch, "table.csv")
    with open(table, "w") as file:
        file.write('id,code,size,name,note\na/b,7,1e-05,"Big" Ben,unused\n')
    options = ["--column", "code=string", "--no-quotes", "--slash", "_", "--ignore-field", "note"]
    run("load a table", "topics", "load", table, "--topic", "table/{id}", *options, "--json")
    run("get a row", "topics", "get", "table/a_b", exact=True)


def others(run: Commands, cluster: Cluster) -> None:
    run("views put", "views", "put", "v", "map ?a/lamp to view/<path(1)> as <value(/level)>")
    run("views put dry", "views", "put", "--dry-run", "w", "map ?a/lamp to view/<path(1)>")
    run("views put illegal", "views", "put", "w", "map")
    run("views list", "views", "list", "--json")
    run("views explain", "views", "explain", "view/lamp", "--json")
    run("views explain a view", "views", "explain", "v", "--json")
    run("views remove", "views", "remove", "v")
    run("views remove again", "views", "remove", "v")
    run("trees put", "session-trees", "put", "here", "--row", 'Team is "blue" => a', "--row", "all => a")
    run("trees list", "session-trees", "list", "--json")
    run("trees remove", "session-trees", "remove", "here")
    run("collectors put", "collectors", "put", "c", "--topics", "?a//", "--by", "type", "--export")
    run("collectors list", "collectors", "list", "--json")
    run("metrics", "metrics", "--filter", "quorate_collector_topics", "--json")
    run("metrics of one", "metrics", "--node", "n2", "--filter", "quorate_sessions_hosted", "--json")
    run("collectors remove", "collectors", "remove", "c")
    run("remotes put", "remotes", "put", "paris", "--address", "127.0.0.1:1", "--select", "?prices//")
    run("remotes list", "remotes", "list", "--json")
    run("remotes remove", "remotes", "remove", "paris")
    session = json.loads(run("sessions list", "sessions", "list", "--json").splitlines()[0])["session"]
    watcher = subprocess.Popen(
        [cluster.program, "topics", "watch", "?never//"],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env={**os.environ, "QUORATE_PROFILE": str(cluster.profile)},
    )
    try:
        session = wait(
            "its session",
            lambda: next((found for found in cluster.json("sessions", "list") if found["selections"]), None),
        )["session"]
        run("sessions show", "sessions", "show", session, "--json")
        run("sessions set", "sessions", "set", session, "--property", "Team=blue", "--add-role", "OPERATOR")
        run("sessions select", "sessions", "select", "?news//", "--filter", 'Team is "blue"', "--scope", "s")
        run("sessions deselect", "sessions", "deselect", "?news//", session)
        run("sessions explain", "sessions", "explain", session, "--json")
        run("sessions filter", "sessions", "list", "--filter", 'Team is "blue" and hasRoles "OPERATOR"', "--json")
        run("sessions illegal filter", "sessions", "list", "--filter", "Team is")
        run("sessions watch", "sessions", "watch", "--count", "2", "--json", first=1)
        run("sessions close", "sessions", "close", session)
        run.found["a closed session"] = {"code": watcher.wait(30)}
    finally:
        if watcher.poll() is None:
            watcher.kill()
            watcher.wait()
    run("sessions show none", "sessions", "show", session)
    quorate = cluster.program
    run("locks run", "locks", "run", "jobs/report", "--", quorate, "locks", "list", "--json")
    run("locks run fails", "locks", "run", "jobs/report", "--", "sh", "-c", "exit 7")
    run("locks run taken", "locks", "run", "x", "--", quorate, "locks", "run", "x", "--no-wait", "--", "true")
    run("locks run late", "locks", "run", "x", "--", quorate, "locks", "run", "x", "--timeout", "1", "--", "true")
    run("locks writer", "locks", "run", "writer:a", "--", quorate, "topics", "set", "a/bell", "x")
    run("locks locked", "locks", "run", "writer:a", "--", quorate, "topics", "set", "--locked", "a/bell", "x")
    run(
        "locks variables",
        "locks",
        "run",
        "x",
        "--",
        "sh",
        "-c",
        'echo "$QUORATE_LOCK"; test "$QUORATE_LOCK_SEQUENCE"',
        exact=True,
    )
    serving = subprocess.Popen(
        [quorate, "request", "serve", "greetings", "--count", "2", "--", "tr", "a-z", "A-Z"],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env={**os.environ, "QUORATE_PROFILE": str(cluster.profile)},
    )
    try:
        wait("the handler", lambda: cluster.json("request", "handlers"))
        run("request handlers", "request", "handlers", "--json")
        run("request send", "request", "send", "greetings/morning", "hello", exact=True)
        run("request send json", "request", "send", "greetings", "hello", "--json")
        run.found["request serve"] = {"code": serving.wait(30)}
    finally:
        if serving.poll() is None:
            serving.kill()
            serving.wait()
    run("request send nobody", "request", "send", "nobody", "hello")


def security(run: Commands, cluster: Cluster) -> None:
    run("security check", "security", "check", "-", "--json", text=RULES)
    run("security apply", "security", "apply", "-", "--json", text=RULES)
    run("security apply illegal", "security", "apply", "-", text="add nobody")
    run("security apply expect", "security", "apply", "-", "--expect", "0", text='isolate path "x"')
    run("security may", "security", "may", "ann", "UPDATE_TOPIC", "prices", "--json")
    run("security may not", "security", "may", "ann", "READ_TOPIC", "internal/costs", "--json")
    rules = run("security show", "security", "show")
    run("security show json", "security", "show", "--json")
    run("security add-token", "security", "add-token", "ann", "--days", "3", "--json")
    run("admin password", "admin", "password", "--create", "--principal", "bob", "--role", "OPERATOR", text="b\n")
    run("admin anonymous", "admin", "anonymous", "true")
    run("config history", "config", "history", "--json")
    run("config diff", "config", "diff", "0", "1", "--json")
    run("config revert dry", "config", "revert", "0", "--dry-run")
    run("config apply dry", "config", "apply", "-", "--dry-run", text=rules)
    run("config apply", "config", "apply", "-", text=rules)
    run("security revoke", "security", "revoke", "ann", "--remove", "--json")
    run("audit", "audit", "--limit", "5", "--json")
    run("audit of an act", "audit", "--act", "rules", "--principal", "admin", "--days", "1", "--json")
    wrong = os.path.join(cluster.directory, "wrong.toml")
    with open(cluster.profile) as file:
        text = file.read()
    with open(wrong, "w") as file:
        file.write(text.replace("admin.password", "wrong.password"))
    with open(os.path.join(cluster.directory, "wrong.password"), "w") as file:
        file.write("wrong")
    run("a wrong password", "topics", "list", profile=wrong)
    run("no profile", "topics", "list", profile=os.path.join(cluster.directory, "none.toml"))
    with open(wrong, "w") as file:
        file.write(text.replace("addresses = [", 'addresses = ["127.0.0.1:1"] # '))
    run("no node", "topics", "--reconnect-timeout", "1", "list", profile=wrong)


def identities(run: Commands) -> None:
    rules = """add principal "shop" "a password" ["BACKEND"]
set "BACKEND" ticket roles ["USER"]
set "BACKEND" template "tenants/{Tenant}" permissions [UPDATE_TOPIC]
"""
    run("security apply with a warning", "security", "apply", "-", "--json", text=rules)
    may = ["security", "may", "shop", "UPDATE_TOPIC", "tenants/acme", "--json"]
    run("security may with a property", *may, "--property", "Tenant=acme")
    run("security may not without it", *may)
    run("security explain-token", "security", "explain-token", "-", "--json", text="not a token")
    run("security block", "security", "revoke", "shop:ann", "--remove", "--json")
    run("security revocations", "security", "revocations", "--json")
    run("security unblock", "security", "unblock", "shop:ann", "--json")
    run("security forget", "security", "unblock", "shop:ann", "--forget", "--json")


def queues(run: Commands, cluster: Cluster) -> None:
    put = ["queues", "put", "mail", "--select", "?mail//"]
    run("queues put", *put, "--workers", "MAIL", "--lease", "1m", "--ordered", "--max-jobs", "2")
    run("queues put a webhook without a policy", *put, "--webhook")
    for number in "12":
        cluster.run("topics", "set", f"mail/{number}", number, "--add", "int64", "--header", "unit=letters")
    script = 'echo "$JOB_PATH $JOB_TYPE $JOB_ATTEMPT $JOB_PRINCIPAL $JOB_HEADERS $(cat)"; exit 65'
    command = [cluster.program, "queues", "work", "mail", "--", "sh", "-c", script]
    environment = {**os.environ, "QUORATE_PROFILE": str(cluster.profile)}
    with subprocess.Popen(
        command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as worker:
        try:
            wait("two dead jobs", lambda: cluster.json("queues", "list")[0]["dead"] == 2)
        finally:
            worker.terminate()
        run.found["queues work"] = {"prints": worker.communicate(timeout=30)[0], "code": worker.returncode}
    run("set into a full queue", "topics", "set", "mail/1", "3")
    run("queues list", "queues", "list", "--json")
    position = json.loads(run("queues dead", "queues", "dead", "mail", "--json").splitlines()[0])["position"]
    run("queues drop", "queues", "drop", "mail", position, "--json")
    run("queues retry", "queues", "retry", "mail", "--all", "--json")
    run("queues pause", "queues", "pause", "mail")
    run("queues resume", "queues", "resume", "mail")
    run("queues remove one with jobs", "queues", "remove", "mail")
    run("queues remove", "queues", "remove", "mail", "--with-jobs")
    run("queues dead of none", "queues", "dead", "mail")
    run("sessions usage", "sessions", "usage", "--json")


def backups(run: Commands, cluster: Cluster) -> None:
    run("cluster snapshot", "cluster", "snapshot", "--json")
    run("cluster snapshot of one", "cluster", "snapshot", "--node", "n2", "--json")
    run("cluster upload-snapshot", "cluster", "upload-snapshot", "--json")
    run("backup download", "backup", "downloaded", "--json")
    run("backup download again", "backup", "downloaded", "--node", "n2")
    run("backups verify a file", "backups", "verify", "downloaded", "--json")
    run("state of a file", "state", "downloaded", "?a//", "--json")
    with open(os.path.join(run.scratch, "downloaded"), "r+b") as file:
        file.truncate(200)
    run("backups verify a damaged file", "backups", "verify", "downloaded")
    run("restore a damaged file", "restore", "downloaded", "damaged", "--name", "n1")
    store.await_upload(cluster)
    url = store.path_of(cluster)
    run("backups list", "backups", "list", url, "--snapshots", "--json")
    run("backups verify", "backups", "verify", url, "--json")
    position = json.loads(run("backups removals", "backups", "removals", url, "?load//", "--json"))["position"]
    run("state before a removal", "state", url, "?load//", "--before", position, "--json")
    run("restore a position", "restore", url, "earlier", "--name", "n1", "--at", position, "--json")
    run("restore dry", "restore", url, "unused", "--name", "n1", "--dry-run", "--json")
    run("restore too early", "restore", url, "never", "--name", "n1", "--at", "2020-01-01")


def nodes(run: Commands, cluster: Cluster, scratch: str) -> None:
    home = os.path.join(cluster.directory, "n1")
    run("cluster status", "cluster", "status", "--json")
    run("cluster upgrade-check", "cluster", "upgrade-check", "--json")
    run("cluster transfer", "cluster", "transfer", "n2", "--json")
    run("cluster remove dry", "cluster", "remove", "n3", "--dry-run", "--json")
    run("log inspect", "log", "inspect", home, "--json")
    run("log verify", "log", "verify", home, "--json")
    run("log explain", "log", "explain", home, "--topic", "a/lamp", "--json")
    run("log diff", "log", "diff", home, os.path.join(cluster.directory, "n2"), "--json")
    run("log repair running", "log", "repair", home)
    run("state", "state", home, "?a//", "--json")
    run("backup", "backup", home, os.path.join(scratch, "b"), "--json")
    run("backup again", "backup", home, os.path.join(scratch, "b"))
    run("restore", "restore", os.path.join(scratch, "b"), os.path.join(scratch, "r"), "--name", "n1", "--json")
    run("run in use", "run", "--config", os.path.join(home, "node.toml"))
    run("bundle", "bundle", "bundle.tar.gz", "--json")
    run("node password", "node", "password", home, text=cluster.password() + "\n")
    run("node password of nobody", "node", "password", home, "--principal", "nobody", text="a password\n")
    run("node reload", "node", "reload", home)
    run("node drain", "node", "drain", home)
    run("node drain safely", "node", "drain", home, "--wait-safe", "30s")
    run("cluster remove", "cluster", "remove", "n3", "--json")
    run.found["a removed node"] = {"code": cluster.running.pop("n3").wait(30)}


def alone(run: Commands, scratch: str) -> None:
    run("cert ca", "cert", "ca", "--dir", "pki", "--json")
    run("cert ca again", "cert", "ca", "--dir", "pki")
    run("cert node", "cert", "node", "n1", "--host", "n1.example", "--dir", "pki", "--json")
    run("cert client", "cert", "client", "ann", "--dir", "pki", "--json")
    run("cert web", "cert", "web", "n1", "--host", "n1.example", "--dir", "pki", "--json")
    run("cert list", "cert", "list", "pki", "--json")
    diffusion = os.path.join(HERE, "../../fixtures/diffusion/6")
    run("config import", "config", "import", diffusion, "--out", "imported", "--json")
    run("config import again", "config", "import", diffusion, "--out", "imported")
    mosquitto = os.path.join(HERE, "../../fixtures/mosquitto/site/mosquitto.conf")
    run("config import mosquitto", "config", "import", mosquitto, "--out", "broker", "--json")
    run("man", "man", "pages")
    run("config print", "config", "print", "--json")
    with open(os.path.join(scratch, "good.toml"), "w") as file:
        file.write('name = "n1"\n')
    with open(os.path.join(scratch, "bad.toml"), "w") as file:
        file.write('nme = "n1"\n')
    run("config check", "config", "check", "good.toml", exact=True)
    run("config check by option", "config", "check", "--config", "good.toml")
    run("config check json", "config", "check", "good.toml", "--json")
    run("config check bad", "config", "check", "bad.toml", "--json")
    shutil.copy(os.path.join(HERE, "settings.toml"), scratch)
    with open(os.path.join(scratch, "admin.password"), "w") as file:
        file.write("a password")
    run("every setting", "config", "check", "settings.toml", "--json")
    run("every setting printed", "config", "print", "--config", "settings.toml", "--json")
    run("run with a bad configuration", "run", "--config", "bad.toml")
    run("an unknown flag", "topics", "list", "--never")
    run("no command")
    run("completions", "completions", "bash")
    run("version", "--version")
    with open(os.path.join(scratch, "updates.ndjson"), "w") as file:
        file.write(UPDATES)
    run("demo", "demo", "--nodes", "1", "updates.ndjson", "--json")
    run("bench", "bench", "publish", "--nodes", "1", "--window", "8", "--seconds", "1", "--dir", scratch, "--json")


def main(program: str, scratch: str, port: str) -> None:
    program, scratch = os.path.abspath(program), os.path.abspath(scratch)
    if os.path.exists(scratch) and os.listdir(scratch):
        raise SystemExit(f"{scratch} is not empty")
    os.makedirs(scratch, exist_ok=True)
    found = list(flags.items(program))
    say(f"{len(found)} items of the help")
    cluster = Cluster(program, os.path.join(scratch, "c"), int(port), 3)
    cluster.create(store.SETTINGS)
    run = Commands(cluster, scratch)
    try:
        cluster.start()
        cluster.ready()
        store.await_upload(cluster)
        topics(run)
        transactions(run)
        loading(run)
        others(run, cluster)
        security(run, cluster)
        identities(run)
        queues(run, cluster)
        backups(run, cluster)
        nodes(run, cluster, scratch)
        cluster.stop()
    finally:
        cluster.kill()
    alone(run, scratch)
    say(f"{len(run.found)} commands")
    paths = [os.path.join(HERE, name) for name in ("flags.txt", "shapes.json")]
    with open(paths[0]) as file:
        recorded = file.read().splitlines()
    with open(paths[1]) as file:
        expected = json.load(file)
    differences = [f"the help has no more: {item}" for item in compare_flags(recorded, found)]
    count = len(recorded)
    for name, then in expected.items():
        now = run.found[name]
        count += 1 + len(then.get("keys", {})) + ("prints" in then)
        if now["code"] != then["code"]:
            differences.append(f"{name}: exit code {now['code']}, not {then['code']}")
        if now.get("prints") != then.get("prints"):
            differences.append(f"{name}: prints {now['prints']!r}, not {then['prints']!r}")
        differences += [f"{name}: {text}" for text in shapes.differences(then.get("keys", {}), now.get("keys", {}))]
    for difference in differences:
        print("DIFFERS", difference)
    if differences:
        raise SystemExit(f"{len(differences)} of {count} comparisons differ")
    if os.environ.get("RECORD"):
        for name, now in run.found.items():
            if "keys" in now:
                now["keys"] = shapes.merged(expected.get(name, {}).get("keys", {}), now["keys"])
        with open(paths[0], "w") as file:
            file.write("\n".join(dict.fromkeys(recorded + found)) + "\n")
        with open(paths[1], "w") as file:
            json.dump(run.found, file, indent=1, sort_keys=True, ensure_ascii=False)
    if not os.environ.get("KEEP"):
        shutil.rmtree(scratch)
    print(f"ok: {count} comparisons")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
