"""Many subscriptions in one session, and their flow control."""

import asyncio
import secrets
from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import patch

import quorate
from dev_cluster import next_value
from quorate._protocol import backlog, restoration
from relay import RelayCase

# The backlog, the events that a node sends beyond it, and the event that crosses each limit.
BOUND = (5 << 20) + (128 << 10)


async def until(kind: str, events: AsyncIterator[quorate.Event]) -> list[str]:
    """The events up to one of this kind, in short."""
    found = []
    while (event := await anext(events)).kind != kind:
        found.append(f"{event.path}={event.value}" if event.kind == "value" else f"{event.kind} {event.path}".strip())
    return found


def unread_bytes(client: quorate.Client) -> int:
    link = client._session.outbox.link
    return client._session.backlog.bytes + (sum(map(len, link.held)) if link else 0)


class SubscriptionCase(RelayCase):
    async def connect(self, **options: Any) -> quorate.Client:
        options["properties"] = {"test": self.id(), **options.get("properties", {})}
        return await self.enterAsyncContext(self.cluster.connect(self.relay.url, **options))


class OneSession(SubscriptionCase):
    async def test_a_thousand_subscriptions_share_a_socket_through_a_failover_and_a_renewal(self) -> None:
        paths = [f"rows/{number}" for number in range(1000)]

        async def write(value: int) -> None:
            await asyncio.gather(*(self.admin.set(path, value) for path in paths))

        await write(0)
        client = await self.connect(reconnect_timeout=10)
        rows = await asyncio.gather(*(client.subscribe(path, timeout=120) for path in paths))
        for path, row in zip(paths, rows, strict=True):
            self.assertEqual(await until("initial", row), [f"subscribed {path}", f"{path}=0"])
        self.assertEqual((self.relay.connections, len(await client.sessions(f"test is '{self.id()}'"))), (1, 1))

        first = client.session_id
        self.relay.cut()
        self.relay.mend()
        await write(1)
        self.assertEqual([(await anext(row)).value for row in rows], [1] * 1000)
        self.assertEqual((self.relay.connections, client.session_id), (2, first))

        batches = await client.batches()
        await anext(batches)
        self.relay.cut()
        await self.admin.set("unrelated", 1)
        await self.until_gone(f"test is '{self.id()}'")
        await write(2)
        with self.assertLogs("quorate", "WARNING") as logs:
            self.relay.mend()
            for path, row in zip(paths, rows, strict=True):
                self.assertEqual(await until("initial", row), ["reset", f"subscribed {path}", f"{path}=2"])
        self.assertEqual(len(logs.records), 1)
        kinds = [event.kind for event in await anext(batches)]
        self.assertEqual(kinds, ["reset", *["subscribed", "value"] * 1000, "initial"])

        await asyncio.gather(*(client.subscribe(f"more/{number}") for number in range(24)))
        with self.fails(208, "wider selector"):
            await client.subscribe("one/too/many")
        await rows[0].close()
        await client.subscribe("one/too/many")

    async def test_overlapping_subscriptions_get_each_event_once(self) -> None:
        await self.admin.transact(quorate.Set(f"odds/{name}", [1]) for name in "ab")
        wide = await self.admin.subscribe("?odds/")
        self.assertEqual(len(await until("initial", wide)), 4)
        await self.admin.set("odds/a", [2])
        (await anext(wide)).value.append("changed by the first loop")
        narrow = await self.admin.subscribe("odds/a", "*odds/[a-z&&[^b]]")
        self.assertEqual(await until("initial", narrow), ["subscribed odds/a", "odds/a=[2]"])
        await wide.close()
        await self.admin.transact(quorate.Set(f"odds/{name}", 3) for name in "ab")
        await self.admin.remove("?odds/")
        self.assertEqual(await until("unsubscribed", narrow), ["odds/a=3"])
        self.assertEqual([event async for event in wide], [])

    async def test_a_cleared_topic_has_no_initial_value_for_a_second_subscription(self) -> None:
        async with self.admin.subscribe("?cleared/") as first:
            await self.admin.set("cleared/json", None)
            for value in (1, None):
                await self.admin.set("cleared/int64", value, type="int64")
            self.assertEqual([(await next_value(first)).value for _ in range(3)], [None, 1, None])
            expected = ["subscribed cleared/int64", "subscribed cleared/json", "cleared/json=None"]
            for client in (self.admin, await self.connect()):
                self.assertCountEqual(await until("initial", await client.subscribe("?cleared/")), expected)

    async def test_a_subscription_that_opens_during_a_reconnect_begins_with_the_current_value(self) -> None:
        await self.admin.set("moving", 1)
        client = await self.connect()
        await client.subscribe("moving")
        self.relay.loses_answers = True
        await self.admin.set("moving", 2)
        opening = asyncio.ensure_future(client.subscribe("moving"))
        await asyncio.sleep(0.5)
        self.relay.cut()
        self.relay.mend()
        self.assertEqual(await until("initial", await opening), ["subscribed moving", "moving=2"])

    async def test_scrolling_leaves_nothing_behind(self) -> None:
        await self.admin.set("scrolled", 1)
        client = await self.connect()

        async def scroll() -> None:
            for _ in range(40):
                async with client.subscribe("scrolled") as row:
                    self.assertEqual(await until("initial", row), ["subscribed scrolled", "scrolled=1"])

        await scroll()
        await asyncio.gather(*(scroll() for _ in range(50)))
        async with client.events() as events, client.select("none"):
            pass
        await client.add("after scrolling")
        while client._session._deliveries._changes:
            await asyncio.sleep(0.01)
        session = client._session
        self.assertEqual([name for name, it in vars(session.subscriptions).items() if it], [])
        self.assertEqual((session.registrations, session.backlog.queues, session.backlog.bytes), ({}, set(), 0))
        self.assertNotIn("subscription-", await self.cluster.command("sessions", "show", client.session_id))
        self.assertEqual((await until("initial", events))[2:], [])

    async def test_a_transaction_across_subscriptions_is_one_batch(self) -> None:
        await self.admin.set("left", 0)
        async with self.admin.select("left"), self.admin.select("right"), self.admin.batches() as batches:
            await self.admin.transact([quorate.Set("left", 1), quorate.Set("right", 2)])
            found = [[it.value for it in await anext(batches) if it.kind == "value"] for _ in range(2)]
        self.assertEqual(found, [[0], [1, 2]])

    async def test_control_operations_reach_the_subscriptions(self) -> None:
        await self.cluster.add_rules(
            'add principal "desk" "a long password" []\n'
            'set "VIP" path "vip" permissions [SELECT_TOPIC READ_TOPIC]\n'
            'set "GUEST" path "lobby" permissions [SELECT_TOPIC READ_TOPIC]'
        )
        await self.admin.transact(quorate.Set(path, 1) for path in ("vip", "lobby/a", "lobby/b"))
        desk = await self.connect(principal="desk", password="a long password", reconnect_timeout=1)
        with self.fails(401):
            await desk.subscribe("vip")
        await self.admin.change_sessions(desk.session_id, add_roles=["VIP", "GUEST"])
        vip, lobby, events = await desk.subscribe("vip"), await desk.subscribe("lobby/a"), await desk.events()
        for stream in (vip, lobby, events):
            await until("initial", stream)
        await self.admin.select_for("lobby/b", desk.session_id)
        self.assertEqual((await next_value(events)).path, "lobby/b")
        await self.admin.deselect_for("lobby/a", desk.session_id)
        self.assertEqual((await anext(lobby)).reason, "control")
        await self.admin.change_sessions(desk.session_id, remove_roles=["VIP"])
        self.assertEqual((await anext(vip)).reason, "authorization")
        info = await self.admin.session(desk.session_id)
        self.assertEqual(info and ("GUEST" in info.roles, info.properties["test"]), (True, self.id()))

        await self.cluster.add_rules('assign roles "desk" ["GUEST"]')
        self.relay.cut()
        await self.until_gone(f"test is '{self.id()}'")
        self.assertIsNone(await self.admin.session(desk.session_id))
        self.enterContext(patch.object(restoration, "GRANT_S", 1))
        with self.assertLogs("quorate", "WARNING"):
            self.relay.mend()
            self.assertEqual(await until("initial", vip), ["reset"])
            with self.fails(401):
                await anext(vip)
        self.assertEqual(await until("initial", lobby), ["reset", "subscribed lobby/a", "lobby/a=1"])


