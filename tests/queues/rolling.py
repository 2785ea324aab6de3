"""A rolling restart of all nodes and all workers runs no job twice."""

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

import quorate
from crowds.nodes import AppCluster
from paho.mqtt.client import Client, MQTTMessage, MQTTv5
from paho.mqtt.enums import CallbackAPIVersion

from queues.operating import Checks, Queue, connect, restart
from queues.receiver import Receiver, Request
from testkit.waiting import PATIENCE_S

JOB_S = 4
CONCURRENCY = 4
BURST = 8
# The arguments are the worker's name and the file of the record.
SCRIPT = f"""
note() {{ echo "$1 $JOB_PATH $2 $(date +%s.%N)" >> "$3"; }}
note began "$@" && sleep {JOB_S} && note ended "$@"
"""


class Note(NamedTuple):
    path: str
    runner: str
    time: float


class Record:
    """When each job began and ended. The runner of a job is a worker, or the node that has posted it."""

    def __init__(self, cluster: AppCluster) -> None:
        self.file = cluster.directory / "runs.txt"
        self.file.touch()

    def add(self, event: str, path: str, runner: str) -> None:
        with self.file.open("a") as file:
            file.write(f"{event} {path} {runner} {time.time()}\n")

    def notes(self, event: str) -> list[Note]:
        lines = map(str.split, self.file.read_text().split("\n")[:-1])
        return [Note(path, runner, float(at)) for kind, path, runner, at in lines if kind == event]

    def runners(self, age_s_max: float) -> set[str]:
        return {note.runner for note in self.notes("began") if time.time() - note.time < age_s_max}


class Supply:
    """Publishes jobs only on demand, because a steady backlog would let a webhook grow to thousands of requests."""

    def __init__(self, queue: Queue, client: quorate.Client, record: Record) -> None:
        self.queue, self.client, self.record = queue, client, record
        self.paths: list[str] = []

    async def top_up(self) -> None:
        waiting = set(self.paths).difference(note.path for note in self.record.notes("began"))
        paths = [f"{self.queue.name}/{len(self.paths) + number}" for number in range(BURST - len(waiting))]
        self.paths += paths
        await asyncio.gather(*(self.client.publish(path, "value") for path in paths))


async def command_worker(cluster: AppCluster, record: Record, name: str, stop: asyncio.Event) -> None:
    arguments = ["queues", "work", "tasks", "--concurrency", str(CONCURRENCY), "--", "sh", "-c", SCRIPT, "sh", name]
    environment = cluster.environment() | {"QUORATE_PROFILE": str(cluster.profile)}
    with (cluster.directory / f"{name}.log").open("w") as log:
        process = await asyncio.create_subprocess_exec(
            cluster.program, *arguments, record.file, stdout=log, stderr=log, env=environment
        )
    try:
        await stop.wait()
        assert process.returncode is None, f"{name} has ended by itself\n{cluster.log_end()}"
        process.terminate()
        assert await process.wait() == 0, f"{name} has ended with {process.returncode}\n{cluster.log_end()}"
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def library_worker(cluster: AppCluster, record: Record, name: str, stop: asyncio.Event) -> None:
    async def handle(job: quorate.Job) -> None:
        record.add("began", job.path, name)
        await asyncio.sleep(JOB_S)
        record.add("ended", job.path, name)

    # The client closes first, so nothing but the close stops the worker.
    async with asyncio.TaskGroup() as tasks, connect(cluster) as client:
        tasks.create_task(client.work("tasks", handle, concurrency=CONCURRENCY))
        await stop.wait()


async def attach(receiver: Receiver, record: Record) -> Queue:
    """Each node gets its own URL, so that a request shows its sender."""

    def answer(request: Request) -> tuple[int, dict[str, str]]:
        node = request.target.rpartition("/")[2]
        record.add("began", request.job["path"], node)
        time.sleep(JOB_S)
        record.add("ended", request.job["path"], node)
        return 200, {}

    receiver.answer = answer
    receiver.write_files("hooks")
    for node in receiver.cluster.names:
        file = receiver.cluster.directory / node / "webhooks/hooks.toml"
        file.write_text(file.read_text().replace(receiver.url, f"{receiver.url}/{node}"))
    queue = Queue(receiver.cluster, "hooks")
    await queue.put("--webhook --when-full refuse")
    return queue


