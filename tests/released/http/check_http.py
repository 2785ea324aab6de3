"""See check.sh."""

import base64
import http.client
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import shapes
from kit import records

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import say

HERE = os.path.dirname(os.path.abspath(__file__))
HEADERS = [
    "etag",
    "quorate-type",
    "quorate-index",
    "link",
    "retry-after",
    "content-type",
    "set-cookie",
    "location",
    "cache-control",
    "www-authenticate",
    "access-control-allow-origin",
    "idempotent-replayed",
]
PROGRAMS = ["client.mjs", "history_headers.mjs", "services.mjs", "queues_and_series.mjs"]
RULES = """set "ADMINISTRATOR" ticket roles ["USER"]
limit each branch below "limited" to 1 topics
"""


class Requests:
    def __init__(self, port: int, password: str) -> None:
        self.port = port
        self.found: dict[str, Json] = {}
        self.admin = "Basic " + base64.b64encode(f"admin:{password}".encode()).decode()

    def __call__(
        self,
        name: str,
        method: str,
        path: str,
        body: str | bytes | None = None,
        port: int | None = None,
        credentials: bool = True,
        lines: int | None = None,
        **headers: Any,
    ) -> tuple[str, dict[str, str]]:
        """`lines`: how many lines of an endless answer are read."""
        connection = http.client.HTTPConnection("127.0.0.1", port or self.port, timeout=30)
        headers = {key.replace("_", "-"): value for key, value in headers.items()}
        if credentials:
            headers["Authorization"] = self.admin
        connection.request(method, path, body, headers)
        answer = connection.getresponse()
        if lines:
            text = "".join(answer.readline().decode() for _ in range(lines))
        else:
            text = answer.read().decode(errors="replace")
        connection.close()
        given = {key.lower(): value for key, value in answer.getheaders()}
        result: Json = {
            "status": answer.status,
            "headers": sorted(key for key in HEADERS if key in given),
            "content type": given.get("content-type", "").split(";")[0],
        }
        if "json" in result["content type"]:
            result["keys"] = shapes.of_lines(
                [line for line in text.splitlines() if line.strip()] if "ndjson" in result["content type"] else [text]
            )
            if answer.status >= 400:
                result["code"] = json.loads(text).get("code")
        elif result["content type"] == "text/event-stream":
            result["events"] = sorted(set(re.findall(r"^event: (.*)", text, re.M)))
            result["keys"] = shapes.of_lines(re.findall(r"^data: (\{.*)", text, re.M))
            result["has ids"] = bool(re.search(r"^id: \S", text, re.M))
        assert name not in self.found, name
        self.found[name] = result
        if os.environ.get("VERBOSE"):
            print(name, answer.status, given, text[:300], flush=True)
        return text, given


