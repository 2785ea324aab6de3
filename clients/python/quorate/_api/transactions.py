"""Atomic changes of several topics: `docs/guides/transactions.md`."""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, replace
from typing import Any, Literal

from .._protocol.encoding import Json, encode, keyed
from .._values import QuorateError, TopicType
from .base import Base
from .conditions import ANY, AnyLock, Condition, constraint_of
from .writing import EXISTS_MISMATCH, INCOMPATIBLE_VALUE, message_of

STEPS_MAX = 256
INVALID_TRANSACTION, PERMISSION_DENIED = 325, 401


@dataclass(frozen=True)
class Step:
    """The base of all steps. Its conditions apply to the state before the transaction.

    `if_version=None` requires a topic without a value. `type` is the type of the value and of `if_value`.
    It defaults to the type of the existing topic.
    """

    path: str
    _: KW_ONLY
    if_version: str | None = ANY
    if_missing: Literal[True] | None = None
    if_value: Any = ...
    lock: AnyLock | None = None
    condition: Condition | None = None
    type: TopicType | None = None

    def __post_init__(self) -> None:
        if self.if_missing not in (True, None):
            raise ValueError(
                f"if_missing can only be True: to require that {self.path} exists, use if_version or add=False"
            )

    def _needs_type(self) -> bool:
        """Whether the value fits several types, so that the topic has to decide."""
        value = self.value if isinstance(self, Set | Publish) else self.if_value
        if value is ... and self.condition is not None:
            return self.condition._needs_type and not self.type
        is_clear = value is ... or isinstance(value, dict | list | tuple | bool | bytes | bytearray | memoryview)
        return not (is_clear or self.type or self.if_missing)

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
    """Sets a topic. A missing topic is added with `properties`, unless `add` is False."""

    value: Any
    _: KW_ONLY
    add: bool = True
    properties: Mapping[str, str] | None = None

    def _action(self) -> Json:
        fields: Json = {"value": encode(self.value, self.type)}
        if self.add:
            fields["specification"] = {"type": next(iter(fields["value"])), "properties": dict(self.properties or {})}
        elif self.properties or self.if_missing:
            raise ValueError(f"properties and if_missing are for adding a topic, but add is False for {self.path}")
        return {"set": fields}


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
        try:
            return str((await self._write(lambda: self._transaction(listed, idempotency_key), timeout))["index"])
        except QuorateError as error:
            is_from_node = error.__cause__ is None
            if is_from_node and error.step and error.code in (EXISTS_MISMATCH, INCOMPATIBLE_VALUE):
                error.args = (f"{error}{await self._type_advice(listed[error.step - 1])}",)
            raise

    async def _transaction(self, steps: list[Step], idempotency_key: str | None) -> Json:
        """The command, in which the values have the types of their topics."""
        paths = [step.path for step in steps if step._needs_type()]
        types = dict(zip(paths, await asyncio.gather(*map(self._type_at, paths)), strict=True))
        encoded = []
        for number, step in enumerate(steps, 1):
            value = step.value if isinstance(step, Set | Publish) else step.if_value
            if (found := types.get(step.path)) and value is not ...:
                try:
                    encode(value, found)
                except (TypeError, ValueError, OverflowError) as error:
                    text = f"step {number} ({step.path}): the value does not match the topic's type {found} (305)"
                    raise QuorateError(text, INCOMPATIBLE_VALUE, number, step.path) from error
            encoded.append(replace(step, type=step.type or found)._encoded())
        return keyed({"transact": {"steps": encoded}}, idempotency_key)

    async def _type_at(self, path: str) -> TopicType | None:
        """None if the topic is missing, or this client may not read it."""
        query = {"fetch": {"selector": f">{path.strip('/')}"}}
        try:
            page = await self._session.read(query, self._timeout)
        except QuorateError as error:
            if error.code != PERMISSION_DENIED:
                raise
            return None
        return next((row["type"] for row in page["rows"]), None)

    async def _type_advice(self, step: Step) -> str:
        with suppress(QuorateError):
            if found := await self._type_at(step.path):
                properties = ", and its properties or none" if isinstance(step, Set) and step.properties else ""
                return f': the topic has the type {found}; pass such a value with type="{found}"{properties}'
        return ": pass the topic's type with type="
