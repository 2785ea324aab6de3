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
import base64
import concurrent.futures
import contextlib
import http.client
import importlib
import json
import os
import pathlib
import resource
import statistics
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

from fronts import DONE, Mqtt5, Tcp, sized
from nodes import MIB, MQTT, NODES, PATIENCE_S, WEB, Nodes, Unable, arguments, judge, say, within

URL, AUDIENCE = "https://app.example", "quorate"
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


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Issuer:
    """An application that signs its own tokens."""

    def __init__(self) -> None:
        try:
            ed25519 = importlib.import_module("cryptography.hazmat.primitives.asymmetric.ed25519")
        except ImportError as error:
            raise Unable("install the package cryptography") from error
        self.key = ed25519.Ed25519PrivateKey.generate()

    def rules(self) -> str:
        key = {"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": encoded(self.key.public_key().public_bytes_raw())}
        keys = json.dumps(json.dumps({"keys": [key]}))
        return f"""
            trust issuer "app" url "{URL}" audience "{AUDIENCE}" roles ["READER"] keys {keys}
            map issuer "app" claim "/kind" value "user" to roles ["USER"]
            set "READER" path "prices" permissions [SELECT_TOPIC READ_TOPIC]
            set "USER" template "users/{{$Subject}}" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
        """

    def token(self, subject: str, kind: str = "user") -> str:
        now = int(time.time())
        claims = {"iss": URL, "aud": AUDIENCE, "sub": subject, "iat": now, "exp": now + 3600, "kind": kind}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "EdDSA", "kid": "1"}, claims))
        return f"{signed}.{encoded(self.key.sign(signed.encode()))}"


class Unavailable(ConnectionError):
    """The node asks the client to try again, as it does during an election."""


class Device(Mqtt5):
    def __init__(self, nodes: Nodes, node: int, token: str) -> None:
        Tcp.__init__(self, nodes, node, MQTT)
        head = sized("MQTT") + struct.pack(">BBH", self.version, 0xC2, 0) + self.no_properties
        self.send(0x10, head + sized("") + sized("token") + sized(token))
        answer = self.receive(2)
        if code := answer[1]:
            Tcp.close(self)
            error = Unavailable if code == SERVER_UNAVAILABLE else ConnectionError
            raise error(f"CONNECT is refused with {code:#x}: {answer[3:]!r}")

    def close(self) -> None:
        """The node closes first, so that a million connections do not use up the client's ports."""
        self.send(0xE0, b"")
        self.input.read()
        super().close()

    def attempt(self, branch: str, value: str) -> Access:
        has_written = self.set(f"{branch}/note", value.encode()) == DONE
        self.send(0x82, b"\0\2" + self.no_properties + sized(f"{branch}/#") + b"\0")
        if self.receive(9)[-1] >= 0x80:
            return has_written, False
        return has_written, not has_written or self.receive(3).endswith(value.encode())


class Page(Tcp):
    """The JSON protocol over WebSocket."""

    def __init__(self, nodes: Nodes, node: int, token: str) -> None:
        super().__init__(nodes, node, WEB)
        self.number = 0
        self.socket.sendall(
            f"GET /v1/ws HTTP/1.1\r\nHost: {nodes.address(node, WEB)}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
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

    def __init__(self, nodes: Nodes, node: int, token: str) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", nodes.port_of(node, WEB), timeout=PATIENCE_S)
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

    def __init__(self, nodes: Nodes, node: int, token: str) -> None:
        self.binary, self.profile = nodes.binary, nodes.folder / f"{token[-20:]}.toml"
        self.token_file = self.profile.with_suffix(".token")
        self.token_file.touch(0o600)
        self.token_file.write_text(token)
        settings = (nodes.folder / f"client{node}.toml").read_text().split("principal")[0]
        self.profile.write_text(f'{settings}token_file = "{self.token_file.name}"\n')

    def topics(self, *words: str, text: str = "") -> subprocess.CompletedProcess[str]:
        command = [str(self.binary), "topics", "--profile", str(self.profile), *words]
        return subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE_S, check=False)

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
        self.nodes, self.options, self.issuer = nodes, options, Issuer()

    def run(self) -> None:
        rules = self.nodes.folder / "rules.txt"
        rules.write_text(self.issuer.rules())
        code, _, errors = self.nodes.call(1, "security", "apply", str(rules))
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
        with contextlib.closing(front(self.nodes, node, self.issuer.token(f"u{number}"))) as client:
            own, other = (client.attempt(f"users/u{owner}", f"by-{number}") for owner in (number, neighbour))
        if (own, other) != ((True, True), (False, False)):
            self.nodes.fault(f"{front.__name__}: writing and reading give {own} at home, and {other} next door")

    def log_in(self, number: int) -> None:
        """Tries again as a device would, and reports each such attempt."""
        token, end = self.issuer.token(f"visitor{number}"), time.monotonic() + PATIENCE_S
        while True:
            try:
                return Device(self.nodes, NODES[number % len(NODES)], token).close()
            except Unavailable as error:
                if time.monotonic() > end:
                    raise
                say(f"login {number} is repeated: {error}")
                time.sleep(1)

    def state_bytes(self) -> float:
        return self.nodes.metrics(1)["state_bytes"]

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
            sender = stack.enter_context(contextlib.closing(Mqtt5(self.nodes, 1)))
            rounds = [[self.fan_out(sender, kind, readers) for kind, readers in groups.items()] for _ in range(ROUNDS)]
        plain, bound = (statistics.median(rates) for rates in zip(*rounds, strict=True))
        ratio = statistics.median(second / first for first, second in rounds)
        say(f"deliveries per second of CPU time: {plain:.0f} without a template, {bound:.0f} with one")
        say(f"the median ratio within a round is {ratio:.2f}")
        if ratio < 0.9:
            self.nodes.fault(f"the fan-out with a template has {ratio:.0%} of the rate without one")

    def connect_readers(self, stack: contextlib.ExitStack, kind: str) -> list[Device]:
        tokens = (self.issuer.token(f"{kind}{number}", kind) for number in range(self.options.readers))
        readers = [stack.enter_context(contextlib.closing(Device(self.nodes, 1, token))) for token in tokens]
        for reader in readers:
            reader.subscribe(f"prices/{kind[0]}")
        return readers

    def fan_out(self, sender: Mqtt5, kind: str, readers: list[Device]) -> float:
        """Deliveries per second of the CPU time of the first node."""
        # With QoS 0, each reader gets the very bytes that were sent.
        body = sized(f"prices/{kind[0]}/gold") + sender.no_properties + b"x" * 100
        batch = (bytes([0x30, len(body)]) + body) * BATCH
        before = self.cpu_seconds()
        for _ in range(BATCHES):
            sender.socket.sendall(batch)
            if any(reader.take(len(batch)) != batch for reader in readers):
                raise ConnectionError("a reader has received other messages")
        return len(readers) * BATCH * BATCHES / (self.cpu_seconds() - before)

    def cpu_seconds(self) -> float:
        fields = pathlib.Path(f"/proc/{self.nodes.processes['n1'].pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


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