def rest(ask: Requests) -> None:
    json_type: dict[str, Any] = {"Content_Type": "application/json"}
    topic = "/v1/topics/prices/gold"
    ask("nodes", "GET", "/v1/nodes")
    ask("put a new topic", "PUT", topic, '{"bid":1943,"ask":1944}', **json_type)
    ask("put", "PUT", topic, '{"bid":1}', **json_type)
    ask("put a number", "PUT", "/v1/topics/attic/temperature?type=double", "21.5")
    ask("put a text", "PUT", "/v1/topics/attic/caf%C3%A9", "a text", Content_Type="text/plain")
    ask("put bytes", "PUT", "/v1/topics/attic/bytes", b"\x00\xff", Content_Type="application/octet-stream")
    ask("put a form", "PUT", "/v1/topics/attic/form", "x", Content_Type="application/x-www-form-urlencoded")
    ask("put another type", "PUT", "/v1/topics/attic/temperature", "warm")
    ask("put as another type", "PUT", "/v1/topics/attic/temperature?type=binary", "7")
    ask("put if missing", "PUT", topic, "{}", **json_type, If_None_Match="*")
    ask("put another version", "PUT", topic, "{}", **json_type, If_Match='"1.0"')
    _, given = ask("get", "GET", topic)
    ask("get unchanged", "GET", topic, If_None_Match=given["etag"])
    ask("put this version", "PUT", topic, '{"bid":2}', **json_type, If_Match=given["etag"])
    ask("get a text", "GET", "/v1/topics/attic/caf%C3%A9")
    ask("get bytes", "GET", "/v1/topics/attic/bytes")
    ask("get nothing", "GET", "/v1/topics/attic/none")
    ask(
        "updates",
        "POST",
        "/v1/updates",
        '{"path":"prices/silver","value":{"bid":23}}\n{"path":"prices/count","value":2,"type":"int64"}\n'
        '{"path":"prices//","value":2}\n',
    )
    ask("list", "GET", "/v1/topics?select=?prices//&values=true&limit=1")
    ask("list after", "GET", "/v1/topics?select=prices/gold&select=prices/count&after=prices/count")
    ask("list lines", "GET", "/v1/topics?select=?prices//&values=true", Accept="application/x-ndjson")
    ask("list an illegal selector", "GET", "/v1/topics?select=?a(/")
    text, _ = ask("events", "GET", "/v1/events?select=?prices//", lines=16)
    newest = re.findall(r"^id: (.*)", text, re.M)
    ask("events after", "GET", "/v1/events?select=prices/gold&after=1.0", lines=7)
    ask("events again", "GET", "/v1/events?select=prices/gold", lines=4, Last_Event_ID=newest[-1] if newest else "0:0")
    ticket = json.loads(ask("ticket", "POST", "/v1/tickets")[0])["ticket"]
    ask("events with a ticket", "GET", f"/v1/events?select=prices/gold&ticket={ticket}", credentials=False, lines=6)
    ask("a wrong ticket", "GET", "/v1/events?select=prices/gold&ticket=wrong", credentials=False)
    ask("anonymous", "GET", topic, credentials=False)
    ask("a wrong token", "GET", topic, credentials=False, Authorization="Bearer 00")
    password = base64.b64decode(ask.admin[6:]).decode().split(":")[1]
    _, given = ask(
        "login",
        "POST",
        "/v1/login",
        json.dumps({"principal": "admin", "password": password}),
        **json_type,
        credentials=False,
    )
    cookie = given["set-cookie"].split(";")[0]
    ask("with a cookie", "GET", topic, credentials=False, Cookie=cookie)
    ask("logout", "POST", "/v1/logout", credentials=False, Cookie=cookie, Origin=f"http://127.0.0.1:{ask.port}")
    ask("delete", "DELETE", topic)
    ask("delete again", "DELETE", topic)
    ask("delete many", "DELETE", "/v1/topics?select=?prices//")
    ask("another path", "GET", "/v1/nothing")
    ask("another method", "TRACE", topic)
    ask("console", "GET", "/", credentials=False)
    ask("client", "GET", "/client/quorate.mjs", credentials=False)
    ask("types", "GET", "/client/quorate.d.ts", credentials=False)


def transactions(ask: Requests) -> None:
    def transact(name: str, *steps: Json) -> None:
        ask(name, "POST", "/v1/transactions", json.dumps({"steps": steps}), Content_Type="application/json")

    order = {"set": "shop/order", "value": 1, "ifMissing": True}
    transact("transaction", order, {"remove": "shop/cart"})
    transact(
        "transaction with an unsatisfied condition",
        {"check": "shop/order", "ifValue": 1},
        order | {"set": "attic/bytes"},
    )
    transact("transaction without steps")
    transact("transaction with a path twice", order, order)
    transact("transaction beyond a quota", *({"set": f"limited/ann/{at}", "value": at} for at in range(2)))
    ask("events in batches", "GET", "/v1/events?select=shop/order&batches=true", lines=11)


