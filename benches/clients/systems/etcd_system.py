"""Three nodes of etcd with default settings, which flush every write. Clients use its JSON gateway."""

import json
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from row import Row
from testkit.cluster import PORTS_PER_NODE
from testkit.ports import HOST, free_ports
from testkit.waiting import PATIENCE_S, within

from systems.system import NODES, TCP_RELAY, System

PEER_OFFSET, RELAY_OFFSET = 1, 4


class EtcdSystem(System):
    name = "etcd"

    def __init__(self, program: Path, folder: Path, stack: ExitStack, is_relayed: bool) -> None:
        super().__init__(folder, stack)
        first = free_ports(NODES * PORTS_PER_NODE)
        self.ports = [first + PORTS_PER_NODE * number for number in range(NODES)]
        advertised = RELAY_OFFSET if is_relayed else PEER_OFFSET
        if is_relayed:
            self.start_relay(TCP_RELAY, [(port + RELAY_OFFSET, port + PEER_OFFSET) for port in self.ports])
        members = ",".join(f"n{port}={url_of(port + advertised)}" for port in self.ports)
        self.pids = []
        for port in self.ports:
            options = ["--name", f"n{port}", "--initial-cluster", members]
            options += ["--listen-client-urls", url_of(port), "--advertise-client-urls", url_of(port)]
            options += ["--listen-peer-urls", url_of(port + PEER_OFFSET)]
            options += ["--initial-advertise-peer-urls", url_of(port + advertised)]
            self.pids.append(self.spawn(program, *options).pid)
        self.tidy()

    def urls(self) -> list[str]:
        return list(map(url_of, self.ports))

    def tokens(self, users: int) -> list[str]:
        return []

    def create(self, row: Row) -> None:
        """A key needs no container."""

    def feeder(self, row: Row, count: int) -> Callable[[], object]:
        """The rows of etcd only write and watch, for which the keys need not exist."""
        return lambda: None

    def waiting_jobs(self, queue: str) -> int:
        raise RuntimeError("etcd has no queues")

    def tidy(self) -> None:
        leader = within(PATIENCE_S, lambda: next(filter(is_leader, self.ports), None), pause_s=0.2)
        if not leader:
            raise RuntimeError("etcd has no leader")
        self.ports.sort(key=lambda port: port != leader)


def url_of(port: int) -> str:
    return f"http://{HOST}:{port}"


def is_leader(port: int) -> bool:
    with suppress(OSError, HTTPException, ValueError, KeyError), closing(HTTPConnection(HOST, port, timeout=2)) as link:
        link.request("POST", "/v3/maintenance/status", "{}")
        status = json.load(link.getresponse())
        return bool(status["leader"] == status["header"]["member_id"])
    return False
