"""Locks and exclusive writers: `docs/guides/locks.md`."""

import asyncio
import logging
from typing import Any, Literal, get_args

from .._protocol.encoding import Json, error_of
from .._protocol.restoration import STALE_ROLES
from .._protocol.session import CLOSE_S, Session
from .._resources import Opening, Resource
from .._values import QuorateError
from .base import Base

LockScope = Literal["session", "connection"]
AUTHENTICATOR = "authenticator:"  # The library acquires these locks again when they are lost.


class Lock(Resource):
    """A lock that the session has acquired. It can be lost unnoticed, so pass it to `set` as `lock`.

    `sequence` is higher for each new holder, and can serve as a fencing token for other systems.
    """

    def __init__(self, claim: "Claim", sequence: str, timeout: float) -> None:
        self.name = claim.name
        entry, place = map(int, sequence.split("."))
        self.sequence: int = entry << 16 | place
        self._claim, self._index, self._timeout = claim, sequence, timeout

    @property
    def is_lost(self) -> bool:
        """Whether the client has noticed that the session or connection that held the lock has ended."""
        return self._claim.is_lost

    async def lost(self) -> bool:
        """Waits until the lock is lost, and returns True. Returns False if the program releases it first."""
        self._claim.listeners += 1
        try:
            await self._claim.has_ended.wait()
        finally:
            self._claim.listeners -= 1
        return self.is_lost

    async def is_held(self) -> bool:
        """Whether the session still holds the lock, as far as its node knows."""
        query = {"lock": {"name": self.name, "wait_ms": 0}}
        return bool((await self._claim.session.read(query, self._timeout)).get("sequence") == self._index)

    async def release(self) -> bool:
        """Waits until the cluster has released the lock. False if the lock had already been lost."""
        try:
            answer = await asyncio.wait_for(asyncio.shield(self._claim.give_up()), self._claim.timeout)
        except TimeoutError:
            text = f"no answer within {self._claim.timeout} s; the release continues in the background (506)"
            answer = {"refused": {"code": 506, "text": text, "outcome_unknown": True}}
        if "refused" in answer:
            raise error_of(answer["refused"])
        return not answer.get("unchanged")

    async def close(self) -> None:
        """Releases the lock. If no node answers within 2 s, the release continues in the background."""
        await asyncio.wait([self._claim.give_up()], timeout=CLOSE_S)

    def _constraint(self) -> Json:
        return {"locked": {"name": self.name, "sequence": self._index}}


class Claim:
    """One task's place at a lock, as its holder or in its queue. The cluster knows only one for each session."""

    def __init__(
        self, session: Session, name: str, claims: dict[str, asyncio.Future[Json]], timeout: float | None
    ) -> None:
        self.session, self.name, self._claims = session, name, claims
        self._over = claims[name] = asyncio.Future[Json]()
        self._is_given_up = False
        self.timeout = timeout
        self.is_lost = False
        self.listeners = 0
        self._generation = session.generation
        self.has_ended = asyncio.Event()
        self._scopes: set[asyncio.Future[None]] = set()

    async def acquire(self, scope: LockScope, wait: bool) -> str | None:
        """The sequence of the lock. None if another session holds it, and `wait` is false."""
        command = {"acquire_lock": {"name": self.name, "scope": scope, "wait": wait}}
        while True:
            self._generation = self.session.generation
            scopes = {self.session.scopes["session"], self.session.scopes[scope]}
            try:
                answer = await self.session.command(command, None if wait else self.timeout)
            except QuorateError as error:
                if error.code == STALE_ROLES:
                    continue
                raise
            state = {"waits": True, **answer["reply"]["lock"]}
            if not wait and not state.get("sequence"):
                return None
            if scope == "connection":
                state["sequence"] = None  # The answer may have been given to an earlier connection.
            while state.get("waits") and not state.get("sequence"):
                state = await self.session.poll("lock", {"name": self.name})
            if (sequence := state.get("sequence")) and not any(end.done() for end in scopes):
                self._scopes = scopes
                for end in scopes:
                    end.add_done_callback(self._lose)
                return str(sequence)
            # The place was lost with the connection.

    def _lose(self, _: object) -> None:
        if self._is_given_up:
            return
        self.is_lost = True
        self.has_ended.set()
        if not (self.listeners or self.session.is_closed or self.name.startswith(AUTHENTICATOR)):
            logging.getLogger("quorate").warning("the lock %s was lost with its connection or session", self.name)
        if self._generation != self.session.generation:
            self._is_given_up = True
            self.forget({"unchanged": True})

    def give_up(self) -> asyncio.Future[Json]:
        """The next task gets its turn after the answer, so that this release cannot end that task's claim."""
        if not self._is_given_up:
            self._is_given_up = True
            self.has_ended.set()
            for end in self._scopes:
                end.remove_done_callback(self._lose)
            releasing = self.session.clean_up({"release_lock": {"name": self.name}})
            releasing.add_done_callback(lambda _: self.forget(releasing.result()))
        return self._over

    def forget(self, answer: Json) -> None:
        del self._claims[self.name]
        self._over.set_result(answer)


class Locks(Base):
    def lock(self, name: str, *, scope: LockScope = "session") -> Opening[Lock]:
        """Waits until this task holds the lock. `scope` is what the lock is lost with, unless it is released."""
        return Opening(lambda: self._lock(name.strip("/"), scope))

    def exclusive_writer(self, branch: str, *, scope: LockScope = "connection") -> Opening[Lock]:
        """Waits until this session is the only one that may update the topics at and below a path."""
        return self.lock(f"writer:{branch.strip('/')}", scope=scope)

    async def try_lock(self, name: str, *, scope: LockScope = "session") -> Lock | None:
        """Acquires a lock without waiting. None if another session, or another task of this client, holds it."""
        self._session.check()
        name = name.strip("/")
        return None if name in self._claims else await self._claim(name, scope, wait=False)

    async def _lock(self, name: str, scope: LockScope) -> Lock:
        while other := self._claims.get(name):
            either: list[asyncio.Future[Any]] = [other, self._session.ended]
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            self._session.check()
        lock = await self._claim(name, scope, wait=True)
        assert lock, "a task that waits gets the lock"
        return lock

    async def _claim(self, name: str, scope: LockScope, wait: bool) -> Lock | None:
        if scope not in get_args(LockScope):
            raise ValueError(f'scope is {scope!r}, but must be "session" or "connection"')
        claim = Claim(self._session, name, self._claims, self._write_timeout)
        try:
            sequence = await claim.acquire(scope, wait)
        except BaseException:
            claim.give_up()
            raise
        if sequence:
            return Lock(claim, sequence, self._timeout)
        claim.forget({})
        return None
