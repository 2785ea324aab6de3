"""The search for a node: connections in parallel, but one hello at a time."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from ssl import SSLCertVerificationError, SSLContext, SSLError

from websockets import InvalidStatus, WebSocketException

from .._values import QuorateError
from .encoding import Json, error_of
from .link import Link, url_of

STAGGER_S = 0.3
# A resume tries the failed node last, and the others may be busy with a fleet.
RESUME_STAGGER_S_MIN, RESUME_STAGGER_S_MAX = 1.0, 2.0
HELLO_STAGGER_S = 2.0  # How long the next address is not tried while a hello is unanswered.
PAUSE_S_MIN, PAUSE_S_MAX = 0.05, 1.0
ADDRESSES_MAX = 64
TRANSIENT = {106, 202, 209, 210, 216, 220, 223, *range(502, 510), 599}  # 202, 223: another connection has the session.
ENDED = {201, 206, 222}
NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")  # How OpenSSL reports an answer in plain text.


def remedy_for(failure: Exception | None) -> str | None:
    """None unless the program's options are wrong, so that no later attempt can succeed."""
    if isinstance(failure, SSLCertVerificationError):
        return "check the host, and pass the cluster's ca.pem as tls"
    if isinstance(failure, SSLError) and getattr(failure, "reason", "") in NOT_TLS:
        return "this port does not use TLS: configure TLS on the node, or begin the address with http://"
    if isinstance(failure, InvalidStatus) and "tls-required" in failure.response.headers.get_all("Quorate-Error"):
        return "this port uses TLS: begin the address with https://"
    return None


class Search:
    def __init__(self, urls: list[str], tls: SSLContext | None, greet: Callable[[Link], Awaitable[Json]]) -> None:
        self.urls, self.tls, self._greet = list(dict.fromkeys(urls)), tls, greet
        self.is_needed = asyncio.Event()
        self.is_needed.set()
        self.current = ""  # The address of the session's connection, while that is open.
        self.welcome: Json = {}
        self.secrets: list[str] = []  # That of the newest welcome, and the one that was sent for it.
        self.failures: dict[str, Exception] = {}
        self.is_own_refusal = False  # The last refusal came from the cluster and lineage of the session.
        self.skips_unreachable = False  # Only the reachable nodes have to agree that the session has ended.
        self._turn = asyncio.Lock()

    async def run(self) -> None:
        """Ends with an error when no node will ever serve the session."""
        attempts: dict[str, asyncio.Task[None]] = {}
        pause = PAUSE_S_MIN
        async with asyncio.TaskGroup() as group:
            while await self.is_needed.wait():
                urls = self.urls
                for url in urls:
                    is_free = url != self.current and (url not in attempts or attempts[url].done())
                    # A welcome replaces the list, and so ends the round.
                    if is_free and self.is_needed.is_set() and urls is self.urls:
                        attempts[url] = group.create_task(self._attempt(url))
                        await asyncio.wait([attempts[url]], timeout=self._stagger())
                        await self._await_answer()
                pause = min(2 * pause, PAUSE_S_MAX) if self.is_needed.is_set() else PAUSE_S_MIN
                await asyncio.sleep(random.uniform(pause / 2, pause))

    def _stagger(self) -> float:
        """The time after which the next address is tried in parallel."""
        return random.uniform(RESUME_STAGGER_S_MIN, RESUME_STAGGER_S_MAX) if self.welcome else STAGGER_S

    async def _await_answer(self) -> None:
        """A node that has a hello is alive, however busy. Another connection would only add to the load."""
        with suppress(TimeoutError):
            async with asyncio.timeout(HELLO_STAGGER_S), self._turn:
                pass

    async def _attempt(self, url: str) -> None:
        link = None
        try:
            link = await Link.dial(url, self.tls)
            async with self._turn:
                if not self.is_needed.is_set():
                    return
                line = await self._greet(link)
            if "welcome" in line:
                link = None
                self._welcomed(url, line["welcome"])
            else:
                self._refused(url, line["refused"])
                await asyncio.sleep(min(line["refused"].get("retry_ms", 0) / 1000, PAUSE_S_MAX))
        except (OSError, EOFError, ValueError, WebSocketException) as error:
            self.failures[url] = error
            if not self.welcome and all(remedy_for(self.failures.get(other)) for other in self.urls):
                raise QuorateError(f"{url}: {error}: {remedy_for(error)}") from error
        finally:
            if link:
                link.abort()

    def _welcomed(self, url: str, welcome: Json) -> None:
        self.current, self.welcome, self.failures = url, welcome, {}
        self.secrets = [welcome["secret"], *self.secrets[:1]]
        self.is_needed.clear()
        self._learn(welcome)
        # When this node ends, all others get a part of its sessions.
        self.urls = sorted(self.urls, key=lambda other: (other == url, random.random()))

    def _refused(self, url: str, refusal: Json) -> None:
        self._learn(refusal)
        error = self.failures[url] = error_of(refusal)
        if not self.welcome and error.code not in TRANSIENT:
            raise error
        # A node of another lineage may not know the session.
        self.is_own_refusal = all(refusal.get(key) == self.welcome.get(key) for key in ("cluster", "lineage"))
        if error.code in ENDED and (self.is_own_refusal or all(map(self._confirms_end, self.urls))):
            if error.code != 206 or len(self.secrets) < 2:
                raise error
            self.secrets, self.failures = self.secrets[1:], {}

    def _confirms_end(self, url: str) -> bool:
        failure = self.failures.get(url)
        if isinstance(failure, QuorateError):
            return failure.code in ENDED
        return failure is not None and self.skips_unreachable

    def _learn(self, answer: Json) -> None:
        for url in (url_of(node["address"]) for node in answer.get("nodes", ())):
            # Credentials are sent without encryption only if the program has given such an address.
            is_allowed = url.startswith("wss:") or any(known.startswith("ws:") for known in self.urls)
            if is_allowed and url not in self.urls and len(self.urls) < ADDRESSES_MAX:
                self.urls.append(url)
