"""Membership lists that change while a client is away, or while one of its sessions is full."""

import json
import unittest
from contextlib import closing
from http.client import HTTPConnection, HTTPResponse
from typing import Any

from crowds.clients import Refused, WebSocket
from crowds.nodes import started

UNFINISHED_CHANGE = 2**62
RULES = """isolate path "rooms"
set "BACKEND" path "rooms" permissions [UPDATE_TOPIC MODIFY_TOPIC]
set "USER" path "rooms" permissions [SELECT_TOPIC]
set "USER" template "rooms/{$Each Rooms}" permissions [SELECT_TOPIC READ_TOPIC]"""


def lines_until(stream: HTTPResponse, text: str) -> str:
    lines = ""
    while text not in lines:
        line = stream.readline().decode()
        assert line, lines
        lines += line
    return lines


async def lines_of_changes(page: WebSocket) -> list[Any]:
    """Reads to the end of the initial values of a finished change."""
    lines = [await page.read()]
    while int(lines[-1].get("initial", {}).get("request", UNFINISHED_CHANGE)) == UNFINISHED_CHANGE:
        lines.append(await page.read())
    while sum("bulk_end" in line for line in lines) < sum(bool(line.get("initial", {}).get("bulk")) for line in lines):
        lines.append(await page.read())
    return lines


class ListChanges(unittest.IsolatedAsyncioTestCase):
    program: str
    port: int

    def setUp(self) -> None:
        self.cluster = self.enterContext(started(self.program, self.port, 1, {}))
        self.cluster.apply(RULES)

    def ticket(self, **fields: Any) -> str:
        body = json.dumps({"user": "ann", "roles": ["USER"], **fields})
        return json.loads(self.cluster.request("backend", "POST", "/v1/tickets", body.encode())[1])["ticket"]

    def send(self, room: str, text: str, method: str = "POST") -> None:
        status, answer = self.cluster.request(
            "backend", method, f"/v1/topics/rooms/{room}/a", text.encode(), content_type="text/plain"
        )
        self.assertLess(status, 300, answer)

    def assign(self, *rooms: str) -> None:
        self.cluster.run(
            "sessions", "set", "--filter", '$Principal is "backend:ann"', "--property", f"Rooms={json.dumps(rooms)}"
        )

    async def page(self, **hello: Any) -> WebSocket:
        return await self.enterContext(closing(WebSocket(self.cluster, "nobody"))).log_in(
            reconnect_timeout_ms=60_000, **hello
        )

    def stream(self, rooms: list[str], after: str = "") -> HTTPResponse:
        web = self.enterContext(closing(HTTPConnection("127.0.0.1", self.cluster.port("web"), timeout=30)))
        ticket = self.ticket(properties={"Rooms": rooms})
        web.request("GET", f"/v1/events?select=?rooms//&ticket={ticket}&lastEventId={after}")
        return web.getresponse()

    async def test_a_full_session_does_not_block_a_removal(self) -> None:
        page = await self.page(ticket=self.ticket(properties={"Rooms": ["red", "blue"]}))
        await page.subscribe("rooms")
        full = await self.page(ticket=self.ticket(), properties={f"p{number}": "x" for number in range(62)})
        self.assign("blue")
        for room in ("red", "blue"):
            self.send(room, room, "PUT")
        while "blue" not in (line := json.dumps(await page.read())):
            self.assertNotIn("rooms/red", line)
        with self.assertRaisesRegex(Refused, "225"):
            await full.receive()

    async def test_an_absent_member_misses_no_message_of_its_rooms(self) -> None:
        for room in ("red", "green", "blue", "changed", "removed"):
            self.send(room, f"stored in {room}", "PUT")
        page = await self.page(ticket=self.ticket(properties={"Rooms": ["red", "blue"]}))
        await page.subscribe("rooms")
        while "bulk_end" not in await page.read():
            pass
        self.send("blue", "first")
        while (line := await page.read()).get("v") != "first":
            pass
        page.close()
        self.send("blue", "before")
        self.assign("blue")
        self.send("red", "secret")
        self.send("green", "too early")
        self.assign("blue", "green", "changed", "removed", "added")
        self.send("blue", "after")
        for room in ("changed", "added"):
            self.send(room, f"new in {room}", "PUT")
        for room in ("green", "removed"):
            self.send(room, f"plain in {room}")
        self.assertLess(self.cluster.request("backend", "DELETE", "/v1/topics/rooms/removed/a")[0], 300)
        resume = {key: page.welcome[key] for key in ("session", "secret", "lineage")}
        seen = ".".join(line["p"].split(".")[:2])
        page = await self.page(resume=resume | {"position": line["p"], "seen": seen})
        self.assertIn("continuous", page.welcome["verdict"])
        lines = await lines_of_changes(page)
        self.assertEqual(
            [line["v"] for line in lines if "v" in line],
            [
                "before",
                "stored in green",
                "after",
                "new in changed",
                "new in added",
                "plain in green",
                "plain in removed",
            ],
        )
        introduced = [topic["path"].split("/")[1] for line in lines if (topic := line.get("item") or line.get("sub"))]
        self.assertEqual(introduced, ["changed", "green", "added", "removed"])
        self.assertEqual(sum("unsub" in line for line in lines), 2)

    def test_a_stream_continues_only_with_the_lists_that_it_had(self) -> None:
        stream = self.stream(["red"])
        lines_until(stream, "event: initial")
        self.assign("red", "blue")
        lines_until(stream, "event: initial")
        self.send("blue", "first", "PUT")
        lines_until(stream, "first")
        last = lines_until(stream, "id: ").split()[-1]
        self.send("red", "missed")
        self.assertNotIn("event: reset", lines_until(self.stream(["blue", "red"], last), "missed"))
        self.assertIn("event: reset", lines_until(self.stream(["red"], last), "event: "))
