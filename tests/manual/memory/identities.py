#!/usr/bin/env python3
"""Many identities under one permission template, logged in with JSON Web Tokens that this program signs.

1. Each of 20,000 identities writes and reads its own branch, and is refused its neighbour's. They take turns with QUIC,
   WebSocket, HTTP and MQTT.
2. A million further identities log in and leave. The state must not grow with them.
3. A shared topic is delivered to 1,000 identities with the template, and to 1,000 without one. The rate with the template
   must be within 10 % of the other. It is counted per second of the node's CPU time, since these clients are slower than
   the node.

It needs the package `cryptography`. Exit codes: 0 passed, 1 failed, 2 cannot run.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import resource
import statistics
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from fronts import DONE, Mqtt5, Refused, Tcp
from nodes import MIB, NODES, PATIENCE_S, Nodes, Unable, arguments, judge, say, within

from testkit import mqtt_packets as p
from testkit.issuer import Issuer

RULES = """
map issuer "app" claim "/kind" value "user" to roles ["USER"]
set "READER" path "prices" permissions [SELECT_TOPIC READ_TOPIC]
set "USER" template "users/{$Subject}" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
"""
CLIENTS_AT_ONCE = 8
# Logins that arrive together share log entries, which shortens the run.
LOGINS_AT_ONCE = 128
# Messages that are published before the readers take them.
BATCH = 100
BATCHES = 10
ROUNDS = 40
SERVER_UNAVAILABLE = 0x88
# Whether a client could write its value, and whether it could read it.
Access = tuple[bool, bool]


class Device(Mqtt5):
    def __init__(self, nodes: Nodes, node: str, token: str) -> None:
        super().__init__(nodes, node, user="token", password=token)

    def close(self) -> None:
        """The node closes first, so that a million connections do not use up the client's ports."""
        self.client.leave()
        super().close()

    def attempt(self, branch: str, value: str) -> Access:
        has_written = self.set(f"{branch}/note", value.encode()) == DONE
        if self.request_subscription(f"{branch}/#") >= 0x80:
            return has_written, False
        return has_written, not has_written or self.client.message().payload == value.encode()


class Page(Tcp):
    """The JSON protocol over WebSocket."""

    def __init__(self, nodes: Nodes, node: str, token: str) -> None:
        super().__init__(nodes, node)
        self.number = 0
        self.socket.sendall(
            f"GET /v1/ws HTTP/1.1\r\nHost: {nodes.address('web', node)}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n"
            "Sec-WebSocket-Protocol: quorate.json.1\r\n\r\n".encode()
        )
        while self.input.readline().strip():
            pass
        hello = {"version": 1, "client": "test", "credentials": {"token": token}, "reconnect_timeout_ms": 0}
        if "welcome" not in (answer := self.ask({"hello": hello}, "welcome", "refused")):
            raise ConnectionError(f"the page is refused: {answer}")

    def ask(self, line: dict[str, Any], *fields: str) -> dict[str, Any]:
        """The next line that has one of the fields. A mask of zeros leaves the data unchanged."""
        data = json.dumps(line).encode()
        size = bytes([128 | len(data)]) if len(data) < 126 else struct.pack(">BH", 254, len(data))
        self.socket.sendall(b"\x81" + size + bytes(4) + data)
        while True:
            opcode, length = self.take(2)
            if length > 125:
                length = int.from_bytes(self.take(2 if length == 126 else 8), "big")
            lines = self.take(length).splitlines()
            for answer in map(json.loads, lines if opcode & 15 == 1 else []):
                if any(field in answer for field in fields):
                    return answer

    def attempt(self, branch: str, value: str) -> Access:
        self.number += 1
        command = {"path": f"{branch}/note", "specification": {"type": "string"}, "value": {"string": value}}
        written = self.ask({"n": self.number, "command": {"set_topic": command}}, "n", "ok")
        fetch = {"selector": f">{branch}/note", "values": 0}
        read = json.dumps(self.ask({"r": self.number, "read": {"query": {"fetch": fetch}}}, "r"))
        has_written = "refused" not in written
        return has_written, value in read if has_written else "(401)" not in read


