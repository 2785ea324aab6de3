"""Locks, handlers and the control of sessions, with real nodes."""

import asyncio
import dataclasses
import gc
import signal
from datetime import UTC, datetime
from decimal import Decimal
from http import HTTPMethod
from typing import Any
from uuid import UUID

import numpy
import quorate
from dev_cluster import ClusterCase, next_value


class Control(ClusterCase):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.client = await self.enterAsyncContext(self.cluster.connect())
        self.other = await self.enterAsyncContext(self.cluster.connect(self.cluster.urls[1]))

    def cut(self, client: quorate.Client) -> None:
        assert client._session.outbox.link
        client._session.outbox.link.abort()

    async def test_what_is_awaited_lasts_until_it_is_closed(self) -> None:
        client = await self.cluster.connect()
        events = await client.subscribe("lasting")
        gc.collect()
        self.assertEqual(await client.set("lasting", 1), (await next_value(events)).version)
        for _ in range(2):
            await events.close()
            await client.close()
        self.assertEqual([event async for event in events], [])
        async with asyncio.timeout(30):  # Less than the reconnect timeout.
            while await self.client.sessions(f"$SessionId is '{client.session_id}'"):
                await asyncio.sleep(0.05)
        for call in (client.get("lasting"), client.lock("lasting"), client.set("lasting", 1, add="if_missing")):
            with self.fails(0, "closed"):
                await call

    async def test_get(self) -> None:
        await self.client.add("get/empty")
        await self.client.set("get/?a.*", [1])
        self.assertEqual([await self.client.get(path) for path in ("get/empty", "/get/?a.*/")], [None, [1]])
        self.assertEqual([await self.client.get(path, default=7) for path in ("get/empty", "get")], [None, 7])
        with self.fails(301):
            await self.client.get("?get/")

    async def test_set_adds_topics_with_properties_and_explains_mismatches(self) -> None:
        for value in (1, 2):
            await self.client.set("props", value, properties={"CONFLATION": "off"})
        with self.fails(302, "props.*if_missing"):
            await self.client.set("props", 3, properties={"PRIORITY": "high"})
        await asyncio.gather(
            self.client.set("props", 3, add="if_missing", properties={"PRIORITY": "high"}), self.client.set("props", 4)
        )
        self.assertEqual([row.value for row in await self.client.history("props")], [1, 2, 3, 4])
        with self.fails(304):
            await self.client.set("props/new", 1, add="if_missing", properties={"NO": "1"})
        await self.client.set("props/new", 1.5, type="double", add="if_missing")
        await self.client.set("props/new", 2)
        self.assertEqual(repr(await self.client.get("props/new")), "2.0")
        with self.fails(305, "props/new.*double"):
            await self.client.set("props/new", "2.5")
        with self.fails(301, "props/none.*add=False"):
            await self.client.set("props/none", 1, add=False)

    async def test_numpy_values_are_json(self) -> None:
        await self.client.set("numpy", [numpy.int64(2**60), numpy.float32(0.5), numpy.True_, numpy.eye(2)])
        self.assertEqual(repr(await self.client.get("numpy")), repr([2**60, 0.5, True, [[1.0, 0.0], [0.0, 1.0]]]))
        for value in (numpy.float32("nan"), numpy.datetime64(1, "ns")):
            with self.assertRaises((TypeError, ValueError)):
                await self.client.set("numpy", value)

    async def test_records_and_decimals_keep_their_digits(self) -> None:
        odds = Decimal("0.10000000000000000000000000001")
        bet = dataclasses.make_dataclass("Bet", ["odds", "at", "state", "by_id"])
        at, state = datetime(2027, 1, 2, 3, 4, tzinfo=UTC), HTTPMethod.GET
        await self.client.set("bet", [bet(odds, at, state, {UUID(int=1): at.date()})])
        by_id = {str(UUID(int=1)): "2027-01-02"}
        expected = [{"odds": odds, "at": "2027-01-02T03:04:00+00:00", "state": "GET", "by_id": by_id}]
        await self.client.set("bet/double", 0.5, type="double")
        async with self.cluster.connect(decimals=True) as exact, exact.subscribe("bet") as events:
            self.assertEqual([(await next_value(events)).value, await exact.get("bet")], [expected] * 2)
            self.assertEqual(repr(await exact.get("bet/double")), "0.5")
        self.assertEqual((await self.client.get("bet"))[0]["odds"], 0.1)

    async def test_a_patch_is_atomic_conditional_and_repeatable(self) -> None:
        version = await self.client.set("patched", {"list": []})
        append = {"op": "add", "path": "/list/-", "value": Decimal("1.5")}
        versions = {await self.client.patch("patched", [append], idempotency_key="patch") for _ in range(2)}
        with self.fails(306):
            await self.client.patch("patched", [append], if_version=version)
        with self.fails(330):
            await self.client.patch("patched", [append, {"op": "remove", "path": "/none"}])
        [topic] = await self.client.fetch("patched")
        self.assertEqual((topic.value, {topic.version}), ({"list": [1.5]}, versions))

    async def test_a_missing_lock_or_condition_is_no_unconditional_write(self) -> None:
        mistakes: list[dict[str, Any]] = [{"lock": None}, {"lock": self.client.lock("a")}, {"condition": None}]
        for options in mistakes:
            with self.assertRaisesRegex(TypeError, "leave it out"):
                await self.client.set("unguarded", 1, **options)
            self.assertRaises(TypeError, quorate.Remove, "unguarded", **options)
        self.assertEqual(await self.client.fetch("unguarded"), [])

    async def test_a_lock_has_one_holder_among_tasks_and_clients(self) -> None:
        await self.client.set("counter", 0)
        counts: list[int] = []
        sequences: list[int] = []

        async def count(client: quorate.Client, scope: quorate.LockScope) -> None:
            async with client.lock("counting", scope=scope) as lock:
                [topic] = await client.fetch("counter")
                await client.set("counter", topic.value + 1, if_version=topic.version, lock=lock)
                counts.append(topic.value)
                sequences.append(lock.sequence)

        scopes: list[quorate.LockScope] = ["session", "connection", "session"]
        await asyncio.gather(*(count(client, scope) for scope in scopes for client in (self.client, self.other)))
        self.assertEqual((counts, sequences), (list(range(6)), sorted(set(sequences))))

    async def test_a_cancelled_wait_gives_up_its_place(self) -> None:
        lock = await self.client.lock("taken")
        self.assertEqual([await client.try_lock("taken") for client in (self.client, self.other)], [None, None])
        with self.assertRaises(TimeoutError):
            await asyncio.wait_for(self.other.lock("taken"), 0.3)
        await self.other.add("after the wait")
        self.assertEqual([await lock.is_held(), await lock.release(), await lock.is_held()], [True, True, False])
        again = await self.client.try_lock("taken")
        assert again
        await lock.close()
        self.assertTrue(await again.is_held())
        waiting = asyncio.ensure_future(self.client.lock("taken"))
        await self.client.close()
        with self.fails(0, "closed"):
            await waiting

    async def test_a_lock_of_a_connection_is_lost_with_it(self) -> None:
        await self.client.add("fenced")
        async with self.client.lock("kept") as kept, self.client.lock("lost", scope="connection") as lost:
            self.cut(self.client)
            logs = self.enterContext(self.assertLogs("quorate", "WARNING"))
            async with self.other.lock("lost"):
                with self.fails(306):
                    await self.client.set("fenced", 1, lock=lost)
            self.assertTrue(await self.client.set("fenced", 1, lock=kept))
            self.assertFalse(await lost.release())
            self.assertRegex("".join(logs.output), "^[^ ]*the lock lost was lost[ a-z]*$")

    async def test_an_exclusive_writer_keeps_others_out(self) -> None:
        await self.client.add("plant/7")
        async with self.client.exclusive_writer("plant"):
            await self.client.set("plant/7", 1)
            with self.fails(313):
                await self.other.set("plant/7", 2)
            with self.fails(314):
                await self.other.exclusive_writer("plant/7")
        self.assertTrue(await self.other.set("plant/7", 2))

    async def test_requests_to_sessions(self) -> None:
        both = f"$SessionId in ['{self.client.session_id}', '{self.other.session_id}']"
        await self.client.add("after both sessions")
        async with self.other.session_requests("status") as requests:
            asking = asyncio.create_task(self.client.request_sessions("status/disk", 1, filter=both))
            (request := await anext(requests)).respond("full")
            answers = await asking
        self.assertEqual((request.path, request.sender), ("status/disk", self.client.session_id))
        self.assertEqual((answers[self.other.session_id], answers[self.client.session_id].code), ("full", 606))
        with self.fails(606):
            await self.client.request("status", 1, session=self.other.session_id)

    async def test_a_handler_sees_properties_of_the_sender(self) -> None:
        with self.assertRaisesRegex(TypeError, "list"):
            await self.client.handle("who", properties="$Principal")
        async with self.client.handle("who", properties=["$Principal"]) as requests:
            asking = asyncio.create_task(self.client.request("who", None, spread=True))
            (request := await anext(requests)).respond(request.properties)
            self.assertEqual(await asking, {"$Principal": "admin"})

    async def test_a_missing_topic_is_added_on_demand(self) -> None:
        async with self.client.missing_topics("rooms", properties=["$Principal"]) as notices:
            async with self.client.subscribe("?rooms/7//") as events:
                notice = await anext(notices)
                self.assertEqual((notice.selector, notice.properties), ("?rooms/7//", {"$Principal": "admin"}))
                await self.client.set(notice.prefix, "open")
                self.assertEqual((await next_value(events)).path, "rooms/7")

    async def test_an_authentication_handler_decides_also_after_a_lost_connection(self) -> None:
        await self.cluster.add_rules('set authentication handlers ["system" "staff"]')

        async def serve(logins: quorate.Stream[quorate.LoginRequest]) -> None:
            async for login in logins:
                if login.password == "right":
                    await login.allow(roles=["OPERATOR"], properties={"team": "blue"}, valid_for=3600)
                else:
                    await (login.deny("wrong") if login.principal == "ann" else login.abstain())

        async with self.client.authenticator("staff") as logins:
            serving = asyncio.create_task(serve(logins))
            url = self.client._session.search.current.removesuffix("/v1/ws")
            for principal in ("ann", "bob"):
                with self.fails(402):
                    await self.cluster.connect(url, principal=principal, password="wrong")
            async with self.cluster.connect(url, principal="ann", password="right"):
                [ann] = await self.client.sessions("team is 'blue'")
                self.assertEqual((ann.principal, "OPERATOR" in ann.roles), ("ann", True))
                self.assertIn("$ExpiryTime", ann.properties)

            async def lock_line() -> list[str]:
                return [line for line in (await self.cluster.command("locks", "list")).splitlines() if "staff" in line]

            before = await lock_line()
            self.cut(self.client)
            while await lock_line() in ([], before):
                await asyncio.sleep(0.1)
            await self.other.add("after the handler's return")
            await self.other.reauthenticate(principal="eve", password="right")
        await serving

    async def test_overlapping_changes_apply_in_the_order_of_their_calls(self) -> None:
        change, other = self.client.change_sessions, self.other.session_id
        filters = [f"$SessionId is '{other}'", "has (", f"$SessionId is '{other}'"]
        calls = [change(filter=it, properties={"turn": str(n)}) for n, it in enumerate(filters)]
        counts = await asyncio.gather(*calls, change(other, properties={"turn": "last"}), return_exceptions=True)
        self.assertIsInstance(counts.pop(1), quorate.QuorateError)
        self.assertEqual(counts, [1, 1, 1])
        self.assertEqual([it.id for it in await self.client.sessions("turn is 'last'")], [other])

    async def test_a_waiting_change_is_not_overtaken_by_close(self) -> None:
        change, other = self.client.change_sessions, self.other.session_id
        by_filter = change(filter=f"$SessionId is '{other}'", properties={"turn": "first"})
        by_id = [change(other, properties={"turn": turn}) for turn in ("second", "closing")]
        self.assertEqual(await asyncio.gather(by_filter, *by_id, self.client.close()), [1, 1, 1, None])
        self.assertEqual([it.id for it in await self.other.sessions("turn is 'closing'")], [other])

    async def test_sessions_are_watched_and_controlled_through_a_failover(self) -> None:
        async def following(events: quorate.Stream[quorate.SessionEvent]) -> tuple[str, str]:
            while (event := await anext(events)).kind in ("disconnected", "reconnected", "failed_over"):
                pass
            return event.kind, event.session.id

        self.assertEqual(await self.client.change_sessions(self.other.session_id, properties={"floor": "1"}), 1)
        async with self.client.watch_sessions("has floor") as events:
            self.assertEqual(await following(events), ("present", self.other.session_id))
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(following(events), 0.1)
            node = self.client._session.search.welcome["node"]
            self.cluster.running[node].send_signal(signal.SIGSTOP)
            self.addCleanup(self.cluster.running[node].send_signal, signal.SIGCONT)
            await self.client.add("after the failover")
            self.cluster.running[node].send_signal(signal.SIGCONT)
            async with self.cluster.connect(properties={"floor": "2", "desk": "3"}, timeout=60) as third:
                self.assertEqual(await following(events), ("opened", third.session_id))
                self.assertEqual(await self.client.select_for("?news/", filter="has floor"), 2)
                self.assertEqual(await self.client.deselect_for("?news/", third.session_id), 1)
                await self.client.change_sessions(filter="has desk", properties={"desk": None}, add_roles=["GUEST"])
                self.assertEqual(await following(events), ("changed", third.session_id))
                [changed] = await self.client.sessions("hasRoles ['GUEST']")
                self.assertEqual((changed.id, "desk" in changed.properties), (third.session_id, False))
                self.assertEqual(await self.other.close_sessions(filter="has floor"), 1)
                self.assertEqual(await following(events), ("closed", third.session_id))
            waiting = asyncio.create_task(following(events))
            await self.other.close_sessions(self.client.session_id)
            with self.fails(221):
                await waiting
        with self.fails(214):
            await self.other.watch_sessions("has")
