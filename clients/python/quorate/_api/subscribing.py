"""Subscriptions, each of which is a selection scope of the client's session."""

import asyncio
import itertools

from .._protocol.credentials import DEADLINE
from .._protocol.selectors import Member, members_of, union_of
from .._protocol.subscriptions import ALL_TOPICS, Subscriber
from .._resources import Opening, Selection, Stream, Subscription
from .._values import Event, QuorateError
from .base import Base, time_limit

BUFFER_BYTES = 256 << 20
TOO_MANY = 208
SCOPE_NUMBERS = itertools.count(1)


class Subscribing(Base):
    def subscribe(
        self, *selectors: str, buffer_bytes: int = BUFFER_BYTES, timeout: float | None = None
    ) -> Opening[Subscription]:
        """The current values, then every later change. `buffer_bytes` limits the unread current values."""

        async def open() -> Subscription:
            selector = union_of(selectors)
            return Subscription(await self._subscribe(selector, members_of(selector), buffer_bytes, timeout))

        return Opening(open)

    def select(self, *selectors: str, timeout: float | None = None) -> Opening[Selection]:
        """Subscribes the session to topics whose events the program reads only with `events` or `batches`."""

        async def open() -> Selection:
            return Selection(await self._subscribe(union_of(selectors), [], BUFFER_BYTES, timeout))

        return Opening(open)

    def events(self, *, buffer_bytes: int = BUFFER_BYTES) -> Opening[Subscription]:
        """The known topics, then all events of the session in their order, also of topics that others have selected."""

        async def open() -> Subscription:
            subscriber = self._subscriber("all events", None, ALL_TOPICS, buffer_bytes)
            self._session.settle()
            return Subscription(subscriber)

        return Opening(open)

    def batches(self, *, buffer_bytes: int = BUFFER_BYTES) -> Opening[Stream[list[Event]]]:
        """Like `events`, with a list for the known topics and for each transaction or other change."""

        async def open() -> Stream[list[Event]]:
            return (await self.events(buffer_bytes=buffer_bytes)).batches()

        return Opening(open)

    async def _subscribe(
        self, selector: str, members: list[Member], buffer_bytes: int, timeout: float | None
    ) -> Subscriber:
        scope = f"subscription-{next(SCOPE_NUMBERS)}"
        subscriber = self._subscriber(selector, scope, members, buffer_bytes)
        try:
            await self._until_current(subscriber, buffer_bytes, self._timeout if timeout is None else timeout)
            if subscriber.error:
                raise subscriber.error
            self._session.check()
        except BaseException as error:
            subscriber.end()
            if isinstance(error, QuorateError) and error.code == TOO_MANY:
                error.args = (f"{error}; use a wider selector, several selectors in one call, or a second client",)
            raise
        return subscriber

    async def _until_current(self, subscriber: Subscriber, buffer_bytes: int, seconds: float) -> None:
        backlog = self._session.backlog
        command = {"select": {"scope": subscriber.scope, "selector": subscriber.name, "select": True}}
        with backlog.raised_to(buffer_bytes):
            try:
                async with time_limit(seconds, f"the current values of {subscriber.name} did not arrive"):
                    await self._session.register(subscriber, command)
                    await subscriber.is_current.wait()
            except QuorateError as error:
                if error.code == DEADLINE and backlog.is_full:
                    cause = f"they wait behind the unread events of {backlog.fullest.name}"
                    error.args = (f"{error}; {cause}: read those, or close that subscription",)
                raise

    def _subscriber(self, name: str, scope: str | None, members: list[Member], buffer_bytes: int) -> Subscriber:
        session = self._session
        session.check()

        def remove(subscriber: Subscriber) -> None:
            session.subscriptions.remove(subscriber)
            session.registrations.pop(subscriber, None)
            if scope:
                # Not awaited: a subscription can be closed while no node answers.
                session.clean_up({"select": {"scope": scope, "selector": "?.*//", "select": False}})
                asyncio.get_running_loop().call_soon(session.settle)

        subscriber = Subscriber(name, scope, members, session.backlog, buffer_bytes, session.decimals, remove)
        session.subscriptions.add(subscriber)
        return subscriber
