"""The commands of a worker, its lost leases, and its end."""

import asyncio
import sys
import time
from typing import Any
from unittest.mock import patch

import quorate
from quorate._protocol.session import Session
from relay import RelayCase

INTERRUPTED = """
import os, signal, sys, time, quorate.sync
signal.signal(signal.SIGINT, signal.default_int_handler)
def handle(job):
    os.kill(os.getpid(), signal.SIGINT)
    time.sleep(2)
    client.set("interrupted-result", job.value)
with quorate.sync.connect(sys.argv[1], principal="admin", password=sys.argv[2]) as client:
    client.work("interrupted", handle)
"""


class Workers(RelayCase):
    async def fill(self, queue: str, count: int, *options: str) -> None:
        await self.cluster.command("queues", "put", queue, "--select", f">{queue}", *options)
        await asyncio.gather(*(self.admin.publish(queue, number) for number in range(count)))

    async def test_results_share_a_command_with_the_next_take(self) -> None:
        await self.fill("shared", 32)
        stop, commands, send = asyncio.Event(), [], Session.command_first

        async def record(session: Session, command: dict[str, Any]) -> dict[str, Any]:
            commands.append((len(command["take_jobs"]["settle"]), command["take_jobs"]["max"]))
            return await send(session, command)

        async def handle(job: quorate.Job) -> None:
            if job.value == 31:
                stop.set()

        with patch.object(Session, "command_first", record):
            await self.admin.work("shared", handle, concurrency=8, stop=stop)
        self.assertEqual(commands, [(0, 8), (8, 8), (8, 8), (8, 8), (8, 0)])

    async def test_a_job_that_is_taken_after_the_stop_is_released(self) -> None:
        await self.fill("released", 1)
        stop, send = asyncio.Event(), Session.command_first

        async def stop_and_send(session: Session, command: dict[str, Any]) -> dict[str, Any]:
            stop.set()
            return await send(session, command)

        with patch.object(Session, "command_first", stop_and_send):
            await self.admin.work("released", lambda job: job.reject(), stop=stop)
        self.assertEqual([job.attempt for job in await self.admin.take_jobs("released")], [1])

    async def test_a_lost_lease_is_logged(self) -> None:
        await self.fill("lost", 1, "--lease", "1s", "--attempts", "1", "--ordered")
        stop = asyncio.Event()

        async def block(_: quorate.Job) -> None:
            stop.set()
            while "lease expired" not in self.cluster.run("queues", "dead", "lost"):
                time.sleep(0.1)  # noqa: ASYNC251

        with self.assertLogs("quorate", "WARNING") as logs:
            await self.admin.work("lost", block, stop=stop)
        self.assertRegex(logs.output[0], "lost the lease of 1 ")

    async def test_a_job_that_a_transaction_has_finished_is_not_logged(self) -> None:
        await self.fill("finished", 1)
        stop = asyncio.Event()

        async def finish(job: quorate.Job) -> None:
            await self.admin.transact([quorate.Done(job.receipt)])
            stop.set()

        with self.assertNoLogs("quorate", "WARNING"):
            await self.admin.work("finished", finish, stop=stop)

    async def test_a_close_gives_up_on_a_handler_and_does_not_release_its_job(self) -> None:
        await self.fill("endless", 1, "--lease", "10m")
        begun, end = asyncio.Event(), asyncio.Event()

        async def hang(_: quorate.Job) -> None:
            begun.set()
            await end.wait()

        client = await self.cluster.connect()
        working = asyncio.create_task(client.work("endless", hang))
        await begun.wait()
        with patch("quorate._api.worker.FINISH_S", 0.2), self.assertLogs("quorate", "WARNING"):
            await client.close()
        end.set()
        await working
        self.assertEqual(await self.admin.take_jobs("endless"), [])

    async def test_a_cancelled_worker_reports_its_cancelled_handler(self) -> None:
        await self.fill("cancelled", 1, "--lease", "10m")
        begun = asyncio.Event()

        async def hang(_: quorate.Job) -> None:
            begun.set()
            await asyncio.Event().wait()

        async with self.cluster.connect() as client:
            working = asyncio.create_task(client.work("cancelled", hang))
            await begun.wait()
            working.cancel()
        [job] = await self.admin.take_jobs("cancelled", wait=60)
        self.assertEqual(job.error, "the handler was cancelled")

    async def test_ctrl_c_lets_a_blocking_worker_finish_its_job(self) -> None:
        await self.fill("interrupted", 2, "--lease", "10m", "--ordered")
        words = ["-c", INTERRUPTED, self.cluster.urls[0], self.cluster.password()]
        program = await asyncio.create_subprocess_exec(sys.executable, *words, stderr=asyncio.subprocess.PIPE)
        self.assertRegex((await program.communicate())[1], b"KeyboardInterrupt\n$")
        self.assertEqual([(job.value, job.attempt) for job in await self.admin.take_jobs("interrupted")], [(1, 1)])
