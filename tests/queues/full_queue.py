"""End users who fill a queue are refused by its name, and stop no other publisher."""

import asyncio
import itertools
from collections import Counter
from contextlib import AsyncExitStack, closing

import quorate
from crowds.clients import QUOTA_EXCEEDED, Mqtt, Refused
from crowds.nodes import AppCluster

from queues.operating import Checks, Queue, connect, in_lanes, until
from testkit import mqtt_packets as p

QUEUE_FULL = 733
# No path contains the name, so a refusal that quotes a path does not pass for one that names the queue.
NAME = "billing"


class Scene:
    def __init__(self, cluster: AppCluster, is_full: bool) -> None:
        self.cluster, self.queue = cluster, Queue(cluster, NAME)
        self.publishers = cluster.users(2_000 if is_full else 200)
        # End users share a reserve of an eighth of the limit, which has to hold one job of each publisher.
        self.limit = 10 * len(self.publishers)
        self.accepted: Counter[str] = Counter()
        self.handled: Counter[str] = Counter()

    async def work_by_mqtt(self, worker: Mqtt) -> None:
        while True:
            self.handled[(await worker.receive()).decode()] += 1

    async def handle(self, job: quorate.Job) -> None:
        # The values of MQTT publishers are binary.
        self.handled[job.value.decode() if job.type == "binary" else job.value] += 1

    async def fill(self, name: str, lanes: int) -> None:
        numbers = itertools.count()

        async def lane(client: quorate.Client) -> None:
            while (number := next(numbers)) < 2 * self.limit:
                value = f"{name} {number}"
                try:
                    await client.publish(f"orders/{name}", value, type="string")
                except quorate.QuorateError as error:
                    assert error.code == QUEUE_FULL and NAME in str(error), error
                    return
                self.accepted[value] += 1
            raise AssertionError(f"{name} was never refused")

        async with connect(self.cluster, name) as client:
            await asyncio.gather(*(lane(client) for _ in range(lanes)))

    async def publish(self, name: str, value: str) -> None:
        with closing(await Mqtt(self.cluster, name).log_in()) as client:
            await client.publish(f"orders/{name}", value.encode())
        self.accepted[value] += 1

    async def check_refusals(self, name: str) -> None:
        cluster, existing = self.cluster, "orders/existing"
        with closing(await Mqtt(cluster, "backend").log_in()) as watcher:
            await watcher.subscribe("orders/existing")
            await watcher.subscribe("orders/new")
            await watcher.subscribe("beside")
            before = await watcher.receive()
            watcher.values.clear()
            new = [f"orders/new/{protocol}" for protocol in ("http", "mqtt", "library")]
            for http_path, mqtt_path, path in ([existing] * 3, new):
                status, answer = cluster.request(name, "PUT", f"/v1/topics/{http_path}", b"refused")
                assert status == 429 and NAME.encode() in answer, (status, answer)
                with closing(await Mqtt(cluster, name).log_in()) as device:
                    try:
                        await device.publish(mqtt_path, b"refused")
                    except Refused as refusal:
                        assert refusal.code == QUOTA_EXCEEDED and NAME in refusal.text, refusal
                    else:
                        raise AssertionError("MQTT has accepted a job for a full queue")
                async with connect(cluster, name) as client:
                    steps = [quorate.Publish("beside", "refused"), quorate.Publish(path, "refused")]
                    for call in (client.set(path, "refused", type="string"), client.transact(steps)):
                        (error,) = await asyncio.gather(call, return_exceptions=True)
                        assert isinstance(error, quorate.QuorateError), error
                        assert error.code == QUEUE_FULL and NAME in str(error), error
            # A subscriber gets values in order, so a refused value would come before this one.
            async with connect(cluster, name) as client:
                await client.publish("beside", "accepted", type="string")
            while (value := await watcher.receive()) == before:
                pass
            assert value == b"accepted", value
        assert cluster.request("backend", "GET", f"/v1/topics/{existing}") == (200, before)

    async def run_round(self, label: str, fillers: list[str], backend: quorate.Client) -> None:
        """The pause keeps the workers idle while the queue fills."""
        await self.queue.command("pause")
        done = self.accepted.total()
        await backend.set("orders/existing", label, type="string")
        self.accepted[label] += 1
        await asyncio.gather(*(self.fill(name, 64 if len(fillers) == 1 else 1) for name in fillers))
        assert self.accepted.total() - done >= self.limit, "the queue has refused jobs before it was full"
        await self.check_refusals(fillers[0])
        await in_lanes(16, (self.publish(name, f"{label} {name}") for name in self.publishers))
        await self.publish("backend", f"{label} backend")
        count = self.accepted.total()
        await self.queue.expect(accepted=count, waiting=count - done, done=done, dropped=0)
        await self.queue.command("resume")
        await until("the workers have all jobs", lambda: len(self.handled) >= len(self.accepted))
        await self.queue.expect_all_done(count)
        assert self.handled == self.accepted, (self.accepted - self.handled, self.handled - self.accepted)


async def fillers_stop_nobody(cluster: AppCluster, is_full: bool) -> None:
    scene = Scene(cluster, is_full)
    fillers = [f"filler{number}" for number in range(100)]
    for name in fillers:
        cluster.secret(name)
    # No lease expires on a busy machine, so each job has to arrive exactly once.
    options = ["--select=?orders//", "--workers=BACKEND", f"--max-jobs={scene.limit}", "--lease=10m"]
    await scene.queue.command("put", *options)
    async with AsyncExitStack() as clients, asyncio.TaskGroup() as tasks:
        backend = await clients.enter_async_context(connect(cluster))
        workers = []
        # One worker in ten uses the library, which costs this process much more than MQTT does.
        for number in range(len(scene.publishers) // 2):
            if number % 10:
                device = clients.enter_context(closing(await Mqtt(cluster, "backend").log_in()))
                await device.ask(p.subscribe((f"$share/{NAME}/orders/#", 1)), p.SUBACK)
                workers.append(tasks.create_task(scene.work_by_mqtt(device)))
            else:
                client = await clients.enter_async_context(connect(cluster))
                workers.append(tasks.create_task(client.work(NAME, scene.handle)))
        await scene.run_round("one", ["greedy"], backend)
        await scene.run_round("hundred", fillers, backend)
        for worker in workers:
            worker.cancel()
    left = cluster.run("topics", "list", "?orders/new//", "--json")
    assert not left, f"a refused publication has added a topic: {left}"


CHECKS: Checks = {"full_queue": (fillers_stop_nobody, {})}