class SlowLoops(SubscriptionCase):
    async def flood(self, client: quorate.Client, path: str, is_message: bool = False) -> None:
        """The slow client itself writes 8 MB, and stays within its bound."""
        write = client.publish if is_message else client.set
        for first in range(0, 2000, 100):
            await asyncio.gather(*(write(path, [first + step, secrets.token_hex(2000)]) for step in range(100)))
            self.assertLess(unread_bytes(client), BOUND)

    async def test_a_stalled_loop_loses_no_message_and_blocks_no_call(self) -> None:
        self.enterContext(patch.object(backlog, "STALLED_S", 1))
        client = await self.connect()
        async with client.subscribe("stalled") as events:
            with self.assertLogs("quorate", "WARNING") as logs:
                await self.flood(client, "stalled", is_message=True)
                async with client.lock("stalled") as lock:
                    self.assertTrue(await lock.is_held())
                self.relay.cut()
                self.relay.mend()
                await asyncio.sleep(2)
            self.assertRegex("".join(logs.output), "wait for the loop over stalled")
            self.assertLess(unread_bytes(client), BOUND)
            values = (event.value[0] async for event in events if event.kind == "value")
            self.assertEqual([await anext(values) for _ in range(2000)], list(range(2000)))

    async def test_others_flow_while_the_values_of_a_stalled_loop_are_skipped(self) -> None:
        client = await self.connect()
        await client.add("skipped/price")
        stalled, other = await client.subscribe("?skipped/"), await client.subscribe("flowing")
        await client.transact([quorate.Set("skipped/price", "in a transaction"), quorate.Set("skipped/b", 1)])
        await client.publish("skipped/price", "message")
        await self.flood(client, "skipped/price")
        await client.set("skipped/price", "last")
        await client.set("flowing", 1)
        self.assertEqual((await until("value", other))[-1], "subscribed flowing")
        found: list[quorate.Event] = []
        batches = stalled.batches()
        while not found or found[-1].value != "last":
            found += await anext(batches)
        values = [event.value for event in found if event.kind == "value"]
        numbers = [value[0] for value in values[3:-1]]
        self.assertEqual((values[:3], numbers), (["in a transaction", 1, "message"], sorted(numbers)))
        self.assertLess(len(numbers), 1100)
        self.assertEqual(len(numbers) + sum(event.skipped for event in found), 2000)

    async def test_nothing_is_skipped_after_a_control_client_has_turned_conflation_off(self) -> None:
        client = await self.connect()
        await client.add("unskipped")
        async with client.subscribe("unskipped") as events:
            await self.admin.change_sessions(client.session_id, properties={"$Conflation": "off"})
            await self.flood(client, "unskipped")
            await asyncio.sleep(2)
            self.assertEqual([(await next_value(events)).value[0] for _ in range(2000)], list(range(2000)))

    async def test_closing_a_stalled_subscription_frees_the_others(self) -> None:
        client = await self.connect()
        stalled, other = await client.subscribe("closed"), await client.subscribe("freed")
        await self.flood(client, "closed", is_message=True)
        await client.set("freed", 1)
        await stalled.close()
        self.assertEqual((await next_value(other)).value, 1)

    async def test_a_loop_that_is_behind_can_subscribe(self) -> None:
        client = await self.connect()
        await client.set("detail", 1)
        orders = await client.subscribe("orders")
        for number in range(110):
            await client.publish("orders", [number, secrets.token_hex(25_000)])
        with self.fails(506, "behind the unread events of >?orders"):
            await client.subscribe("detail", buffer_bytes=1000, timeout=3)
        self.assertEqual((await next_value(await client.subscribe("detail"))).value, 1)
        self.assertTrue(client._session.backlog.is_full)
        values = (event.value[0] async for event in orders if event.kind == "value")
        self.assertEqual([await anext(values) for _ in range(110)], list(range(110)))

    async def test_the_unread_values_of_removed_topics_count(self) -> None:
        client = await self.connect()
        events, counted = await client.subscribe("?brief/"), client._session.backlog

        async def write(name: str, count: int, is_removed: bool) -> None:
            for number in range(count):
                await client.set(f"brief/{name}{number}", secrets.token_hex(50_000))
                if is_removed:
                    await client.remove(f"brief/{name}{number}")

        await write("kept", 22, is_removed=False)
        while counted.bytes > 1_000_000:
            await asyncio.sleep(0.1)
        await client.remove("?brief/")
        await write("removed", 40, is_removed=True)
        await asyncio.sleep(2)
        self.assertTrue(counted.is_full)
        self.assertLess(sum(len(getattr(it.content, "text", "")) for it in events._inbox.items), BOUND - (1 << 20))
        for _ in range(62):
            await until("unsubscribed", events)
        self.assertEqual(counted.bytes, 0)
