"""Cancellation, limits and faults at chosen moments."""

import asyncio
import time

import quorate
from fake_node import URLS, FakeCase, Peer
from quorate._protocol.link import url_of
from quorate._protocol.search import Search


class Faults(FakeCase):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        connecting = self.enterAsyncContext(quorate.connect(URLS["n1"]))
        self.client, self.peer = await asyncio.gather(connecting, self.greet("n1"))

    async def greet(self, name: str) -> Peer:
        peer = await self.accept(name)
        self.assertIn("hello", await peer.next())
        await peer.welcome()
        return peer

    async def expect(self, *commands: tuple[int, str]) -> None:
        lines = [await self.peer.next() for _ in commands]
        self.assertEqual(tuple((line["n"], line["command"]["set_topic"]["path"]) for line in lines), commands)

    async def test_cancelled_changes_leave_no_gap_over_throttling_and_a_move(self) -> None:
        calls = {path: asyncio.create_task(self.client.set(path, 1)) for path in "abcde"}
        await self.expect((1, "a"), (2, "b"), (3, "c"))
        for path in "bd":
            calls.pop(path).cancel()
        await self.peer.send(throttled={"first": 2, "retry_ms": 60_000})
        await asyncio.sleep(0.1)
        self.assertTrue(self.peer.lines.empty())
        await self.peer.send(resumed=True)
        await self.expect((2, "b"), (3, "c"))
        await self.peer.send(suspended={"code": 503, "retry_ms": 10})
        self.peer = await self.greet("n2")
        await self.expect((1, "a"), (2, "b"), (3, "c"))
        await self.peer.send(ok=[1, 3, "1.65535"])
        await self.expect((4, "e"))
        await self.peer.send(ok=[4, 1, "3.0"])
        self.assertEqual(await asyncio.gather(*calls.values()), ["1.65535", "2.1", "3.0"])

    async def test_each_change_has_its_own_deadline(self) -> None:
        async def failure_of(path: str, timeout: float) -> tuple[bool, bool]:
            began = time.monotonic()
            with self.assertRaises(quorate.QuorateError) as caught:
                await self.client.set(path, 1, timeout=timeout)
            return caught.exception.outcome_unknown, time.monotonic() - began >= timeout

        answered = asyncio.create_task(self.client.set("a", 1, timeout=1))
        await self.expect((1, "a"))
        await asyncio.sleep(0.1)
        failures = asyncio.gather(failure_of("b", 1), failure_of("c", 0.2), failure_of("d", 1), failure_of("e", 1))
        await self.expect((2, "b"), (3, "c"))
        await self.peer.send(ok=[1, 1, "1.0"])
        self.assertEqual(await answered, "1.0")
        self.assertEqual(await failures, [(True, True)] * 3 + [(False, True)])
        await self.peer.send(ok=[2, 3, "2.0"])

    async def test_a_loop_over_ready_items_lets_the_connection_be_served(self) -> None:
        async with self.client.session_requests("a") as requests:
            call = '{"call":%d,"asked":{"request":{"path":"a","value":{"json":1},"sender":"1"}}}\n'
            await self.peer.socket.send("".join(call % number for number in range(200)))
            async for request in requests:
                time.sleep(0.005)
                request.respond(2)
                if not self.peer.lines.empty():
                    break
            self.assertGreater(len(requests._inbox.items), 180)

    async def test_reads_are_sent_again_but_requests_are_not(self) -> None:
        asking = asyncio.create_task(self.client.request("a", 1))
        fetching = asyncio.create_task(self.client.fetch("a"))
        await self.peer.next()
        await self.peer.socket.close()
        peer = await self.greet("n2")
        await peer.answer((await peer.next())["r"], {"refused": {"code": 503, "retry_ms": 5}})
        await peer.answer((await peer.next())["r"], {"rows": {"rows": []}})
        self.assertEqual(await fetching, [])
        with self.fails(603):
            await asking

    async def test_the_old_connection_serves_after_a_failed_move(self) -> None:
        setting = asyncio.create_task(self.client.set("a", 1))
        await self.peer.send(suspended={"code": 503, "retry_ms": 0})
        other = await self.accept("n2")
        await other.next()
        await self.peer.send(resumed=True)
        await self.peer.send(ok=[1, 1, "1.0"])
        await asyncio.sleep(0.1)
        self.assertFalse(setting.done())
        await other.send(refused={"code": 503})
        self.assertEqual(await setting, "1.0")

    async def test_a_blocked_event_loop_is_no_silent_node(self) -> None:
        time.sleep(2)
        await asyncio.sleep(0.3)
        self.assertTrue(self.arrivals["n2"].empty())

    async def test_an_idle_session_waits_for_the_announced_heartbeat_but_not_for_an_answer(self) -> None:
        self.peer.is_silent = True
        await self.peer.send(beat="1.0", next_ms=600_000)
        await asyncio.sleep(2.5)
        self.assertTrue(self.arrivals["n2"].empty())
        setting = asyncio.create_task(self.client.set("a", 1))
        self.peer = await self.greet("n2")
        await self.expect((1, "a"))
        await self.peer.send(ok=[1, 1, "1.0"])
        await setting

    async def test_a_chosen_heartbeat_interval_is_requested(self) -> None:
        with self.assertRaisesRegex(ValueError, "between 0.25 and 60"):
            await quorate.connect(URLS["n2"], heartbeat=0)
        connecting = asyncio.ensure_future(self.enterAsyncContext(quorate.connect(URLS["n2"], heartbeat=2)))
        peer = await self.accept("n2")
        self.assertEqual((await peer.next())["hello"]["beat_ms"], 2000)
        await peer.welcome()
        await connecting

    async def test_a_burst_is_sent_in_small_messages(self) -> None:
        setting = asyncio.gather(*(self.client.set(path, "x" * 10_000) for path in "abc"))
        await self.expect((1, "a"), (2, "b"), (3, "c"))
        await self.peer.send(ok=[1, 3, "1.0"])
        await setting
        self.assertLess(self.peer.longest_message, 20_000)

    async def test_waiting_requests_are_limited(self) -> None:
        handling = asyncio.create_task((handler := self.client.handle("a")).__aenter__())
        await self.peer.send(ok=[(await self.peer.next())["n"], 1, "1.0"])
        await handling
        request = {"path": "a", "handler": "a", "value": {"json": 1}, "sender": "1"}
        for call in range(257):
            await self.peer.send(call=call, asked={"request": request})
        rejection = {"rejected": "256 requests wait for the handler"}
        self.assertEqual(await self.peer.next(), {"call": 256, "answer": rejection})
        await handler.__aexit__(None, None, None)
        self.assertEqual([(await self.peer.next())["call"] for _ in range(256)], list(range(256)))
        await self.peer.send(ok=[(await self.peer.next())["n"], 1, "2.0"])

    async def test_an_unreadable_line_ends_the_session(self) -> None:
        await self.peer.socket.send("{\n")
        with self.fails(103):
            await self.client.set("a", 1)

    async def test_a_cancelled_subscription_is_deselected(self) -> None:
        subscribing = asyncio.create_task(self.client.subscribe("a").__aenter__())
        scope = (await self.peer.next())["command"]["select"]["scope"]
        subscribing.cancel()
        deselection = {"scope": scope, "selector": "?.*//", "select": False}
        self.assertEqual(await self.peer.next(), {"n": 2, "command": {"select": deselection}})
        await self.peer.send(ok=[1, 2, "1.0"])
        with self.assertRaises(asyncio.CancelledError):
            await subscribing

    async def test_a_selection_is_repeated_after_a_change_of_roles_and_completed_by_a_reset(self) -> None:
        subscribing = asyncio.ensure_future(self.client.subscribe("a"))
        first = await self.peer.next()
        await self.peer.send(n=1, index="1.0", refused={"code": 203})
        self.assertEqual(await self.peer.next(), {**first, "n": 2})
        await self.peer.send(p="3.0", reset={"reason": "purged", "lineage": "9"})
        await self.peer.send(p="3.0", initial={"request": 0, "bulk": 1})
        await self.peer.send(item={"t": "7", "path": "a", "type": "json"}, version="1.0", v=5)
        await self.peer.send(bulk_end={"count": 1})
        await self.peer.send(ok=[2, 1, "2.0"])
        batch = await anext((await subscribing).batches())
        self.assertEqual([(it.kind, it.value) for it in batch], [("subscribed", None), ("value", 5), ("initial", None)])

    async def test_a_failed_connect_says_why(self) -> None:
        with self.fails(0, "127.0.0.1.*no answer"):
            await quorate.connect(URLS["n2"], timeout=0.2).__aenter__()
        for address in (URLS["n2"].removeprefix("http://"), URLS["n2"].replace("//", "//ann:secret@")):
            with self.assertRaisesRegex(ValueError, "^(?!.*secret).*address"):
                await quorate.connect(address).__aenter__()

    async def test_a_client_with_tls_uses_no_plain_address(self) -> None:
        with self.assertRaisesRegex(ValueError, "https://"):
            await quorate.connect(URLS["n2"], tls="ca.pem").__aenter__()
        secure = [url.replace("http", "https") for url in URLS.values()]
        search = Search([url_of(secure[0])], None, self.client._session._greet)
        search._learn({"nodes": [{"address": URLS["n2"]}, {"address": secure[1]}]})
        self.assertEqual(search.urls, list(map(url_of, secure)))