def users(ask: Requests) -> None:
    def ticket(name: str, **fields: Json) -> None:
        ask(name, "POST", "/v1/tickets", json.dumps(fields), Content_Type="application/json")

    ticket("ticket for a user", user="ann", roles=["USER"], properties={"Tenant": "acme"}, valid_ms=60_000)
    ticket("ticket with another role", user="ann", roles=["OPERATOR"])
    ask("put within a quota", "PUT", "/v1/topics/limited/bob/1", b"bytes", Content_Type="application/octet-stream")
    ask("put beyond a quota", "PUT", "/v1/topics/limited/bob/2", b"bytes", Content_Type="application/octet-stream")
    ask("get bytes as text", "GET", "/v1/topics/limited/bob/1?text=true")
    ask("list bytes as text", "GET", "/v1/topics?select=limited/bob/1&values=true&text=true")


def jobs(ask: Requests) -> None:
    def post(name: str, path: str, body: Json, **headers: Any) -> Json:
        return json.loads(
            ask(name, "POST", f"/v1/{path}", json.dumps(body), Content_Type="application/json", **headers)[0]
        )

    for name, value in [("message", "ann"), ("message again", "ann"), ("message with a used key", "bob")]:
        post(name, "topics/mail/welcome", value, Idempotency_Key="signup-91")
    post("message with an invalid delay", "topics/mail/welcome", "ann", Quorate_Delay="soon")
    ask("updates with a key", "POST", "/v1/updates", '{"path":"shop/keyed","value":1,"key":"line-1"}\n')
    [job] = post("take", "queues/mail/take", {"wait": "20s", "max": 8})["jobs"]
    post("settle", "queues/mail/settle", {"retry": [{"receipt": job["receipt"], "delay": "1ms", "error": "busy"}]})
    [job] = post("take again", "queues/mail/take", {"wait": "20s"})["jobs"]
    steps = [{"done": job["receipt"]}, {"publish": "inbox/ann", "value": "Welcome"}]
    post("transaction that finishes a job", "transactions", {"steps": steps})
    post("transaction with a stale receipt", "transactions", {"steps": steps})
    post("take from a missing queue", "queues/none/take", {})


def described(document: Json) -> Iterator[str]:
    """What a generated client relies on: requests with their parameters, bodies and answers."""
    for path, item in document["paths"].items():
        for method, request in item.items():
            if method == "parameters":
                continue
            name = f"{method.upper()} {path}"
            yield f"{name} {request['operationId']}"
            for parameter in request.get("parameters", []) + item.get("parameters", []):
                if "$ref" in parameter:
                    parameter = document["components"]["parameters"][parameter["$ref"].rsplit("/", 1)[1]]
                yield f"{name} {parameter['in']} {parameter['name']}"
            for kind in request.get("requestBody", {}).get("content", {}):
                yield f"{name} takes {kind}"
            for status in request["responses"]:
                yield f"{name} answers {status}"


def javascript(cluster: Cluster, application: str, client: str, token: str) -> tuple[bool, int]:
    done = subprocess.run(
        [
            "node",
            "--experimental-websocket",
            os.path.join(HERE, application),
            client,
            *(f"http://127.0.0.1:{cluster.port('web', name)}" for name in cluster.names),
        ],
        capture_output=True,
        text=True,
        timeout=120,
        env={**os.environ, "PASSWORD": cluster.password(), "TOKEN": token},
    )
    if os.environ.get("VERBOSE") or done.returncode:
        print(done.stdout[-3000:], done.stderr[-3000:])
    return done.returncode == 0, done.stdout.count("\n")


