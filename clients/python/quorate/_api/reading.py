"""Reading topics: their current values and their history."""

import logging
from datetime import datetime
from typing import Any

from .._protocol.encoding import Json, decode, milliseconds_of, time_of
from .._values import History, QuorateError, ReadLevel, Topic, new_revision, new_topic
from .base import Base

NO_DEFAULT: Any = object()


class Reading(Base):
    async def get(
        self,
        path: str,
        default: Any = NO_DEFAULT,
        *,
        read: ReadLevel = "local",
        at_least: str | None = None,
        timeout: float | None = None,
    ) -> Any:
        """The value of a topic, or None if it has none. Without `default`, a missing topic is error 301."""
        for topic in await self.fetch(f">{path.strip('/')}", limit=1, read=read, at_least=at_least, timeout=timeout):
            return topic.value
        if default is NO_DEFAULT:
            raise QuorateError(f"there is no topic {path}, or this client may not read it (301)", 301)
        return default

    async def fetch(
        self,
        selector: str,
        *,
        limit: int | None = None,
        read: ReadLevel = "local",
        at_least: str | None = None,
        timeout: float | None = None,
    ) -> list[Topic]:
        """Reads topics once, in the order of their paths."""
        reader = self._reader(read, at_least, timeout)
        found: list[Topic] = []
        query: Json = {"selector": selector, "values": 0}
        while limit is None or len(found) < limit:
            query["limit"] = limit and {"first": limit - len(found)}
            page = await reader({"fetch": query})
            for row in page["rows"]:
                value = decode(row["type"], row.get("value"))
                found.append(new_topic(row["path"], row["type"], value, row.get("version"), row.get("headers", {})))
            if not page.get("more") or not page["rows"]:
                break
            query["from"] = {"path": found[-1].path, "inclusive": False}
        return found

    async def history(
        self,
        path: str,
        *,
        start: str | datetime | None = None,
        newest_first: bool = False,
        limit: int | None = None,
        read: ReadLevel = "local",
        at_least: str | None = None,
        timeout: float | None = None,
    ) -> History:
        """Reads the values of a topic that the log still has. `start` is a version or a time."""
        reader = self._reader(read, at_least, timeout)
        found = History()
        is_purged = False
        starts_at_oldest = start is None and not newest_first
        query: Json = {"path": path, "newest_first": newest_first}
        while limit is None or len(found) < limit:
            if isinstance(start, datetime):
                query["from"] = {"wall_time": milliseconds_of(start)}
            elif start is not None:
                query["from"] = {"command": start}
            query["limit"] = limit and limit - len(found)
            page = await reader({"history": query})
            is_purged |= "purged_before" in page
            for row in page["values"]:
                time, value = time_of(row["wall_time_ms"]), decode(page["type"], row["value"])
                found.append(new_revision(row["index"], time, value, row.get("headers", {})))
            if not (start := page.get("next")):
                break
        if is_purged and (starts_at_oldest or (newest_first and len(found) != limit)):
            found.is_complete = False
            logging.getLogger("quorate").warning("the history of %s is incomplete: the log has been purged", path)
        return found