class Backend:
    """HTTP requests."""

    def __init__(self, nodes: Nodes, node: str, token: str) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", nodes.port("web", node), timeout=PATIENCE_S)
        self.headers = {"Authorization": f"Bearer {token}"}

    def request(self, method: str, target: str, body: str | None = None) -> tuple[int, str]:
        self.connection.request(method, target, body, self.headers)
        answer = self.connection.getresponse()
        return answer.status, answer.read().decode()

    def attempt(self, branch: str, value: str) -> Access:
        has_written = self.request("PUT", f"/v1/topics/{branch}/note?type=string", value)[0] in (200, 201)
        status, text = self.request("GET", f"/v1/topics/{branch}/note")
        return has_written, value in text if has_written else status != 403

    def close(self) -> None:
        self.connection.close()


class CommandLine:
    """QUIC, with a process for each request."""

    def __init__(self, nodes: Nodes, node: str, token: str) -> None:
        self.nodes, name = nodes, token[-20:]
        self.token_file = nodes.directory / f"{name}.token"
        nodes.write_secret(self.token_file.name, token)
        self.profile = nodes.write_profile(f"{name}.toml", f'token_file = "{self.token_file.name}"', [node])

    def topics(self, *words: str, text: str = "") -> subprocess.CompletedProcess[str]:
        return self.nodes.attempt("topics", *words, stdin=text, profile=self.profile, timeout=PATIENCE_S)

    def attempt(self, branch: str, value: str) -> Access:
        line = json.dumps({"topic": f"{branch}/note", "value": value})
        has_written = self.topics("load", "-", text=line + "\n").returncode == 0
        read = self.topics("get", f"{branch}/note")
        return has_written, value in read.stdout if has_written else "(401)" not in read.stderr

    def close(self) -> None:
        self.profile.unlink()
        self.token_file.unlink()


FRONTS: list[type[CommandLine | Page | Backend | Device]] = [CommandLine, Page, Backend, Device]