async def occupy(record: Record, supplies: dict[str, Supply], target: str, others: Sequence[str] = ()) -> None:
    """Returns when `target` has just begun a job, and each of the others runs one too."""
    deadline = time.monotonic() + PATIENCE_S
    while idle := ({target} - record.runners(JOB_S / 2)) | (set(others) - record.runners(JOB_S)):
        assert time.monotonic() < deadline, f"{sorted(idle)} got no job\n{supplies[target].queue.cluster.log_end()}"
        for supply in {supplies[runner] for runner in idle}:
            await supply.top_up()
        await asyncio.sleep(0.05)


async def no_job_runs_twice(cluster: AppCluster, is_full: bool) -> None:
    record, task_queue = Record(cluster), Queue(cluster, "tasks")
    await task_queue.put()
    kinds = [command_worker, library_worker] * 2
    numbers = itertools.count(1)
    with Receiver(cluster) as receiver:
        async with connect(cluster) as client, asyncio.TaskGroup() as group:
            hooks, tasks = Supply(await attach(receiver, record), client, record), Supply(task_queue, client, record)
            supplies = dict.fromkeys(cluster.names, hooks)
            workers: dict[str, tuple[asyncio.Event, asyncio.Task[None]]] = {}

            def start_worker() -> None:
                number, stop = next(numbers), asyncio.Event()
                kind = kinds[(number - 1) % len(kinds)]
                name = f"{kind.__name__}{number}"
                workers[name], supplies[name] = (stop, group.create_task(kind(cluster, record, name, stop))), tasks

            for _ in kinds:
                start_worker()
            for node in cluster.names:
                await occupy(record, supplies, node, list(workers))
                assert await asyncio.to_thread(cluster.stop, node) == {node: 0}, cluster.log_end(node)
                await restart(cluster, node)
            for name in list(workers):
                await occupy(record, supplies, name)
                stop, running = workers.pop(name)
                stop.set()
                await running
                start_worker()
            for runner in [*workers, *cluster.names]:
                await occupy(record, supplies, runner)
            for supply in (hooks, tasks):
                await supply.queue.expect_all_done(len(supply.paths))
            for stop, _ in workers.values():
                stop.set()

    published = Counter(hooks.paths + tasks.paths)
    for event in ("began", "ended"):
        notes = record.notes(event)
        found = Counter(note.path for note in notes)
        repeated = [note for note in notes if found[note.path] > 1]
        assert found == published, f"{event} twice: {repeated[:20]}, and never: {list(published - found)[:20]}"
    print(f"       rolling: {len(hooks.paths)} jobs of the webhook and {len(tasks.paths)} of the workers ran once")


def paho_worker(cluster: AppCluster, record: Record, node: str) -> None:
    """Runs one job at a time, until the node ends the connection."""

    def on_message(client: Client, _: object, message: MQTTMessage) -> None:
        record.add("began", message.topic, node)
        time.sleep(JOB_S)
        client.ack(message.mid, message.qos)
        client.loop_write()

    client = Client(CallbackAPIVersion.VERSION2, protocol=MQTTv5, manual_ack=True, reconnect_on_failure=False)
    client.username_pw_set("backend", cluster.secret("backend"))
    client.on_connect = lambda client, *_: client.subscribe("$share/tasks/#", qos=1)
    client.on_message = on_message
    client.connect("127.0.0.1", cluster.port("mqtt", node))
    client.loop_forever()


async def mqtt_job_runs_once(cluster: AppCluster, is_full: bool) -> None:
    """Each node stops while its worker runs one job, and has received another."""
    record, queue = Record(cluster), Queue(cluster, "tasks")
    await queue.put()
    paths = {node: [f"tasks/{node}/{number}" for number in range(2)] for node in cluster.names}
    for node in cluster.names:
        async with connect(cluster) as client:
            for path in paths[node]:
                await client.publish(path, "value")
        working = asyncio.create_task(asyncio.to_thread(paho_worker, cluster, record, node))
        await queue.expect(leased=2)
        assert await asyncio.to_thread(cluster.stop, node) == {node: 0}, cluster.log_end(node)
        await working
        await restart(cluster, node)
        await queue.expect_all_done(len(record.notes("began")))
    assert [note.path for note in record.notes("began")] == list(itertools.chain(*paths.values()))


CHECKS: Checks = {
    "rolling": (no_job_runs_twice, {"cluster_expect": "3"}),
    "mqtt_rolling": (mqtt_job_runs_once, {"cluster_expect": "3"}),
    "mqtt_restart": (mqtt_job_runs_once, {}),
}
