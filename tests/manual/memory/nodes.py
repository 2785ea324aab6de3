"""Three nodes with ports for all fronts, their memory, and the threads that load them."""

from __future__ import annotations

import argparse
import json
import os
import pathlib
import resource
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "timing"))

from cluster import CLIENTS, HEALTH, NODES, PASSWORD, PEERS, WEB, Cluster, Unable, within

__all__ = ["NODES", "PASSWORD", "WEB", "Unable", "within"]

MIB = 1 << 20
MQTT = 4
# The time limit of whatever normally takes a moment. It is long, as the machine may be busy.
PATIENCE_S = 60
BEGAN = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:6.0f} s  {text}", flush=True)


class Nodes(Cluster):
    """A cluster with these settings; with `data_mib`, each node runs under that `ulimit -d`."""

    def __init__(self, options: argparse.Namespace, settings: list[str], data_mib: int | None = None) -> None:
        super().__init__(options.binary, options.port, options.keep)
        self.settings, self.data_mib = settings + options.set, data_mib
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []
        self.faults: list[str] = []

    def prepare(self) -> None:
        (self.folder / "admin.password").write_text(PASSWORD + "\n")
        self.certify("ca")
        seeds = json.dumps([self.address(node, PEERS) for node in NODES])
        ports = {"client": CLIENTS, "peer": PEERS, "http": HEALTH, "web": WEB, "mqtt": MQTT}
        for node in NODES:
            self.certify("node", f"n{node}")
            lines = [
                f'name = "n{node}"',
                f'dir = "{self.folder / f"data{node}"}"',
                *(f'{section}.listen = "{self.address(node, use)}"' for section, use in ports.items()),
                "web.plain = true",
                f"cluster.seeds = {seeds}",
                f"cluster.expect = {len(NODES)}",
                'tls.ca = "ca.pem"',
                f'tls.certificate = "n{node}.pem"',
                f'tls.key = "n{node}.key"',
                'security.admin_password_file = "admin.password"',
                *self.settings,
            ]
            (self.folder / f"n{node}.toml").write_text("\n".join(lines) + "\n")
            (self.folder / f"client{node}.toml").write_text(
                f'addresses = ["{self.address(node, CLIENTS)}"]\nca = "ca.pem"\n'
                'principal = "admin"\npassword_file = "admin.password"\n'
            )
            limit = f"ulimit -d {self.data_mib * 1024}; " if self.data_mib else ""
            self.run(f"n{node}", ["sh", "-c", f'{limit}exec "$0" run --config n{node}.toml', str(self.binary)])
        if not within(PATIENCE_S, lambda: all(self.is_ready(node) for node in NODES), 0.5):
            raise Unable(f"the nodes are not ready: {self.last_lines(1)}")
        if not within(PATIENCE_S, lambda: all(self.metrics(node).get("state_limit_bytes") for node in NODES), 0.5):
            raise Unable("the cluster has no state limit")

    def end(self) -> None:
        self.stopping.set()
        super().end()
        for thread in self.threads:
            thread.join(PATIENCE_S)

    def address(self, node: int, use: int) -> str:
        return f"127.0.0.1:{self.port_of(node, use)}"

    def last_lines(self, node: int) -> str:
        return " | ".join((self.folder / f"n{node}.log").read_text(errors="replace").splitlines()[-3:])

    def command(self, node: int, *words: str) -> list[str]:
        """The command line of a QUIC client of the node."""
        return [str(self.binary), words[0], "--profile", str(self.folder / f"client{node}.toml"), *words[1:]]

    def call(self, node: int, *words: str, text: str = "", seconds: float = PATIENCE_S) -> tuple[int, str, str]:
        """Exit code, output and error output of a QUIC client. The code is -1 if it has not ended in time."""
        try:
            command = self.command(node, *words)
            done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=seconds, check=False)
        except subprocess.TimeoutExpired as late:
            return -1, (late.stdout or b"").decode(errors="replace"), f"no end within {seconds:.0f} s"
        return done.returncode, done.stdout, done.stderr.strip()

    def metrics(self, node: int) -> dict[str, float]:
        """The sum of each metric's series, by its name without `quorate_`; {} without an answer."""
        found: dict[str, float] = {}
        for line in self.request(node, HEALTH, "GET", "/metrics", seconds=10)[1].splitlines():
            if line.startswith("quorate_"):
                name = line.removeprefix("quorate_").split("{")[0].split()[0]
                found[name] = found.get(name, 0) + float(line.rsplit(" ", 1)[1])
        return found

    def memory_mib(self, node: int, field: str = "VmRSS") -> float:
        """A field of the process's status in /proc; 0 once the process has ended."""
        try:
            lines = pathlib.Path(f"/proc/{self.processes[f'n{node}'].pid}/status").read_text().splitlines()
        except OSError:
            return 0
        return next((int(line.split()[1]) / 1024 for line in lines if line.startswith(f"{field}:")), 0)

    def memories(self, field: str = "VmRSS") -> str:
        return " / ".join(f"{self.memory_mib(node, field):.0f}" for node in NODES) + " MiB"

    def cpu_seconds(self) -> float:
        """CPU time of the nodes, of this program, and of the clients that have ended."""
        usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
        seconds = sum(usage.ru_utime + usage.ru_stime for usage in usages)
        for process in self.processes.values():
            if process.poll() is None:
                fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
                seconds += (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        return seconds

    def all_run(self) -> bool:
        """Whether no node has ended. A node that has ended is a fault."""
        ended = [node for node in NODES if self.processes[f"n{node}"].poll() is not None]
        for node in ended:
            self.fault(f"n{node} has ended with {self.processes[f'n{node}'].returncode}: {self.last_lines(node)}")
        return not ended

    def fault(self, text: str) -> None:
        if text not in self.faults:
            self.faults.append(text)
            if len(self.faults) <= 20:
                say(f"FAULT: {text}")

    def spawn(self, body: Callable[..., None], *arguments: Any) -> None:
        """Runs a client on a thread, which must return when `stopping` is set. An exception is a fault."""

        def guarded() -> None:
            try:
                body(*arguments)
            except Exception as error:
                if not self.stopping.is_set():
                    traceback.print_exc()
                    self.fault(f"the client {body.__name__} has failed: {error!r}")

        self.threads.append(threading.Thread(target=guarded, daemon=True))
        self.threads[-1].start()

    def stop_clients(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join(2 * PATIENCE_S)


def arguments(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path, help="the quorate program, as a release build")
    parser.add_argument("port", type=int, help="the first of 30 free ports on 127.0.0.1")
    parser.add_argument("--set", action="append", default=[], metavar="LINE", help="a further line of the settings")
    parser.add_argument("--keep", action="store_true", help="keep the nodes' folders and log output")
    return parser


def judge(make: Callable[[], Nodes], trial: Callable[[Nodes], None]) -> int:
    """Runs the trial and prints the verdict. Returns 0 if it has passed, 1 if it has failed, 2 if it cannot run."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        nodes = make()
        with nodes:
            trial(nodes)
            nodes.all_run()
            seconds = nodes.cpu_seconds()
            say(f"CPU time of nodes and clients: {seconds:.0f} s, {seconds / (time.monotonic() - BEGAN):.2f} cores")
            faults = list(nodes.faults)
    except (Unable, KeyboardInterrupt) as why:
        print(f"cannot run: {str(why) or 'interrupted'}")
        return 2
    print(f"FAILED, {len(faults)} faults: {'; '.join(faults[:10])}" if faults else "PASSED")
    return 1 if faults else 0
