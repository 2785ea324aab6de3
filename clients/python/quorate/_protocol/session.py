"""One session, over all its connections: `docs/reference/protocol.md`, §5 and §8."""

import asyncio
import itertools
import logging
import math
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import nullcontext, suppress
from functools import partial
from ssl import SSLContext
from time import monotonic, time
from typing import Any
from weakref import WeakSet

from websockets import ConnectionClosed

from .._values import QuorateError
from .backlog import Backlog
from .calls import Handlers, dispatch
from .deliveries import Deliveries
from .deltas import TEXT_DELTAS, MissingBaseError
from .encoding import Json, dump, error_of, load, position_of, text_of
from .inbox import Inbox
from .link import ATTEMPT_S, Link
from .outbox import Outbox
from .raw_values import RAW_VALUES
from .restoration import STALE_ROLES, Restoration
from .search import TRANSIENT, Search
from .subscriptions import Subscriber, Subscriptions

CLOSE_S = 2
SEEN_S = 0.02
READS_MAX = 64
POLLS_MAX = 48  # Reads that the node holds back leave room for the others.
POLL_MS = 4000
POLL_PAUSE_S = 0.1
TICK_S = 0.25  # Silence is counted in steps: a program that has blocked its event loop has missed nothing.
PATIENCE_TICKS_MIN, PATIENCE_TICKS_MAX = 4, 60
CONFIRMATIONS = 8  # Pings in each reconnect timeout, which keep `confirmed_at` current.
CONFIRMATION_S_MIN = 2


class LostChangesError(QuorateError):
    """The cluster was put back to a state before changes that it had acknowledged."""


