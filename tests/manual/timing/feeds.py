#!/usr/bin/env python3
"""The figures of docs/reference/speed.md#chains-of-replicas, by hand: three voters and a chain of three replicas.

python3 tests/manual/timing/feeds.py [--binary PROGRAM] [--port FIRST_OF_60]
"""

from __future__ import annotations

import argparse
import pathlib
import select
import socket
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from timed_nodes import LOGIN, NODES, TimedNodes, Unable

REPLICAS = ("n4", "n5", "n6")
# Longer than the interval in which a node updates its counters of bytes.
SETTLING_S = 2


class Tree(TimedNodes):
    def add(self, *nodes: str) -> None:
        self.configure(*nodes, client_proxies="127.0.0.1")
        self.start(*nodes)
        self.ready(*nodes)

    def add_replica(self, node: str, upstream: str | None) -> None:
        self.create_node(
            node, "cluster.role = 'replica'\n" + (f"cluster.upstream = '{upstream}'\n" if upstream else "")
        )
        self.add(node)

    def bench(self, nodes: tuple[str, ...], *arguments: str) -> str:
        return self.run("bench", *arguments, "--profile", self.write_profile("bench.toml", names=nodes))

    def voters_sent_bytes(self) -> float:
        time.sleep(SETTLING_S)
        return sum(self.metric("network_sent_bytes_total", node, '"peer"') for node in NODES)

    def load_bytes(self, leader: str) -> float:
        """What the voters send to peers during a fixed load."""
        before = self.voters_sent_bytes()
        self.bench((leader,), "fanout", "--subscribers=1", "--rate=10000", "--seconds=4")
        return self.voters_sent_bytes() - before

    def delays_ms(self, leader: str) -> dict[str, list[float]]:
        """From a write at the leader to its event there and at each replica."""
        self.write(leader, 0)
        login = f"HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: {LOGIN['Authorization']}\r\n"
        streams = {
            socket.create_connection(("127.0.0.1", self.port("web", node))): node for node in (leader, *REPLICAS)
        }
        for stream in streams:
            stream.sendall(f"GET /v1/events?select=timing {login}\r\n".encode())
        time.sleep(SETTLING_S)
        delays: dict[str, list[float]] = {node: [] for node in streams.values()}
        with socket.create_connection(("127.0.0.1", self.port("web", leader))) as writer:
            for value in map(str, range(900_000_000, 900_000_500)):
                waiting, began = list(streams), time.perf_counter()
                head = f"PUT /v1/topics/timing {login}Content-Type: application/json\r\nContent-Length: {len(value)}"
                writer.sendall(f"{head}\r\n\r\n{value}".encode())
                while waiting:
                    if time.perf_counter() > began + 10:
                        raise Unable(f"{value} did not arrive")
                    for stream in select.select(waiting, [], [], 1)[0]:
                        if value.encode() in stream.recv(1 << 16):
                            delays[streams[stream]].append(1e3 * (time.perf_counter() - began))
                            waiting.remove(stream)
                writer.recv(1 << 16)
                time.sleep(0.01)
        return delays


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=pathlib.Path, default=pathlib.Path("target/release/quorate"))
    parser.add_argument("--port", type=int, default=31000)
    arguments = parser.parse_args()
    tree = Tree(arguments.binary, arguments.port, keep=False)
    with tree:
        tree.add(*NODES)
        leader = tree.leader() or NODES[0]
        print(f"no replica: the voters send {tree.load_bytes(leader) / 1e6:.2f} MB", flush=True)
        for level, (node, upstream) in enumerate(zip(REPLICAS, (None, *REPLICAS)), 1):
            tree.add_replica(node, upstream)
            print(f"{level} levels: the voters send {tree.load_bytes(leader) / 1e6:.2f} MB", flush=True)
        for level, delays in enumerate(tree.delays_ms(leader).values()):
            percentiles = statistics.quantiles(delays, n=100)
            print(f"level {level}: p50 {percentiles[49]:.2f} ms, p99 {percentiles[98]:.2f} ms")
        tree.kill(REPLICAS[-1])
        print(tree.bench(REPLICAS[:2], "fanout", "--subscribers=1000"))


if __name__ == "__main__":
    main()
