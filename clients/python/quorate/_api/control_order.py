"""Keeps changes of sessions in the order of their calls, although their searches for sessions end in any order."""

import asyncio
from collections import OrderedDict


class ControlOrder:
    def __init__(self) -> None:
        self._turns: OrderedDict[asyncio.Event, str | None] = OrderedDict()

    def has(self, filter: str) -> bool:
        return filter in self._turns.values()

    def enter(self, filter: str | None) -> asyncio.Event:
        """The event is set when all earlier calls have left."""
        turn = asyncio.Event()
        self._turns[turn] = filter
        next(iter(self._turns)).set()
        return turn

    def leave(self, turn: asyncio.Event) -> None:
        self._turns.pop(turn, None)
        if self._turns:
            next(iter(self._turns)).set()
