"""Three nodes behind HAProxy, without sticky sessions: `python3 tests/identity/edge/behind_haproxy.py PROGRAM [PORT]`.

It needs /usr/sbin/haproxy and mosquitto-clients, and uses 40 ports from PORT on. Clients and proxies have different
addresses on loopback.
"""

import base64
import json
import socket
import ssl
import sys
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from edge_nodes import PASSWORD, started

from testkit import mqtt_packets as p
from testkit.cluster import Cluster, Listener
from testkit.ports import accepts
from testkit.waiting import PATIENCE_S

NODES = 3
GUESSES = 8
BALANCER, X_FORWARDED_FOR, FORWARDED = "127.0.0.201", "127.0.0.202", "127.0.0.203"
# What clients claim to be.
FORGED = {"X-Forwarded-For": "192.0.2.1", "Forwarded": 'for=192.0.2.1;x="'}
TERMINATING = "mode http\n  bind 127.0.0.1:{port} ssl crt proxy.pem\n  http-reuse always\n  "
PASSING = "mode tcp\n  bind 127.0.0.1:{port}"
REENCRYPTING = "ssl verify required ca-file ca.pem source"


class Front(NamedTuple):
    """A port of HAProxy."""

    number: int
    target: Listener
    options: str
    server_options: str

    def client(self, number: int) -> str:
        """An address that no client of another port has."""
        return f"127.0.{self.number + 1}.{number}"


WEB = {
    "PROXY version 2": Front(0, "web", PASSING, f"send-proxy-v2 source {BALANCER}"),
    "X-Forwarded-For": Front(1, "web", TERMINATING + "option forwardfor", f"{REENCRYPTING} {X_FORWARDED_FOR}"),
    "Forwarded": Front(
        2, "web", TERMINATING + "http-request add-header Forwarded for=%[src]", f"{REENCRYPTING} {FORWARDED}"
    ),
}
MQTT = Front(3, "mqtt", PASSING, f"send-proxy source {BALANCER}")
MQTT_TLS = Front(4, "mqtt_tls", PASSING, f"send-proxy-v2 proxy-v2-options crc32c source {BALANCER}")


def port_of(nodes: Cluster, front: Front) -> int:
    return nodes.first_port + 10 * NODES + front.number


def configuration(nodes: Cluster) -> str:
    lines = ["global", "  maxconn 400", "  nbthread 1", "defaults", "  balance roundrobin"]
    lines += [f"  timeout {kind} {PATIENCE_S}s" for kind in ("connect", "client", "server")]
    for front in [*WEB.values(), MQTT, MQTT_TLS]:
        lines += [f"listen front{front.number}", "  " + front.options.format(port=port_of(nodes, front))]
        # Each node has its own limit, so a guesser and its neighbour have to meet at one.
        lines.append(f"  use-server n1 if {{ src {' '.join(map(front.client, range(3, 7)))} }}")
        for node in nodes.names:
            lines.append(f"  server {node} {nodes.address(front.target, node)} {front.server_options}")
    return "\n".join(lines) + "\n"


def basic(password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"admin:{password}".encode()).decode()}


def mqtt_connect(password: str) -> bytes:
    return p.connect(user="admin", password=password, version=4)


