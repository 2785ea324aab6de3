"""Three nodes with a fleet of MQTT devices, of which most are disconnected."""

import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from testkit import mqtt_packets as p
from testkit.cluster import Cluster
from testkit.mqtt_client import Client
from testkit.waiting import wait, within

T = TypeVar("T")

# The root of the filters that `quorate bench absent` subscribes to.
ROOT = "quorate-absent"
PASSWORD = "pw-of-the-devices"
EXPIRY_S = 24 * 3600
# The time limit for one step, in seconds.
TIMEOUT = 1800
# The reason codes Server unavailable and Server busy.
TRANSIENT = (0x88, 0x89)


@dataclass(frozen=True)
class Crowd:
    """Disconnected devices with consecutive numbers, which are spread over the principals PREFIX0, PREFIX1 and so on."""

    prefix: str
    principals: int
    numbers: range

    def principal(self, number: int) -> str:
        return f"{self.prefix}{number % self.principals}"


def role_rule(role: str) -> str:
    return f'set "{role}" path "{ROOT}" permissions [SELECT_TOPIC READ_TOPIC]\n'


def in_parallel(visit: Callable[[int], T], numbers: Iterable[int]) -> list[T]:
    with ThreadPoolExecutor(96) as pool:
        return list(pool.map(visit, numbers))


class FleetCluster(Cluster):
    def __init__(self, program: Path, directory: Path, first_port: int) -> None:
        super().__init__(program, directory, first_port)
        self.online: list[Client] = []
        # The most resident memory that each node has had, across its restarts.
        self.peak_mib = dict.fromkeys(self.names, 0.0)
        threading.Thread(target=self.watch_peaks, daemon=True).start()

    def watch_peaks(self) -> None:
        while True:
            time.sleep(0.5)
            for name in self.names:
                try:
                    self.peak_mib[name] = max(self.peak_mib[name], self.memory_mib(name, "VmHWM"))
                except KeyError:
                    continue

    def revive(self) -> float:
        """Starts the nodes that do not run, and returns the seconds until all nodes are ready."""
        began = time.monotonic()
        for name in self.names:
            if name in self.running and self.running[name].poll() is not None:
                self.kill(name)
            if name not in self.running:
                self.start(name)
        for name, process in self.running.items():
            is_over = within(TIMEOUT, lambda: process.poll() is not None or self.is_ready(name), 0.02)
            assert is_over, f"{name} is not ready\n{self.log_end(name)}"
            assert process.poll() is None, f"{name} has ended with {process.returncode}\n{self.log_end(name)}"
        return time.monotonic() - began

    def by_role(self) -> list[str]:
        """The names of the nodes, beginning with the leader."""
        first = self.names.index(self.until(self.leader))
        return self.names[first:] + self.names[:first]

    def total(self, metric: str) -> int:
        return int(sum(self.metric(metric, name) for name in self.names))

    def session_count(self) -> int:
        """All sessions of the cluster, except the one that asks."""
        with closing(self.administrator("n1")) as client:
            client.subscribe("$SYS/broker/clients/total")
            count = int(client.message().payload)
            client.leave()
        return count - 1

    def await_idle(self, own_commands: Callable[[], int] = lambda: 0, seconds: int = 1) -> None:
        """Waits for a period in which the nodes apply almost nothing except the caller's own commands."""

        def others() -> float:
            return self.total("commands_applied_total") / len(self.names) - own_commands()

        def is_idle() -> bool:
            before = others()
            time.sleep(seconds)
            return others() - before < 8

        wait("the cluster is idle", is_idle, TIMEOUT)

    def snapshot(self) -> None:
        self.run("cluster", "snapshot", timeout=TIMEOUT)

    def add_principals(self, crowd: Crowd) -> None:
        self.apply(role_rule("DEVICE"))
        rules = [f'add principal "{crowd.principal(n)}" "{PASSWORD}" ["DEVICE"]\n' for n in range(crowd.principals)]
        # A script can have only 64 passwords.
        for first in range(0, len(rules), 64):
            self.apply("".join(rules[first : first + 64]))

    def mqtt_addresses(self, names: list[str]) -> list[str]:
        return ["--mqtt", *(self.address("mqtt", name) for name in names)]

    def visit(self, tool: Path, crowd: Crowd, numbers: range, *options: str) -> None:
        """Lets these devices connect and disconnect, with the `quorate bench` of the program `tool`."""
        devices = [f"--first={numbers.start}", f"--count={len(numbers)}", *self.mqtt_addresses(self.names)]
        login = [f"--prefix={crowd.prefix}", f"--principals={crowd.principals}", f"--password={PASSWORD}"]
        self.run("bench", "absent", *devices, *login, *options, program=tool, timeout=TIMEOUT)

    def log_in(self, number: int, client_id: str, principal: str) -> Client:
        """Connects a device with a persistent session. Its number determines the node and the source address."""
        port = self.port("mqtt", self.names[number % len(self.names)])

        def attempt() -> Client | None:
            client = Client(port, f"127.0.1.{number % 100 + 1}", 120)
            answer = client.connect(client_id, clean=False, user=principal, password=PASSWORD, session_expiry=EXPIRY_S)
            if answer.reason == 0:
                return client
            client.close()
            if answer.reason not in TRANSIENT:
                raise RuntimeError(f"{client_id} is refused: {answer}")
            return None

        if client := within(120, attempt, 0.2):
            return client
        raise TimeoutError(f"the node stays too busy for {client_id}")

    def administrator(self, name: str) -> Client:
        client = Client(self.port("mqtt", name), "127.0.2.1", 120)
        client.log_in(user="admin", password=self.password())
        return client

    def connect_devices(self, count: int, principal: str) -> None:
        """Connects idle devices, which have the same filters as the disconnected ones, unless they are connected."""

        def connect(number: int) -> Client:
            client = self.log_in(number, f"online-{number}", principal)
            if not client.connack.present:
                client.send(p.subscribe((f"{ROOT}/online/{number}/#", 1), (f"{ROOT}/all", 1)))
                assert (answer := client.expect(p.SUBACK)).reasons == [1, 1], answer
            return client

        self.online = self.online or in_parallel(connect, range(count))

    def disconnect_devices(self) -> None:
        while self.online:
            self.online.pop().close()
