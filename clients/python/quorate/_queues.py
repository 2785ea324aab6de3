"""Commands that wait for their answers; events and requests that wait for the program."""

import asyncio
from collections import OrderedDict, deque
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, TypeVar

from ._connection import Link
from ._values import Json, Position, QuorateError, TopicType, decode, dump, encode

ACKED_STEP = 64  # A node keeps 128 KiB of answers, and that of a removal can have a path of 1 KiB.
Item = TypeVar("Item")
WAITING_REQUESTS_MAX = 256


class Outbox:
    """A command keeps its number on every connection, so it is applied once."""

    def __init__(self) -> None:
        self.first = self._cursor = 1  # The lowest unanswered number, and the next one to send.
        self.link: Link | None = None
        self._window = 0
        # These have no number yet, so that a cancelled one leaves no gap.
        self._waiting: OrderedDict[asyncio.Future[Json], bytes] = OrderedDict()
        self._sent: dict[int, tuple[asyncio.Future[Json], bytes]] = {}
        self._pause: asyncio.TimerHandle | None = None

    def submit(self, command: Json) -> asyncio.Future[Json]:
        answer: asyncio.Future[Json] = asyncio.Future()
        self._waiting[answer] = dump(command)
        answer.add_done_callback(lambda _: self._waiting.pop(answer, None))
        self._flush()
        return answer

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
        while self.link and not self._pause and self._cursor < self.first + self._window:
            if self._cursor in self._sent:
                self.link.send(b'{"n":%d,"command":%b}' % (self._cursor, self._sent[self._cursor][1]))
                self._cursor += 1
            elif not self._waiting:
                return
            elif not (entry := self._waiting.popitem(last=False))[0].done():
                self._sent[self._cursor] = entry


class Inbox(AsyncIterator[Item]):
    """Unlike a generator, it is still usable after a cancelled wait."""

    def __init__(self, on_take: Callable[[], None] = lambda: None) -> None:
        self.size = 0
        self.taken: Position = ()
        self.items: deque[tuple[Item, int, Position]] = deque()
        self._changed = asyncio.Event()
        self._end: Exception | None = None
        self._on_take = on_take

    def put(self, item: Item, size: int = 1, position: Position = ()) -> None:
        self.items.append((item, size, position))
        self.size += size
        self._changed.set()

    def end(self, error: QuorateError | None = None) -> None:
        self._end = self._end or error or StopAsyncIteration()
        self._changed.set()

    async def __anext__(self) -> Item:
        # A loop that awaits nothing else must not keep the connection from being served.
        await asyncio.sleep(0)
        while not self.items:
            if self._end:
                raise self._end
            self._changed.clear()
            await self._changed.wait()
        item, size, self.taken = self.items.popleft()
        self.size -= size
        self._on_take()
        return item


class Request:
    """A request of the session `sender`. Only the first answer counts."""

    def __init__(self, link: Link, call: int, asked: Json) -> None:
        self.path: str = asked["path"]
        self.value: Any = decode(*asked["value"].popitem())
        self.sender: str = asked["sender"]
        self._link: Link | None = link  # The number of a call is valid on its connection only.
        self._call = call

    def respond(self, value: object, *, type: TopicType | None = None) -> None:
        self._answer({"value": encode(value, type)})

    def reject(self, reason: str) -> None:
        """The sender gets error 605 with this reason."""
        self._answer({"rejected": str(reason)})

    def _answer(self, answer: Json) -> None:
        if self._link:
            self._link.send(dump({"call": self._call, "answer": answer}))
        self._link = None


def dispatch(handlers: Mapping[str, Inbox[Request]], link: Link, call: int, asked: Json) -> None:
    request, inbox = Request(link, call, asked), handlers.get(asked.get("handler", ""))
    if inbox and inbox.size < WAITING_REQUESTS_MAX:
        inbox.put(request)
    else:
        request.reject(f"{inbox.size} requests wait for the handler" if inbox else "this client has no such handler")
