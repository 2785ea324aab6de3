"""HTTP writes are applied once: `python3 tests/identity/edge/retried_appends.py PROGRAM [PORT] [--full]`.

curl appends to a time series through HAProxy, and retries with idempotency keys while nodes are killed. `--full` makes
10,000 appends with 20 kills. It needs /usr/sbin/haproxy and curl 7.82, and uses 40 ports from PORT on.
"""

import argparse
import json
import ssl
import subprocess
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from edge_nodes import started

from testkit.cluster import Cluster
from testkit.ports import accepts
from testkit.waiting import PATIENCE_S

NODES = 3
NAMES = ("n1", "n2", "n3")
WRITERS = 10
APPENDS_PER_CURL = 10
PAGE_EVENTS = 1000
RETRIES = ["--fail", "--retry-all-errors", "--retry", "100", "--retry-delay", "1", "--max-time", "15"]


class Answer(NamedTuple):
    status: int
    body: Any
    is_replayed: bool


def proxy_port(nodes: Cluster) -> int:
    return nodes.first_port + 10 * NODES


def configuration(nodes: Cluster) -> str:
    lines = ["global", "  maxconn 400", "  nbthread 1", "listen web", "  mode http", "  balance roundrobin"]
    lines += [f"  bind 127.0.0.1:{proxy_port(nodes)}", "  option redispatch 1", "  http-reuse always"]
    lines += [f"  timeout {kind} {PATIENCE_S}s" for kind in ("connect", "client", "server")]
    for node in nodes.names:
        lines.append(f"  server {node} {nodes.address('web', node)} ssl verify required ca-file ca.pem")
    return "\n".join(lines) + "\n"


class HttpCase(unittest.TestCase):
    nodes: Cluster
    tokens: dict[str, str]

    def connect(self, node: str) -> HTTPSConnection:
        tls = ssl.create_default_context(cafile=self.nodes.directory / "ca.pem")
        return HTTPSConnection("127.0.0.1", self.nodes.port("web", node), timeout=PATIENCE_S, context=tls)

    def send(self, *request: Any, **options: Any) -> Answer:
        """Repeats a request after status 503, with which a node reports an election and changes nothing."""
        deadline = time.monotonic() + PATIENCE_S
        while (answer := self.send_once(*request, **options)).status == 503 and time.monotonic() < deadline:
            time.sleep(0.2)
        return answer

    def send_once(
        self,
        request: str,
        body: Any = None,
        key: str | None = None,
        *,
        node: str = "n1",
        user: str = "admin",
        headers: dict[str, str] | None = None,
    ) -> Answer:
        """A list stands for lines of JSON, in the request and in the answer."""
        method, path = request.split()
        sent = {"Content-Type": "application/json", **(headers or {})}
        if user:
            sent["Authorization"] = f"Bearer {self.tokens[user]}"
        if key is not None:
            sent["Idempotency-Key"] = key
        text = None if body is None else "\n".join(map(json.dumps, body if isinstance(body, list) else [body]))
        with closing(self.connect(node)) as web:
            web.request(method, f"/v1/{path}", text, sent)
            response = web.getresponse()
            lines = list(map(json.loads, response.read().splitlines()))
        return Answer(
            response.status, lines[0] if len(lines) == 1 else lines, response.headers["Idempotent-Replayed"] == "true"
        )

    def send_to_all(self, request: str, body: Any, key: str, **options: Any) -> Answer:
        """Sends a write, and checks that each node replays its answer."""
        first = self.send(request, body, key, **options)
        self.assertTrue(first.status < 300 and not first.is_replayed, first)
        for node in NAMES:
            self.assertEqual(self.send(request, body, key, node=node, **options), first._replace(is_replayed=True))
        return first

    def read(self, path: str) -> Answer:
        return self.send(f"GET topics/{path}?read=linearizable")

    def add_series(self, path: str) -> None:
        properties = ["--property", "TIME_SERIES=true", "--property", "TIME_SERIES_RETAINED_RANGE=limit 100000"]
        self.nodes.run("topics", "add", path, "json", *properties)

    def series(self, path: str) -> list[Any]:
        values: list[Any] = []
        while True:
            bounds = ["--from", str(len(values)), "--to", str(len(values) + PAGE_EVENTS - 1)]
            page = self.nodes.run("topics", "series", path, "--json", "--limit", str(PAGE_EVENTS), *bounds).splitlines()
            values += [json.loads(line)["value"] for line in page]
            if len(page) < PAGE_EVENTS:
                return values

    def start(self, *stopped: str) -> None:
        self.nodes.start(*stopped)
        self.nodes.ready()


