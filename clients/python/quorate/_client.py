"""The client for asyncio, and how to connect it."""

import asyncio
import ssl
from collections.abc import Mapping
from contextvars import Context
from os import PathLike

from ._api.authentication import Authentication
from ._api.base import open_session
from ._api.queues import Queues
from ._api.reading import Reading
from ._api.requests import Requests
from ._api.series import Series
from ._api.sessions import Sessions
from ._api.transactions import Transactions
from ._api.writing import Writing
from ._protocol.credentials import Credentials, Token
from ._protocol.encoding import Json
from ._protocol.link import url_of
from ._resources import Opening, Resource

FEATURES = 8 + 32 + 64 + 512 + 4096  # Calls, later values, idle heartbeats, pieces, and raw values.
TIMEOUT_S = 30


class Client(Reading, Writing, Transactions, Series, Queues, Requests, Authentication, Sessions, Resource):
    """Made by `connect`, for any number of tasks of one event loop. Changes are applied once and in order."""

    async def close(self) -> None:
        """Ends the session, after at most 30 s for running jobs and 2 s for unacknowledged changes.

        In the handler of a job, it only begins the close.
        """
        if self._workers.runs_caller:
            self._workers.stop()
            self._closing = asyncio.create_task(self.close(), context=Context())
            return
        try:
            await self._workers.finish()
        finally:
            await self._session.aclose()


def connect(
    *addresses: str,
    principal: str | None = None,
    password: str = "",
    token: Token | None = None,
    tls: str | PathLike[str] | ssl.SSLContext | None = None,
    properties: Mapping[str, str] | None = None,
    timeout: float = TIMEOUT_S,
    reconnect_timeout: float | None = None,
    heartbeat: float | None = None,
    write_timeout: float | None = TIMEOUT_S,
    silence_timeout: float | None = None,
    renew_session: bool = True,
    decimals: bool = False,
) -> Opening[Client]:
    """Opens a session on one of the nodes. Await it, or use it in `async with`. Times are in seconds.

    `tls` is the cluster's `ca.pem`, or a context. If `token` is a function, it is called again before a token expires.
    `heartbeat` fixes the interval of heartbeats, which is otherwise 2 s, and 10 s while a session is idle.
    `timeout` limits connecting, reads and requests, and `write_timeout` limits changes. A node drops a connection that
    is silent for `silence_timeout`. Unless `renew_session` is false, a new session replaces one that has expired or was
    lost. With `decimals`, JSON numbers with a fraction or an exponent are read as `Decimal`.
    """

    async def open() -> Client:
        if not addresses or not all(isinstance(address, str) for address in addresses):
            raise TypeError("pass each address as a separate argument: connect(first, second) or connect(*addresses)")
        urls = [url_of(address) for address in addresses]
        if tls and (plain := [url for url in urls if url.startswith("ws:")]):
            raise ValueError(f"tls is given, but {plain[0]} is not encrypted: begin the address with https://")
        hello: Json = {"version": 1, "client": "python/0.1", "features": FEATURES, "properties": dict(properties or {})}
        hello["reconnect_timeout_ms"] = None if reconnect_timeout is None else round(1000 * reconnect_timeout)
        if heartbeat is not None:
            if not 0.25 <= heartbeat <= 60:
                raise ValueError(f"heartbeat is {heartbeat}, but must be between 0.25 and 60 seconds")
            hello["beat_ms"] = round(1000 * heartbeat)
        if silence_timeout is not None:
            if not 2 <= silence_timeout <= 60:
                raise ValueError(f"silence_timeout is {silence_timeout}, but must be between 2 and 60 seconds")
            hello["silence_ms"] = round(1000 * silence_timeout)
        credentials = Credentials(principal, password, token)
        context = tls if tls is None or isinstance(tls, ssl.SSLContext) else ssl.create_default_context(cafile=tls)
        session, login = await open_session(urls, context, hello, credentials, timeout, renew_session, decimals)
        return Client(session, login, timeout, write_timeout)

    return Opening(open)
