"""Conditions of updates and of the steps of transactions."""

from collections.abc import Callable
from types import EllipsisType
from typing import Any, Literal, NoReturn, Protocol

from .._protocol.encoding import Json, encode, plain
from .._values import TopicType

ANY = "any"  # Not None, which is the version of a topic without a value.
Operator = Literal["is", "==", "!=", ">", ">=", "<", "<="]
OPERATORS = {
    "is": "is",
    "==": "equal",
    "!=": "not_equal",
    ">": "greater",
    ">=": "greater_or_equal",
    "<": "less",
    "<=": "less_or_equal",
}
Nodes = list[Json | str]


class AnyLock(Protocol):
    """A lock of the asyncio client or of the blocking client."""

    def _constraint(self) -> Json: ...


class Condition:
    """A requirement on a topic. Make one with a static method, and combine several with `&` and `|`."""

    def __init__(self, nodes: Callable[[TopicType | None], Nodes]) -> None:
        self._nodes = nodes

    @staticmethod
    def missing() -> "Condition":
        """The topic does not exist."""
        return Condition(lambda _: ["no_topic"])

    @staticmethod
    def version(version: str | None) -> "Condition":
        """The topic has this version. None is the version of a topic without a value."""
        return Condition(lambda _: ["no_value" if version is None else {"version": {"version": version}}])

    @staticmethod
    def locked(lock: AnyLock) -> "Condition":
        """The lock has not been lost."""
        if not hasattr(lock, "_constraint"):
            raise TypeError(f"lock is {lock!r:.60}: pass a lock that has been awaited and acquired, or leave it out")
        return Condition(lambda _: [lock._constraint()])

    @staticmethod
    def value(operator: Operator, value: Any) -> "Condition":
        """Compares the topic's whole value."""
        name = _name_of(operator)

        def nodes(type: TopicType | None) -> Nodes:
            if "json" in (typed := encode(value, type)) and name == "is":
                return Condition.field("", operator, value)._nodes(type)
            return ["no_value" if value is None and name == "is" else {"value": {"operator": name, "value": typed}}]

        return Condition(nodes)

    @staticmethod
    def field(pointer: str, operator: Operator, value: Any) -> "Condition":
        """Compares the part of a JSON value at a JSON pointer, such as `/bid`."""
        comparison = {"pointer": pointer, "operator": _name_of(operator), "value": plain(value)}
        return Condition(lambda _: [{"json": {"conditions": [comparison]}}])

    @staticmethod
    def no_field(pointer: str) -> "Condition":
        """The JSON value has nothing at this pointer."""
        return Condition(lambda _: [{"json": {"conditions": [{"pointer": pointer}]}}])

    def __and__(self, other: "Condition") -> "Condition":
        return _joined("and", [self, other])

    def __or__(self, other: "Condition") -> "Condition":
        return _joined("or", [self, other])

    def __bool__(self) -> NoReturn:
        """Python's `and` and `or` would silently drop one of two conditions."""
        raise TypeError("combine conditions with & and |")


def constraint_of(
    type: TopicType | None,
    if_version: str | None,
    if_missing: Literal[True] | None,
    if_value: Any,
    lock: AnyLock | EllipsisType,
    condition: Condition | EllipsisType,
) -> Nodes:
    """The constraint that requires all the given options. An ellipsis stands for one that is left out."""
    if if_missing not in (True, None):
        raise ValueError("if_missing can only be True: to require that the topic exists, use if_version or add=False")
    parts = [] if lock is ... else [Condition.locked(lock)]
    if if_version != ANY:
        parts.append(Condition.version(if_version))
    if if_missing:
        parts.append(Condition.missing())
    if if_value is not ...:
        parts.append(Condition.value("is", if_value))
    if condition is not ...:
        parts.append(condition)
    return _joined("and", parts)._nodes(type) if parts else []


def _joined(kind: str, parts: list[Condition]) -> Condition:
    head: Nodes = [{kind: {"count": len(parts)}}] if len(parts) > 1 else []
    for part in parts:
        if not isinstance(part, Condition):
            raise TypeError(f"a condition is {part!r:.60}: make it with a method of Condition, or leave it out")
    return Condition(lambda type: head + [node for part in parts for node in part._nodes(type)])


def _name_of(operator: Operator) -> str:
    if operator not in OPERATORS:
        raise ValueError(f"{operator!r} is not an operator: use one of {', '.join(OPERATORS)}")
    return OPERATORS[operator]