class Keys(HttpCase):
    def subscribe(self, path: str) -> HTTPResponse:
        """Returns when the subscription is in place. The topic `mark` is selected too."""
        self.send("PUT topics/mark", "begin")
        web = self.enterContext(closing(self.connect("n1")))
        web.request(
            "GET", f"/v1/events?select=mark&select={path}", headers={"Authorization": f"Bearer {self.tokens['admin']}"}
        )
        events = web.getresponse()
        self.assertTrue(any(b'"begin"' in line for line in events))
        return events

    def received(self, events: HTTPResponse) -> str:
        self.send("PUT topics/mark", "end")
        text = ""
        while '"end"' not in text:
            self.assertTrue(line := events.readline())
            text += line.decode()
        return text

    def test_equal_messages_are_delivered_unless_they_share_a_key(self) -> None:
        events = self.subscribe("mail")
        self.send_to_all("POST topics/mail", "keyed", "mail")
        for _ in range(2):
            self.send("POST topics/mail", "plain")
        text = self.received(events)
        self.assertEqual((text.count('"keyed"'), text.count('"plain"'), self.read("mail").status), (1, 2, 404))

    def test_a_message_leaves_the_value_of_a_topic_and_needs_the_permission(self) -> None:
        self.send("PUT topics/kept", 1)
        self.send_to_all("POST topics/kept", 2, "kept")
        self.assertEqual(self.read("kept").body, 1)
        self.assertEqual(self.send("POST topics/kept", 2, user="guest").status, 403)

    def test_a_repeat_does_not_undo_a_later_write(self) -> None:
        first = self.send_to_all("PUT topics/put", 1, "put")
        self.assertTrue(first.body["created"])
        self.send("PUT topics/put", 2)
        self.assertEqual(self.send("PUT topics/put", 1, '"put"'), first._replace(is_replayed=True))
        self.assertEqual(self.read("put").body, 2)

    def test_another_request_with_the_key_is_refused(self) -> None:
        self.send("PUT topics/reused", 1, "reused")
        for request, body in [
            ("PUT topics/reused", 2),
            ("PUT topics/other", 1),
            ("POST topics/reused", 1),
            ("DELETE topics/reused", None),
        ]:
            answer = self.send(request, body, "reused", node="n2")
            self.assertEqual((answer.status, answer.body.get("code")), (422, 326), request)
        self.assertEqual((self.read("reused").body, self.read("other").status), (1, 404))

    def test_an_anonymous_write_with_a_key_is_refused(self) -> None:
        self.nodes.apply(
            'set "GUEST" path "guest" permissions [UPDATE_TOPIC MODIFY_TOPIC]\nallow anonymous connections ["GUEST"]'
        )
        self.assertEqual(self.send("PUT topics/guest", 1, "guest", user="").body.get("code"), 327)
        self.assertEqual(self.send("POST topics/guest", 1, "guest", user="").body.get("code"), 327)

    def test_a_key_has_1_to_255_bytes(self) -> None:
        self.send_to_all("PUT topics/long", 1, "k" * 255)
        for key in ('""', "k" * 256):
            answer = self.send("PUT topics/long", 2, key)
            self.assertEqual((answer.status, answer.body.get("code")), (400, 327))

    def test_a_condition_repeats_its_success_and_a_refusal_leaves_the_key_free(self) -> None:
        version = self.send_to_all("PUT topics/match", 1, "new", headers={"If-None-Match": "*"}).body["index"]
        condition = {"If-Match": f'"{version}"'}
        self.send_to_all("PUT topics/match", 2, "match", headers=condition)
        self.assertEqual(self.send("PUT topics/match", 3, "free", headers=condition).status, 412)
        self.send_to_all("PUT topics/match", 4, "free")

    def test_a_repeated_delete_spares_a_new_topic(self) -> None:
        self.send("PUT topics/gone", 1)
        first = self.send_to_all("DELETE topics/gone", None, "gone")
        self.assertEqual((first.body["removed"], self.read("gone").status), (1, 404))
        self.send("PUT topics/gone", 2)
        self.assertEqual(self.send("DELETE topics/gone", None, "gone"), first._replace(is_replayed=True))
        self.assertEqual(self.read("gone").body, 2)

    def test_a_transaction_and_its_message_happen_once(self) -> None:
        events = self.subscribe("notice")
        steps = [
            {"set": "order", "value": 1, "ifMissing": True},
            {"publish": "notice", "value": "ordered", "headers": {"by": "shop"}},
        ]
        self.send_to_all("POST transactions", {"steps": steps}, "order")
        text = self.received(events)
        self.assertEqual((text.count('"ordered"'), self.read("order").body), (1, 1))

    def test_lines_of_updates_have_their_own_keys(self) -> None:
        self.add_series("lines")
        lines = [{"path": "lines", "value": number, "key": f"line-{number}"} for number in range(3)]
        first = self.send("POST updates", lines[:2]).body
        again = self.send("POST updates", [*lines, lines[2], lines[0] | {"value": 9}], node="n2").body
        self.assertEqual((again[:2], again[2]["index"]), (first, again[3]["index"]))
        self.assertEqual(again[4]["error"]["code"], 326)
        self.assertEqual(self.series("lines"), [0, 1, 2])

    def test_concurrent_repeats_all_succeed(self) -> None:
        self.add_series("raced")
        with ThreadPoolExecutor(9) as pool:
            answers = list(
                pool.map(lambda n: self.send("PUT topics/raced", 1, "raced", node=NAMES[n % NODES]), range(9))
            )
        self.assertEqual([answer[:2] for answer in answers], [(200, answers[0].body)] * 9)
        self.assertEqual((sum(answer.is_replayed for answer in answers), self.series("raced")), (8, [1]))

    def test_a_key_belongs_to_its_principal(self) -> None:
        self.add_series("owned")
        for user in ("admin", "ann"):
            self.send_to_all("PUT topics/owned", 1, "owned", user=user)
        self.assertEqual(self.series("owned"), [1, 1])


