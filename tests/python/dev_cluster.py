"""A cluster with the files and ports of `quorate dev`, for the tests of a class."""

import asyncio
import os
import threading
import unittest
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import quorate

from testkit.cluster import Cluster
from testkit.ports import free_ports

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = os.environ["QUORATE_PROGRAM"]
BASE_PORT = int(os.environ.get("QUORATE_BASE_PORT") or free_ports(100))
TEST_S = 300
RESTART_DELAY_S = 2


class ClientCluster(Cluster):
    """The calls of an asynchronous test, which must not block its clients."""

    def __init__(self, program: str | Path, directory: str | Path, first_port: int, count: int) -> None:
        super().__init__(program, directory, first_port, count)
        self.urls = [f"http://{self.address('web', name)}" for name in self.names]
        self.restarts: list[threading.Timer] = []

    def __exit__(self, *details: object) -> None:
        for restart in self.restarts:
            restart.cancel()
            restart.join()
        super().__exit__(*details)

    def crash(self, name: str) -> None:
        """Kills a node, and starts it again a moment later, as `quorate dev` does."""
        self.kill(name)
        self.restarts.append(threading.Timer(RESTART_DELAY_S, self.start, [name]))
        self.restarts[-1].start()

    def connect(self, *urls: str, **options: Any) -> quorate.Opening[quorate.Client]:
        options = {"principal": "admin", "password": self.password()} | options
        return quorate.connect(*(urls or self.urls), **options)

    async def command(self, *words: str) -> str:
        return (await asyncio.to_thread(self.run, *words)).strip()

    async def add_rules(self, script: str) -> None:
        await asyncio.to_thread(self.apply, script)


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
    cluster: ClientCluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(ClientCluster.temporary(PROGRAM, BASE_PORT))
        cls.cluster.create()
        cls.cluster.start()
        cls.cluster.ready()


async def next_value(events: AsyncIterator[quorate.Event]) -> quorate.Event:
    while (event := await anext(events)).kind != "value":
        assert event.kind in ("subscribed", "initial"), event
    return event
