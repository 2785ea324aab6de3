"""Authentication handlers, and new credentials for an open session: `docs/secure/handlers.md`."""

import asyncio
import secrets
from collections.abc import Mapping, Sequence

from .._protocol.credentials import Credentials, Token
from .._protocol.encoding import Json
from .._protocol.inbox import PolledInbox
from .._protocol.session import POLL_MS, POLL_PAUSE_S, Session
from .._resources import Opening, Stream
from .base import texts, time_limit
from .locks import AUTHENTICATOR, Locks


class LoginRequest:
    """A client that wants to connect. Each verdict returns False if it came too late: the cluster waits 2 s.

    The client has shown a `principal` and a `password`, or a `token`, or nothing. `properties` are those that it
    proposes for its session, and nobody has verified them.
    """

    def __init__(self, session: Session, handler: str, shown: Json, timeout: float) -> None:
        self.principal: str = shown["principal"]
        self.password: str | None = shown.get("password")
        self.token: str | None = shown.get("token")
        self.properties: dict[str, str] = shown.get("properties", {})
        self.address: str = shown["address"]
        self._session, self._timeout = session, timeout
        self._attempt = {"handler": handler, "id": shown["id"]}

    async def allow(
        self,
        *,
        principal: str | None = None,
        roles: Sequence[str] = (),
        properties: Mapping[str, str] | None = None,
        valid_for: float | None = None,
    ) -> bool:
        """Lets the client connect, for at most `valid_for` seconds. `principal` names the owner of a token."""
        if (principal is None) != (self.token is None):
            raise ValueError("pass principal if the client has shown a token, and only then")
        valid_ms = None if valid_for is None else round(1000 * valid_for)
        allowance = {"roles": texts(roles), "properties": dict(properties or {}), "valid_ms": valid_ms}
        named = {"allow_as": {"principal": principal, "allowance": allowance}}
        return await self._decide({"allow": allowance} if principal is None else named)

    async def deny(self, reason: str) -> bool:
        """Refuses the client without asking later handlers. The node logs the reason."""
        return await self._decide({"deny": str(reason)})

    async def abstain(self) -> bool:
        """Lets the next handler decide."""
        return await self._decide("abstain")

    async def _decide(self, verdict: Json | str) -> bool:
        query = {"decide_credentials": {**self._attempt, "verdict": verdict}}
        return bool(await self._session.read(query, self._timeout))


class Authentication(Locks):
    async def reauthenticate(
        self, *, principal: str | None = None, password: str = "", token: Token | None = None
    ) -> None:
        """Gives the session the principal, roles and expiry time of other credentials."""
        await self._login.change(Credentials(principal, password, token))

    def authenticator(self, name: str) -> Opening[Stream[LoginRequest]]:
        """The logins that the authentication handler `name` has to decide. Several clients can serve as one handler."""

        async def open() -> Stream[LoginRequest]:
            async with time_limit(self._timeout, f"the handler {name} was not registered"):
                return await self._authenticator(name)

        return Opening(open)

    async def _authenticator(self, name: str) -> Stream[LoginRequest]:
        session = self._session
        instance = f"{AUTHENTICATOR}{name}@{secrets.token_hex(8)}"
        lock = await self._lock(instance, "connection")

        async def poll(wait_ms: int = POLL_MS) -> list[LoginRequest]:
            nonlocal lock
            answer = await session.poll("next_credentials", {"handler": name, "wait_ms": wait_ms})
            if not answer["serves"]:
                # The lock was lost with the connection.
                await lock.close()
                await asyncio.sleep(POLL_PAUSE_S)
                lock = await self._lock(instance, "connection")
            return [LoginRequest(session, name, answer["shown"], self._timeout)] if answer.get("shown") else []

        async def close() -> None:
            logins.end()
            await lock.close()

        logins = PolledInbox(lambda: session.restoration.insist(poll))
        try:
            for login in await poll(wait_ms=0):
                logins.put(login)
        except BaseException:
            await close()
            raise
        session.polled.add(logins)
        return Stream(logins, close)