class Trial:
    def __init__(self, nodes: Nodes, options: argparse.Namespace) -> None:
        self.nodes, self.options = nodes, options
        self.issuer = Issuer("https://app.example", nodes.directory / "issuer.key", kid="1")
        try:
            self.issuer.sign_in_process()
        except ImportError as error:
            raise Unable("install the package cryptography") from error

    def token(self, subject: str, kind: str = "user") -> str:
        return self.issuer.token(subject, exp=int(time.time()) + 3600, kind=kind)

    def run(self) -> None:
        rules = self.nodes.directory / "rules.txt"
        rules.write_text(self.issuer.rule("app", "READER") + RULES)
        code, _, errors = self.nodes.call("n1", "security", "apply", str(rules))
        if code != 0:
            raise Unable(f"the rules are refused: {errors}")
        self.for_each(range(self.options.identities), self.visit_branches, CLIENTS_AT_ONCE)
        say(f"{self.options.identities} identities have tried their own branch and another: {self.nodes.memories()}")
        self.log_in_many()
        self.compare_fan_out()

    def for_each(self, numbers: range, work: Callable[[int], None], at_once: int) -> None:
        def share(first: int) -> None:
            for number in numbers[first::at_once]:
                work(number)

        with concurrent.futures.ThreadPoolExecutor(at_once) as pool:
            list(pool.map(share, range(at_once)))

    def visit_branches(self, number: int) -> None:
        front, node = FRONTS[number % len(FRONTS)], NODES[number % len(NODES)]
        neighbour = (number - 1) % self.options.identities
        with contextlib.closing(front(self.nodes, node, self.token(f"u{number}"))) as client:
            own, other = (client.attempt(f"users/u{owner}", f"by-{number}") for owner in (number, neighbour))
        if (own, other) != ((True, True), (False, False)):
            self.nodes.fault(f"{front.__name__}: writing and reading give {own} at home, and {other} next door")

    def log_in(self, number: int) -> None:
        """Tries again as a device would, and reports each such attempt."""
        token, end = self.token(f"visitor{number}"), time.monotonic() + PATIENCE_S
        while True:
            try:
                return Device(self.nodes, NODES[number % len(NODES)], token).close()
            except Refused as error:
                if error.reason != SERVER_UNAVAILABLE or time.monotonic() > end:
                    raise
                say(f"login {number} is repeated: {error}")
                time.sleep(1)

    def state_bytes(self) -> float:
        return self.nodes.metrics("n1")["state_bytes"]

    def log_in_many(self) -> None:
        # The first tenth fills the audit trail, which has a fixed size.
        logins, began = self.options.logins, time.monotonic()
        self.for_each(range(logins // 10), self.log_in, LOGINS_AT_ONCE)
        before = self.state_bytes()
        say(f"{logins // 10} logins: the state has {before:.0f} bytes, the nodes {self.nodes.memories()}")
        self.for_each(range(logins // 10, logins), self.log_in, LOGINS_AT_ONCE)
        rate = logins / (time.monotonic() - began)
        if not within(PATIENCE_S, lambda: self.state_bytes() <= before + MIB, 1):
            self.nodes.fault("the state has grown with the logins")
        after = self.state_bytes()
        say(f"{logins} logins, {rate:.0f} a second: the state has {after:.0f} bytes, the nodes {self.nodes.memories()}")

    def compare_fan_out(self) -> None:
        """The rounds are short and take turns, because a machine's speed drifts by more than the difference."""
        with contextlib.ExitStack() as stack:
            groups = {kind: self.connect_readers(stack, kind) for kind in ("plain", "user")}
            sender = stack.enter_context(contextlib.closing(Mqtt5(self.nodes, "n1")))
            rounds = [[self.fan_out(sender, kind, readers) for kind, readers in groups.items()] for _ in range(ROUNDS)]
        plain, bound = (statistics.median(rates) for rates in zip(*rounds, strict=True))
        ratio = statistics.median(second / first for first, second in rounds)
        say(f"deliveries per second of CPU time: {plain:.0f} without a template, {bound:.0f} with one")
        say(f"the median ratio within a round is {ratio:.2f}")
        if ratio < 0.9:
            self.nodes.fault(f"the fan-out with a template has {ratio:.0%} of the rate without one")

    def connect_readers(self, stack: contextlib.ExitStack, kind: str) -> list[Device]:
        tokens = (self.token(f"{kind}{number}", kind) for number in range(self.options.readers))
        readers = [stack.enter_context(contextlib.closing(Device(self.nodes, "n1", token))) for token in tokens]
        for reader in readers:
            reader.subscribe(f"prices/{kind[0]}")
        return readers

    def fan_out(self, sender: Mqtt5, kind: str, readers: list[Device]) -> float:
        """Deliveries per second of the CPU time of the first node."""
        # With QoS 0, each reader gets the very bytes that were sent.
        batch = p.publish(f"prices/{kind[0]}/gold", b"x" * 100) * BATCH
        before = self.nodes.cpu_seconds("n1")
        for _ in range(BATCHES):
            sender.client.send(batch)
            if any(reader.client.take(len(batch)) != batch for reader in readers):
                raise ConnectionError("a reader has received other messages")
        return len(readers) * BATCH * BATCHES / (self.nodes.cpu_seconds("n1") - before)


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--identities", type=int, default=20_000, help="the identities with a branch (20000)")
    parser.add_argument("--logins", type=int, default=1_000_000, help="the identities that only log in (1000000)")
    parser.add_argument("--readers", type=int, default=1_000, help="the readers of the shared topic (1000)")
    options = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    return judge(lambda: Nodes(options, []), lambda nodes: Trial(nodes, options).run())


if __name__ == "__main__":
    sys.exit(main())
