"""The client with real nodes."""

import asyncio
import math
import secrets
import signal
import ssl
from datetime import timedelta
from decimal import Decimal
from typing import Any
from unittest.mock import patch

import quorate
from dev_cluster import ClusterCase, next_value

VALUES: dict[quorate.TopicType, list[Any]] = {
    "json": [{"a": [1, 2**70, "é\u2028\n"]}, None, "text", False],
    "string": ["", "a\r\n\x85😀", None],
    "binary": [b"", bytes(range(256)) * 4096],
    "int64": [0, 2**63 - 1, -(2**63), None],
    "double": [-0.0, 1e300, math.inf, -math.inf, math.nan, None],
}


class Calls(ClusterCase):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        # Some tests start thousands of writes at once, which a debug build may need minutes for.
        self.client = await self.enterAsyncContext(self.cluster.connect(write_timeout=None))

    async def test_values_of_every_type_come_back(self) -> None:
        async with self.client.subscribe(*VALUES) as events:
            for kind, values in VALUES.items():
                self.assertEqual([await self.client.add(kind, kind) for _ in range(2)], [True, False])
                for value in values:
                    version = await self.client.set(kind, value, type=kind)
                    event, [topic] = await next_value(events), await self.client.fetch(kind)
                    self.assertEqual(repr((event.value, topic.value, event.version)), repr((value, value, version)))
                self.assertIsNone(await self.client.set(kind, values[-1], type=kind))
                self.assertEqual(repr([row.value for row in await self.client.history(kind)]), repr(values))

    async def test_a_number_with_too_many_digits_is_read(self) -> None:
        await self.cluster.command("topics", "set", "digits", "7" * 5000, "--add", "json")
        self.assertEqual((await self.client.fetch("digits"))[0].value, Decimal("7" * 5000))

    async def test_bad_input_does_not_end_the_session(self) -> None:
        wrong: list[Any] = [(math.nan, None), ({1}, None), ("\ud800", None), (2**63, "int64"), (1.5, "int64")]
        wrong += [(1, "string"), ("a", "binary"), ("1", "double"), (1, "float"), (True, "int64")]
        wrong += [({1: "a"}, None), ([Decimal("NaN")], None), (Decimal(1), "string")]
        for value, kind in wrong:
            with self.assertRaises((TypeError, ValueError)):
                await self.client.set("bad", value, type=kind)
        for code, call in [
            (301, self.client.set("bad", 1, add=False)),
            (303, self.client.set("a//b", 1)),
            (308, self.client.set("bad", "x" * 1_100_000)),
            (308, self.client.set("bad", "x" * 3_000_000)),
            (110, self.client.set("bad", 1, if_version="yesterday")),
            (304, self.client.add("bad", "json", {"NO": "1"})),
            (309, self.client.fetch("?(")),
            (309, self.client.subscribe("?(").__aenter__()),
            (309, self.client.subscribe().__aenter__()),
            (301, self.client.history("bad")),
        ]:
            with self.subTest(code), self.fails(code):
                await call
        assert self.client._session.outbox.link
        self.client._session.outbox.link.abort()
        self.assertTrue(await self.client.add("bad", "json", {"CONFLATION": "off"}))
        with self.fails(302):
            await self.client.set("bad", 1, properties={"PRIORITY": "high"})

    async def test_long_answers_are_read_page_by_page(self) -> None:
        paths = [f"pages/{number:04}" for number in range(2500)]
        await asyncio.gather(*(self.client.set(path, "x" * 900) for path in paths))
        for limit in (None, 0, 2000):
            self.assertEqual([topic.path for topic in await self.client.fetch("?pages/", limit=limit)], paths[:limit])
        found = await asyncio.gather(*(self.client.fetch(path) for path in paths[:200]))
        self.assertEqual([topic.path for [topic] in found], paths[:200])
        with self.fails(0, "buffer_bytes"):
            await self.client.subscribe("?pages/", buffer_bytes=100_000).__aenter__()
        self.assertEqual([await self.client.remove("?pages/") for _ in range(2)], [2500, 0])

        versions = await asyncio.gather(*(self.client.set("past", number) for number in range(2500)))
        rows = await self.client.history("past")
        self.assertEqual([(row.value, row.version) for row in rows], list(enumerate(versions)))
        self.assertEqual(await self.client.history("past", newest_first=True, limit=1200), rows[::-1][:1200])
        self.assertEqual(await self.client.history("past", start=versions[2490]), rows[2490:])
        self.assertEqual(await self.client.history("past", start=rows[0].time, limit=1), rows[:1])
        self.assertEqual(await self.client.history("past", start=rows[-1].time + timedelta(hours=1)), [])

    async def test_a_cancelled_wait_loses_nothing(self) -> None:
        await self.client.add("slow")
        async with self.client.subscribe("slow") as events:
            self.assertEqual([(await anext(events)).kind for _ in range(2)], ["subscribed", "initial"])
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(anext(events), 0.05)
            await self.client.set("slow", "after a cancelled wait")
            self.assertEqual((await anext(events)).value, "after a cancelled wait")
        self.assertEqual([event async for event in events], [])

    async def test_connections_are_cut_around_the_initial_values(self) -> None:
        paths = [f"cuts/{number}" for number in range(2000)]
        await asyncio.gather(*(self.client.set(path, 0) for path in paths))
        for step, lines in enumerate([-1, 0, 1, 2, 3, 1000, 2003], 1):
            client = await self.cluster.connect()
            if lines < 0:
                client._session._lost({"code": 506})  # No node has the selection when the session moves.
            self.cut_after(client, lines)
            writes = asyncio.gather(*(self.client.set(path, step) for path in paths))
            events, _ = await asyncio.gather(client.subscribe("?cuts/", timeout=120), writes)
            values: dict[str, int] = {}
            missing = set(paths)
            while missing:
                event = await next_value(events)
                self.assertGreater(event.value, values.get(event.path, -1), lines)
                values[event.path] = event.value
                if event.value == step:
                    missing.remove(event.path)
            self.assertGreater(client._session.search.welcome["epoch"], 1)
            await client.close()

    async def test_the_last_lines_of_an_abandoned_connection_do_not_stop_the_search(self) -> None:
        session = self.client._session
        link = session.outbox.link
        assert link
        receive = link.receive

        async def abandon(timeout: float, _: object) -> bool:
            if has_lines := await receive(timeout):
                session._lost({"code": 506})
            return has_lines

        with patch.object(link, "receive", abandon):
            while session.outbox.link is link:
                await self.client.set("abandoned", 1, timeout=20)
        self.assertGreater(session.search.welcome["epoch"], 1)

    def cut_after(self, client: quorate.Client, lines: int) -> None:
        session, take = client._session, client._session._take

        def count(link: Any, text: bytes) -> None:
            nonlocal lines
            if (lines := lines - 1) == -1:
                link.received.clear()
                session._lost({"code": 506})
            else:
                take(link, text)

        self.enterContext(patch.object(session, "_take", count))

    async def test_a_topic_dropped_for_slowness_returns_by_a_reset_after_a_move(self) -> None:
        await self.client.add("dropped", "json", {"CONFLATION": "unsubscribe"})
        dropped = await self.client.subscribe("dropped")
        # The long values fill the client, and the short ones the node's queue of 4,096 events.
        sizes = [5000] * 800 + [1] * 4400
        is_dropped = False
        # A session that resumes is sent all that it has missed, so a flood with a failover may end without a drop.
        while not is_dropped:
            values = ([number, secrets.token_hex(size)] for number, size in enumerate(sizes))
            await asyncio.gather(*(self.client.set("dropped", value) for value in values))
            async for event in dropped:
                is_dropped = event.reason == "back_pressure"
                if is_dropped or (event.kind == "value" and event.value[0] == len(sizes) - 1):
                    break
        async with asyncio.timeout(120):
            self.client._session._lost({"code": 506})
            while (await anext(dropped)).kind != "reset":
                pass
            events = [await anext(dropped) for _ in range(3)]
        self.assertEqual([event.kind for event in events], ["subscribed", "value", "initial"])
        self.assertEqual((events[1].value[0], events[1].initial), (len(sizes) - 1, True))
        self.assertEqual(await self.client.set("dropped", 0), (await anext(dropped)).version)

    async def test_requests(self) -> None:
        async with self.cluster.connect(self.cluster.urls[1]) as server:
            async with server.handle("ask") as requests:
                asking = asyncio.create_task(self.client.request("ask/a", b"\xff"))
                request = await anext(requests)
                request.respond(2**60, type="int64")
                self.assertEqual((request.path, request.value, await asking), ("ask/a", b"\xff", 2**60))
                asking = asyncio.create_task(self.client.request("ask", 1))
                (await anext(requests)).reject("not today")
                with self.fails(605, "not today"):
                    await asking
                with self.fails(604):
                    await self.client.request("ask", 1, timeout=0.1)
                with self.fails(601):
                    await server.handle("ask").__aenter__()
            await server.add("after the handler")
            with self.fails(602):
                await server.request("ask", 1)

    async def test_waiting_requests_do_not_delay_a_fetch(self) -> None:
        async with self.client.handle("busy") as requests:
            asking = asyncio.gather(*(self.client.request("busy", number) for number in range(100)))
            for _ in range(100):
                request = await anext(requests)
                await asyncio.wait_for(self.client.fetch("busy"), 5)
                request.respond(request.value)
            self.assertEqual(await asking, list(range(100)))

    async def test_the_end_of_a_handler_rejects_waiting_requests(self) -> None:
        async with self.client.handle("left") as requests:
            asking = asyncio.create_task(self.client.request("left", 1))
            while not self.client._session.handlers["requests", "left"].items:
                await asyncio.sleep(0.01)
        with self.fails(605, "ended"):
            await asking
        self.assertEqual([request async for request in requests], [])

    async def test_the_exception_of_a_handler_does_not_reach_the_sender(self) -> None:
        with self.assertRaisesRegex(OSError, "secret"):
            async with self.client.handle("failing") as requests:
                asking = asyncio.create_task(self.client.request("failing", 1))
                async for request in requests:
                    raise OSError(f"secret of {request.path}")
        with self.fails(605, "^(?!.*secret).*has failed"):
            await asking

    async def test_only_one_writer_sets_the_first_value(self) -> None:
        await self.client.add("first")
        [topic] = await self.client.fetch("first")
        await self.client.set("first", 1, if_version=topic.version)
        with self.fails(306):
            await self.client.set("first", 2, if_version=topic.version)

    async def test_a_leading_slash_does_not_widen_the_selector_before(self) -> None:
        async with self.client.subscribe("?slash/", "/other") as events:
            for path in ("slash", "slash/a", "other"):
                await self.client.set(path, 1)
            self.assertEqual([(await next_value(events)).path for _ in range(2)], ["slash/a", "other"])

    async def test_removals_among_long_paths_are_not_refused(self) -> None:
        await asyncio.gather(*(self.client.add(f"long/{number:01000}") for number in range(21_000)))
        for _ in range(150):
            self.assertEqual(await self.client.remove("?long/.*/none"), 0)
        self.assertEqual(await self.client.remove("?long/"), 21_000)

    async def test_credentials(self) -> None:
        with self.fails(402):
            await self.cluster.connect(password="wrong").__aenter__()
        with self.fails(403):
            await self.cluster.connect(principal=None).__aenter__()
        token = await self.cluster.command("security", "add-token", "admin")
        async with self.cluster.connect(principal=None, token=token, properties={"$ClientId": "one"}) as client:
            async with client.subscribe("token") as events:
                self.assertEqual(await client.set("token", 1), (await next_value(events)).version)
        with self.fails(0, "closed"):
            await client.fetch("token")
        with self.fails(0, "closed"):
            await client.subscribe("token").__aenter__()

    async def test_the_end_of_a_session_reaches_loops_and_calls(self) -> None:
        async with self.cluster.connect(properties={"team": "red"}) as client:
            async with client.subscribe("none") as events, client.handle("red") as requests:
                await self.cluster.command("sessions", "close", "--filter", "team is 'red'")
                for call in (next_value(events), anext(requests), client.set("none", 1), client.fetch("none")):
                    with self.fails(221):
                        await call

    async def test_when_a_node_is_silent_everything_moves(self) -> None:
        async with self.client.subscribe("silent") as events, self.client.handle("silent") as requests:
            node = self.client._session.search.welcome["node"]
            self.cluster.running[node].send_signal(signal.SIGSTOP)
            self.addCleanup(self.cluster.running[node].send_signal, signal.SIGCONT)
            async with asyncio.timeout(30):
                self.assertEqual(await self.client.set("silent", 1), (await next_value(events)).version)
                asking = asyncio.create_task(self.client.request("silent", 1))
                (await anext(requests)).respond(2)
                self.assertEqual(await asking, 2)


class Tls(ClusterCase):
    async def test_the_authority_of_the_cluster_is_needed(self) -> None:
        with self.fails(0, "begin the address with http://"):
            await self.cluster.connect(self.cluster.urls[0].replace("http", "https")).__aenter__()
        self.cluster.stop()
        self.cluster.configure(web_plain="false")
        self.cluster.start()
        self.cluster.ready()
        url, authority = self.cluster.urls[0].replace("http", "https"), self.cluster.directory / "ca.pem"
        with self.fails(0, "begin the address with https://"):
            await self.cluster.connect(self.cluster.urls[0]).__aenter__()
        with self.fails(0, "ca.pem"):
            await self.cluster.connect(url).__aenter__()
        # The default from Python 3.13 on.
        strict = ssl.create_default_context(cafile=authority)
        strict.verify_flags |= ssl.VERIFY_X509_STRICT
        async with self.cluster.connect(url, tls=authority) as writer, self.cluster.connect(url, tls=strict) as reader:
            async with reader.subscribe("a") as events:
                self.cluster.crash("n1")
                self.assertEqual(await writer.set("a", 1), (await next_value(events)).version)
