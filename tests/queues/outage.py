"""A webhook delivers every acknowledged value in order, although its receiver is stopped and each node is killed."""

import asyncio
import itertools
import time
from collections import defaultdict
from contextlib import closing

import quorate
from crowds.clients import WebSocket
from crowds.nodes import AppCluster

from queues.operating import Checks, connect, restart, until
from queues.receiver import Receiver

PATHS = 8
WRITE_INTERVAL_S = 0.1
REMOVED = None
Values = dict[str, list[str | None]]


async def write(client: quorate.Client, path: str, acknowledged: Values, stop: asyncio.Event) -> None:
    while not stop.is_set():
        value = str(len(acknowledged[path]))
        await client.set(path, value)
        acknowledged[path].append(value)
        await asyncio.sleep(WRITE_INTERVAL_S)


async def kill_with_client(cluster: AppCluster, node: str, acknowledged: Values) -> None:
    """The node stays down until the other nodes have removed the presence topic of its client."""
    path = f"app/presence/{node}"

    def status() -> int:
        return cluster.request("backend", "GET", f"/v1/topics/{path}", node=cluster.others(node)[0])[0]

    with closing(await WebSocket(cluster, "backend", node).log_in()) as client:
        specification = {"type": "string", "properties": {"REMOVAL": "when this session closes"}}
        await client.command({"set_topic": {"path": path, "specification": specification, "value": {"string": "here"}}})
        assert await asyncio.to_thread(status) == 200
        cluster.kill(node)
        await until(f"{path} is removed", lambda: status() == 404)
    acknowledged[path] = ["here", REMOVED]
    await restart(cluster, node)


def arrived(receiver: Receiver) -> Values:
    """A job may be repeated only until the next job of its path has arrived."""
    jobs = defaultdict(list)
    for request in list(receiver.requests):
        job = request.job
        assert request.headers["webhook-id"] == job["id"] and "." not in job["id"], request
        jobs[job["path"]].append((job["id"], REMOVED if job["removed"] else job["value"]))
    return {path: [value for (_, value), _ in itertools.groupby(found)] for path, found in jobs.items()}


async def values_survive_an_outage(cluster: AppCluster, is_full: bool) -> None:
    outage_s = 120 if is_full else 3
    acknowledged: Values = {f"app/values/{number}": [] for number in range(PATHS)}
    stop = asyncio.Event()
    with Receiver(cluster) as receiver:
        # The attempts would not last through the outage if failed connects used them.
        queue = await receiver.attach("app", "--ordered --removals --lease 2s --attempts 5")
        async with connect(cluster) as client, asyncio.TaskGroup() as tasks:
            for path in acknowledged:
                tasks.create_task(write(client, path, acknowledged, stop))
            await receiver.await_requests(3 * PATHS)
            receiver.stop()
            start = time.monotonic()
            for turn, node in enumerate(cluster.names, 1):
                await kill_with_client(cluster, node, acknowledged)
                await asyncio.sleep(start + outage_s * turn / cluster.count - time.monotonic())
            stop.set()
        count, before = sum(map(len, acknowledged.values())), len(receiver.requests)
        assert before < count / 2, "most values must be written during the outage"
        receiver.start()
        back = time.monotonic()
        await until("all values have arrived", lambda: len(receiver.requests) >= count, 120)
        await queue.expect_all_done(count)
    assert arrived(receiver) == acknowledged
    assert len({request.headers["webhook-id"] for request in receiver.requests}) == count
    print(f"       {count} values, {back - start:.0f} s of outage, complete {time.monotonic() - back:.0f} s later")


CHECKS: Checks = {"outage": (values_survive_an_outage, {"cluster_expect": "3", "cluster_node_lost_timeout": "700ms"})}
