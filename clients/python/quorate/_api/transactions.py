"""Atomic changes of several topics: `docs/guides/transactions.md`."""

from collections.abc import Iterable, Mapping
from dataclasses import KW_ONLY, dataclass
from types import EllipsisType
from typing import Any, Literal

from .._protocol.encoding import Json, keyed
from .._values import QuorateError, TopicType
from .base import Base
from .conditions import ANY, AnyLock, Condition, constraint_of
from .writing import Adding, message_of, update_of

STEPS_MAX = 256
INVALID_TRANSACTION = 325


@dataclass(frozen=True)
class Step:
    """The base of all steps. Its conditions apply to the state before the transaction.

    `if_version=None` requires a topic without a value. `type` is the type of the value and of `if_value`.
    """

    path: str
    _: KW_ONLY
    if_version: str | None = ANY
    if_missing: Literal[True] | None = None
    if_value: Any = ...
    lock: AnyLock | EllipsisType = ...
    condition: Condition | EllipsisType = ...
    type: TopicType | None = None

    def __post_init__(self) -> None:
        self._constraint()  # A mistake raises where the step is made.

    def _encoded(self) -> Json:
        return {"path": self.path, "constraint": self._constraint(), "action": self._action()}

    def _action(self) -> Json | str:
        raise TypeError("a step must be a Check, Set, Publish or Remove")

    def _constraint(self) -> list[Json | str]:
        return constraint_of(self.type, self.if_version, self.if_missing, self.if_value, self.lock, self.condition)


class Check(Step):
    """Changes nothing, but makes the transaction depend on its conditions."""

    def _action(self) -> str:
        if not self._constraint():
            raise ValueError(f"the check of {self.path} needs if_version, if_missing, if_value, lock or condition")
        return "check"


@dataclass(frozen=True)
class Set(Step):
    """Sets a topic, with the options of `Client.set`."""

    value: Any
    _: KW_ONLY
    add: Adding = True
    properties: Mapping[str, str] | None = None

    def _action(self) -> Json:
        return {"set": update_of(self.value, self.type, self.add, self.properties, self.if_missing)}


@dataclass(frozen=True)
class Publish(Step):
    """Sends a message to the subscribers of a path. No topic is needed or changed."""

    value: Any
    _: KW_ONLY
    headers: Mapping[str, str] | None = None

    def _action(self) -> Json:
        return {"publish": message_of(self.value, self.type, self.headers)}


class Remove(Step):
    """Removes one topic if it exists, but not the topics below it."""

    def _action(self) -> str:
        return "remove"


class Done(Step):
    """`Done(job.receipt)` finishes a job. The transaction fails with 736 if the receipt is no longer valid."""

    def _action(self) -> str:
        return "done"


class Transactions(Base):
    async def transact(
        self, steps: Iterable[Step], *, idempotency_key: str | None = None, timeout: float | None = None
    ) -> str:
        """Applies all steps or none, and returns the new version of the topics that are set.

        If a step fails, the `QuorateError` has its number in `step`, counted from 1, and its topic in `path`.
        """
        listed = list(steps)
        if len(listed) > STEPS_MAX:
            text = f"the transaction has {len(listed)} steps, but the limit is {STEPS_MAX} ({INVALID_TRANSACTION})"
            raise QuorateError(text, INVALID_TRANSACTION)
        command = {"transact": {"steps": [step._encoded() for step in listed]}}
        return str((await self._write(keyed(command, idempotency_key), timeout))["index"])
