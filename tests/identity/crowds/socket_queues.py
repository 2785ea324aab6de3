"""Samples a node's memory together with the queues of its TCP sockets, which a container's memory limit also counts."""

import re
import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from edge_nodes import PORTS

from crowds.nodes import MIB, Cluster

INTERVAL_S = 0.5
ESTABLISHED, CLOSE_WAIT = "01", "08"


def queued_bytes(ports: set[int]) -> int:
    """Counts the payload only, without the kernel's overhead. A socket is charged to a container once it has been accepted."""
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    accepted = (row for row in rows if row[9] != "0" or row[3] not in (ESTABLISHED, CLOSE_WAIT))
    return sum(int(size, 16) for row in accepted if int(row[1][-4:], 16) in ports for size in row[4].split(":"))


def resident_bytes(pid: int, figure: str) -> int:
    found = re.search(rf"{figure}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) * 1024 if found else 0


@contextmanager
def peak_mib_with_sockets(cluster: Cluster, node: int, figure: str = "VmRSS") -> Iterator[Future[float]]:
    """The result is available after the block."""
    ports, pid, is_over = {cluster.port(key, node) for key in PORTS}, cluster.processes[node].pid, threading.Event()

    def sample() -> float:
        peak = 0
        while not is_over.wait(INTERVAL_S):
            peak = max(peak, resident_bytes(pid, figure) + queued_bytes(ports))
        return peak / MIB

    with ThreadPoolExecutor(1) as sampler:
        try:
            yield sampler.submit(sample)
        finally:
            is_over.set()
