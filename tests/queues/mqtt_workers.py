"""An MQTT worker gets only the jobs that it can receive, keeps none that it skips, and settles none without its role.

The other checks are about workers that fail, stop or are held back, also `queues work`.
"""

import asyncio
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from crowds.clients import Mqtt
from crowds.nodes import AppCluster

from queues.operating import Checks, Queue, connect, until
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


async def bad_job(cluster: AppCluster, name: str, says_goodbye: bool) -> None:
    queue = await filled(cluster, name, 4, "--lease=10m --attempts=2")

    async def work() -> None:
        while True:
            with closing(Worker(cluster, "backend")) as worker:
                await worker.join(queue)
                while (job := await worker.job()).payload != b"0":
                    await worker.link.send(p.ack(p.PUBACK, job.packet_id))
                if says_goodbye:
                    await worker.link.send(p.disconnect())

    working = asyncio.create_task(work())
    await queue.expect(done=3, dead=1)
    working.cancel()
    assert [job["path"] for job in await queue.dead()] == [f"{name}/0"]


async def clean_stop(cluster: AppCluster) -> None:
    queue = await filled(cluster, "stopping", 2, "--lease=10m --attempts=1")
    with closing(Worker(cluster, "backend")) as worker:
        await worker.join(queue)
        first, _ = await worker.job(), await worker.job()
        await worker.link.send(p.ack(p.PUBACK, first.packet_id) + p.disconnect())
        await queue.expect(done=1, waiting=1, dead=0)


async def expired_job(cluster: AppCluster) -> None:
    queue = await filled(cluster, "doors", 0, "--lease=10m")
    with closing(Worker(cluster, "backend")) as publisher, closing(Worker(cluster, "backend")) as worker:
        await publisher.log_in()
        for seconds in (1, 600):
            await publisher.ask(p.publish(f"doors/{seconds}", qos=1, expiry=seconds), p.PUBACK)
        await asyncio.sleep(2)
        await worker.join(queue)
        job = await worker.job()
        assert job.topic == "doors/600" and 0 < job.properties["expiry"] < 600, job
        await queue.expect(done=1, leased=1)


async def cancelled_job(cluster: AppCluster) -> None:
    queue = await filled(cluster, "reminders", 0, "--latest")
    with closing(Worker(cluster, "backend")) as publisher:
        await publisher.log_in()
        for delay, delayed in (("1h", 1), ("cancel", 0)):
            await publisher.ask(p.publish("reminders/ann", qos=1, pairs=[("quorate-delay", delay)]), p.PUBACK)
            await queue.expect(delayed=delayed, waiting=0)


async def mqtt_workers(cluster: AppCluster, is_full: bool) -> None:
    await asyncio.gather(full_window(cluster), skipped_job(cluster), withdrawn_role(cluster))
    await asyncio.gather(bad_job(cluster, "failing", True), bad_job(cluster, "crashing", False), clean_stop(cluster))
    await asyncio.gather(expired_job(cluster), cancelled_job(cluster))


async def held_worker(cluster: AppCluster, is_full: bool) -> None:
    """The PUBACK waits behind writes that take twice as long as the lease."""
    queue = await filled(cluster, "held", 1, "--lease=5s --attempts=1 --ordered")
    with closing(Worker(cluster, "backend")) as worker:
        await worker.join(queue)
        job = await worker.job()
        await worker.link.send(p.publish("progress") * 220 + p.ack(p.PUBACK, job.packet_id))
        await queue.expect_all_done(1)


@contextmanager
def working(queue: Queue, script: str) -> Iterator[subprocess.Popen[str]]:
    cluster = queue.cluster
    file = cluster.directory / f"{queue.name}.sh"
    file.write_bytes(script.encode())
    file.chmod(0o755)
    command = [cluster.program, "queues", "work", "--profile=client.toml", queue.name, "--", str(file)]
    with subprocess.Popen(command, cwd=cluster.directory, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def has_ended(process: str) -> bool:
    try:
        return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


async def programs(cluster: AppCluster, is_full: bool) -> None:
    queue = await filled(cluster, "unstarted", 1, "--attempts=1")
    for script, cause in (("#!/bin/sh\r\ntrue\r\n", "Windows line ends"), ("#!/usr/bin/env absent\n", "absent")):
        with working(queue, script) as worker:
            _, message = await asyncio.to_thread(worker.communicate)
            assert worker.returncode and cause in message, message
    await queue.expect(waiting=1, dead=0)

    for ending in (signal.SIGKILL, signal.SIGINT):
        queue, child = await filled(cluster, ending.name, 1), cluster.directory / ending.name
        with working(queue, f"#!/bin/sh\nsleep 200 &\necho $! > new\nmv new {child.name}\nwait\n") as worker:
            await until("the program runs", child.exists)
            while worker.poll() is None:
                worker.send_signal(ending)
                await asyncio.sleep(0.1)
            await until("the program's child ends", lambda: has_ended(child.read_text().strip()))

    queue = await filled(cluster, "finishing", 2)
    with working(queue, "#!/bin/sh\ntouch begun\nuntil [ -e finish ]; do sleep 0.1; done\n") as worker:
        await until("the program runs", (cluster.directory / "begun").exists)
        worker.terminate()
        assert worker.stderr and "stopping" in await asyncio.to_thread(worker.stderr.readline)
        (cluster.directory / "finish").touch()
        assert await asyncio.to_thread(worker.wait) == 0
    await queue.expect(done=1, waiting=1, leased=0)


CHECKS: Checks = {
    "mqtt_workers": (mqtt_workers, {}),
    "held_worker": (held_worker, {"limits_publish_rate_max": "20"}),
    "programs": (programs, {}),
}