class Reads(HttpCase):
    def test_another_node_includes_a_write(self) -> None:
        for value in range(12):
            version = self.send("PUT topics/fresh", value, node=NAMES[value % NODES]).body["index"]
            option = f"read=local&at_least={version}" if value % 2 else ""
            other = NAMES[(value + 1) % NODES]
            self.assertEqual(self.send(f"GET topics/fresh?{option}", node=other).body, value)
            listed = self.send(f"GET topics?select=fresh&{option}", node=other).body
            self.assertEqual(listed["topics"][0]["version"], version)
        for option in ("read=strong", "at_least=soon"):
            self.assertEqual(self.send(f"GET topics/fresh?{option}").status, 400)

    def test_a_read_waits_for_a_future_version(self) -> None:
        def write(value: int) -> int:
            return int(self.send("PUT topics/future", value).body["index"].partition(".")[0])

        entries = [write(0)]
        wanted = entries[0] + 8
        with ThreadPoolExecutor(1) as pool:
            reading = pool.submit(self.send, f"GET topics/future?at_least={wanted}.0", node="n2")
            while entries[-1] < wanted:
                entries.append(write(len(entries)))
        self.assertGreaterEqual(reading.result().body, len(entries) - 2)

    def test_a_lone_node_answers_no_linearizable_read(self) -> None:
        self.send("PUT topics/lone", 1)
        self.addCleanup(self.start, "n2", "n3")
        self.nodes.kill("n2", "n3")
        self.assertIn(self.send_once("GET topics/lone").status, (503, 504))


