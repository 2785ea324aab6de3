"""An MQTT worker gets only the jobs that it can receive, keeps none that it skips, and settles none without its role."""

import asyncio
from contextlib import closing

from crowds.clients import Mqtt
from crowds.nodes import AppCluster

from queues.operating import Checks, Queue, connect
from testkit import mqtt_packets as p


class Worker(Mqtt):
    """It acknowledges nothing by itself."""

    async def join(self, *queues: Queue, receive_max: int = 100) -> None:
        await self.log_in(receive_max=receive_max)
        await self.link.send(p.subscribe(*((f"$share/{queue.name}/#", 1) for queue in queues)))

    async def job(self) -> p.Packet:
        while (packet := await self.next_packet()).kind != p.PUBLISH:
            pass
        return packet


async def filled(cluster: AppCluster, name: str, count: int, options: str = "") -> Queue:
    queue = Queue(cluster, name)
    await queue.put(options)
    async with connect(cluster) as client:
        for number in range(count):
            await client.publish(f"{name}/{number}", str(number), type="string")
    return queue


async def full_window(cluster: AppCluster) -> None:
    queues = [await filled(cluster, name, 1, "--lease=10m") for name in ("first", "second")]
    with closing(Worker(cluster, "backend")) as busy, closing(Worker(cluster, "backend")) as idle:
        await busy.join(*queues, receive_max=1)
        held = await busy.job()
        await idle.join(*queues)
        assert {held.topic, (await asyncio.wait_for(idle.job(), 20)).topic} == {"first/0", "second/0"}


async def skipped_job(cluster: AppCluster) -> None:
    queue = await filled(cluster, "skipping", 1, "--lease=3s")
    with closing(Worker(cluster, "backend")) as worker:
        await worker.join(queue)
        skipped = await worker.job()
        async with connect(cluster) as client, asyncio.timeout(30):
            while True:
                await client.publish("skipping/other", "next", type="string")
                if (job := await worker.job()).topic == skipped.topic:
                    return
                await worker.link.send(p.ack(p.PUBACK, job.packet_id))


async def withdrawn_role(cluster: AppCluster) -> None:
    queue = await filled(cluster, "withdrawn", 1, "--lease=10m")
    with closing(Worker(cluster, "backend")) as worker:
        await worker.join(queue)
        job = await worker.job()
        await queue.command("put", "--select=?withdrawn//", "--workers=OTHERS")
        await worker.link.send(p.ack(p.PUBACK, job.packet_id) + p.disconnect())
        await queue.expect(waiting=1, leased=0, done=0)


async def mqtt_workers(cluster: AppCluster, is_full: bool) -> None:
    await asyncio.gather(full_window(cluster), skipped_job(cluster), withdrawn_role(cluster))


CHECKS: Checks = {"mqtt_workers": (mqtt_workers, {})}
