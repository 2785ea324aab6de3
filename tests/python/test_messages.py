"""Plain messages, idempotency keys, deltas, pieces and raw values."""

import asyncio
import base64
import dataclasses
import json
import pickle
import secrets
import time
import tracemalloc
from collections import deque
from decimal import Decimal
from typing import Any
from unittest.mock import patch

import quorate
from dev_cluster import next_value
from fake_node import URLS, FakeCase, Peer, raw
from quorate._protocol import inbox
from quorate._protocol.encoding import load
from quorate._protocol.raw_values import LineSplitter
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


def base64_of(value: bytes) -> str:
    return base64.b64encode(value).decode()


class RawValues(FakeCase):
    BYTES = bytes(range(256)) * 4

    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        connecting = self.enterAsyncContext(quorate.connect(URLS["n1"], decimals=True))
        self.client, _ = await asyncio.gather(connecting, self.greet("n1", features=4096))

    async def greet(self, name: str, last: int = 0, **welcome: int) -> None:
        self.peer = await self.accept(name)
        self.assertTrue((await self.peer.next())["hello"]["features"] & 4096)
        await self.peer.welcome({"continuous": {}}, last, **welcome)

    async def move(self, name: str, last: int = 0, **welcome: int) -> None:
        await self.peer.send(close={"code": 505})
        await self.greet(name, last, **welcome)

    async def subscribe(self, value: bytes, **properties: str) -> quorate.Subscription:
        subscribing = asyncio.create_task(self.client.subscribe("a").__aenter__())
        await self.peer.next()
        await self.peer.send(ok=[1, 1, "2.0"])
        await self.peer.send(p="2.0", events={})
        await self.peer.send(p="2.0", initial={"request": 1, "bulk": 1})
        item = json.dumps({"t": "7", "path": "a", "type": "binary", "properties": properties}).encode()
        await self.peer.socket.send(b'{"item":%b,"version":"1.0","v":%b}\n{"bulk_end":{}}\n' % (item, raw(value)))
        events = await subscribing
        self.assertEqual((await next_value(events)).value, value)
        return events

    def test_pieces_may_be_cut_anywhere(self) -> None:
        value = b'\n\xff\0\0\0\1,"v":NaN\n'
        stream = b'{"a":"\xc3\xa9"}\n\n[%b,%b,"NaN",%b]\n[%b]\n{}\n' % (raw(value), raw(b""), raw(b"\n"), raw(b"\xff"))
        for first in range(len(stream) + 1):
            for second in range(first, len(stream) + 1):
                lines: deque[bytes] = deque()
                splitter = LineSplitter(lines)
                for piece in (stream[:first], stream[first:second], stream[second:]):
                    splitter.add(piece)
                self.assertEqual(list(map(load, lines)), [{"a": "é"}, [value, b"", "NaN", b"\n"], [b"\xff"], {}])

    async def test_items_of_every_shape_in_a_binary_message(self) -> None:
        subscribing = asyncio.create_task(self.client.subscribe("?a/").__aenter__())
        await self.peer.next()
        lines = r"""
            {"ok":[1,1,"2.0"]}
            {"p":"2.0","events":{}}
            {"p":"2.0","initial":{"request":1,"bulk":1}}
            {"item":{"t":"1","path":"a/é","type":"json"},"version":"3.10","v":{"n":0.10,"v":"é"}}
            {"item":{"t":"1","path":"a/é","type":"json"},"version":"3.11","v":"a known topic"}
            {"item":{"t":"2","path":"a/\"","type":"string"},"version":"1.2","v":"x"}
            {"item":{"t":"3","path":"a/c","type":"int64"},"version":"1.3","v":"7"}
            {"item":{"t":"4","path":"a/d","type":"json"},"version":"1.4","v":null,"h":{"k":"v"}}
            {"item":{"t":"5","path":"a/e","type":"json"},"version":"1.5","v":{"h":{"k":"v"}}}
            {"item":{"t":"6","path":"a/f","type":"binary"},"version":"1.6","v":"AP8="}
            {"item":{"t":"7","path":"a/g","type":"json"},"version":"1.7"}
            {"item":{"t":"8","path":"ab/c","type":"json"},"version":"1.8","v":1}
            {"bulk_end":{}}
            {"p":"3.10.1","last":true,"t":"1","v":"not above the item"}
            {"p":"4.0","last":true,"t":"1","d":[[0,9],"}"],"base":"3.10"}
        """
        await self.peer.socket.send("".join(f"{line}\n" for line in map(str.strip, lines.splitlines())).encode())
        expected = []
        values: list[tuple[str, Any, str, dict[str, str]]] = [
            ("a/é", {"n": Decimal("0.10"), "v": "é"}, "3.10", {}),
            ('a/"', "x", "1.2", {}),
            ("a/c", 7, "1.3", {}),
            ("a/d", None, "1.4", {"k": "v"}),
            ("a/e", {"h": {"k": "v"}}, "1.5", {}),
            ("a/f", b"\0\xff", "1.6", {}),
        ]
        for fields in values:
            expected += [quorate.Event("subscribed", fields[0]), quorate.Event("value", *fields, initial=True)]
        expected += [quorate.Event("subscribed", "a/g"), quorate.Event("initial")]
        expected.append(quorate.Event("value", "a/é", {"n": Decimal("0.10")}, "4.0"))
        events = await subscribing
        self.assertEqual([await anext(events) for _ in expected], expected)

    async def test_a_length_beyond_the_limit_ends_the_session(self) -> None:
        await self.peer.socket.send(b'{"v":\xff\xff\xff\xff\xff')
        await self.client._session.ended
        with self.fails(103, "longer than"):
            await self.client.get("a")

    async def test_a_command_keeps_its_bytes_and_goes_as_base64_to_an_older_node(self) -> None:
        buffer, short, long = bytearray(self.BYTES), self.BYTES[:1023], secrets.token_bytes(900_001)
        steps = [quorate.Set("a", buffer), quorate.Set("b", short), quorate.Set("é", memoryview(long))]
        writing = asyncio.create_task(self.client.transact(steps))

        async def values() -> list[Any]:
            sent = (await self.peer.next())["command"]["transact"]["steps"]
            return [step["action"]["set"]["value"]["binary"] for step in sent]

        as_raw = [{"raw": self.BYTES.hex()}, base64_of(short), {"raw": long.hex()}]
        self.assertEqual(await values(), as_raw)
        buffer[:] = b"changed"
        await self.move("n2")
        self.assertEqual(await values(), [base64_of(self.BYTES), base64_of(short), base64_of(long)])
        await self.move("n1", features=4096)
        self.assertEqual(await values(), as_raw)
        await self.peer.send(ok=[1, 1, "2.0"])
        self.assertEqual(await writing, "2.0")

    async def test_what_no_node_could_read_is_not_sent(self) -> None:
        with self.fails(308, r"has 15000\d\d bytes"):
            await self.client.set("a", bytes(1_500_000))
        for value, type in ((2000, "binary"), ("text", "binary"), ([self.BYTES], "json")):
            with self.assertRaises(TypeError):
                await self.client.set("a", value, type=type)  # type: ignore[arg-type]
        with self.assertRaises(TypeError):
            await self.client.publish("a", self.BYTES, headers={"k": self.BYTES})  # type: ignore[dict-item]

    async def test_rows_mix_both_forms_with_json(self) -> None:
        fetching = asyncio.create_task(self.client.fetch("?a/"))
        number = (await self.peer.next())["r"]
        values = [(b"binary", raw(self.BYTES)), (b"json", b"[0.10,%b]" % (b"9" * 5000))]
        values += [(b"binary", b'"AP8="'), (b"binary", raw(b"null"))]
        rows = b",".join(b'{"path":"a/b","type":"%b","value":%b}' % value for value in values)
        await self.peer.socket.send(
            b'{"r":%d,"reply":{"index":"0.0","answer":{"rows":{"rows":[%b]}}}}\n' % (number, rows)
        )
        expected = [self.BYTES, [Decimal("0.10"), Decimal("9" * 5000)], b"\0\xff", b"null"]
        self.assertEqual([topic.value for topic in await fetching], expected)

    async def test_answers_that_are_ready_leave_in_one_message(self) -> None:
        async with self.client.session_requests("a") as requests:
            call = b'{"call":%d,"asked":{"request":{"path":"a","value":{"binary":%b},"sender":"1"}}}\n'
            await self.peer.socket.send(b"".join(call % (number, raw(self.BYTES)) for number in range(10)))
            before = self.peer.messages
            with patch.object(inbox, "TURN_S", 60):
                for _ in range(10):
                    request = await anext(requests)
                    request.respond(request.value)
            answer = {"value": {"binary": {"raw": self.BYTES.hex()}}}
            for number in range(10):
                self.assertEqual(await self.peer.next(), {"call": number, "answer": answer})
            self.assertEqual(self.peer.messages - before, 1)

    async def test_a_base_serves_both_kinds_of_deltas(self) -> None:
        events = await self.subscribe(b"null" + self.BYTES)
        delta = b'{"p":"3.0","last":true,"t":"7","d":[[4,1024],"AP8=",%b],"base":"1.0"}\n' % raw(b"\n\xff\n\xff")
        await self.peer.socket.send(delta)
        value = self.BYTES + b"\0\xff\n\xff\n\xff"
        self.assertEqual((await next_value(events)).value, value)
        await self.move("n2", 1)
        await self.peer.send(p="4.0", last=True, t="7", d=[[0, 401], base64_of(b"old") + '"'], base="3.0")
        self.assertEqual((await next_value(events)).value, value[:300] + b"old")
        await self.peer.send(p="5.0", last=True, t="7", v=base64_of(b"null" + value))
        self.assertEqual((await next_value(events)).value, b"null" + value)
        await self.move("n1", 1, features=4096)
        await self.peer.send(p="6.0", last=True, t="7", d=[[0, 200]], base="5.0")
        self.assertEqual((await next_value(events)).value, b"null" + value[:196])
        async with self.client.events() as late:
            self.assertEqual((await next_value(late)).value, b"null" + value[:196])

    async def test_the_deltas_of_a_time_series_stay_text(self) -> None:
        events = await self.subscribe(self.BYTES, TIME_SERIES="true")
        await self.peer.send(p="3.0", last=True, t="7", v=base64_of(self.BYTES[:600]))
        await self.peer.send(p="4.0", last=True, t="7", d=[[0, 401], '"'], base="3.0")
        self.assertEqual([(await next_value(events)).value for _ in range(2)], [self.BYTES[:600], self.BYTES[:300]])

    async def test_a_received_event_is_an_ordinary_frozen_record(self) -> None:
        events = await self.subscribe(self.BYTES)
        await self.peer.socket.send(b'{"p":"3.0","last":true,"t":"7","v":%b,"h":{"k":"v"}}\n' % raw(b"x"))
        event = await next_value(events)
        self.assertIs(type(event), quorate.Event)
        self.assertEqual(pickle.loads(pickle.dumps(event)), quorate.Event("value", "a", b"x", "3.0", {"k": "v"}))
        with self.assertRaises(dataclasses.FrozenInstanceError):
            event.path = "b"  # type: ignore[misc]
