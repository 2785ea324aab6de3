"""What programs call."""

import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime
from os import PathLike
from typing import Any

from ._connection import url_of
from ._queues import Inbox, Request
from ._session import Session
from ._values import Event, Json, QuorateError, Revision, Topic, TopicType, decode, encode

FEATURES = 8 + 32  # Calls, and later values.
BUFFER_BYTES = 256 << 20
ANY = "any"  # Not None, which is the version of a topic without a value.


@asynccontextmanager
async def connect(
    *addresses: str,
    principal: str | None = None,
    password: str = "",
    token: str | None = None,
    tls: str | PathLike[str] | ssl.SSLContext | None = None,
    properties: Mapping[str, str] | None = None,
    timeout: float = 15,
    reconnect_timeout: float | None = None,
) -> AsyncIterator["Client"]:
    """Opens a session on one of the nodes. `tls` is the cluster's `ca.pem`, or a context. Times are in seconds."""
    if not addresses or not all(isinstance(address, str) for address in addresses):
        raise TypeError("pass each address as a separate argument: connect(first, second) or connect(*addresses)")
    urls = [url_of(address) for address in addresses]
    if tls and (plain := [url for url in urls if url.startswith("ws:")]):
        raise ValueError(f"tls is given, but {plain[0]} is not encrypted: begin the address with https://")
    login = {"password": {"principal": principal, "password": password}} if principal else "anonymous"
    hello: Json = {"version": 1, "client": "python/0.1", "features": FEATURES, "properties": dict(properties or {})}
    hello["credentials"] = {"token": token} if token else login
    hello["reconnect_timeout_ms"] = None if reconnect_timeout is None else round(1000 * reconnect_timeout)
    context = tls if tls is None or isinstance(tls, ssl.SSLContext) else ssl.create_default_context(cafile=tls)
    async with aclosing(Session(urls, context, hello)) as session:
        await session.open(timeout)
        yield Client(session, timeout)


class Client:
    """Made by `connect`, for any number of tasks of one event loop. Changes are applied once and in order."""

    def __init__(self, session: Session, timeout: float) -> None:
        self._session, self._timeout = session, timeout

    async def add(self, path: str, type: TopicType = "json", properties: Mapping[str, str] | None = None) -> bool:
        """Adds a topic without a value. False if it exists with this type and these properties."""
        specification = {"type": type, "properties": dict(properties or {})}
        answer = await self._session.command({"add_topic": {"path": path, "specification": specification}})
        return "reply" in answer and bool(answer["reply"]["topic"]["created"])

    async def set(
        self, path: str, value: Any, *, type: TopicType | None = None, add: bool = False, if_version: str | None = ANY
    ) -> str | None:
        """Returns the new version when a quorum has stored it, or None if the topic had this value."""
        fields: Json = {"path": path, "value": encode(value, type)}
        if add:
            fields["specification"] = {"type": next(iter(fields["value"]))}
        if if_version != ANY:
            fields["constraint"] = ["no_value" if if_version is None else {"version": {"version": if_version}}]
        answer = await self._session.command({"set_topic": fields})
        return None if answer.get("unchanged") else str(answer["index"])

    async def remove(self, selector: str) -> int:
        """Removes topics, in several commands if they are many, and returns their number."""
        count, start = 0, None
        while True:
            answer = await self._session.command({"remove_topics": {"selector": selector, "from": start}})
            count += int(answer["reply"]["removed"]["count"])
            if not (start := answer["reply"]["removed"].get("next")):
                return count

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

    @asynccontextmanager
    async def subscribe(self, *selectors: str, buffer_bytes: int = BUFFER_BYTES) -> AsyncIterator[AsyncIterator[Event]]:
        """The current values, then every change after the start of the block."""
        await self._session.open(self._timeout)  # Fails if the client is closed.
        # A node slows a session down as a whole, so each subscription has one. With `$ClientId` it would replace ours.
        search, hello = self._session.search, self._session.hello
        hello = {**hello, "properties": {key: text for key, text in hello["properties"].items() if key != "$ClientId"}}
        union = "#" + "////".join(f">{part}" if part.startswith("/") else part for part in selectors)
        async with aclosing(Session(search.urls[::-1], search.tls, hello, buffer_bytes)) as session:
            await session.open(self._timeout, selectors[0] if len(selectors) == 1 else union)
            yield session.events

    async def request(self, path: str, value: object, *, type: TopicType | None = None, timeout: float = 10) -> Any:
        """Sends a request to the handler of a path, at most once, and returns the response."""
        response = await self._session.read({"request": {"path": path, "value": encode(value, type)}}, timeout)
        return decode(*response.popitem())

    @asynccontextmanager
    async def handle(self, path: str) -> AsyncIterator[AsyncIterator[Request]]:
        """The requests to this path and those below it."""
        session, path = self._session, path.strip("/")
        if path in session.handlers:
            raise QuorateError(f"this client already has a handler at {path}; use that handler (601)", 601)
        requests = session.handlers[path] = Inbox()
        try:
            await session.command({"register_handler": {"purpose": "requests", "path": path, "properties": []}})
            yield requests
        finally:
            session.handlers.pop(path).end()
            while requests.items:
                requests.items.popleft()[0].reject("the handler has ended")
            # Not awaited: the block can be left while no node answers.
            session.outbox.submit({"unregister_handler": {"purpose": "requests", "path": path}})
