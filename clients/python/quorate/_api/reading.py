"""Reading topics: their current values, their history, and subscriptions."""

from datetime import UTC, datetime
from typing import Any

from .._protocol.encoding import Json, decode
from .._resources import Opening, Subscription
from .._values import QuorateError, Revision, Topic
from .base import Base, open_session

BUFFER_BYTES = 256 << 20
NO_DEFAULT: Any = object()


class Reading(Base):
    async def get(self, path: str, default: Any = NO_DEFAULT) -> Any:
        """The value of a topic, or None if it has none. Without `default`, a missing topic is error 301."""
        for topic in await self.fetch(f">{path.strip('/')}", limit=1):
            return topic.value
        if default is NO_DEFAULT:
            raise QuorateError(f"there is no topic {path}, or this client may not read it (301)", 301)
        return default

    async def fetch(self, selector: str, *, limit: int | None = None) -> list[Topic]:
        """Reads topics once, in the order of their paths."""
        found: list[Topic] = []
        query: Json = {"selector": selector, "values": 0}
        while limit is None or len(found) < limit:
            query["limit"] = limit and {"first": limit - len(found)}
            page = await self._session.read({"fetch": query}, self._timeout)
            for row in page["rows"]:
                value = decode(row["type"], row.get("value"))
                found.append(Topic(row["path"], row["type"], value, row.get("version"), row.get("headers", {})))
            if not page.get("more") or not page["rows"]:
                break
            query["from"] = {"path": found[-1].path, "inclusive": False}
        return found

    async def history(
        self, path: str, *, start: str | datetime | None = None, newest_first: bool = False, limit: int | None = None
    ) -> list[Revision]:
        """Reads the values of a topic that the log still has. `start` is a version or a time."""
        found: list[Revision] = []
        query: Json = {"path": path, "newest_first": newest_first}
        while limit is None or len(found) < limit:
            if isinstance(start, datetime):
                query["from"] = {"wall_time": round(1000 * start.timestamp())}
            elif start is not None:
                query["from"] = {"command": start}
            query["limit"] = limit and limit - len(found)
            page = await self._session.read({"history": query}, self._timeout)
            for row in page["values"]:
                time = datetime.fromtimestamp(row["wall_time_ms"] / 1000, UTC)
                found.append(Revision(row["index"], time, decode(page["type"], row["value"]), row.get("headers", {})))
            if not (start := page.get("next")):
                break
        return found

    def subscribe(self, *selectors: str, buffer_bytes: int = BUFFER_BYTES) -> Opening[Subscription]:
        """The current values, then every later change."""
        union = "#" + "////".join(f">{part}" if part.startswith("/") else part for part in selectors)
        return Opening(lambda: self._subscribe(selectors[0] if len(selectors) == 1 else union, buffer_bytes))

    async def _subscribe(self, selector: str, buffer_bytes: int) -> Subscription:
        await self._session.open(self._timeout)  # Fails if the client is closed.
        # A node slows a session down as a whole, so each subscription has one. With `$ClientId` it would replace ours.
        search, hello = self._session.search, self._session.hello
        hello = {**hello, "properties": {key: text for key, text in hello["properties"].items() if key != "$ClientId"}}
        session, login = await open_session(
            search.urls[::-1], search.tls, hello, self._login.credentials, self._timeout, buffer_bytes
        )
        self._subscriptions[session] = login
        session.ended.add_done_callback(lambda _: self._subscriptions.pop(session))
        try:
            if login.credentials is not self._login.credentials:
                await login.change(self._login.credentials)  # The client has reauthenticated meanwhile.
            await session.open(self._timeout, selector)
        except BaseException:
            await session.aclose()
            raise
        return Subscription(session.events, session.aclose)
