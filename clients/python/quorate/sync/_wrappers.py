"""The blocking forms of what a client returns."""

import asyncio
import functools
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from .. import _resources
from .._api import authentication, locks
from .._protocol import calls
from .._protocol.encoding import Json
from .._values import Event, TopicType
from ._runner import Runner

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")
Item = TypeVar("Item")
Inner = TypeVar("Inner")
Opened = TypeVar("Opened", bound=_resources.Resource)


class Wrapper(Generic[Inner]):
    def __init__(self, runner: Runner, inner: Inner) -> None:
        self._runner, self._inner = runner, inner


def blocking(
    method: Callable[Concatenate[Inner, Parameters], Awaitable[Result]],
) -> Callable[Concatenate[Wrapper[Any], Parameters], Result]:
    """A method of a wrapper that runs `method`, and has its parameters and documentation."""

    @functools.wraps(method)
    def call(self: Wrapper[Any], /, *args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
        return self._runner.run(lambda: method(self._inner, *args, **kwargs))

    return call


class Resource(Wrapper[Opened]):
    def close(self) -> None:
        """Takes a few seconds at most, or 30 s more for a client's running jobs. Closing again has no effect."""
        self._runner.close(self._inner)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, exception: object, *_: object) -> None:
        if exception and not self._runner.is_inherited:
            self._runner.run(self._inner._fail)
        self.close()


class Selection(Resource[_resources.Selection]):
    """Keeps the session subscribed to topics until it is closed."""


class Stream(Resource[_resources.Stream[Any]], Iterator[Item]):
    """Items for `for`. If several threads read it, each item goes to one of them. Closing it ends their loops."""

    def __init__(self, runner: Runner, inner: _resources.Stream[Any], wrap: Callable[[Runner, Any], Item]) -> None:
        super().__init__(runner, inner)
        self._wrap = wrap
        # Events are handed over in portions, because a change of threads costs more than an event.
        self._handed_over: deque[Any] = deque()
        self._turn = asyncio.Lock()

    def next(self, timeout: float | None = None) -> Item:
        """The next item. Raises `TimeoutError` after `timeout` seconds, and `StopIteration` at the end."""
        self._runner.check()
        deadline = None if timeout is None else time.monotonic() + timeout
        while True:
            try:
                popped = self._handed_over.popleft()
            except IndexError:
                pass
            else:
                return self._wrap(self._runner, self._inner._inbox.unpack(popped))
            try:
                self._runner.run(lambda: self._hand_over(deadline))
            except StopAsyncIteration:
                raise StopIteration from None

    async def _hand_over(self, deadline: float | None) -> None:
        """It fills the deque on the background thread, so an interrupted wait loses no item."""
        inbox = self._inner._inbox
        async with asyncio.timeout(None if deadline is None else deadline - time.monotonic()), self._turn:
            self._inner._check()
            if not self._handed_over:
                await inbox.wait()
                self._handed_over.extend(inbox.pop_several())

    def __next__(self) -> Item:
        return self.next()


class Subscription(Stream[Event]):
    """The events of a subscription, for `for`."""

    _inner: _resources.Subscription

    def batches(self) -> Stream[list[Event]]:
        """The remaining events, with a list for the initial values and for each transaction or other change."""

        async def group() -> _resources.Stream[list[Event]]:
            self._inner._inbox.put_back(list(self._handed_over))
            self._handed_over.clear()
            return self._inner.batches()

        return Batches(self, self._runner.run(group))


class Batches(Stream[list[Event]]):
    def __init__(self, subscription: Subscription, inner: _resources.Stream[list[Event]]) -> None:
        super().__init__(subscription._runner, inner, lambda _, batch: batch)
        self._subscription = subscription

    def close(self) -> None:
        """Closes the subscription."""
        self._subscription.close()


class Lock(Resource[locks.Lock]):
    """A lock that the session has acquired. It can be lost unnoticed, so pass it to `set` as `lock`."""

    def __init__(self, runner: Runner, inner: locks.Lock) -> None:
        super().__init__(runner, inner)
        self.name, self.sequence = inner.name, inner.sequence

    is_held = blocking(locks.Lock.is_held)

    @property
    def is_lost(self) -> bool:
        """Whether the client has noticed that the session or connection that held the lock has ended."""
        return self._inner.is_lost

    def lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost (True) or released (False). Raises `TimeoutError` after `timeout` seconds."""
        return self._runner.run(lambda: asyncio.wait_for(self._inner.lost(), timeout))

    def release(self) -> bool:
        """Waits until the cluster has released the lock. False if the lock had already been lost."""
        with self:
            return self._runner.run(self._inner.release)

    def _constraint(self) -> Json:
        return self._inner._constraint()


class Request(Wrapper[calls.Request]):
    """A request of the session `sender`. Any thread may answer it, and only the first answer counts."""

    def __init__(self, runner: Runner, inner: calls.Request) -> None:
        super().__init__(runner, inner)
        self.path, self.value, self.sender, self.properties = inner.path, inner.value, inner.sender, inner.properties

    def respond(self, value: object, *, type: TopicType | None = None) -> None:
        self._runner.post(functools.partial(self._inner._send, self._inner._response(value, type)))

    def reject(self, reason: str) -> None:
        """The sender gets error 605 with this reason."""
        self._runner.post(functools.partial(self._inner._send, self._inner._rejection(reason)))


class LoginRequest(Wrapper[authentication.LoginRequest]):
    """A client that wants to connect. Each verdict returns False if it came too late: the cluster waits 2 s."""

    def __init__(self, runner: Runner, inner: authentication.LoginRequest) -> None:
        super().__init__(runner, inner)
        self.principal, self.password, self.token = inner.principal, inner.password, inner.token
        self.properties, self.address = inner.properties, inner.address

    allow = blocking(authentication.LoginRequest.allow)
    deny = blocking(authentication.LoginRequest.deny)
    abstain = blocking(authentication.LoginRequest.abstain)