def main(program: str, scratch: str, port: str) -> None:
    program, scratch = os.path.abspath(program), os.path.abspath(scratch)
    if os.path.exists(scratch) and os.listdir(scratch):
        raise SystemExit(f"{scratch} is not empty")
    os.makedirs(scratch, exist_ok=True)
    cluster = Cluster(program, os.path.join(scratch, "c"), int(port), 3)
    cluster.create()
    differences, count = [], 0
    try:
        cluster.start()
        cluster.ready()
        ask = Requests(cluster.port("web"), cluster.password())
        rest(ask)
        cluster.run("security", "apply", "-", stdin=RULES)
        transactions(ask)
        users(ask)
        # The JavaScript programs request tickets with the permissions of `admin`, which a backend with ticket roles cannot.
        cluster.run("security", "apply", "-", stdin='set "ADMINISTRATOR" ticket roles []')
        cluster.run("queues", "put", "mail", "--select", "?mail//")
        jobs(ask)
        document = json.loads(ask("openapi", "GET", "/openapi.json", credentials=False)[0])
        ask.found["openapi"]["keys"] = {}
        ask.found["described"] = {"items": sorted(described(document))}
        for page in ["live", "ready", "safe-to-stop", "status"]:
            ask(page, "GET", f"/{page}", port=cluster.port("http", "n1"), credentials=False)
        text, _ = ask("metrics", "GET", "/metrics", port=cluster.port("http", "n1"), credentials=False)
        metrics = sorted(set(re.findall(r"^# TYPE (\S+ \S+)", text, re.M)))
        say(f"{len(ask.found)} requests")
        served = os.path.join(scratch, "quorate.mjs")
        with open(served, "w") as file:
            file.write(ask("client again", "GET", "/client/quorate.mjs", credentials=False)[0])
        cluster.run("topics", "set", "past/bell", "quiet", "--add", "string")
        cluster.run("topics", "set", "past/bell", "loud", "--header", "unit=words")
        token = cluster.run("security", "add-token", "admin").strip()
        cluster.run("queues", "put", "js-mail", "--select", "?js-mail//")
        for client in [served, *map(str, records(Path(HERE), "quorate-*.mjs"))]:
            for application in PROGRAMS:
                # While a listed handler is away, a wrong password is retried instead of refused.
                handlers = '"system" "staff"' if application == "services.mjs" else '"system"'
                cluster.run("security", "apply", "-", stdin=f"set authentication handlers [{handlers}]")
                works, steps = javascript(cluster, application, client, token)
                count += steps
                if not works:
                    differences.append(f"{application} with the JavaScript client {client}")
        say("JavaScript")
        cluster.stop()
    finally:
        cluster.kill()
    paths = [os.path.join(HERE, name) for name in ("answers.json", "metrics.txt")]
    with open(paths[0]) as file:
        expected = json.load(file)
    with open(paths[1]) as file:
        recorded = file.read().splitlines()
    count += len(recorded)
    differences += [f"metric {metric}" for metric in recorded if metric not in metrics]
    for name, then in expected.items():
        now = ask.found[name]
        for key, value in then.items():
            count += len(value) if isinstance(value, (dict, list)) else 1
            if key == "keys":
                differences += [f"{name}: {text}" for text in shapes.differences(value, now["keys"])]
            elif isinstance(value, list):
                differences += [f"{name}: no more {item}" for item in value if item not in now[key]]
            elif now[key] != value:
                differences.append(f"{name}: {key} {now[key]!r}, not {value!r}")
    for difference in differences:
        print("DIFFERS", difference)
    if differences:
        raise SystemExit(f"{len(differences)} of {count} comparisons differ")
    if os.environ.get("RECORD"):
        for name, now in ask.found.items():
            if "keys" in now:
                now["keys"] = shapes.merged(expected.get(name, {}).get("keys", {}), now["keys"])
        with open(paths[0], "w") as file:
            json.dump(ask.found, file, indent=1, sort_keys=True)
        with open(paths[1], "w") as file:
            file.write("\n".join(metrics) + "\n")
    if not os.environ.get("KEEP"):
        shutil.rmtree(scratch)
    print(f"ok: {count} comparisons")


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
