"""Three nodes with ports for all fronts, their memory, and the threads that load them."""

from __future__ import annotations

import argparse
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

from timed_nodes import NODES, PASSWORD, TimedNodes, Unable

from testkit.waiting import PATIENCE_S, within

__all__ = ["NODES", "PASSWORD", "PATIENCE_S", "Unable", "within"]

MIB = 1 << 20
BEGAN = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:6.0f} s  {text}", flush=True)


class Nodes(TimedNodes):
    """A cluster with these settings; with `data_mib`, each node runs under that `ulimit -d`."""

    def __init__(self, options: argparse.Namespace, settings: list[str], data_mib: int | None = None) -> None:
        super().__init__(options.binary, options.port, options.keep)
        self.settings, self.data_mib = settings + options.set, data_mib
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []
        self.faults: list[str] = []

    def prepare(self) -> None:
        self.create("".join(f"{line}\n" for line in self.settings), PASSWORD)
        for node in NODES:
            self.write_profile(f"client-{node}.toml", names=[node])
        self.start(launcher=["sh", "-c", f'ulimit -d {self.data_mib * 1024}; exec "$@"', "sh"] if self.data_mib else [])
        if not within(PATIENCE_S, lambda: all(self.is_ready(node) for node in NODES), 0.5):
            raise Unable(f"the nodes are not ready: {self.last_lines('n1')}")
        if not within(PATIENCE_S, lambda: all(self.metrics(node).get("state_limit_bytes") for node in NODES), 0.5):
            raise Unable("the cluster has no state limit")

    def end(self) -> None:
        self.stopping.set()
        super().end()
        for thread in self.threads:
            thread.join(PATIENCE_S)

    def last_lines(self, node: str) -> str:
        return " | ".join(self.log(node).splitlines()[-3:])

    def command(self, node: str, *words: str) -> list[str]:
        """The command line of a QUIC client of the node."""
        return [self.program, words[0], "--profile", str(self.directory / f"client-{node}.toml"), *words[1:]]

    def call(self, node: str, *words: str, text: str = "", seconds: float = PATIENCE_S) -> tuple[int, str, str]:
        """Exit code, output and error output of a QUIC client. The code is -1 if it has not ended in time."""
        try:
            command = self.command(node, *words)
            done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=seconds, check=False)
        except subprocess.TimeoutExpired as late:
            return -1, (late.stdout or b"").decode(errors="replace"), f"no end within {seconds:.0f} s"
        return done.returncode, done.stdout, done.stderr.strip()

    def metrics(self, node: str) -> dict[str, float]:
        """The sum of each metric's series, by its name without `quorate_`; {} without an answer."""
        found: dict[str, float] = {}
        for line in self.request(node, "http", "GET", "/metrics", seconds=10)[1].splitlines():
            if line.startswith("quorate_"):
                name = line.removeprefix("quorate_").split("{")[0].split()[0]
                found[name] = found.get(name, 0) + float(line.rsplit(" ", 1)[1])
        return found

    def memories(self, field: str = "VmRSS") -> str:
        return " / ".join(f"{self.memory_mib(node, field):.0f}" for node in NODES) + " MiB"

    def total_cpu_seconds(self) -> float:
        """CPU time of the nodes, of this program, and of the clients that have ended."""
        usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
        seconds = sum(usage.ru_utime + usage.ru_stime for usage in usages)
        return seconds + sum(self.cpu_seconds(node) for node, process in self.running.items() if process.poll() is None)

    def all_run(self) -> bool:
        """Whether no node has ended. A node that has ended is a fault."""
        ended = [node for node in NODES if self.running[node].poll() is not None]
        for node in ended:
            self.fault(f"{node} has ended with {self.running[node].returncode}: {self.last_lines(node)}")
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
            seconds = nodes.total_cpu_seconds()
            say(f"CPU time of nodes and clients: {seconds:.0f} s, {seconds / (time.monotonic() - BEGAN):.2f} cores")
            faults = list(nodes.faults)
    except (Unable, KeyboardInterrupt) as why:
        print(f"cannot run: {str(why) or 'interrupted'}")
        return 2
    print(f"FAILED, {len(faults)} faults: {'; '.join(faults[:10])}" if faults else "PASSED")
    return 1 if faults else 0