class Retries(HttpCase):
    appends = 600
    kills = 2

    def append(self, numbers: range, progress: threading.Semaphore) -> int:
        """Appends with one curl process, and returns the number of replayed answers."""
        command = ["curl", "--silent", "--show-error", "--fail-early"]
        for number in numbers:
            command += [*RETRIES, "--noproxy", "*", "--oauth2-bearer", self.tokens["admin"], "--include", "-X", "PUT"]
            command += ["-H", f"Idempotency-Key: append-{number}", "--json", str(number)]
            command += [f"http://127.0.0.1:{proxy_port(self.nodes)}/v1/topics/appended", "--next"]
        done = subprocess.run(command[:-1], capture_output=True, text=True, timeout=5 * PATIENCE_S)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.failures += done.stderr.splitlines()
        progress.release()
        return done.stdout.lower().count("idempotent-replayed: true")

    def test_each_append_is_stored_once(self) -> None:
        self.add_series("appended")
        self.failures: list[str] = []
        faults = [[NAMES[kill % NODES]] for kill in range(self.kills)]
        faults.insert(self.kills // 2, list(NAMES))
        batches = [range(first, first + APPENDS_PER_CURL) for first in range(0, self.appends, APPENDS_PER_CURL)]
        replayed = 0
        with ThreadPoolExecutor(WRITERS) as pool:
            # Each fault has its share of the appends, so that it strikes while they are under way.
            for turn, victims in enumerate(faults):
                progress = threading.Semaphore(0)
                writing = [pool.submit(self.append, batch, progress) for batch in batches[turn :: len(faults)]]
                self.assertTrue(progress.acquire(timeout=PATIENCE_S))
                self.nodes.kill(*victims)
                self.start(*victims)
                replayed += sum(write.result() for write in writing)
        print(
            f"{self.appends} appends, {self.kills} kills and a restart: {len(self.failures)} retries, {replayed} replayed"
        )
        self.assertTrue(self.failures, "no fault has hit a request")
        self.assertEqual(self.append(batches[0], progress), APPENDS_PER_CURL)
        self.assertEqual(sorted(self.series("appended")), list(range(self.appends)))

    def test_keys_survive_a_restore_together_with_their_writes(self) -> None:
        self.add_series("restored")
        first = self.send("PUT topics/restored", 1, "before")
        self.nodes.run("backup", "keys.backup")
        self.send("PUT topics/restored", 2, "after")
        self.nodes.restore("keys.backup")
        self.start(*NAMES)
        self.assertEqual(self.send("PUT topics/restored", 1, "before", node="n2"), first._replace(is_replayed=True))
        self.send_to_all("PUT topics/restored", 2, "after")
        self.assertEqual(self.series("restored"), [1, 2])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("port", nargs="?", type=int, default=22840)
    parser.add_argument("--full", action="store_true")
    arguments = parser.parse_intermixed_args()
    if arguments.full:
        Retries.appends = 10_000
        Retries.kills = 20
    # With the default timers, a busy machine has elections that the test has not caused.
    timers = {"cluster_election_min": "1s", "cluster_election_max": "2s"}
    with started(arguments.program, arguments.port, NODES, **timers) as nodes:
        nodes.apply(
            'add principal "ann" "a long password" ["ADMINISTRATOR"]\nadd principal "guest" "a long password" []'
        )
        HttpCase.nodes = nodes
        HttpCase.tokens = {user: nodes.run("security", "add-token", user).strip() for user in ("admin", "ann", "guest")}
        (nodes.directory / "haproxy.cfg").write_text(configuration(nodes))
        with nodes.background("haproxy.log", "/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg"):
            nodes.until(lambda: accepts(proxy_port(nodes)))
            unittest.main(argv=sys.argv[:1])


if __name__ == "__main__":
    main()
