"""The blocking client. Each method runs the method of the asyncio client that has the same name."""

import asyncio
import functools
import threading
from collections.abc import Awaitable, Callable
from typing import Concatenate, TypeVar

from .. import _client, _resources
from .._api import locks
from .._api.locks import LockScope
from .._api.subscribing import BUFFER_BYTES
from ._queues import Job, work
from ._runner import Runner, runner
from ._wrappers import (
    Item,
    Lock,
    LoginRequest,
    Parameters,
    Request,
    Resource,
    Selection,
    Stream,
    Subscription,
    blocking,
)

Async = _client.Client
Given = TypeVar("Given")


def _streaming(
    method: Callable[Concatenate[Async, Parameters], Awaitable[_resources.Stream[Given]]],
    wrap: Callable[[Runner, Given], Item],
) -> Callable[Concatenate["Client", Parameters], Stream[Item]]:
    @functools.wraps(method, assigned=("__name__", "__doc__"))
    def call(self: "Client", /, *args: Parameters.args, **kwargs: Parameters.kwargs) -> Stream[Item]:
        return Stream(self._runner, self._runner.open(lambda: method(self._inner, *args, **kwargs), self._inner), wrap)

    return call


def _records(
    method: Callable[Concatenate[Async, Parameters], Awaitable[_resources.Stream[Item]]],
) -> Callable[Concatenate["Client", Parameters], Stream[Item]]:
    return _streaming(method, lambda _, item: item)


class Client(Resource[Async]):
    """Made by `connect`, for any number of threads of one process. Closing it closes its streams and locks too."""

    @property
    def session_id(self) -> str:
        """The ID of the client's session. A renewed session has another one."""
        return self._inner.session_id

    add = blocking(Async.add)
    set = blocking(Async.set)
    patch = blocking(Async.patch)
    publish = blocking(Async.publish)
    remove = blocking(Async.remove)
    set_will = blocking(Async.set_will)
    clear_will = blocking(Async.clear_will)
    transact = blocking(Async.transact)
    get = blocking(Async.get)
    fetch = blocking(Async.fetch)
    history = blocking(Async.history)
    batches = _records(Async.batches)

    append = blocking(Async.append)
    edit = blocking(Async.edit)
    series = blocking(Async.series)
    follow = _records(Async.follow)

    request = blocking(Async.request)
    request_sessions = blocking(Async.request_sessions)
    handle = _streaming(Async.handle, Request)
    session_requests = _streaming(Async.session_requests, Request)
    missing_topics = _records(Async.missing_topics)

    reauthenticate = blocking(Async.reauthenticate)
    authenticator = _streaming(Async.authenticator, LoginRequest)

    session = blocking(Async.session)
    sessions = blocking(Async.sessions)
    watch_sessions = _records(Async.watch_sessions)
    close_sessions = blocking(Async.close_sessions)
    change_sessions = blocking(Async.change_sessions)
    select_for = blocking(Async.select_for)
    deselect_for = blocking(Async.deselect_for)

    def subscribe(
        self, *selectors: str, buffer_bytes: int = BUFFER_BYTES, timeout: float | None = None
    ) -> Subscription:
        """The current values, then every later change."""
        inner = self._runner.open(
            lambda: self._inner.subscribe(*selectors, buffer_bytes=buffer_bytes, timeout=timeout), self._inner
        )
        return Subscription(self._runner, inner, lambda _, event: event)

    def select(self, *selectors: str, timeout: float | None = None) -> Selection:
        """Subscribes the session to topics whose events the program reads only with `events` or `batches`."""
        inner = self._runner.open(lambda: self._inner.select(*selectors, timeout=timeout), self._inner)
        return Selection(self._runner, inner)

    def events(self, *, buffer_bytes: int = BUFFER_BYTES) -> Subscription:
        """The known topics, then all events of the session in their order, also of topics that others have selected."""
        inner = self._runner.open(lambda: self._inner.events(buffer_bytes=buffer_bytes), self._inner)
        return Subscription(self._runner, inner, lambda _, event: event)

    def take_jobs(self, queue: str, *, max: int = 1, wait: float = 0) -> list[Job]:
        """Leases up to `max` jobs, and waits up to `wait` seconds for the first. The caller settles or extends them."""
        jobs = self._runner.run(lambda: self._inner.take_jobs(queue, max=max, wait=wait))
        return [Job(self._runner, job) for job in jobs]

    def work(
        self, queue: str, handler: Callable[[Job], object], *, concurrency: int = 1, stop: threading.Event | None = None
    ) -> None:
        """Like `quorate.Client.work`. Each running job has a separate thread."""
        self._runner.run(lambda: work(self._runner, self._inner, queue, handler, concurrency, stop))

    def lock(self, name: str, *, scope: LockScope = "session", timeout: float | None = None) -> Lock:
        """Waits until this thread holds the lock. Raises `TimeoutError` after `timeout` seconds."""
        return self._wait_for(self._inner.lock(name, scope=scope), timeout)

    def exclusive_writer(self, branch: str, *, scope: LockScope = "connection", timeout: float | None = None) -> Lock:
        """Waits until this session is the only one that may update the topics at and below a path."""
        return self._wait_for(self._inner.exclusive_writer(branch, scope=scope), timeout)

    def try_lock(self, name: str, *, scope: LockScope = "session") -> Lock | None:
        """Acquires a lock without waiting. None if another session, or another thread of this client, holds it."""
        lock = self._runner.open(lambda: self._inner.try_lock(name, scope=scope), self._inner)
        return Lock(self._runner, lock) if lock else None

    def _wait_for(self, opening: Awaitable[locks.Lock], timeout: float | None) -> Lock:
        async def acquire() -> locks.Lock:
            async with asyncio.timeout(timeout):
                return await opening

        return Lock(self._runner, self._runner.open(acquire, self._inner))


def _connecting(connect: Callable[Parameters, Awaitable[Async]]) -> Callable[Parameters, Client]:
    @functools.wraps(connect, assigned=("__name__",))
    def call(*args: Parameters.args, **kwargs: Parameters.kwargs) -> Client:
        """Opens a session on one of the nodes, with the options of `quorate.connect`."""
        current = runner()
        return Client(current, current.open(lambda: connect(*args, **kwargs), None))

    return call


connect = _connecting(_client.connect)
