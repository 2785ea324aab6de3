"""Three nodes of NATS. Streams have three replicas and flush every message, and n1 leads them."""

import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from row import Row
from testkit.cluster import PORTS_PER_NODE
from testkit.ports import HOST, free_ports
from testkit.waiting import PATIENCE_S, within

from systems import nats_link
from systems.system import NODES, PASSWORD, TCP_RELAY, System
from systems.values import text_of

ROUTE_OFFSET, RELAY_OFFSET = 1, 4
CONSUMER = "worker"
# These buckets publish each stored value as live.BRANCH.KEY, which is the cheapest way to reach many subscribers.
REPUBLISHED = ("tree", "watched")
NEW_KEY = """import nkeys, os
seed = nkeys.encode_seed(os.urandom(32), nkeys.PREFIX_BYTE_USER)
print(seed.decode(), nkeys.from_seed(bytearray(seed)).public_key.decode())"""


class NatsSystem(System):
    name = "nats"

    def __init__(self, program: Path, python: Path, folder: Path, stack: ExitStack, is_relayed: bool) -> None:
        """`python` has the package nkeys."""
        super().__init__(folder, stack)
        first = free_ports(NODES * PORTS_PER_NODE)
        self.ports = [first + PORTS_PER_NODE * number for number in range(NODES)]
        self.streams: list[str] = []
        self.seed, public = subprocess.check_output([python, "-c", NEW_KEY], text=True).split()
        route = RELAY_OFFSET if is_relayed else ROUTE_OFFSET
        if is_relayed:
            self.start_relay(TCP_RELAY, [(port + RELAY_OFFSET, port + ROUTE_OFFSET) for port in self.ports])
        self.pids = []
        for number, port in enumerate(self.ports, 1):
            routes = ", ".join(f"nats://{HOST}:{other + route}" for other in self.ports if other != port)
            (folder / f"n{number}.conf").write_text(f"""
                server_name: n{number}
                listen: "{HOST}:{port}"
                authorization {{ users: [{{user: admin, password: "{PASSWORD}"}}, {{nkey: {public}}}] }}
                jetstream {{ store_dir: "{folder}/n{number}", sync_interval: always, max_mem: 4G, max_file: 16G }}
                cluster {{
                    name: bench, listen: "{HOST}:{port + ROUTE_OFFSET}", advertise: "{HOST}:{port + route}"
                    routes: [{routes}]
                }}
            """)
            self.pids.append(self.spawn(program, "-c", f"n{number}.conf").pid)
        self.until("NATS is not ready", lambda: "limits" in self.ask("INFO"))

    def urls(self) -> list[str]:
        return [f"nats://{HOST}:{port}" for port in self.ports]

    def tokens(self, users: int) -> list[str]:
        return [self.seed]

    def create(self, row: Row) -> None:
        name, stream = row.branch, row.branch
        config: dict[str, Any] = {"retention": "workqueue"} if row.store == "queue" else {"max_msgs": 10_000}
        if row.store == "topics":
            stream = f"KV_{name}"
            config = {"max_msgs_per_subject": 64 if row.lossless else 1, "discard": "new", "deny_delete": True}
            config |= {"allow_rollup_hdrs": True, "allow_atomic": True}
            if name in REPUBLISHED:
                config["republish"] = {"src": f"$KV.{name}.>", "dest": f"live.{name}.>"}
        config |= {"name": stream, "subjects": [f"{prefix_of(row)}.>"]}
        config |= {"num_replicas": NODES, "storage": "file", "allow_direct": True}
        self.until(f"NATS creates no stream {stream}", lambda: "config" in self.ask(f"STREAM.CREATE.{stream}", config))
        self.lead("STREAM", stream)
        self.streams.append(stream)
        if row.store == "queue":
            consumer = {"durable_name": CONSUMER, "ack_policy": "explicit", "max_ack_pending": 10_000}
            service, request = f"CONSUMER.CREATE.{name}.{CONSUMER}", {"stream_name": name, "config": consumer}
            self.until(f"NATS creates no consumer of {name}", lambda: "config" in self.ask(service, request))
            self.lead("CONSUMER", f"{name}.{CONSUMER}")

    def feeder(self, row: Row, count: int) -> Callable[[], object]:
        prefix = prefix_of(row)
        writes = ((f"{prefix}.{number % row.topics}", text_of(row, number)) for number in range(count))
        return nats_link.writer(self.ports[0], writes, row.size)

    def waiting_jobs(self, queue: str) -> int:
        return int(self.ask(f"CONSUMER.INFO.{queue}.{CONSUMER}", timeout=PATIENCE_S)["num_pending"])

    def tidy(self) -> None:
        for stream in self.streams:
            while left := set(self.ask(f"CONSUMER.NAMES.{stream}").get("consumers") or []) - {CONSUMER}:
                link, inbox = nats_link.dial(self.ports[0], PATIENCE_S)
                with link:
                    for consumer in left:
                        link.sendall(nats_link.publication(f"$JS.API.CONSUMER.DELETE.{stream}.{consumer}", inbox, ""))
                    time.sleep(0.2 + len(left) / 1000)
            self.lead("STREAM", stream)

    def lead(self, kind: str, name: str) -> None:
        def is_led() -> bool:
            leader = self.ask(f"{kind}.INFO.{name}").get("cluster", {}).get("leader")
            if leader and leader != "n1":
                self.ask(f"{kind}.LEADER.STEPDOWN.{name}", {"placement": {"preferred": "n1"}})
            return bool(leader == "n1")

        self.until(f"n1 of NATS does not lead {name}", is_led)

    def ask(self, service: str, request: object = None, timeout: float = 2) -> dict[str, Any]:
        return nats_link.ask(self.ports[0], service, request, timeout)

    def until(self, failure: str, condition: Callable[[], bool]) -> None:
        if not within(PATIENCE_S, condition, pause_s=0.2):
            raise RuntimeError(failure)


def prefix_of(row: Row) -> str:
    return f"$KV.{row.branch}" if row.store == "topics" else row.branch
