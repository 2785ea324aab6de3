"""Joins a read of a time series to a subscription that began before it, and drops what both contain."""

import asyncio
from typing import Any

from .._protocol.encoding import Json, time_of
from .._protocol.event_queue import EventQueue
from .._protocol.search import TRANSIENT
from .._protocol.session import POLL_PAUSE_S, Session
from .._values import Event, QuorateError, SeriesEvent, SeriesUpdate
from .series_pages import SeriesReader

INVISIBLE = {301, 401}  # The topic or the permission has just been removed, and an event will say so.


class SeriesFollower:
    def __init__(self, session: Session, events: EventQueue, path: str, last: int, timeout: float) -> None:
        self._session, self._events = session, events
        self._reader = SeriesReader(self._read, path)
        self._last = last
        self._timeout = timeout
        # For each event of the snapshot, in order: its ID, and the sequence number of the edit that was shown.
        self._shown: dict[int, int] = {}
        self._expected: int | None = None  # The next sequence number, if the subscription has revealed it.

    async def first(self) -> SeriesUpdate:
        return await self._snapshot() if await self._skip_initial_values() else self._empty()

    async def next(self) -> list[SeriesUpdate]:
        event: Event = await anext(self._events)
        if self._expected == 0 and (event.transient or event.kind == "unsubscribed"):
            return []  # Where no series exists, a plain message has a temporary topic and can have any headers.
        if event.kind == "unsubscribed" or (event.kind == "reset" and not await self._skip_initial_values()):
            return [self._empty()]
        if event.kind == "reset" or event.initial:
            return [await self._snapshot_after_outages()]
        if "$sequence" not in event.headers:
            return []
        live = _event_of(event)
        if self._expected not in (None, live.sequence):
            return [await self._snapshot_after_outages()]
        self._expected = live.sequence + 1
        if live.original is None:
            return [SeriesUpdate("append", [live])] if live.sequence > next(reversed(self._shown), -1) else []
        return [SeriesUpdate("edit", [live])] if live.sequence > self._shown.get(live.original, -1) else []

    async def _skip_initial_values(self) -> bool:
        """Returns whether the topic exists."""
        exists = False
        while (event := await anext(self._events)).kind != "initial":
            exists |= event.kind == "subscribed"
        return exists

    def _empty(self) -> SeriesUpdate:
        self._shown = {}
        self._expected = 0
        return SeriesUpdate("snapshot", [])

    async def _snapshot(self) -> SeriesUpdate:
        try:
            events = await self._reader.events({"from": {"last": self._last}})
        except QuorateError as error:
            if error.code not in INVISIBLE:
                raise
            return self._empty()
        self._shown = {event.id: event.sequence for event in events}
        self._expected = None
        return SeriesUpdate("snapshot", events)

    async def _snapshot_after_outages(self) -> SeriesUpdate:
        while True:
            try:
                return await self._snapshot()
            except QuorateError as error:
                if error.code not in TRANSIENT or self._session.ended.done():
                    raise
            await asyncio.sleep(POLL_PAUSE_S)

    async def _read(self, query: Json) -> Any:
        return await self._session.read(query, self._timeout, at_least=self._session.newest_version)


def _event_of(event: Event) -> SeriesEvent:
    headers = event.headers
    original = int(headers["$original"]) if "$original" in headers else None
    time = time_of(int(headers["$timestamp"]))
    return SeriesEvent(int(headers["$sequence"]), time, headers.get("$author", ""), event.value, original)
