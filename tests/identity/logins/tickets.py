"""Tickets in a cluster whose nodes are killed."""

import asyncio
import json
import unittest
from contextlib import closing

from crowds.clients import Http, Refused, WebSocket
from crowds.nodes import AppCluster, started

RULES = """isolate path "rooms"
set "USER" template "rooms/{$Each Rooms}" permissions [UPDATE_TOPIC MODIFY_TOPIC]"""


def draw(cluster: AppCluster, node: str) -> str:
    rooms = ["red", *(f"{number:036}" for number in range(256))]
    body = json.dumps({"user": "ann", "roles": ["USER"], "properties": {"Rooms": rooms}})
    status, answer = cluster.request("backend", "POST", "/v1/tickets", body.encode(), node)
    assert status == 200, answer
    return json.loads(answer)["ticket"]


async def opens(cluster: AppCluster, ticket: str, node: str) -> bool:
    """Whether the ticket opens a session that can write to its room."""
    for _ in range(30):
        with closing(WebSocket(cluster, "nobody", node)) as page:
            try:
                await page.log_in(ticket=ticket)
                await page.publish("rooms/red/last", b"hello")
                return True
            except Refused as refusal:
                if refusal.code < 500:
                    assert refusal.code == 402, refusal
                    return False
        await asyncio.sleep(0.3)
    raise AssertionError("the cluster does not decide")


async def streams(cluster: AppCluster, ticket: str, node: str, selector: str = "prices") -> bool:
    with closing(Http(cluster, "nobody", node)) as page:
        status, _ = await page.request(f"GET /v1/events?select={selector}&ticket={ticket}")
        return status == 200 and b"parked" not in await page.link.through(b"\n\n")


class Tickets(unittest.TestCase):
    program: str
    port: int

    def test_a_ticket_outlives_its_node_and_is_used_once(self) -> None:
        with started(self.program, self.port, 3, {}) as cluster:
            cluster.apply(RULES)
            asyncio.run(asyncio.wait_for(self.kill_the_issuer(cluster), 120))

    async def kill_the_issuer(self, cluster: AppCluster) -> None:
        leader, _ = cluster.leadership()
        issuer, other = cluster.others(leader)
        for _ in range(10):
            ticket = draw(cluster, issuer)
            attempts = await asyncio.gather(*(opens(cluster, ticket, node) for node in (leader, other)))
            self.assertEqual(sum(attempts), 1)

        unused, spare, of_stream, used = (draw(cluster, issuer) for _ in range(4))
        self.assertTrue(await streams(cluster, of_stream, issuer))
        self.assertTrue(await opens(cluster, used, issuer))
        # The issuer waits only for a majority.
        await asyncio.sleep(1)
        cluster.kill(issuer)
        self.assertFalse(await opens(cluster, used, other))
        self.assertTrue(await opens(cluster, unused, other))
        self.assertTrue(await streams(cluster, of_stream, other))
        self.assertFalse(await streams(cluster, of_stream, other, "news"))
        self.assertTrue(await opens(cluster, draw(cluster, other), leader))

        cluster.start(issuer)
        cluster.ready(issuer)
        self.assertFalse(await opens(cluster, unused, issuer))
        self.assertTrue(await opens(cluster, spare, issuer))

    def test_an_old_ticket_has_the_present_list_of_its_topic(self) -> None:
        with started(self.program, self.port, 3, {}) as cluster:
            cluster.apply(RULES)
            asyncio.run(asyncio.wait_for(self.change_the_list(cluster), 120))

    async def change_the_list(self, cluster: AppCluster) -> None:
        def request(lists: dict[str, str]) -> tuple[int, bytes]:
            body = json.dumps({"user": "ann", "roles": ["USER"], "lists_from": lists})
            return cluster.request("backend", "POST", "/v1/tickets", body.encode())

        for lists, hint in (({"Rooms": "rooms/secret"}, b"READ_TOPIC"), ({"Name": "members/ann"}, b"$Each")):
            status, answer = request(lists)
            self.assertEqual(status, 403)
            self.assertIn(hint, answer)
        tickets = [json.loads(request({"Rooms": "members/ann"})[1])["ticket"] for _ in range(12)]
        for number, ticket in enumerate(tickets):
            rooms = ["green", "red"] if number % 2 else ["green"]
            if number:
                cluster.run("topics", "set", "members/ann", json.dumps(rooms), "--add", "json")
            if "red" in rooms:
                self.assertTrue(await opens(cluster, ticket, cluster.names[number % 3]))
            else:
                with self.assertRaisesRegex(AssertionError, "401"):
                    await opens(cluster, ticket, cluster.names[number % 3])
