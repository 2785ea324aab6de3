"""What the benchmark needs from a cluster of three nodes."""

import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from row import Row

NODES = 3
PASSWORD = "pw-of-admin"
TCP_RELAY = Path(__file__).with_name("tcp_relay.py")


class System(ABC):
    """Closing `stack` ends its processes. A relayed system has a relay before each node's port for its peers."""

    name: str
    pids: list[int]
    relay_pid: int | None = None

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        self.branches: set[str] = set()
        self.round_trip_ms = 0
        self.set_round_trip(0)

    def set_round_trip(self, milliseconds: int) -> None:
        self.round_trip_ms = milliseconds
        (self.folder / "network.new").write_text(str(milliseconds / 2))
        (self.folder / "network.new").replace(self.folder / "network")

    def spawn(self, *command: str | Path, **options: Any) -> "subprocess.Popen[Any]":
        """Starts a process that ends with the cluster at the latest."""
        with (self.folder / "others.log").open("ab") as log:
            options.setdefault("stdout", log)
            process = subprocess.Popen(command, stderr=log, cwd=self.folder, **options)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def other_output(self) -> str:
        """What the processes of `spawn` have logged."""
        return (self.folder / "others.log").read_text(errors="replace")

    def start_relay(self, script: Path, ports: Sequence[tuple[int, int]]) -> None:
        """Each pair has a port at which the relay listens, and the port of its target."""
        pairs = [f"{listen}:{target}" for listen, target in ports]
        self.relay_pid = self.spawn(sys.executable, script, "network", *pairs).pid

    @abstractmethod
    def urls(self) -> list[str]:
        """The addresses for clients, beginning with the leader's."""

    @abstractmethod
    def tokens(self, users: int) -> Sequence[str]: ...

    @abstractmethod
    def create(self, row: Row) -> None:
        """Creates whatever holds the values of the row's branch."""

    @abstractmethod
    def feeder(self, row: Row, count: int) -> Callable[[], object]:
        """Prepares so many writes to the row's topics, and returns a function that makes them."""

    @abstractmethod
    def waiting_jobs(self, queue: str) -> int: ...

    @abstractmethod
    def tidy(self) -> None:
        """Removes what subscribers have left, and makes `urls` begin with the leader's again."""
