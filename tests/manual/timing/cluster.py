"""Three nodes on this machine, with a network as long and disks as slow as you like."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any, TypeVar

HERE = pathlib.Path(__file__).resolve().parent
PASSWORD = "pw-of-admin"
NODES = (1, 2, 3)
PORTS_PER_NODE = 10
# A node's ports from its first one on: clients, peers, health, browsers, and the relay before the peers' port.
CLIENTS, PEERS, HEALTH, WEB, RELAY = range(5)
STOP_S = 10
T = TypeVar("T")


class Unable(Exception):
    """Something that is needed here is missing: neither good nor bad."""


def within(seconds: float, check: Callable[[], T], pause: float = 0.05) -> T | None:
    """Repeats `check` until it gives something true, and returns that; None if the time is over."""
    end = time.monotonic() + seconds
    while True:
        found = check()
        if found:
            return found
        if time.monotonic() >= end:
            return None
        time.sleep(pause)


class Cluster:
    """Nodes with default settings; nothing of them is left after `with`."""

    def __init__(self, binary: pathlib.Path, port: int, keep: bool) -> None:
        self.binary, self.port, self.keep = binary.resolve(), port, keep
        self.check_ports()
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="timing-"))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = dict(os.environ)

    def __enter__(self) -> Cluster:
        try:
            self.prepare()
        except BaseException:
            self.end()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def check_ports(self) -> None:
        for port in range(self.port, self.port + len(NODES) * PORTS_PER_NODE):
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(socket.AF_INET, kind) as probe:
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
                    try:
                        probe.bind(("127.0.0.1", port))
                    except OSError as why:
                        raise Unable(f"port {port}: {why.strerror}; --port takes the first of 30 free ones") from why

    def prepare(self) -> None:
        """Certificates, settings, the relay, and the library that slows flushes."""
        library, compiler = self.folder / "slow_flush.so", shutil.which(os.environ.get("CC", "gcc"))
        if not compiler:
            raise Unable("gcc is missing: it makes the library that slows flushes")
        source = str(HERE / "slow_flush.c")
        subprocess.run([compiler, "-shared", "-fPIC", "-o", str(library), source, "-ldl"], check=True)
        self.environment.update(LD_PRELOAD=str(library), SLOW_FLUSH=str(self.folder / "flush"))
        self.slow(0, 0)
        (self.folder / "admin.password").write_text(PASSWORD + "\n")
        self.certify("ca")
        seeds = ", ".join(f'"127.0.0.1:{self.port_of(node, RELAY)}"' for node in NODES)
        for node in NODES:
            self.certify("node", f"n{node}")
            ports = [self.port_of(node, use) for use in range(PORTS_PER_NODE)]
            lines = [
                f'name = "n{node}"',
                f'dir = "{self.folder / f"data{node}"}"',
                f'client.listen = "127.0.0.1:{ports[CLIENTS]}"',
                f'peer.listen = "127.0.0.1:{ports[PEERS]}"',
                f'peer.advertise = "127.0.0.1:{ports[RELAY]}"',
                f'http.listen = "127.0.0.1:{ports[HEALTH]}"',
                f'web.listen = "127.0.0.1:{ports[WEB]}"',
                "web.plain = true",
                f"cluster.seeds = [{seeds}]",
                f"cluster.expect = {len(NODES)}",
                'tls.ca = "ca.pem"',
                f'tls.certificate = "n{node}.pem"',
                f'tls.key = "n{node}.key"',
                'security.admin_password_file = "admin.password"',
            ]
            (self.folder / f"n{node}.toml").write_text("\n".join(lines) + "\n")
        pairs = [f"{self.port_of(node, RELAY)}:{self.port_of(node, PEERS)}" for node in NODES]
        self.run("relay", [sys.executable, str(HERE / "relay.py"), str(self.folder / "network"), *pairs])

    def certify(self, *what: str) -> None:
        made = subprocess.run(
            [self.binary, "cert", *what, "--dir", self.folder],
            cwd=self.folder,
            capture_output=True,
            text=True,
            check=False,
        )
        if made.returncode:
            raise Unable(f"no certificate: {made.stderr.strip()}")

    def slow(self, round_trip_ms: float, flush_ms: float) -> None:
        """Changes the network and the disks, also while the nodes run."""
        for name, value in (("network", round_trip_ms / 2), ("flush", int(flush_ms))):
            new = self.folder / f"{name}.new"
            new.write_text(str(value))
            new.replace(self.folder / name)

    def run(self, name: str, command: list[str], environment: dict[str, str] | None = None) -> None:
        with open(self.folder / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder, env=environment
            )

    def start(self, node: int) -> None:
        self.run(f"n{node}", [str(self.binary), "run", "--config", f"n{node}.toml"], self.environment)

    def kill(self, node: int) -> None:
        process = self.processes.pop(f"n{node}")
        process.kill()
        process.wait()

    def end(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            try:
                process.wait(STOP_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        if self.keep:
            print(f"left there: {self.folder}")
        else:
            shutil.rmtree(self.folder, ignore_errors=True)

    def port_of(self, node: int, use: int) -> int:
        return self.port + PORTS_PER_NODE * (node - 1) + use

    def request(
        self, node: int, use: int, method: str, path: str, body: str | None = None, seconds: float = 5
    ) -> tuple[int, str]:
        """Status and body of an answer; status 0 if there was none."""
        login = base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        with contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", self.port_of(node, use), timeout=seconds)
        ) as connection:
            try:
                connection.request(method, path, body, headers if use == WEB else {})
                answer = connection.getresponse()
                return answer.status, answer.read().decode()
            except (OSError, http.client.HTTPException):
                return 0, ""

    def is_ready(self, node: int) -> bool:
        return self.request(node, HEALTH, "GET", "/ready", seconds=1)[0] == 200

    def put(self, node: int, value: int, seconds: float = 5) -> int:
        """Sets the one topic that is written; the status, 0 without an answer."""
        return self.request(node, WEB, "PUT", "/v1/topics/timing", str(value), seconds)[0]

    def write(self, node: int, value: int, seconds: float = 5) -> bool:
        return self.put(node, value, seconds) in (200, 201)

    def status(self, node: int) -> dict[str, Any]:
        """What the node says of the cluster; {} without an answer."""
        try:
            found = json.loads(self.request(node, HEALTH, "GET", "/status", seconds=8)[1])
        except ValueError:
            return {}
        return found if isinstance(found, dict) else {}

    def leader(self) -> int | None:
        """The number of the node that leads."""
        for node in NODES:
            name = self.status(node).get("leader") if f"n{node}" in self.processes else None
            if name:
                return int(str(name)[1:])
        return None

    def said(self, node: int, text: str) -> int:
        """How many lines of the node's log have the text."""
        log = self.folder / f"n{node}.log"
        with contextlib.suppress(OSError):
            return sum(text in line for line in log.read_text(errors="replace").splitlines())
        return 0
