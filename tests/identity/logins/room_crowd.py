"""Many users with tickets change rooms while their node is dead: `room_crowd.py PROGRAM [USERS]`.

Each user must resume without a reset, miss no message of the rooms that it keeps or joins, and get none of the room
that it has left. A ticket from before the change must open only the new rooms.
"""

import asyncio
import json
import resource
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from crowds.clients import Refused, WebSocket
from crowds.nodes import AppCluster, started

from logins.list_changes import RULES, lines_of_changes

GROUPS = 50
ROOMS = ("kept", "left", "joined")


class Member:
    def __init__(self, cluster: AppCluster, number: int) -> None:
        self.cluster = cluster
        self.name = f"user{number}"
        self.group = number % GROUPS
        self.node = ("n2", "n3")[number % 2]
        self.position = ""

    def store(self, *rooms: str) -> str:
        text = json.dumps([f"{room}{self.group}" for room in rooms])
        path = f"/v1/topics/members/{self.name}"
        status, answer = self.cluster.request("backend", "PUT", path, text.encode(), "n2", "application/json")
        assert status < 300, answer
        return text

    def ticket(self) -> str:
        body = json.dumps({"user": self.name, "roles": ["USER"], "lists_from": {"Rooms": f"members/{self.name}"}})
        return json.loads(self.cluster.request("backend", "POST", "/v1/tickets", body.encode(), "n2")[1])["ticket"]

    async def connect(self, node: str, **hello: Any) -> WebSocket:
        while True:
            page = WebSocket(self.cluster, "nobody", node)
            try:
                return await page.log_in(reconnect_timeout_ms=300_000, **hello)
            except Refused as refusal:
                page.close()
                if refusal.code not in (502, 504, 506):
                    raise
                await asyncio.sleep(0.5)

    async def values(self, page: WebSocket) -> list[str]:
        for line in await lines_of_changes(page):
            self.position = line.get("p", self.position)
        return [value.decode().removesuffix(str(self.group)) for value in page.values]

    async def enter(self, node: str, ticket: str, rooms: list[str]) -> WebSocket:
        page = await self.connect(node, ticket=ticket)
        await page.send({"n": 1, "command": {"select": {"selector": "?rooms//", "select": True}}})
        assert await self.values(page) == [f"stored in {room}" for room in rooms], page.values
        return page

    async def join(self) -> None:
        await asyncio.to_thread(self.store, "kept", "left")
        self.page = await self.enter("n1", await asyncio.to_thread(self.ticket), ["kept", "left"])
        self.cut_at = self.position

    async def change(self) -> None:
        ticket = await asyncio.to_thread(self.ticket)
        self.rooms = await asyncio.to_thread(self.store, "kept", "joined")
        (await self.enter(self.node, ticket, ["joined", "kept"])).close()

    async def resume(self) -> None:
        self.page.close()
        resume = {key: self.page.welcome[key] for key in ("session", "secret", "lineage")}
        seen = ".".join(self.cut_at.split(".")[:2])
        page = await self.connect(self.node, resume=resume | {"position": self.cut_at, "seen": seen})
        assert "continuous" in page.welcome["verdict"], page.welcome
        expected = ["before in kept", "before in left", "stored in joined", "after in kept", "after in joined"]
        assert await self.values(page) == expected, page.values
        page.close()


async def each(members: list[Member], step: Callable[[Member], Awaitable[None]], at_once: int) -> None:
    turns = asyncio.Semaphore(at_once)
    began = time.monotonic()

    async def take(member: Member) -> None:
        async with turns:
            await step(member)

    await asyncio.gather(*map(take, members))
    print(f"{step.__name__}: {len(members)} users in {time.monotonic() - began:.1f} s", flush=True)


def send(cluster: AppCluster, method: str, text: str, rooms: tuple[str, ...]) -> None:
    for room in (f"{room}{group}" for group in range(GROUPS) for room in rooms):
        status, answer = cluster.request(
            "backend", method, f"/v1/topics/rooms/{room}", f"{text} in {room}".encode(), "n2"
        )
        assert status < 300, answer


async def check(cluster: AppCluster, count: int) -> None:
    members = [Member(cluster, number) for number in range(count)]
    send(cluster, "PUT", "stored", ROOMS)
    await each(members, Member.join, 32)
    cluster.kill("n1")
    cluster.until(lambda: cluster.request("backend", "PUT", "/v1/topics/alive", b"yes", "n2")[0] < 300)
    send(cluster, "POST", "before", ROOMS)
    await each(members, Member.change, 32)
    admin = await WebSocket(cluster, "admin", "n2").log_in()
    for member in members:
        control = {"change": {"set": {"Rooms": member.rooms}}}
        await admin.command({"control_sessions": {"sessions": [member.page.welcome["session"]], "control": control}})
    admin.close()
    send(cluster, "POST", "after", ROOMS)
    await each(members, Member.resume, count)


if __name__ == "__main__":
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with started(sys.argv[1], 24440, 3, {}) as running:
        running.apply(RULES)
        asyncio.run(asyncio.wait_for(check(running, int(sys.argv[2]) if sys.argv[2:] else 5000), 900))
