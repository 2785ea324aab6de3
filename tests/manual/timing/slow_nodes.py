"""Three nodes on this machine, with a network as long and disks as slow as you like."""

import os
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path

from timed_nodes import TimedNodes, Unable

HERE = Path(__file__).resolve().parent
# The relay before a node's peer port follows the node's own ports.
RELAY_OFFSET = 6


class SlowNodes(TimedNodes):
    def prepare(self) -> None:
        """Adds the relay, and the library that slows flushes."""
        self.relay = ExitStack()
        super().prepare()
        library, compiler = self.directory / "slow_flush.so", shutil.which(os.environ.get("CC", "gcc"))
        if not compiler:
            raise Unable("gcc is missing: it makes the library that slows flushes")
        self.run("-shared", "-fPIC", "-o", library, HERE / "slow_flush.c", "-ldl", program=compiler)
        self.slow(0, 0)
        relays = {node: self.port("client", node) + RELAY_OFFSET for node in self.names}
        seeds = ",".join(f"127.0.0.1:{port}" for port in relays.values())
        for node, port in relays.items():
            self.configure(node, peer_advertise=f"127.0.0.1:{port}", cluster_seeds=seeds)
            self.variables[node] |= {"LD_PRELOAD": str(library), "SLOW_FLUSH": str(self.directory / "flush")}
        pairs = [f"{port}:{self.port('peer', node)}" for node, port in relays.items()]
        self.relay.enter_context(
            self.background("relay.log", sys.executable, str(HERE / "relay.py"), "network", *pairs)
        )

    def end(self) -> None:
        self.relay.close()
        super().end()

    def slow(self, round_trip_ms: float, flush_ms: float) -> None:
        """Changes the network and the disks, also while the nodes run."""
        for name, value in (("network", round_trip_ms / 2), ("flush", int(flush_ms))):
            new = self.directory / f"{name}.new"
            new.write_text(str(value))
            new.replace(self.directory / name)
