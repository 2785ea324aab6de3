"""Samples a node's memory together with the queues of its TCP sockets, which a container's memory limit also counts."""

import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from crowds.nodes import MIB, AppCluster
from testkit.cluster import LISTENERS

INTERVAL_S = 0.5
ESTABLISHED, CLOSE_WAIT = "01", "08"


def queued_bytes(ports: set[int]) -> int:
    """Counts the payload only, without the kernel's overhead. A socket is charged to a container once it has been accepted."""
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    accepted = (row for row in rows if row[9] != "0" or row[3] not in (ESTABLISHED, CLOSE_WAIT))
    return sum(int(size, 16) for row in accepted if int(row[1][-4:], 16) in ports for size in row[4].split(":"))


@contextmanager
def peak_mib_with_sockets(cluster: AppCluster, node: str, figure: str = "VmRSS") -> Iterator[Future[float]]:
    """The result is available after the block."""
    ports, is_over = {cluster.port(listener, node) for listener in LISTENERS}, threading.Event()

    def sample() -> float:
        peak = 0.0
        while not is_over.wait(INTERVAL_S):
            peak = max(peak, cluster.memory_mib(node, figure) + queued_bytes(ports) / MIB)
        return peak

    with ThreadPoolExecutor(1) as sampler:
        try:
            yield sampler.submit(sample)
        finally:
            is_over.set()
