"""Commands that wait for their answers."""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from itertools import dropwhile
from time import monotonic

from .deadlines import Deadlines
from .encoding import Json, dump
from .link import Link

ACKED_STEP = 64  # A node keeps 128 KiB of answers, and that of a removal can have a path of 1 KiB.
# The effects of these commands end with their session, so a new session can safely repeat them.
SESSION_BOUND = tuple(
    b'{"%b"' % kind for kind in b"select register_handler unregister_handler acquire_lock release_lock set_will".split()
)


class Outbox:
    """A command keeps its number on every connection, so it is applied once."""

    def __init__(self, on_numbered: Callable[[int, bytes], None]) -> None:
        self._on_numbered = on_numbered
        self.first = self._cursor = 1  # The lowest unanswered number, and the next one to send.
        self.link: Link | None = None
        self._window = 0
        self.is_held = False
        # These have no number yet, so that a cancelled one leaves no gap. A reserved place is empty.
        self._waiting: OrderedDict[asyncio.Future[Json], bytes] = OrderedDict()
        self._sent: dict[int, tuple[asyncio.Future[Json], bytes]] = {}
        # A command that has timed out can leave both tables before `perform` asks whether it was sent.
        self._unsent: set[asyncio.Future[Json]] = set()
        # The reserved places of changes of sessions that wait for an earlier change.
        self._yielding: set[asyncio.Future[Json]] = set()
        self._pause: asyncio.TimerHandle | None = None
        self._deadlines = Deadlines()
        self._loop = asyncio.get_running_loop()  # A future that has to look its loop up makes a system call.

    def submit(self, command: Json) -> asyncio.Future[Json]:
        answer: asyncio.Future[Json] = asyncio.Future()
        self._waiting[answer] = dump(command)
        answer.add_done_callback(lambda _: self._waiting.pop(answer, None))
        self._flush()
        return answer

    def submit_first(self, command: Json) -> asyncio.Future[Json]:
        """Puts a command before the waiting ones."""
        answer = self.submit(command)
        if answer in self._waiting:
            self._waiting.move_to_end(answer, last=False)
            self._flush()
        return answer

    async def perform(
        self, command: Json | Callable[[], Awaitable[Json]], timeout: float | None, *, is_control: bool = False
    ) -> Json:
        """Returns the answer. A function that prepares a command keeps its place, so later ones do not overtake it."""
        answer: asyncio.Future[Json] = asyncio.Future(loop=self._loop)
        overtaken = []
        if is_control and callable(command):
            self._yielding.add(answer)
        elif is_control and self._yielding:
            overtaken = list(dropwhile(lambda place: place not in self._yielding, self._waiting))
        self._waiting[answer] = b""
        for place in overtaken:
            self._waiting.move_to_end(place)
        self._unsent.add(answer)
        remaining = timeout
        try:
            if callable(command):
                began = monotonic()
                async with asyncio.timeout(timeout):
                    command = await command()
                remaining = None if timeout is None else timeout - (monotonic() - began)
                self._yielding.discard(answer)
            self._waiting[answer] = dump(command)
            if remaining is not None:
                self._deadlines.add(answer, remaining)
            self._flush()
            return await answer
        except TimeoutError:
            is_sent = answer not in self._unsent
            text = f"no answer within {timeout} s; the change {'may be applied' if is_sent else 'was not sent'} (506)"
            return {"refused": {"code": 506, "text": text, "outcome_unknown": is_sent}}
        finally:
            answer.cancel()
            if remaining is not None:
                self._deadlines.remove(answer, remaining)
            if answer in self._unsent or answer in self._waiting:
                self._yielding.discard(answer)
                self._unsent.discard(answer)
                self._waiting.pop(answer, None)
                self._flush()

    def restart(self, refusal: Json) -> None:
        """Prepares for a new session. Only the commands whose outcome is unknown fail."""
        for answer, command in reversed(self._sent.values()):
            if answer.done():
                continue
            if command.startswith(SESSION_BOUND):
                self._waiting[answer] = command
                self._waiting.move_to_end(answer, last=False)
            else:
                answer.set_result({"refused": {**refusal, "outcome_unknown": True}})
        self._sent.clear()
        self.first = self._cursor = 1

    def fail(self, refusal: Json) -> None:
        for answer in self.unanswered():
            if not answer.done():
                answer.set_result({"refused": {**refusal, "outcome_unknown": answer not in self._waiting}})

    def unanswered(self) -> list[asyncio.Future[Json]]:
        return [answer for answer, _ in self._sent.values()] + list(self._waiting)

    def attach(self, link: Link, window: int) -> None:
        self.link, self._window, self._cursor = link, window, self.first
        self.proceed()

    def answer(self, number: int, line: Json) -> None:
        """Answers arrive in order; a command that was sent twice may get two."""
        if number != self.first:
            return
        answer, _ = self._sent.pop(number)
        if not answer.done():
            answer.set_result(line)
        self.first += 1
        if self.link and self.first % ACKED_STEP == 0:
            self.link.send(dump({"acked_below": self.first}))
        if self._waiting or self._cursor < self.first + len(self._sent):
            self._flush()

    def throttle(self, first: int, seconds: float) -> None:
        self._cursor = min(self._cursor, first)
        self._pause = self._pause or asyncio.get_running_loop().call_later(seconds, self.proceed)

    def proceed(self) -> None:
        if self._pause:
            self._pause.cancel()
        self._pause = None
        self._flush()

    def _flush(self) -> None:
        self._cursor = max(self._cursor, self.first)
        while self.link and not (self._pause or self.is_held) and self._cursor < self.first + self._window:
            if not (entry := self._sent.get(self._cursor)):
                if not self._waiting or not self._waiting[next(iter(self._waiting))]:
                    return
                if (entry := self._waiting.popitem(last=False))[0].done():
                    continue
                self._sent[self._cursor] = entry
                self._unsent.discard(entry[0])
                self._on_numbered(self._cursor, entry[1])
            self.link.send(b'{"n":%d,"command":%b}' % (self._cursor, entry[1]))
            self._cursor += 1