class Session:
    def __init__(self, urls: list[str], tls: SSLContext | None, hello: Json, decimals: bool = False) -> None:
        self.hello, self.decimals = hello, decimals
        self.search = Search(urls, tls, self._greet)
        self.outbox = Outbox(self._numbered)
        self.opened_at = 0.0  # The time of this machine just before the cluster opened the session.
        self.subscriptions = Subscriptions()
        self.backlog = Backlog(self._conflates, self._proceed)
        self.handlers: Handlers = {}
        self.polled: WeakSet[Inbox[Any]] = WeakSet()  # They end with the session, as the handlers do.
        self.ended: asyncio.Future[None] = asyncio.Future()
        self._is_connected = asyncio.Event()  # The end of the session sets it too, so that nothing waits for ever.
        self._is_greeting = False
        self._end: Json = {}
        self.is_closed = False  # The session has ended without an error.
        self._close_reason: QuorateError | None = None
        self._deliveries = Deliveries(self.subscriptions)
        self._reads: dict[int, asyncio.Future[Json]] = {}
        self._read_numbers, self._read_permits = itertools.count(1), asyncio.Semaphore(READS_MAX)
        self._request_permits = asyncio.Semaphore(READS_MAX)  # A node counts them apart from other reads.
        self._poll_permits = asyncio.Semaphore(POLLS_MAX)
        self._patience, self._leave_at = PATIENCE_TICKS_MIN, math.inf
        self._report: asyncio.TimerHandle | None = None
        self.id = ""
        self.confirmed_at = 0.0  # The latest wall time at which the session is known to have been connected.
        self.renew: Callable[[QuorateError], bool] | None = None  # Returns true if it replaces the ended session.
        self.generation = 0  # The number of sessions that this one has replaced.
        # The commands that a new session repeats, by the inbox that they fill.
        self.registrations: dict[Inbox[Any], Json] = {}
        self.restoration = Restoration(self.registrations, self.outbox, self._denied)
        # Each future is done, and replaced, when the locks of its scope are lost.
        self.scopes = {"session": asyncio.Future[None](), "connection": asyncio.Future[None]()}
        self._is_released = asyncio.Event()
        self._is_released.set()
        self._wants_deltas = True
        self._reader = self._searcher = self._spawn(self.search.run())

    @property
    def newest_version(self) -> str | None:
        """The index of the newest event that has arrived."""
        return text_of(self._deliveries.newest[:2]) or None

    @property
    def reconnect_timeout(self) -> float:
        return float(self.search.welcome["limits"]["reconnect_timeout_ms"] / 1000)

    async def open(self, timeout: float) -> None:
        try:
            await asyncio.wait_for(self._is_connected.wait(), timeout)
        except TimeoutError:
            reasons = "; ".join(f"{url}: {self.search.failures.get(url, 'no answer')}" for url in self.search.urls)
            raise QuorateError(f"could not open a session within {timeout} s: {reasons}") from None
        self.check()

    def check(self) -> None:
        """Raises the reason if the session has ended."""
        if self._end:
            raise error_of(self._end["refused"])

    async def register(self, inbox: Inbox[Any], command: Json, timeout: float | None = None) -> None:
        """Sends a command that every later session repeats, until its entry is removed from `registrations`."""
        while True:
            try:
                await self.command(command, timeout)
                break
            except QuorateError as error:
                if error.code != STALE_ROLES:
                    raise
        if not inbox.has_ended:
            self.registrations[inbox] = command

    def settle(self) -> None:
        self._deliveries.settle()

    def hold(self) -> None:
        """Keeps the program's calls waiting while it is unknown which user the session has."""
        self.outbox.is_held = True
        self._is_released.clear()

    def release(self) -> None:
        self.outbox.is_held = False
        self._is_released.set()
        self.outbox.proceed()

    def abandon(self, error: QuorateError) -> None:
        """Forgets a session that has ended in the cluster. Calls wait for `reopen` and `restore`."""
        self.hold()
        self._detach()
        self._reader.cancel()
        self._searcher.cancel()
        self.restoration.stop()
        self.outbox.restart({"code": error.code, "text": str(error)})
        self.generation += 1
        self._end_scope("session")
        self._deliveries = Deliveries(self.subscriptions)
        self.subscriptions.renew()
        self.search = Search(self.search.urls, self.search.tls, self._greet)

    async def reopen(self, credentials: Json | str) -> None:
        self.hello = {**self.hello, "credentials": credentials}
        self._searcher = self._spawn(self.search.run())
        await self._is_connected.wait()

    def restore(self) -> None:
        """Gives a new session the selections and the handlers of the old one, and lets calls continue."""
        if not self._end:
            self.restoration.start()
        self.release()
        self.settle()

    def _denied(self, inbox: Inbox[Any]) -> None:
        """Until a retry succeeds, a subscription is current and has no topics."""
        if isinstance(inbox, Subscriber):
            self.subscriptions.selected(inbox)
            self.settle()

    async def command(
        self, command: Json | Callable[[], Awaitable[Json]], timeout: float | None = None, *, is_control: bool = False
    ) -> Json:
        answer = self._end or await self.outbox.perform(command, timeout, is_control=is_control)
        if "refused" in answer:
            raise error_of(answer["refused"])
        return answer

    async def command_first(self, command: Json) -> Json:
        """Sends a command before those that wait for room in the window, and without a time limit."""
        answer = self._end or await self.outbox.submit_first(command)
        if "refused" in answer:
            raise error_of(answer["refused"])
        return answer

    def clean_up(self, command: Json) -> asyncio.Future[Json]:
        """Sends a command that nobody has to wait for, and repeats it if a change of roles makes it void."""
        outcome: asyncio.Future[Json] = asyncio.Future()

        def send() -> None:
            if self._end:
                outcome.set_result(self._end)
            else:
                self.outbox.submit(command).add_done_callback(answered)

        def answered(answer: asyncio.Future[Json]) -> None:
            if answer.result().get("refused", {}).get("code") == STALE_ROLES:
                send()
            else:
                outcome.set_result(answer.result())

        send()
        return outcome

    async def poll(self, kind: str, fields: Json) -> Any:
        """A read that the node answers when it has news, or after some seconds. It outlasts outages."""
        while True:
            try:
                async with self._poll_permits:
                    return await self.read({kind: {"wait_ms": POLL_MS, **fields}}, 3 * POLL_MS / 1000)
            except QuorateError as error:
                if self._end or error.code not in TRANSIENT:
                    raise
            await asyncio.sleep(POLL_PAUSE_S)

    async def read(self, query: Json | str, timeout: float, level: str = "local", at_least: str | None = None) -> Any:
        """The content of the answer."""
        answer = (await self.reply(query, timeout, level, at_least))["answer"]
        return answer if isinstance(answer, str) else answer.popitem()[1]

    async def reply(self, query: Json | str, timeout: float, level: str = "local", at_least: str | None = None) -> Json:
        """The answer, and the index at which it was read."""
        read = {"level": level, "deadline_ms": math.ceil(1000 * timeout), "query": query}
        if at_least is not None:
            read["at_least"] = at_least
        kind = query if isinstance(query, str) else next(iter(query))
        is_request = kind == "request"
        # Held reads may have all permits, and only the reads of a login can release them.
        is_login = kind in ("session_info", "reauthenticate")
        permit = nullcontext() if is_login else self._request_permits if is_request else self._read_permits
        try:
            async with asyncio.timeout(timeout), permit:
                while True:
                    reply = await self._read_once(read, is_login)
                    if isinstance(answer := reply.get("answer", reply), dict) and (refusal := answer.get("refused")):
                        # The program's calls wait during the renewal of a token, so they get a turn before a retry.
                        if "retry_ms" not in refusal or (kind == "reauthenticate" and self.outbox.is_held):
                            raise error_of(refusal)
                        await asyncio.sleep(refusal["retry_ms"] / 1000)
                    elif reply:
                        return reply
                    elif is_request:
                        text = "the connection was lost; the request may have been received (603)"
                        raise error_of({"code": 603, "text": text})
        except TimeoutError:
            code = 604 if is_request else 506
            raise error_of({"code": code, "text": f"no answer within {timeout} s ({code})"}) from None

    async def aclose(self, error: QuorateError | None = None) -> None:
        """With `error`, the calls and loops of the session fail with it."""
        self.renew = None
        self._close_reason = self._close_reason or error
        try:
            if not (self._end or error) and (unanswered := self.outbox.unanswered()):
                await asyncio.wait(unanswered, timeout=CLOSE_S)
            if self.outbox.link:
                self.outbox.link.send(dump({"goodbye": True}))
                self._searcher.cancel()
                await asyncio.wait([self._reader], timeout=CLOSE_S)
        finally:
            self._finish(None)
        await asyncio.wait([self._reader, self._searcher])

    async def _read_once(self, read: Json, is_login: bool) -> Json:
        """The reply is empty if the connection ends first."""
        while not (link := self.outbox.link) or (self.outbox.is_held and not is_login):
            if self._end:
                return self._end
            await (self._is_released if link else self._is_connected).wait()
        number = next(self._read_numbers)
        link.send(dump({"r": number, "read": read}))
        try:
            return await self._reads.setdefault(number, asyncio.Future())
        finally:
            del self._reads[number]

    async def _greet(self, link: Link) -> Json:
        hello = self.hello
        greeted_at = time()
        if self._wants_deltas:
            hello = {**hello, "features": hello.get("features", 0) | TEXT_DELTAS}
        if before := self.search.welcome:
            resume = {"session": before["session"], "secret": self.search.secrets[0], **self._deliveries.resume()}
            hello = {**hello, "credentials": "anonymous", "resume": resume}
            # What the hello says has to be true until the welcome.
            self._reader.cancel()
            self._is_greeting = True
        else:
            self.opened_at = greeted_at
        try:
            link.send(dump({"hello": hello}))
            if not await link.receive(ATTEMPT_S) or self._end:
                raise TimeoutError(f"no answer within {ATTEMPT_S} s")
            line: Json = load(link.received.popleft())
            if welcome := line.get("welcome"):
                if welcome["last_request"] < self.outbox.first - 1:
                    link.send(dump({"goodbye": True}))  # The restored session would keep its locks until it expires.
                    with suppress(ConnectionClosed):
                        await link.receive(TICK_S)
                    raise LostChangesError("the cluster has lost acknowledged changes: connect again and check them")
                logging.getLogger("quorate").info("session %s is on %s", welcome["session"], welcome["node"])
                self._detach()
                self.id = str(welcome["session"])
                self.confirmed_at = greeted_at
                self._wants_deltas = True
                link.has_raw_values = bool(welcome.get("features", 0) & RAW_VALUES)
                self._deliveries.welcome(welcome)
                self.outbox.attach(link, welcome["limits"]["in_flight_max"])
                self._is_connected.set()
            return line
        finally:
            self._is_greeting = False
            if self.outbox.link:
                self._reader = self._spawn(self._serve(self.outbox.link))

    async def _serve(self, link: Link) -> None:
        beat = self.search.welcome["limits"]["beat_ms"] / 1000 / TICK_S
        confirm_at = time() + CONFIRMATION_S_MIN
        link.heard_at = monotonic()
        try:
            self._proceed()
            while link is self.outbox.link:
                link.silence += 1
                # The first tick of silence is counted from the last message.
                tick = min(link.heard_at + TICK_S - monotonic(), TICK_S) if link.silence == 1 else TICK_S
                has_lines = await link.receive(tick, partial(self._hear, link))
                if link is not self.outbox.link:
                    return  # Its last lines must not end the search for another connection.
                late = (link.idle_ms / 1000 / TICK_S or beat) + beat / 4
                if link.notice_progress() or has_lines:
                    self._hear(link)
                elif link.pinged and link.silence >= max(1.25 * beat, link.pinged) + 3 * self._patience:
                    self._lost({"code": 506})
                elif not link.pinged and link.silence >= (2 if self._reads or self.outbox.unanswered() else late):
                    link.pinged = link.silence
                    self._ping(link)
                elif 0 < link.pinged <= link.silence - self._patience and not self.search.is_needed.is_set():
                    # The network may only be slow: the connection stays until another one has the session.
                    self._patience = min(2 * self._patience, PATIENCE_TICKS_MAX)
                    self.search.is_needed.set()
                if monotonic() >= self._leave_at:
                    self.search.is_needed.set()
                if self.renew and link is self.outbox.link and time() >= confirm_at:
                    confirm_at = time() + max(self.reconnect_timeout / CONFIRMATIONS, CONFIRMATION_S_MIN)
                    self._ping(link)
        except ConnectionClosed as closed:
            if link is self.outbox.link:
                self._lost({"code": closed.rcvd.code - 4000 if closed.rcvd and closed.rcvd.code > 4000 else 506})

    def _hear(self, link: Link) -> None:
        """Takes the lines that have arrived, if any. The node has shown that it is alive."""
        if link is not self.outbox.link:
            return
        link.notice_progress()
        if link.pinged:
            self._patience = min(PATIENCE_TICKS_MIN * (link.silence - link.pinged), PATIENCE_TICKS_MAX)
        link.silence = link.pinged = 0
        link.heard_at = monotonic()
        self.search.is_needed.clear()
        while link.received and link is self.outbox.link:
            self._take(link, link.received.popleft())
        if monotonic() >= self._leave_at:
            self.search.is_needed.set()

    def _ping(self, link: Link) -> None:
        if link.ping_sent_at is None:
            link.ping_sent_at = time()
            link.send(dump({"r": 0, "read": {"level": "stale", "query": "ping"}}))

    def _take(self, link: Link, text: bytes) -> None:
        is_held = link.held or self.backlog.is_full
        if not is_held and self._deliveries.take_plain_item(text):
            return
        line = load(text, self.decimals)
        if "p" in line or "item" in line or "bulk_end" in line:
            if is_held:
                return link.held.append(text)
            return self._take_event(line, text)
        match line:
            case {"ok": [first, count, index]}:
                entry, place = position_of(index)
                for step in range(count):
                    position = divmod((entry << 16) + place + step, 1 << 16)
                    self._deliveries.answered(position, first + step)
                    self.outbox.answer(first + step, {"index": f"{position[0]}.{position[1]}"})
            case {"n": number, "index": index}:
                self._deliveries.answered(position_of(index), number, "refused" in line)
                self.outbox.answer(number, line)
            case {"r": 0, "reply": reply}:
                if link.ping_sent_at and reply["answer"] == "pong" and not reply.get("stale"):
                    self.confirmed_at = link.ping_sent_at
                link.ping_sent_at = None
            case {"r": number, "reply": reply} if number in self._reads and not self._reads[number].done():
                self._deliveries.answered(position_of(reply["index"]))
                self._reads[number].set_result(reply)
            case {"call": call, "asked": asked}:
                dispatch(self.handlers, link, call, asked)
            case {"beat": _}:
                link.idle_ms = line.get("next_ms", 0)
            case {"throttled": {"first": first, "retry_ms": wait}}:
                self.outbox.throttle(first, wait / 1000)
            case {"suspended": {"code": code, "retry_ms": wait}}:
                self._leave_at = monotonic() + (0 if code == 505 else wait / 1000)
            case {"resumed": _}:
                self._leave_at = math.inf
                self.outbox.proceed()
            case {"close": close}:
                self._lost(close)

    def _numbered(self, number: int, command: bytes) -> None:
        if command.startswith(b'{"select"'):
            change = load(command)["select"]
            subscriber = self.subscriptions.by_scope.get(change["scope"]) if change["select"] else None
            self._deliveries.changing(number, subscriber)

    def _take_event(self, line: Json, text: bytes) -> None:
        try:
            self._deliveries.take(line, text)
        except MissingBaseError:
            self._wants_deltas = False  # The next connection then cannot fail at the same event.
            self._lost({"code": 506})
        self._report = self._report or asyncio.get_running_loop().call_later(SEEN_S, self._report_seen)

    def _proceed(self) -> None:
        """Takes the events that have waited for room in the backlog."""
        while (link := self.outbox.link) and link.held and not (self.backlog.is_full or self._is_greeting):
            text = link.held.popleft()
            self._take_event(load(text), text)

    async def _conflates(self) -> bool:
        return bool((await self.read("session_info", ATTEMPT_S))["properties"].get("$Conflation") != "off")

    def _report_seen(self) -> None:
        """A node sends 1 MiB of events beyond this."""
        self._report = None
        if self.outbox.link and self._deliveries.newest and not self._searcher.cancelling():
            self.outbox.link.send(dump({"seen": text_of(self._deliveries.newest)}))

    def _lost(self, close: Json) -> None:
        if close["code"] not in TRANSIENT:
            return self._finish(error_of(close) if close["code"] else None)
        self._deliveries.is_resetting |= close["code"] == 507  # A quarantined node may have sent wrong data.
        self._detach()
        self.search.is_needed.set()

    def _detach(self) -> None:
        if self.outbox.link:
            self.outbox.link.abort()
            self._end_scope("connection")
        self.outbox.link, self.search.current, self._leave_at = None, "", math.inf
        self._is_connected.clear()
        for answer in self._reads.values():
            if not answer.done():
                answer.set_result(self._end)

    def _end_scope(self, scope: str) -> None:
        self.scopes[scope].set_result(None)
        self.scopes[scope] = asyncio.Future()

    def _finish(self, error: QuorateError | None) -> None:
        if error and not self._end and self.renew and self.renew(error):
            return
        error = self._close_reason or error
        if error and self.id and not self._end:
            logging.getLogger("quorate").warning("session %s has ended: %s", self.id, error)
        reason = error or QuorateError("the client is closed: connect again")
        self.is_closed |= not (self._end or error)
        self._end = self._end or {"refused": {"code": reason.code, "text": str(reason)}}
        self._detach()
        self.restoration.stop()
        self.outbox.fail(self._end["refused"])
        self._end_scope("session")
        self._is_released.set()
        self._is_connected.set()
        self._reader.cancel()
        self._searcher.cancel()
        self.backlog.stop()
        self.subscriptions.end(error)
        for inbox in (*self.handlers.values(), *self.polled):
            inbox.end(error)
        if not self.ended.done():
            self.ended.set_result(None)

    def _spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        def check(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()):
                error = error.exceptions[0] if isinstance(error, ExceptionGroup) else error
                self._finish(error if isinstance(error, QuorateError) else QuorateError(f"bad answer: {error!r}", 103))

        task = asyncio.create_task(work)
        task.add_done_callback(check)
        return task
