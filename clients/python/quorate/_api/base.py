"""The state that all parts of a client share."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from ssl import SSLContext
from typing import Any, get_args

from .._protocol.credentials import Credentials, Login
from .._protocol.encoding import Json
from .._protocol.inbox import Inbox
from .._protocol.renewal import Renewal
from .._protocol.session import Session
from .._values import QuorateError, ReadLevel
from .control_order import ControlOrder

READ_LEVELS = get_args(ReadLevel)
Reader = Callable[[Json], Awaitable[Any]]


class Base:
    def __init__(self, session: Session, login: Login, timeout: float, write_timeout: float | None) -> None:
        self._session, self._login, self._timeout = session, login, timeout
        self._write_timeout = write_timeout
        self._will = Inbox[None]()  # The key under which a renewed session finds the will.
        self._controls = ControlOrder()
        # The locks that a task holds or waits for. Each future is done when its task has given the lock up.
        self._claims: dict[str, asyncio.Future[Json]] = {}

    @property
    def session_id(self) -> str:
        """The ID of the client's session. A renewed session has another one."""
        return self._session.id

    def _write(self, command: Json, timeout: float | None = None) -> Awaitable[Json]:
        return self._session.command(command, self._write_timeout if timeout is None else timeout)

    def _reader(self, level: ReadLevel, at_least: str | None, timeout: float | None) -> Reader:
        if level not in READ_LEVELS:
            raise ValueError(f"read is {level!r}, but must be one of {', '.join(READ_LEVELS)}")
        return lambda query: self._session.read(query, self._timeout if timeout is None else timeout, level, at_least)


async def open_session(
    urls: list[str],
    tls: SSLContext | None,
    hello: Json,
    credentials: Credentials,
    timeout: float,
    renews: bool,
    decimals: bool,
) -> tuple[Session, Login]:
    session = Session(urls, tls, {**hello, "credentials": await credentials.present(timeout)}, decimals)
    try:
        await session.open(timeout)
    except BaseException:
        await session.aclose()
        raise
    login = Login(session, credentials, timeout)
    if renews:
        Renewal(session, login).enable()
    return session, login


@asynccontextmanager
async def time_limit(seconds: float, failure: str) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise QuorateError(f"{failure} within {seconds} s (506)", 506) from None


def texts(names: Sequence[str]) -> list[str]:
    """A string is a sequence of strings too, but its letters are never what was meant."""
    if isinstance(names, str):
        raise TypeError(f"pass a list, such as [{names!r}]")
    return list(names)
