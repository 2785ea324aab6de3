"""A cluster of `quorate dev` for the tests of a class."""

import asyncio
import os
import random
import signal
import subprocess
import tempfile
import time
import unittest
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import quorate

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = os.environ["QUORATE_PROGRAM"]
BASE_PORT = int(os.environ.get("QUORATE_BASE_PORT") or random.randrange(20_000, 32_000, 100))
TEST_S = 300


class Cluster:
    def __init__(self, folder: str) -> None:
        self.dir = Path(folder) / "quorate-dev"
        self.urls = [f"http://127.0.0.1:{BASE_PORT + 10 * node + 3}" for node in range(3)]

    def start(self) -> None:
        output = self.dir.with_name("dev.txt")
        with output.open("w") as file:
            command = [PROGRAM, "dev", "--base-port", str(BASE_PORT), "--dir", str(self.dir)]
            self.dev = subprocess.Popen(command, stdout=file, stderr=file)
        deadline = time.monotonic() + 60
        while "\nready" not in output.read_text():
            assert self.dev.poll() is None and time.monotonic() < deadline, output.read_text()
            time.sleep(0.05)

    def stop(self) -> None:
        self.dev.send_signal(signal.SIGINT)
        self.dev.wait(60)

    def signal(self, node: str, number: int) -> None:
        os.kill(int((self.dir / node / "pid").read_text()), number)

    def connect(self, *urls: str, **options: Any) -> quorate.Opening[quorate.Client]:
        login = {"principal": "admin", "password": (self.dir / "admin.password").read_text().strip()}
        options = login | options
        return quorate.connect(*(urls or self.urls), **options)

    async def command(self, *words: str) -> str:
        command = [PROGRAM, *words, "--profile", str(self.dir / "client.toml")]
        return (await asyncio.to_thread(subprocess.check_output, command, timeout=60)).decode().strip()

    async def apply(self, script: str) -> None:
        file = self.dir / "rules.txt"
        file.write_text(script)
        await self.command("security", "apply", str(file))


class Case(unittest.IsolatedAsyncioTestCase):
    """Fails if it hangs, if a callback fails, or if a task is left."""

    async def asyncSetUp(self) -> None:
        loop = asyncio.get_running_loop()
        loop.set_debug(False)
        loop.call_later(TEST_S, lambda: [task.cancel("the test hangs") for task in asyncio.all_tasks()])
        self.faults: list[object] = []
        loop.set_exception_handler(lambda _, fault: self.faults.append(fault))
        self.addAsyncCleanup(self.check_end)

    async def check_end(self) -> None:
        if tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            self.faults.extend((await asyncio.wait(tasks, timeout=2))[1])
        self.assertEqual(self.faults, [])

    @contextmanager
    def fails(self, code: int, text: str = ".") -> Iterator[None]:
        with self.assertRaisesRegex(quorate.QuorateError, text) as raised:
            yield
        self.assertEqual(raised.exception.code, code, raised.exception)


class ClusterCase(Case):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = Cluster(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.addClassCleanup(cls.cluster.stop)
        cls.cluster.start()


async def next_value(events: AsyncIterator[quorate.Event]) -> quorate.Event:
    while (event := await anext(events)).kind != "value":
        assert event.kind in ("subscribed", "initial"), event
    return event
