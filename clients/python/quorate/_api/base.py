"""The state that all parts of a client share."""

import asyncio
from collections.abc import Sequence
from ssl import SSLContext

from .._protocol.credentials import Credentials, Login
from .._protocol.encoding import Json
from .._protocol.session import Session


class Base:
    def __init__(self, session: Session, login: Login, timeout: float) -> None:
        self._session, self._login, self._timeout = session, login, timeout
        self._subscriptions: dict[Session, Login] = {}
        # The locks that a task holds or waits for. Each future is done when its task has given the lock up.
        self._claims: dict[str, asyncio.Future[Json]] = {}

    @property
    def session_id(self) -> str:
        """The ID of the client's session. Subscriptions have separate sessions."""
        return self._session.id


async def open_session(
    urls: list[str],
    tls: SSLContext | None,
    hello: Json,
    credentials: Credentials,
    timeout: float,
    buffer_bytes: int | None = None,
) -> tuple[Session, Login]:
    session = Session(urls, tls, {**hello, "credentials": await credentials.present(timeout)}, buffer_bytes)
    try:
        await session.open(timeout)
    except BaseException:
        await session.aclose()
        raise
    return session, Login(session, credentials, timeout)


def texts(names: Sequence[str]) -> list[str]:
    """A string is a sequence of strings too, but its letters are never what was meant."""
    if isinstance(names, str):
        raise TypeError(f"pass a list, such as [{names!r}]")
    return list(names)
