"""Ranges of a time series, which a node returns in parts from the newest to the oldest."""

from datetime import datetime

from .._protocol.encoding import Json, decode, milliseconds_of, time_of
from .._values import SeriesEvent, SeriesPage, new_series_event
from .base import Reader

Bound = int | datetime


class SeriesReader:
    def __init__(self, read: Reader, path: str, edits: bool = False) -> None:
        self._read = read
        self._path = path
        self._edits = edits

    async def page(self, limit: int, before: Bound | None, after: Bound | None) -> SeriesPage:
        count = limit + 1  # The extra event shows whether there are more.
        if before is not None and _number_of(before) <= 0:
            return SeriesPage([], False)
        if after is None:
            latest = {"from": {"last": count}}
            events = await self.events(latest if before is None else _preceding(before, count))
            return SeriesPage(events[-limit:], len(events) > limit)
        if before is not None:
            count = min(count, await self._count_between(after, before))
        events = await self.events({"from": _beside(after, 1), "to": {"next": count}})
        return SeriesPage(events[:limit], len(events) > limit)

    async def events(self, range: Json) -> list[SeriesEvent]:
        found: list[SeriesEvent] = []
        while True:
            part = await self._query(range)
            found[:0] = [_event_of(part["type"], event) for event in part["events"]]
            if not (missing := part["selected"] - len(part["events"])):
                return found
            range = _preceding(found[0].sequence if self._edits else found[0].id, missing)

    async def _count_between(self, after: Bound, before: Bound) -> int:
        if isinstance(after, datetime) != isinstance(before, datetime):
            raise TypeError("after and before must both be sequence numbers, or both be times")
        if _number_of(before) - _number_of(after) < 2:
            return 0  # A node would swap the ends.
        return int((await self._query({"from": _beside(after, 1), "to": _beside(before, -1)}, limit=1))["selected"])

    async def _query(self, range: Json, limit: int | None = None) -> Json:
        query = {"edits": {"range": range, "all": True}} if self._edits else {"values": range}
        part: Json = await self._read({"time_series": {"path": self._path, "query": query, "limit": limit}})
        return part


def _preceding(bound: Bound, count: int) -> Json:
    return {"from": _beside(bound, -1), "to": {"previous": count}}


def _beside(bound: Bound, step: int) -> Json:
    """The protocol's ranges include their ends."""
    return {"time" if isinstance(bound, datetime) else "sequence": max(_number_of(bound) + step, 0)}


def _number_of(bound: Bound) -> int:
    return milliseconds_of(bound) if isinstance(bound, datetime) else bound


def _event_of(type: str, event: Json) -> SeriesEvent:
    time, value = time_of(event["timestamp_ms"]), decode(type, event["value"])
    return new_series_event(event["sequence"], time, event["author"], value, event.get("original"))