class BehindHaproxy(unittest.TestCase):
    nodes: Cluster
    tls: ssl.SSLContext

    def send(
        self, port: int, source: str, method: str, path: str, headers: dict[str, str], body: str | None = None
    ) -> HTTPResponse:
        """One request on a new connection, which the proxy gives to its next node."""
        web = HTTPSConnection("127.0.0.1", port, timeout=PATIENCE_S, source_address=(source, 0), context=self.tls)
        self.addCleanup(web.close)
        web.request(method, path, body, headers | FORGED)
        return web.getresponse()

    def connack_over_websocket(self, port: int, source: str, password: str) -> int:
        plain = socket.create_connection(("127.0.0.1", port), PATIENCE_S, (source, 0))
        with self.tls.wrap_socket(plain, server_hostname="127.0.0.1") as web, web.makefile("rb") as answer:
            head = [f"GET /mqtt HTTP/1.1\r\nHost: 127.0.0.1:{port}", "Connection: Upgrade", "Upgrade: websocket"]
            head += ["Sec-WebSocket-Version: 13", f"Sec-WebSocket-Key: {'A' * 22}==", "Sec-WebSocket-Protocol: mqtt"]
            web.sendall("\r\n".join([*head, "", ""]).encode())
            self.assertIn(b" 101 ", answer.readline())
            while answer.readline().strip():
                pass
            connect = mqtt_connect(password)
            web.sendall(bytes([0x82, 0x80 | len(connect), 0, 0, 0, 0]) + connect)
            return answer.read(6)[5]

    def unchecked_guesses(self) -> float:
        return self.nodes.metric(r"\w+", label='="unchecked"')

    def assert_limited(self, guess: Callable[[str], int], wrong: int) -> None:
        """Guesses until the node refuses to check them. Only those that the limit allows get the answer `wrong`."""
        began, before, answers = time.monotonic(), self.unchecked_guesses(), []

        def is_limited() -> bool:
            passwords = [f"wrong-{len(answers) + number}" for number in range(GUESSES + 2)]
            with ThreadPoolExecutor(len(passwords)) as pool:
                answers.extend(pool.map(guess, passwords))
            return self.unchecked_guesses() > before

        self.nodes.until(is_limited)
        self.assertLessEqual(answers.count(wrong), GUESSES + 1 + int(time.monotonic() - began) // 10, answers)

    def assert_audited(self, act: str, address: str) -> None:
        def is_audited() -> bool:
            records = self.nodes.run("audit", "--json", "--act", act).splitlines()
            return any(json.loads(record).get("address") == address for record in records)

        self.nodes.until(is_audited)

    def test_a_ticket_of_one_node_opens_an_event_stream_at_another(self) -> None:
        for name, front in WEB.items():
            with self.subTest(name):
                port, source = port_of(self.nodes, front), front.client(1)
                for _ in range(NODES):
                    ticket = json.load(self.send(port, source, "POST", "/v1/tickets", basic(PASSWORD)))["ticket"]
                    events = self.send(port, source, "GET", f"/v1/events?select=greeting&ticket={ticket}", {})
                    self.assertEqual(events.status, 200)
                    self.assertTrue(any(b"hello" in line for line in events))
                sessions = self.nodes.sessions(f"$ClientIP is '{source}'")
                self.assertEqual(len({session["node"] for session in sessions}), NODES, sessions)
                self.assert_audited("log-in", source)

    def test_the_console_is_logged_in_at_every_node(self) -> None:
        for name, front in WEB.items():
            with self.subTest(name):
                port, source = port_of(self.nodes, front), front.client(2)
                page = {"Origin": f"https://127.0.0.1:{port}"}
                self.assertEqual(self.send(port, source, "GET", "/", {}).status, 200)
                form = json.dumps({"principal": "admin", "password": PASSWORD})
                logged_in = self.send(port, source, "POST", "/v1/login", page, form)
                self.assertEqual(logged_in.status, 200)
                page["Cookie"] = logged_in.headers["Set-Cookie"].partition(";")[0]
                for _ in range(NODES):
                    self.assertEqual(self.send(port, source, "GET", "/v1/topics/greeting", page).status, 200)

    def test_a_guesser_is_slowed_down_and_locks_out_nobody(self) -> None:
        for name, front in WEB.items():
            with self.subTest(name):
                port = port_of(self.nodes, front)

                def status(password: str, client: int = 3) -> int:
                    return self.send(port, front.client(client), "GET", "/v1/topics/greeting", basic(password)).status

                self.assert_limited(status, 401)
                self.assertEqual(status(PASSWORD, 4), 200)
                self.nodes.until(lambda: self.nodes.has_logged("Q-500", f"remote={front.client(3)}:"))

    def test_guesses_over_a_websocket_count_for_the_forwarded_client(self) -> None:
        front = WEB["X-Forwarded-For"]
        port = port_of(self.nodes, front)
        self.assert_limited(lambda password: self.connack_over_websocket(port, front.client(5), password), 4)
        self.assertEqual(self.connack_over_websocket(port, front.client(6), PASSWORD), 0)

    def test_mqtt_clients_have_their_addresses(self) -> None:
        for front, options in [(MQTT, []), (MQTT_TLS, ["--cafile", "ca.pem"])]:
            source, topic = front.client(1), f"mqtt/{front.number}"
            options += ["-h", "127.0.0.1", "-p", str(port_of(self.nodes, front)), "-A", source]
            options += ["-u", "admin", "-P", PASSWORD, "-t", topic, "-q", "1"]
            with self.nodes.background("received", "mosquitto_sub", *options, "-C", "1") as received:
                self.nodes.until(lambda: bool(self.nodes.sessions(f"$ClientIP is '{source}'")))
                self.nodes.run(*options, "-r", "-m", "through the proxy", program="mosquitto_pub")
                self.nodes.until(lambda: "through the proxy" in received.read_text())
            self.assert_audited("log-in", source)

    def test_the_headers_of_other_clients_are_ignored(self) -> None:
        events = self.send(self.nodes.port("web"), "127.0.9.1", "GET", "/v1/events?select=greeting", basic(PASSWORD))
        self.assertTrue(any(b"hello" in line for line in events))
        self.assertEqual(len(self.nodes.sessions("$ClientIP is '127.0.9.1'")), 1)

    def test_only_listed_addresses_send_a_proxy_header_and_they_must(self) -> None:
        header, connect = b"PROXY TCP4 192.0.2.1 127.0.0.1 1 2\r\n", mqtt_connect(PASSWORD)

        def answer(source: str, first: bytes) -> bytes:
            address = ("127.0.0.1", self.nodes.port("mqtt"))
            with closing(socket.create_connection(address, PATIENCE_S, (source, 0))) as client:
                client.sendall(first + connect)
                try:
                    return client.recv(4)
                except ConnectionResetError:
                    return b""

        for source, first, reason in [
            ("127.0.9.2", header, "is not in client.proxy_protocol"),
            (BALANCER, b"", "sent no PROXY header"),
            (BALANCER, header.replace(b"192", b"999"), "malformed"),
        ]:

            def is_refused_and_logged() -> bool:
                self.assertEqual(answer(source, first), b"")
                return self.nodes.has_logged("Q-428", f"remote={source}:", reason)

            self.nodes.until(is_refused_and_logged)
        self.assertEqual(answer(BALANCER, b"PROXY UNKNOWN\r\n"), b"\x20\x02\x00\x00")


def main(program: str, port: str = "22940") -> None:
    proxies = {"client_proxy_protocol": BALANCER, "client_x_forwarded_for": X_FORWARDED_FOR}
    with started(program, int(port), NODES, client_forwarded=FORWARDED, **proxies) as nodes:
        nodes.run("topics", "set", "greeting", "hello", "--add", "string")
        identity = [(nodes.directory / "n1" / name).read_text() for name in ("node.pem", "node.key")]
        (nodes.directory / "proxy.pem").write_text("".join(identity))
        (nodes.directory / "haproxy.cfg").write_text(configuration(nodes))
        with nodes.background("haproxy.log", "/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg"):
            nodes.until(lambda: accepts(port_of(nodes, MQTT_TLS)))
            BehindHaproxy.nodes = nodes
            BehindHaproxy.tls = ssl.create_default_context(cafile=nodes.directory / "ca.pem")
            unittest.main(argv=sys.argv[:1])


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        raise SystemExit(__doc__)
    main(*sys.argv[1:])
