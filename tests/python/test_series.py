"""Time series, conditions and read levels."""

import asyncio
from datetime import UTC, datetime
from typing import Any

import quorate
from quorate import Condition
from relay import RelayCase

SERIES = {"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 100000"}


def at(second: int) -> datetime:
    return datetime.fromtimestamp(second, UTC)


class Topics(RelayCase):
    async def test_pages_in_both_directions_and_over_several_answers(self) -> None:
        await self.admin.add("paged", "int64", SERIES)
        await asyncio.gather(*(self.admin.append("paged", n, type="int64", time=at(n)) for n in range(2500)))
        edit = await self.admin.edit("paged", 1500, 1500, type="int64")
        cases: list[tuple[dict[str, Any], range, bool]] = [
            ({}, range(2400, 2500), True),
            ({"limit": 2500}, range(2500), False),
            ({"before": 100}, range(100), False),
            ({"before": 0}, range(0), False),
            ({"before": at(500)}, range(400, 500), True),
            ({"after": -1, "limit": 1200}, range(1200), True),
            ({"after": 2450}, range(2451, 2500), False),
            ({"after": at(5), "before": at(9)}, range(6, 9), False),
            ({"after": 5, "before": 9, "limit": 2}, range(6, 8), True),
            ({"after": 9, "before": 5}, range(0), False),
        ]
        for options, values, has_more in cases:
            page = await self.admin.series("paged", **options)
            self.assertEqual(([event.value for event in page.events], page.has_more), ([*values], has_more), options)
        page = await self.admin.series("paged", limit=1, edits=True)
        self.assertEqual(page.events, [quorate.SeriesEvent(2500, edit.time, "admin", 1500, 1500)])

    async def test_followers_that_join_a_busy_series_get_each_event_and_edit_once(self) -> None:
        client = await self.enterAsyncContext(self.cluster.connect(self.relay.url))
        await client.add("busy", properties=SERIES)
        streams: list[quorate.Stream[quorate.SeriesUpdate]] = []

        async def write() -> None:
            while len(streams) < 8:
                appended = await asyncio.gather(*(self.admin.append("busy", "new") for _ in range(3)))
                await self.admin.edit("busy", appended[0].sequence, "edited")

        writing = asyncio.gather(write(), write())
        for _ in range(8):
            streams.append(await self.enterAsyncContext(client.follow("busy")))
            self.relay.cut()
            self.relay.mend()
        await writing
        end = (await self.admin.append("busy", "end")).sequence
        stored = (await self.admin.series("busy", limit=end + 1, edits=True)).events
        for stream in streams:
            snapshot = (await anext(stream)).events
            count = max((event.sequence + 1 for event in snapshot), default=0)
            self.assertEqual(snapshot, list({event.id: event for event in stored[:count]}.values())[-50:])
            for event in stored[count:]:
                update = quorate.SeriesUpdate("append" if event.original is None else "edit", [event])
                self.assertEqual(await anext(stream), update)

    async def test_a_follower_sees_a_series_come_and_go(self) -> None:
        async with self.admin.follow("later") as updates:
            for value in "ab":
                await self.admin.set("later", value, properties=SERIES)
                self.assertEqual(await anext(updates), quorate.SeriesUpdate("snapshot", []))
                self.assertEqual([event.value for event in (await anext(updates)).events], [value])
                await self.admin.remove("later")
        await self.admin.add("ordinary")
        with self.fails(318):
            await self.admin.follow("ordinary")

    async def test_conditions(self) -> None:
        await self.admin.set("bid", {"price": 5}, if_missing=True)
        version = await self.admin.set("count", 5, type="int64")
        cheap = Condition.field("/price", "<", 6)
        for path, holds, fails in [
            ("bid", cheap & Condition.no_field("/sold"), cheap & Condition.field("/price", ">", 5)),
            ("bid", Condition.missing() | cheap, Condition.missing() | Condition.version(None)),
            ("count", Condition.value(">=", 5), Condition.value(">", 5)),
            ("count", Condition.value("==", 5), Condition.value("!=", 5)),
            ("count", Condition.value("<=", 5) & Condition.version(version), Condition.value("is", 4)),
        ]:
            await self.admin.transact([quorate.Check(path, condition=holds)])
            with self.fails(306):
                await self.admin.transact([quorate.Check(path, condition=fails)])
        await self.admin.set("bid", {"price": 6}, if_value={"price": 5}, condition=cheap)
        unmet: list[dict[str, Any]] = [{"if_missing": True}, {"if_value": {"price": 5}}, {"condition": cheap}]
        for options in unmet:
            with self.fails(306):
                await self.admin.set("bid", {}, **options)

    async def test_reads_on_another_node_include_a_write(self) -> None:
        async with self.cluster.connect(self.cluster.urls[2]) as other:
            for value in range(1, 20):
                version = await self.admin.set("fresh", value)
                self.assertEqual(await other.get("fresh", at_least=version), value)
                await self.admin.set("fresh", -value)
                self.assertEqual(await other.get("fresh", read="linearizable"), -value)
            with self.fails(506):
                await other.get("fresh", at_least="99999999.0", timeout=0.3)

    async def test_unknown_options_are_refused(self) -> None:
        with self.assertRaisesRegex(TypeError, "transient"):
            await self.admin.set("a", 1, transient=True)  # type: ignore[call-arg]
        with self.assertRaisesRegex(ValueError, "linearizable"):
            await self.admin.get("a", read="strong")  # type: ignore[arg-type]
        with self.assertRaisesRegex(TypeError, "& and"):
            bool(Condition.missing())
