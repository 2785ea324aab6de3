"""Time series: `docs/guides/time-series.md`."""

from datetime import datetime
from typing import Any

from .._protocol.encoding import Json, encode, keyed, milliseconds_of, time_of
from .._protocol.inbox import PolledInbox
from .._protocol.selectors import Member
from .._resources import Opening, Stream
from .._values import Appended, ReadLevel, SeriesPage, SeriesUpdate, TopicType
from .series_follower import SeriesFollower
from .series_pages import SeriesReader
from .subscribing import BUFFER_BYTES, Subscribing


class Series(Subscribing):
    async def append(
        self,
        path: str,
        value: Any,
        *,
        type: TopicType | None = None,
        time: datetime | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> Appended:
        """Appends an event to a time series. By default, the cluster sets its time."""
        event = {"path": path, "value": encode(value, type), "timestamp_ms": milliseconds_of(time) if time else None}
        return _appended(await self._write(keyed({"append_event": event}, idempotency_key), timeout))

    async def edit(
        self,
        path: str,
        original: int,
        value: Any,
        *,
        type: TopicType | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> Appended:
        """Replaces the value of the event with the ID `original`. The edit gets a sequence number of its own."""
        event = {"path": path, "original": original, "value": encode(value, type)}
        return _appended(await self._write(keyed({"edit_event": event}, idempotency_key), timeout))

    async def series(
        self,
        path: str,
        *,
        limit: int = 100,
        before: int | datetime | None = None,
        after: int | datetime | None = None,
        edits: bool = False,
        read: ReadLevel = "local",
        at_least: str | None = None,
        timeout: float | None = None,
    ) -> SeriesPage:
        """Reads the latest events, or with `after` the earliest ones. Both bounds are exclusive.

        The latest edit of an event takes its place. With `edits`, events and edits appear as they were appended.
        """
        if limit < 1:
            raise ValueError(f"limit is {limit}, but must be at least 1")
        return await SeriesReader(self._reader(read, at_least, timeout), path, edits).page(limit, before, after)

    def follow(self, path: str, *, last: int = 50, timeout: float | None = None) -> Opening[Stream[SeriesUpdate]]:
        """A snapshot of the last events of a time series, then every later event and edit exactly once."""
        if last < 1:
            raise ValueError(f"last is {last}, but must be at least 1")
        return Opening(lambda: self._follow(path.strip("/"), last, timeout))

    async def _follow(self, path: str, last: int, timeout: float | None) -> Stream[SeriesUpdate]:
        events = await self._subscribe(f">{path}", [Member(path)], BUFFER_BYTES, timeout)
        follower = SeriesFollower(self._session, events, path, last, self._timeout if timeout is None else timeout)
        updates = PolledInbox(follower.next)

        async def close() -> None:
            updates.end()
            events.end()

        try:
            updates.put(await follower.first())
        except BaseException:
            await close()
            raise
        return Stream(updates, close)


def _appended(answer: Json) -> Appended:
    event = answer["reply"]["event"]
    return Appended(event["sequence"], time_of(event["timestamp_ms"]), answer["index"])
