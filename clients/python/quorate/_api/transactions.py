"""Atomic changes of several topics: `docs/transactions.md`."""

from collections.abc import Iterable, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Any, Protocol

from .._protocol.encoding import Json, encode
from .._values import QuorateError, TopicType
from .base import Base
from .writing import ANY

STEPS_MAX = 256
INVALID_TRANSACTION = 325


class AnyLock(Protocol):
    """A lock of the asyncio client or of the blocking client."""

    def _constraint(self) -> Json: ...


@dataclass(frozen=True)
class Step:
    """The base of `Check`, `Set` and `Remove`. Its conditions apply to the state before the transaction.

    `if_version=None` requires a topic without a value. `type` is the type of the value and of `if_value`.
    """

    path: str
    _: KW_ONLY
    if_version: str | None = ANY
    if_missing: bool = False
    if_value: Any = ...
    lock: AnyLock | None = None
    type: TopicType | None = None

    def _action(self) -> Json | str:
        raise TypeError("a step must be a Check, Set or Remove")

    def _constraint(self) -> list[Json | str]:
        nodes: list[Json | str] = [self.lock._constraint()] if self.lock else []
        if self.if_version != ANY:
            nodes.append("no_value" if self.if_version is None else {"version": {"version": self.if_version}})
        if self.if_missing:
            nodes.append("no_topic")
        if self.if_value is not ...:
            if "json" in (value := encode(self.if_value, self.type)):
                nodes.append({"json": {"conditions": [{"pointer": "", "operator": "is", "value": self.if_value}]}})
            else:
                nodes.append("no_value" if self.if_value is None else {"value": {"operator": "is", "value": value}})
        return [{"and": {"count": len(nodes)}}, *nodes] if len(nodes) > 1 else nodes


class Check(Step):
    """Changes nothing, but makes the transaction depend on its conditions."""

    def _action(self) -> str:
        if not self._constraint():
            raise ValueError(f"the check of {self.path} needs if_version, if_missing, if_value or lock")
        return "check"


@dataclass(frozen=True)
class Set(Step):
    """Sets a topic. With `add` or `if_missing`, a missing topic is added with `properties`."""

    value: Any
    _: KW_ONLY
    add: bool = False
    properties: Mapping[str, str] | None = None

    def _action(self) -> Json:
        fields: Json = {"value": encode(self.value, self.type)}
        if self.add or self.if_missing:
            fields["specification"] = {"type": next(iter(fields["value"])), "properties": dict(self.properties or {})}
        elif self.properties:
            raise ValueError(f"properties are for a topic that is added: pass add=True for {self.path}")
        return {"set": fields}


class Remove(Step):
    """Removes one topic if it exists, but not the topics below it."""

    def _action(self) -> str:
        return "remove"


class Transactions(Base):
    async def transact(self, steps: Iterable[Step]) -> str:
        """Applies all steps or none, and returns the new version of the topics that are set.

        If a step fails, the `QuorateError` has its number in `step`, counted from 1, and its topic in `path`.
        """
        encoded = [{"path": step.path, "constraint": step._constraint(), "action": step._action()} for step in steps]
        if len(encoded) > STEPS_MAX:
            text = f"the transaction has {len(encoded)} steps, but the limit is {STEPS_MAX} ({INVALID_TRANSACTION})"
            raise QuorateError(text, INVALID_TRANSACTION)
        return str((await self._session.command({"transact": {"steps": encoded}}))["index"])
