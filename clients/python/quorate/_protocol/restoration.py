"""Gives a renewed session the subscriptions, the handlers and the will of the old one."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from time import monotonic
from typing import Any, TypeVar

from .._values import QuorateError
from .encoding import Json, error_of
from .inbox import Inbox
from .outbox import Outbox

STALE_ROLES = 203
DENIED = 401
GRANT_S = 30  # A control client may grant a role only after the session has opened.
PAUSE_S_MIN, PAUSE_S_MAX = 0.1, 2.0

Result = TypeVar("Result")


class Restoration:
    def __init__(
        self, registrations: dict[Inbox[Any], Json], outbox: Outbox, on_denied: Callable[[Inbox[Any]], None]
    ) -> None:
        self._registrations, self._outbox, self._on_denied = registrations, outbox, on_denied
        self._answers: set[asyncio.Future[Json]] = set()
        self._denied: dict[Inbox[Any], Json] = {}  # In the order of their next attempts.
        self._paused: list[Inbox[Any]] = []
        self._deadline = 0.0
        self._is_last_round = False
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """The outbox has to be held, so that the registrations precede the program's calls."""
        self._deadline, self._is_last_round = monotonic() + GRANT_S, False
        for inbox, command in reversed(self._registrations.items()):
            self._expect(inbox, command, self._outbox.submit_first(command))
        self._task = asyncio.create_task(self._retry())

    def stop(self) -> None:
        if self._task:
            self._task.cancel()
        while self._answers:
            self._answers.pop().cancel()
        self._denied.clear()

    @contextmanager
    def paused(self, inbox: Inbox[Any]) -> Iterator[None]:
        """While the program changes a registration, a retry of the old one would undo the change."""
        self._paused.append(inbox)
        try:
            yield
        finally:
            self._paused.remove(inbox)

    async def insist(self, attempt: Callable[[], Awaitable[Result]]) -> Result:
        """Gives a handler that polls the same time to get its role."""
        pauses = self._pauses()
        while True:
            try:
                return await attempt()
            except QuorateError as error:
                if error.code != DENIED or not (pause := next(pauses, None)):
                    raise
            await asyncio.sleep(pause)

    def _pauses(self) -> Iterator[float]:
        pause = PAUSE_S_MIN
        while monotonic() < self._deadline:
            yield pause
            pause = min(2 * pause, PAUSE_S_MAX)

    async def _retry(self) -> None:
        await self._round([])
        self._deadline = monotonic() + GRANT_S
        for pause in self._pauses():
            if not self._denied:
                return
            await asyncio.sleep(pause)
            # A node slows a session after many refusals, so one registration tries for all.
            self._denied = {inbox: it for inbox, it in self._denied.items() if self._is_wanted(inbox, it)}
            await self._round(first := list(self._denied)[:1])
            if self._denied.keys().isdisjoint(first):
                await self._round(list(self._denied))
        self._is_last_round = True
        await self._round(list(self._denied))

    async def _round(self, inboxes: list[Inbox[Any]]) -> None:
        for inbox in inboxes:
            self._repeat(inbox, self._denied.pop(inbox))
        while self._answers:
            await asyncio.wait(self._answers)

    def _is_wanted(self, inbox: Inbox[Any], command: Json) -> bool:
        return self._registrations.get(inbox) is command

    def _repeat(self, inbox: Inbox[Any], command: Json) -> None:
        if inbox in self._paused:
            self._denied[inbox] = command
        elif self._is_wanted(inbox, command):
            self._expect(inbox, command, self._outbox.submit(command))

    def _expect(self, inbox: Inbox[Any], command: Json, answer: asyncio.Future[Json]) -> None:
        self._answers.add(answer)
        answer.add_done_callback(partial(self._check, inbox, command))

    def _check(self, inbox: Inbox[Any], command: Json, answer: asyncio.Future[Json]) -> None:
        if answer not in self._answers:
            return  # Its session has ended.
        self._answers.remove(answer)
        if not (refusal := answer.result().get("refused")) or not self._is_wanted(inbox, command):
            return
        if refusal["code"] == STALE_ROLES:
            self._repeat(inbox, command)
        elif refusal["code"] == DENIED and not self._is_last_round:
            self._denied[inbox] = command
            self._on_denied(inbox)
        else:
            del self._registrations[inbox]
            logging.getLogger("quorate").warning("the new session was refused %s: %s", command, refusal.get("text"))
            inbox.end(error_of(refusal))
