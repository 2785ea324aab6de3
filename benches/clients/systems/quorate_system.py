"""Three nodes of Quorate with default settings."""

import base64
import os
import secrets
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from row import Row
from testkit.cluster import PORTS_PER_NODE, Cluster
from testkit.issuer import Issuer
from testkit.ports import HOST, free_ports

from systems.system import NODES, PASSWORD, System
from systems.values import text_of

RELAY = Path(__file__).resolve().parents[3] / "tests/manual/timing/relay.py"
# A node's relay uses one of the ports that the node leaves free.
RELAY_OFFSET = 6
TOKEN_LIFETIME_S = 7200


class QuorateSystem(System):
    name = "quorate"

    def __init__(self, program: Path, folder: Path, stack: ExitStack, is_relayed: bool) -> None:
        super().__init__(folder, stack)
        self.cluster = cluster = stack.enter_context(Cluster(program, folder, free_ports(NODES * PORTS_PER_NODE)))
        self.issued: list[str] = []
        cluster.create(password=PASSWORD)
        if is_relayed:
            relays = {name: cluster.port("client", name) + RELAY_OFFSET for name in cluster.names}
            seeds = ",".join(f"{HOST}:{port}" for port in relays.values())
            for name, port in relays.items():
                cluster.configure(name, peer_advertise=f"{HOST}:{port}", cluster_seeds=seeds)
            self.start_relay(RELAY, [(port, cluster.port("peer", name)) for name, port in relays.items()])
        cluster.start()
        cluster.ready()
        self.pids = [process.pid for process in cluster.running.values()]
        self.tidy()

    def urls(self) -> list[str]:
        return [f"http://{self.cluster.address('web', name)}" for name in self.order]

    def tokens(self, users: int) -> list[str]:
        if users > len(self.issued):
            issuer = Issuer("https://app.example", self.folder / "issuer.key", kid="1")
            permissions = 'set "USER" path "small" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC]'
            self.cluster.apply(f"{issuer.rule('app', 'USER')}\n{permissions}\n")
            end = int(time.time()) + TOKEN_LIFETIME_S
            self.issued = [issuer.token(f"user{number}", exp=end) for number in range(users)]
        return self.issued[:users]

    def create(self, row: Row) -> None:
        name, run = row.branch, self.cluster.run
        if row.store == "queue":
            run("queues", "put", name, "--select", f"?{name}//", "--max-jobs", "1000000")
        if row.store == "series":
            properties = ["--property", "TIME_SERIES=true", "--property", "TIME_SERIES_RETAINED_RANGE=limit 10000"]
            run("topics", "add", f"{name}/0", "json", *properties)
        for view in (f"{name}{number}" for number in range(row.views)):
            run("views", "put", view, f"map ?{name}/ to {view}/<path(1)> as <value(/n)>")

    def create_webhook(self, row: Row) -> str:
        """Returns the name of a paused queue with jobs, whose webhook posts to the row's port."""
        queue, secret = f"hook{time.time_ns()}", base64.b64encode(secrets.token_bytes(32)).decode()
        for name in self.cluster.names:
            (self.folder / name / "webhooks").mkdir(exist_ok=True)
            settings = f'url = "http://{HOST}:{row.port}/"\nsecrets = ["whsec_{secret}"]\n'
            self.cluster.write_secret(f"{name}/webhooks/{queue}.toml", settings)
        self.cluster.run("queues", "put", queue, "--select", f"?{row.branch}//", "--webhook", "--when-full", "refuse")
        self.cluster.run("queues", "pause", queue)
        self.feeder(row, row.count)()
        return queue

    def feeder(self, row: Row, count: int) -> Callable[[], object]:
        # All clusters of a run share the file.
        path = Path(row.noise).with_name(f"{row.branch}-{count}.ndjson")
        if not path.exists():
            with path.open("w", encoding="utf-8") as file:
                for number in range(count):
                    value = text_of(row, number)
                    if row.binary:
                        value = f'"{base64.b64encode(value.encode()).decode()}","type":"binary"'
                    file.write(f'{{"topic":"{row.branch}/{number % row.topics}","value":{value}}}\n')
                # Otherwise the kernel would write the file while the nodes flush their logs.
                file.flush()
                os.fsync(file.fileno())
        # The option applies only to new topics, and a lossless branch gets all of them when it is preloaded.
        conflation = "off" if row.lossless and count == row.preloaded else "conflate"
        return lambda: self.cluster.run("topics", "load", path, "--typed", "--conflation", conflation, timeout=300)

    def waiting_jobs(self, queue: str) -> int:
        head, *lines = (line.split() for line in self.cluster.run("queues", "list").splitlines())
        return next(int(cells[head.index("waiting")]) for cells in lines if cells[0] == queue)

    def tidy(self) -> None:
        leader = self.cluster.until(self.cluster.leader)
        self.order = sorted(self.cluster.names, key=lambda name: name != leader)
        self.cluster.write_profile("client.toml", names=self.order)
