"""What an operator does with a cluster, in forms that let the clients of a check run meanwhile."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import quorate
from crowds.nodes import PASSWORD, AppCluster

from testkit.waiting import PATIENCE_S

# Each check runs against a new node with its own settings, or against `cluster_expect` nodes. It is told about --full.
Checks = dict[str, tuple[Callable[[AppCluster, bool], Awaitable[None]], dict[str, str]]]
STATES = ("waiting", "leased", "retrying", "delayed")


async def until(what: str, condition: Callable[[], object], patience_s: float = PATIENCE_S) -> None:
    deadline = time.monotonic() + patience_s
    while not await asyncio.to_thread(condition):
        assert time.monotonic() < deadline, f"not in time: {what}"
        await asyncio.sleep(0.05)


def addresses(cluster: AppCluster) -> list[str]:
    return [f"http://{cluster.address('web', node)}" for node in cluster.names]


def connect(cluster: AppCluster, name: str = "backend") -> quorate.Opening[quorate.Client]:
    secret = cluster.secret(name)
    login: dict[str, Any] = {"principal": name, "password": secret} if secret == PASSWORD else {"token": secret}
    return quorate.connect(*addresses(cluster), **login, timeout=PATIENCE_S, write_timeout=None)


async def restart(cluster: AppCluster, node: str) -> None:
    cluster.start(node)
    await asyncio.to_thread(cluster.ready, node)


async def in_lanes(lanes: int, calls: Iterable[Awaitable[object]]) -> None:
    """Awaits the calls of a generator, of which at most `lanes` run at a time."""
    remaining = iter(calls)

    async def lane() -> None:
        for call in remaining:
            await call

    await asyncio.gather(*(lane() for _ in range(lanes)))


class Queue:
    """A queue that selects the branch with its name."""

    def __init__(self, cluster: AppCluster, name: str) -> None:
        self.cluster, self.name = cluster, name

    async def command(self, verb: str, *options: str) -> str:
        return await asyncio.to_thread(self.cluster.run, "queues", verb, self.name, *options)

    async def put(self, options: str = "") -> None:
        await self.command("put", "--select", f"?{self.name}//", "--workers", "BACKEND", *options.split())

    def figures(self) -> dict[str, Any]:
        listed = map(json.loads, self.cluster.run("queues", "list", "--json").splitlines())
        return next(queue for queue in listed if queue["name"] == self.name)

    async def dead(self) -> list[Any]:
        return [json.loads(line) for line in (await self.command("dead", "--json")).splitlines()]

    async def expect(self, **expected: object) -> None:
        """Waits until the queue has these figures."""
        deadline = time.monotonic() + PATIENCE_S
        while not expected.items() <= (found := await asyncio.to_thread(self.figures)).items():
            assert time.monotonic() < deadline, f"expected {expected}, but found {found}"
            await asyncio.sleep(0.1)

    async def expect_all_done(self, count: int) -> None:
        await self.expect(accepted=count, done=count, dead=0, dropped=0, bytes=0, **dict.fromkeys(STATES, 0))
