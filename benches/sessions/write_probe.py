"""The longest durable write, and the number of elections, while something else happens in a cluster."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from fleet_cluster import FleetCluster

# The pause between two writes to one node, in seconds. A stall can be this much longer than the longest write.
PAUSE = 0.005


def beside(cluster: FleetCluster, work: Callable[[], object]) -> str:
    """Writes one value at a time at each node, until `work` and the commands that follow from it have ended."""
    is_over = threading.Event()
    durations: list[float] = []
    clients = {name: cluster.administrator(name) for name in cluster.names}

    def write(name: str) -> None:
        with closing(clients[name]) as client:
            while not is_over.wait(PAUSE):
                began = time.monotonic()
                client.publish(f"probe/{name}", str(len(durations)), retain=True)
                durations.append(time.monotonic() - began)

    def term() -> int:
        return int(max(cluster.metric("term_number", name) for name in cluster.names))

    first_term, began = term(), time.monotonic()
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, name) for name in cluster.names]
        try:
            work()
            # A busy cluster may apply only a few pages of a change in a second.
            cluster.await_idle(lambda: len(durations), seconds=4)
        finally:
            is_over.set()
    for writer in writers:
        writer.result()
    return (
        f"longest write {1000 * max(durations):.0f} ms, {term() - first_term} elections "
        f"({len(durations)} writes in {time.monotonic() - began:.1f} s)"
    )
