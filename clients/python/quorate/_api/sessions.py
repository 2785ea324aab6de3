"""Listing, watching and controlling the sessions of the cluster: `docs/guides/sessions.md`."""

import asyncio
import json
import re
from collections.abc import Mapping, Sequence
from typing import Any, get_args, get_type_hints

from .._protocol.encoding import Json, Position, position_of, text_of
from .._protocol.inbox import PolledInbox
from .._protocol.search import TRANSIENT
from .._protocol.session import POLL_PAUSE_S
from .._resources import Opening, Stream
from .._values import QuorateError, SessionEvent, SessionInfo
from .base import Base, texts

PAGE_SESSIONS_MAX = 1000
# A larger command may be refused as too expensive and be sent again, so later calls wait for its answer.
PIPELINED_SESSIONS_MAX = 16
TOO_EXPENSIVE = 321
LAST_SESSION = 2**64
END_OF_ENTRY = (2**16 - 1, 2**32 - 1)
KINDS = get_args(get_type_hints(SessionEvent)["kind"])
# For each page of a list: the highest session ID that it covers, and the index at which it was read.
Pages = list[tuple[int, Position]]


class Sessions(Base):
    async def sessions(self, filter: str = "all") -> list[SessionInfo]:
        """The sessions that match a filter, including disconnected ones."""
        return (await self._list(filter, "linearizable"))[0]

    async def session(self, id: str) -> SessionInfo | None:
        """The session with this ID, with its roles and properties. None if it has ended."""
        if not re.fullmatch("[0-9a-fA-F]{16}", id):
            raise ValueError(f"{id!r:.40} is not the ID of a session, which has 16 hexadecimal digits")
        return next(iter(await self.sessions(f"$SessionId is '{id.lower()}'")), None)

    def watch_sessions(self, filter: str = "all") -> Opening[Stream[SessionEvent]]:
        """An event `present` for each session that matches a filter, then every later change."""
        return Opening(lambda: self._watch(filter))

    async def close_sessions(self, *ids: str, filter: str | None = None) -> int:
        """Closes sessions, and returns their number. A filter never matches this client's own session."""
        return await self._control(ids, filter, "close")

    async def change_sessions(
        self,
        *ids: str,
        filter: str | None = None,
        properties: Mapping[str, str | Sequence[str] | None] | None = None,
        add_roles: Sequence[str] = (),
        remove_roles: Sequence[str] = (),
    ) -> int:
        """Changes properties and roles, and returns the number of changed sessions. None removes a property."""
        given = (properties or {}).items()
        change = {
            "set": {key: it if isinstance(it, str) else json.dumps(list(it)) for key, it in given if it is not None},
            "remove": [key for key, text in given if text is None],
            "add_roles": texts(add_roles),
            "remove_roles": texts(remove_roles),
        }
        return await self._control(ids, filter, {"change": change})

    async def select_for(self, selector: str, *ids: str, filter: str | None = None, scope: str = "") -> int:
        """Subscribes other sessions to topics, and returns the number of changed sessions."""
        return await self._control(ids, filter, {"select": {"scope": scope, "selector": selector, "select": True}})

    async def deselect_for(self, selector: str, *ids: str, filter: str | None = None, scope: str | None = None) -> int:
        """Unsubscribes other sessions from topics, by default in all scopes. Returns the number of changed sessions."""
        scoped = {} if scope is None else {"scope": scope}
        return await self._control(ids, filter, {"select": {**scoped, "selector": selector, "select": False}})

    async def _control(self, ids: Sequence[str], filter: str | None, control: Json | str) -> int:
        if filter is not None and ids:
            raise ValueError("pass session IDs or a filter, but not both")
        is_repeated = filter is not None and self._controls.has(filter)
        turn = self._controls.enter(filter)
        try:
            if is_repeated:
                # This search must not miss a new session that the earlier search finds.
                try:
                    await asyncio.wait_for(turn.wait(), self._timeout)
                except TimeoutError:
                    raise QuorateError("an earlier change has no answer, so this one was not sent (506)", 506) from None
            if filter is not None:
                found = await self.sessions(filter)
                ids = [session.id for session in found if session.id != self.session_id]
                await turn.wait()
            return await self._control_in_pages(ids, control, turn)
        finally:
            self._controls.leave(turn)

    async def _control_in_pages(self, ids: Sequence[str], control: Json | str, turn: asyncio.Event) -> int:
        async def in_turn() -> Json:
            await turn.wait()
            if len(ids) <= PIPELINED_SESSIONS_MAX:
                self._controls.leave(turn)
            return {"control_sessions": {"sessions": page, "control": control}}

        count, start, size = 0, 0, PAGE_SESSIONS_MAX
        while page := ids[start : start + size]:
            try:
                # A change that has to wait reserves its place, so that no later write overtakes it.
                command = await in_turn() if turn.is_set() else in_turn
                answer = await self._session.command(command, self._write_timeout, is_control=True)
            except QuorateError as error:
                if error.code != TOO_EXPENSIVE or len(page) == 1:
                    raise
                size = len(page) // 2
            else:
                count, start = count + answer["reply"]["sessions"]["count"], start + len(page)
        return count

    async def _list(self, filter: str, level: str) -> tuple[list[SessionInfo], Pages]:
        found: list[SessionInfo] = []
        pages: Pages = []
        after = None
        while True:
            reply = await self._session.reply({"sessions": {"after": after, "filter": filter}}, self._timeout, level)
            page = reply["answer"]["sessions"]
            found.extend(_info_of(listed["info"]) for listed in page["sessions"])
            after = page.get("next")
            pages.append((int(after, 16) if after else LAST_SESSION, position_of(reply["index"])))
            if not after:
                return found, pages

    async def _watch(self, filter: str) -> Stream[SessionEvent]:
        session = self._session
        pages: Pages = []
        after = ""
        generation = 0

        async def list_present() -> list[SessionEvent]:
            nonlocal pages, after, generation
            listed_in = session.generation
            present, pages = await self._list(filter, "linearizable")
            after = text_of((min(index for _, index in pages)[0], *END_OF_ENTRY))
            generation = listed_in
            return [SessionEvent("present", info) for info in present]

        async def poll() -> list[SessionEvent]:
            nonlocal after
            is_renewed = generation != session.generation
            try:
                if is_renewed:
                    # After a restore, the old position belongs to another log.
                    own = _info_of(await session.read("session_info", self._timeout))
                    return [SessionEvent("reset", own), *await list_present()]
                page = await session.poll("session_events", {"after": after, "filter": filter})
            except QuorateError as error:
                if error.code in TRANSIENT if is_renewed else generation != session.generation:
                    await asyncio.sleep(POLL_PAUSE_S)
                    return []
                raise
            if generation != session.generation:
                return []
            after = page["next"]
            return [_event_of(event) for event in page["events"] if not _is_listed(event, pages)]

        events = PolledInbox(poll)
        for event in await list_present():
            events.put(event)
        session.polled.add(events)
        return Stream(events)


def _is_listed(event: Json, pages: Pages) -> bool:
    """Whether the page that covers the event's session was read after the event."""
    session = int(event["session"]["session"], 16)
    read_at = next(index for last, index in pages if session <= last)
    return position_of(event["position"])[0] <= read_at[0]


def _info_of(info: Json) -> SessionInfo:
    return SessionInfo(info["session"], info["principal"], info["roles"], info["properties"], info["node"])


def _event_of(event: Json) -> SessionEvent:
    change: Json = {event["change"]: None} if isinstance(event["change"], str) else event["change"]
    # A change that only a later version of the protocol has counts as `changed`.
    kind: Any = next((kind for kind in KINDS if kind in change), "changed")
    return SessionEvent(kind, _info_of(event["session"]), change.get("closed", 0))
