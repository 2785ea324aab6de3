"""Time limits, and clients that outlive their session."""

import asyncio
from typing import Any
from unittest.mock import patch

import quorate
from dev_cluster import next_value
from fake_node import URLS, FakeCase
from quorate._protocol import credentials
from relay import RelayCase


class Outages(RelayCase):
    async def connect(self, **options: Any) -> quorate.Client:
        options = {"reconnect_timeout": 1, "properties": {"test": self.id()}} | options
        return await self.enterAsyncContext(self.cluster.connect(self.relay.url, **options))

    async def expire(self) -> None:
        self.relay.cut()
        await self.until_gone(f"test is '{self.id()}'")

    async def test_only_a_write_with_an_unknown_outcome_fails(self) -> None:
        client = await self.connect()
        before = client.session_id
        self.relay.loses_answers = True
        sent = asyncio.create_task(client.set("sent", 1))
        while not await self.admin.get("sent", None):
            await asyncio.sleep(0.02)
        await self.expire()
        waiting = asyncio.gather(client.set("unsent", 1), client.set("unsent", 2), client.get("sent"))
        self.relay.mend()
        with self.assertLogs("quorate", "WARNING"), self.assertRaises(quorate.QuorateError) as raised:
            await sent
        self.assertTrue(raised.exception.outcome_unknown)
        self.assertEqual(((await waiting)[2], await client.get("unsent")), (1, 2))
        self.assertNotEqual(client.session_id, before)

    async def test_handlers_and_streams_continue_and_locks_are_reported_lost(self) -> None:
        self.enterContext(self.assertLogs("quorate", "WARNING"))
        client = await self.connect()
        await client.add("room", properties={"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 100"})
        requests = await self.enterAsyncContext(client.handle("echo"))
        events = await self.enterAsyncContext(client.subscribe("room"))
        room = await self.enterAsyncContext(client.follow("room"))
        watched = await self.enterAsyncContext(client.watch_sessions("has nothing"))
        self.assertEqual((await anext(room)).events, [])
        for outage in range(2):
            lock = await client.lock("job")
            await self.expire()
            await self.admin.append("room", outage)
            self.relay.mend()
            self.assertTrue(await lock.lost())
            self.assertFalse(await lock.release())
            with self.fails(306):
                await client.set("fenced", 1, lock=lock)
            while (event := await anext(events)).kind != "reset":
                pass
            self.assertEqual((event.reason, (await next_value(events)).value), ("session_renewed", outage))
            update = await anext(room)
            self.assertEqual((update.kind, [it.value for it in update.events]), ("snapshot", [*range(outage + 1)]))
            self.assertEqual((await anext(watched)).kind, "reset")
            asking = asyncio.create_task(client.request("echo", None))
            (await anext(requests)).respond(outage)
            self.assertEqual(await asking, outage)

    async def test_a_will_is_published_for_each_lost_session_until_it_is_cleared(self) -> None:
        self.enterContext(self.assertLogs("quorate", "WARNING"))
        client = await self.connect()
        await client.set("presence", "online", type="string")
        await client.set_will("presence", "offline", delay=0)
        for expected in ("offline", "offline", "online"):
            await client.set("presence", "online")
            if expected == "online":
                await client.clear_will()
            await self.expire()
            self.assertEqual(await self.admin.get("presence", read="linearizable"), expected)
            self.relay.mend()
            await client.get("presence")

    async def test_without_renewal_the_client_ends_with_its_session(self) -> None:
        client = await self.enterAsyncContext(
            self.cluster.connect(
                self.relay.url, reconnect_timeout=1, properties={"test": self.id()}, renew_session=False
            )
        )
        await self.expire()
        self.relay.mend()
        with self.assertLogs("quorate", "WARNING"), self.fails(201):
            await client.set("a", 1)

    async def test_a_close_by_an_operator_is_final_even_if_the_client_misses_it(self) -> None:
        for code in (221, 201):
            client = await self.connect(reconnect_timeout=600)
            if code == 201:
                self.relay.cut()
            await self.admin.close_sessions(client.session_id)
            self.relay.mend()
            await client._session.ended
            with self.fails(code):
                await client.get("a")

    async def test_a_takeover_is_final(self) -> None:
        first = await self.connect(properties={"$ClientId": "worker"})
        await self.connect(properties={"$ClientId": "worker"})
        await first._session.ended
        with self.fails(224):
            await first.get("a")

    async def test_a_token_of_another_user_ends_the_client(self) -> None:
        await self.cluster.add_rules('add principal "bob" "a long password" ["ADMINISTRATOR"]')
        tokens = {name: await self.cluster.command("security", "add-token", name) for name in ("admin", "bob")}
        user = ["admin"]
        self.enterContext(self.assertLogs("quorate", "WARNING"))
        for by_outage in (True, False):
            self.enterContext(patch.object(credentials, "RENEWAL_SHARE", 0.75 if by_outage else 0))
            user[0] = "admin"
            client = await self.connect(principal=None, token=lambda: tokens[user[0]])
            await client.add("signed", properties={"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 100"})
            user[0] = "bob"
            if by_outage:
                await self.expire()
                self.relay.mend()
            with self.fails(402, "from admin to bob"):
                while True:
                    await client.append("signed", 1)
            await self.until_gone("$Principal is 'bob'")
        page = await self.admin.series("signed", read="linearizable")
        self.assertNotIn("bob", [event.author for event in page.events])

    async def test_a_write_that_times_out_says_whether_it_was_sent(self) -> None:
        client = await self.connect(reconnect_timeout=600, write_timeout=0.5)
        self.relay.loses_answers = True
        with self.assertRaises(quorate.QuorateError) as sent:
            await client.set("late/sent", 1)
        self.relay.cut()
        while client._session.outbox.link:
            await asyncio.sleep(0.02)
        with self.assertRaisesRegex(quorate.QuorateError, "0.1 s") as unsent:
            await client.set("late/unsent", 1, add="if_missing", timeout=0.1)
        outcomes = [(it.exception.code, it.exception.outcome_unknown) for it in (sent, unsent)]
        self.assertEqual(outcomes, [(506, True), (506, False)])
        for call in (
            client.transact([quorate.Set("late/step", 1)]),
            client.try_lock("a"),
            client.get("a", timeout=0.1),
            client.subscribe("a", timeout=0.1),
        ):
            with self.fails(506):
                await call
        self.relay.mend()
        await client.add("late/then", timeout=60)
        self.assertEqual([topic.path for topic in await client.fetch("?late/")], ["late/sent", "late/then"])

    async def test_a_long_value_crosses_a_slow_network_on_one_connection_each_way(self) -> None:
        client = await self.connect(silence_timeout=4, reconnect_timeout=60)
        events = await self.enterAsyncContext(client.subscribe("picture"))
        self.relay.bytes_per_s = 50_000
        await client.set("picture", "é" * 200_000)
        self.assertEqual((await next_value(events)).value, "é" * 200_000)
        self.assertEqual(self.relay.connections, 1)


class Restores(FakeCase):
    async def test_a_cluster_that_has_lost_acknowledged_changes_gets_a_new_session(self) -> None:
        connecting = asyncio.ensure_future(quorate.connect(URLS["n1"], token="key"))
        peer = await self.accept("n1")
        await peer.next()
        await peer.welcome()
        self.addAsyncCleanup((client := await connecting).close)
        self.arrivals["n2"] = self.arrivals["n1"]
        for is_restored in (False, True):
            if is_restored:
                await peer.socket.close()
                with self.assertLogs("quorate", "WARNING"):
                    for shown in ("anonymous", {"token": "key"}):
                        peer = await self.accept("n1")
                        self.assertEqual((await peer.next())["hello"]["credentials"], shown)
                        await peer.welcome(last=0)
            setting = asyncio.create_task(client.set("a", 1))
            self.assertEqual((await peer.next())["n"], 1)
            await peer.send(ok=[1, 1, "5.0"])
            await setting
