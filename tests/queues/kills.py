"""All jobs are done while nodes and workers are killed and the log is purged."""

import asyncio
import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

import quorate
from crowds.nodes import MIB, PASSWORD, AppCluster

from queues.operating import Checks, Queue, connect, in_lanes, restart, until
from testkit.cluster import Listener

KINDS: dict[str, Listener] = {"curl": "web", "paho": "mqtt", "library": "web"}
SMALL_LOG = {f"log_{name}_bytes": "4MiB" for name in ("segment", "snapshot", "retain")}
BALLAST_MIB_MAX = 400


class Workers:
    """One kind of worker, which is started again whenever it has been killed."""

    def __init__(self, cluster: AppCluster, kind: str) -> None:
        self.cluster, self.kind, self.kills = cluster, kind, 0
        self.record = cluster.directory / f"{kind}.done"
        self.record.touch()

    async def run(self, lifetime: int) -> None:
        ports = [str(self.cluster.port(KINDS[self.kind], node)) for node in self.cluster.names]
        with self.record.open("ab") as record:
            while True:
                first = self.kills % len(ports)
                # The first life is short, so that even the slowest kind is killed.
                arguments = [self.kind, str(lifetime if self.kills else 5), PASSWORD, *ports[first:], *ports[:first]]
                process = await asyncio.create_subprocess_exec(
                    sys.executable,
                    Path(__file__).with_name("workers.py"),
                    *arguments,
                    stdout=record,
                    env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
                )
                try:
                    code = await process.wait()
                finally:
                    if process.returncode is None:
                        process.kill()
                        await process.wait()
                assert code == -signal.SIGKILL, f"the {self.kind} worker has ended with {code}"
                self.kills += 1

    def done(self) -> set[int]:
        return set(map(int, self.record.read_text().split("\n")[:-1]))


def segments(cluster: AppCluster, nodes: Sequence[str]) -> set[Path]:
    return {path for node in nodes for path in (cluster.directory / node).glob("log/*.seg")}


async def purge(cluster: AppCluster, client: quorate.Client, nodes: Sequence[str]) -> None:
    """Writes beside the queue until these nodes have deleted every file that their logs have now."""
    old = segments(cluster, nodes)
    assert len(old) >= len(nodes)
    for _ in range(2 * BALLAST_MIB_MAX):
        await client.publish("ballast", os.urandom(MIB // 2))
        if not old & segments(cluster, nodes):
            return
    raise AssertionError(f"these segments were not purged: {old & segments(cluster, nodes)}")


async def jobs_survive_kills(cluster: AppCluster, is_full: bool) -> None:
    count = 100_000 if is_full else 1_500
    backlog, *rounds = (range(part * count // 4, (part + 1) * count // 4) for part in range(4))
    queue = Queue(cluster, "jobs")
    await queue.put("--lease 2s")
    kinds = [Workers(cluster, kind) for kind in KINDS]

    def done() -> set[int]:
        return set().union(*(workers.done() for workers in kinds))

    async with connect(cluster) as client, asyncio.TaskGroup() as tasks:

        async def publish(numbers: range) -> None:
            await in_lanes(32, (client.publish(f"jobs/{it % 100}", f"{it:128}", type="string") for it in numbers))

        # The follower can get the backlog only from a snapshot, and the others lose its entries too.
        follower = cluster.others(cluster.leadership()[0])[0]
        cluster.kill(follower)
        await publish(backlog)
        await purge(cluster, client, cluster.others(follower))
        await restart(cluster, follower)
        await until("the follower has a snapshot", lambda: cluster.metric("snapshots_installed_total", follower))
        await queue.expect(waiting=len(backlog))

        running = [tasks.create_task(workers.run(count // 8)) for workers in kinds]
        await until("each kind has worked and was killed", lambda: all(workers.kills for workers in kinds))
        # Every node dies once, so at least one of them is the leader then.
        for node, numbers in zip(cluster.names, rounds, strict=True):
            publishing = tasks.create_task(publish(numbers))
            await until("the workers have reached the new jobs", lambda: done().intersection(numbers), 600)
            cluster.kill(node)
            await publishing
            if node == "n2":
                await purge(cluster, client, cluster.others(node))
            await restart(cluster, node)
        await until("each job was handled", lambda: len(done()) >= count, 600 if is_full else 60)
        await queue.expect_all_done(count)
        for task in running:
            task.cancel()

    assert done() == set(range(count))
    for workers in kinds:
        # The queue is empty, so a job that no other kind has seen proves that this kind's acknowledgements work.
        own = workers.done().difference(*(other.done() for other in kinds if other is not workers))
        assert own, f"{workers.kind} has finished no job"
        print(f"       {workers.kind}: {len(own)} jobs, killed {workers.kills} times")


CHECKS: Checks = {"kills": (jobs_survive_kills, SMALL_LOG | {"cluster_expect": "3"})}
