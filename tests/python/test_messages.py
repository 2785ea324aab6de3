"""Plain messages, idempotency keys, deltas and pieces."""

import asyncio
import json
import secrets
import time
import tracemalloc
from typing import Any

import quorate
from dev_cluster import next_value
from fake_node import URLS, FakeCase, Peer
from relay import RelayCase


class Messages(RelayCase):
    async def test_equal_messages_all_arrive_and_leave_no_topic(self) -> None:
        async with self.admin.subscribe("mail") as events:
            for _ in range(2):
                await self.admin.publish("mail", 1, headers={"to": "ann"})
                await self.admin.transact([quorate.Publish("mail", 1, headers={"to": "ann"})])
            values = (event async for event in events if event.kind == "value")
            for _ in range(4):
                event = await anext(values)
                self.assertEqual((event.value, event.headers, event.transient), (1, {"to": "ann"}, True))
        self.assertEqual(await self.admin.fetch("mail"), [])

    async def test_a_message_cannot_pose_as_an_event(self) -> None:
        forged = {"$sequence": "1", "$original": "0", "$timestamp": "x"}
        async with self.admin.follow("posed") as updates:
            self.assertEqual((await anext(updates)).events, [])
            for value in range(2):
                await self.admin.publish("posed", "forged", headers=forged)
                await self.admin.set(
                    "posed",
                    value,
                    properties={"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 100"},
                )
                self.assertEqual([event.value for event in (await anext(updates)).events], [value])

    async def test_a_repeat_does_not_add_a_removed_topic_again(self) -> None:
        for removed in (1, 0):
            await self.admin.set("gone", 1, add="if_missing", idempotency_key="gone")
            self.assertEqual(await self.admin.remove("gone"), removed)

    async def test_another_client_gets_the_first_answer_for_a_key(self) -> None:
        async def write(client: quorate.Client) -> list[object]:
            return [
                await client.append("keyed", 1, idempotency_key="append"),
                await client.edit("keyed", 0, 2, idempotency_key="edit"),
                await client.set("keyed", 3, add="if_missing", idempotency_key="set"),
                await client.transact([quorate.Set("keyed", 4)], idempotency_key="transact"),
                await client.publish("keyed", 5, idempotency_key="publish"),
            ]

        await self.admin.add("keyed", properties={"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 100"})
        async with self.cluster.connect(self.cluster.urls[1]) as other:
            self.assertEqual(await write(self.admin), await write(other))
            page = await other.series("keyed", edits=True, read="linearizable")
        self.assertEqual([event.value for event in page.events], [1, 2, 3, 4])
        for key, code in [("append", 326), ("", 327)]:
            with self.fails(code):
                await self.admin.append("keyed", 9, idempotency_key=key)

    async def test_a_streamed_answer_arrives_as_deltas_over_a_reconnect(self) -> None:
        await self.admin.add("answer", properties={"CONFLATION": "off"})
        text = "".join(secrets.token_hex(2) + 'é" \n'[step % 4] for step in range(1000))
        async with self.cluster.connect(self.relay.url) as client, client.subscribe("answer") as events:
            for first in range(0, 1000, 50):
                values = [text[: 5 * step + 5] for step in range(first, first + 50)]
                await asyncio.gather(*(self.admin.set("answer", value) for value in values))
                self.assertEqual([(await next_value(events)).value for _ in values], values)
                if first == 100:
                    self.relay.cut()
                    self.relay.mend()
            self.assertLess(self.relay.bytes_to_clients, 200_000)

    async def test_a_silent_client_is_dropped_after_its_silence_timeout(self) -> None:
        options = {"silence_timeout": 2, "reconnect_timeout": 0, "properties": {"mute": "yes"}}
        async with self.cluster.connect(**options) as client:
            await asyncio.sleep(3)
            self.assertEqual(len(await client.sessions("has mute")), 1)
            time.sleep(6)
            await asyncio.wait_for(self.until_gone("has mute"), 20)


class Lines(FakeCase):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.client, self.peer = await asyncio.gather(self.enterAsyncContext(quorate.connect(URLS["n1"])), self.greet())

    async def greet(self) -> Peer:
        peer = await self.accept("n1")
        await peer.next()
        await peer.welcome()
        return peer

    async def subscribe(self, value: str) -> tuple[Peer, quorate.Subscription]:
        """Sends the initial value in pieces."""
        subscribing = asyncio.create_task(self.client.subscribe("a").__aenter__())
        peer = self.peer
        await peer.next()
        await peer.send(ok=[1, 1, "2.0"])
        await peer.send(p="2.0", initial={"request": 1, "bulk": 1})
        item = {
            "item": {"t": "7", "path": "a", "type": "json", "properties": {"CONFLATION": "off"}},
            "version": "1.0",
            "v": value,
        }
        text = json.dumps(item, separators=(",", ":"), ensure_ascii=False) + '\n{"bulk_end":{}}\n'
        for piece in (text[:50], text[50:-5], text[-5:]):
            await peer.socket.send(piece)
        events = await subscribing
        self.assertEqual((await next_value(events)).value, value)
        return peer, events

    async def test_a_delta_without_its_base_is_fetched_again_as_a_value(self) -> None:
        peer, events = await self.subscribe("é" * 100)
        await peer.send(p="3.0", last=True, t="7", v="message", transient=True)
        await peer.send(p="4.0", last=True, t="7", d=[[0, 5], 'ü"'], base="1.0")
        await peer.send(p="6.0", last=True, t="7", d=[[0, 5]], base="5.0")
        self.assertEqual([(await next_value(events)).value for _ in range(2)], ["message", "ééü"])
        hello = (await (await self.accept("n2")).next())["hello"]
        self.assertEqual((hello["resume"]["position"], hello["features"] & 256), ("4.0", 0))

    async def test_unread_deltas_of_a_large_value_take_little_memory(self) -> None:
        peer, events = await self.subscribe("x" * 100_000)
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        steps = range(3, 1500)
        for step in steps:
            base = "1.0" if step == 3 else f"{step - 1}.0"
            await peer.send(p=f"{step}.0", last=True, t="7", d=[[0, 100_001], f'{step}"'], base=base)
        link = self.client._session.outbox.link
        while link and len(events._inbox.items) + len(link.held) < len(steps):
            await asyncio.sleep(0.05)
        self.assertEqual([int((await next_value(events)).value[100_000:]) for _ in steps], [*steps])
        self.assertLess(tracemalloc.get_traced_memory()[1], 15 << 20)

    async def test_a_history_says_whether_requested_values_were_purged(self) -> None:
        page = {"type": "json", "values": [{"index": "5.0", "wall_time_ms": 0, "value": 1}], "purged_before": "4.0"}
        cases: list[tuple[dict[str, Any], bool]] = [
            ({}, False),
            ({"newest_first": True, "limit": 2}, False),
            ({"newest_first": True, "limit": 1}, True),
            ({"start": "5.0"}, True),
        ]
        for options, is_complete in cases:
            with (self.assertNoLogs if is_complete else self.assertLogs)("quorate", "WARNING"):
                reading = asyncio.create_task(self.client.history("a", **options))
                await self.peer.answer((await self.peer.next())["r"], {"history": page})
                self.assertEqual((await reading).is_complete, is_complete)
