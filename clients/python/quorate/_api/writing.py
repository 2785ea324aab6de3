"""Adding, setting and removing topics, and publishing messages."""

from collections.abc import Mapping, Sequence
from types import EllipsisType
from typing import Any, Literal

from .._protocol.encoding import Json, encode, keyed, plain
from .._values import QuorateError, TopicType
from .base import Base
from .conditions import ANY, AnyLock, Condition, constraint_of

NO_SUCH_TOPIC, EXISTS_MISMATCH = 301, 302
Adding = bool | Literal["if_missing"]


class Writing(Base):
    async def add(
        self,
        path: str,
        type: TopicType = "json",
        properties: Mapping[str, str] | None = None,
        *,
        timeout: float | None = None,
    ) -> bool:
        """Adds a topic without a value. False if it exists with this type and these properties."""
        specification = {"type": type, "properties": dict(properties or {})}
        answer = await self._write({"add_topic": {"path": path, "specification": specification}}, timeout)
        return "reply" in answer and bool(answer["reply"]["topic"]["created"])

    async def set(
        self,
        path: str,
        value: Any,
        *,
        type: TopicType | None = None,
        add: Adding = True,
        properties: Mapping[str, str] | None = None,
        if_version: str | None = ANY,
        if_missing: Literal[True] | None = None,
        if_value: Any = ...,
        lock: AnyLock | EllipsisType = ...,
        condition: Condition | EllipsisType = ...,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> str | None:
        """Returns the new version when a quorum has stored it, or None if the topic had this value.

        A missing topic is added with `type` and `properties`, unless `add` is False. If `properties` are given, an
        existing topic must have exactly these, unless `add` is "if_missing". With `lock`, the update fails if that lock
        has been lost.
        """
        fields = {"path": path, **update_of(value, type, add, properties, if_missing)}
        if constraint := constraint_of(type, if_version, if_missing, if_value, lock, condition):
            fields["constraint"] = constraint
        try:
            return _version_of(await self._write(keyed({"set_topic": fields}, idempotency_key), timeout))
        except QuorateError as error:
            if error.code == NO_SUCH_TOPIC and not add:
                error.args = (f"{error}; add the topic {path} first, or leave out add=False",)
            elif error.code == EXISTS_MISMATCH:
                error.args = (f'{error}; pass the type and properties of {path}, or add="if_missing"',)
            raise

    async def patch(
        self,
        path: str,
        operations: Sequence[Mapping[str, Any]],
        *,
        if_version: str | None = ANY,
        if_value: Any = ...,
        lock: AnyLock | EllipsisType = ...,
        condition: Condition | EllipsisType = ...,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> str | None:
        """Applies all operations of a JSON Patch (RFC 6902) to a JSON topic, or none. The result is that of `set`."""
        if not isinstance(operations, list | tuple):
            raise TypeError('pass a list of operations, such as [{"op": "replace", "path": "/bid", "value": 1}]')
        constraint = constraint_of(None, if_version, None, if_value, lock, condition)
        command = {"patch_topic": {"path": path, "patch": plain(operations), "constraint": constraint}}
        return _version_of(await self._write(keyed(command, idempotency_key), timeout))

    async def publish(
        self,
        path: str,
        value: Any,
        *,
        type: TopicType | None = None,
        headers: Mapping[str, str] | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> str:
        """Sends a message to the subscribers of a path, and returns its position. No topic is needed or changed."""
        message = {"path": path, **message_of(value, type, headers)}
        return str((await self._write(keyed({"publish": message}, idempotency_key), timeout))["index"])

    async def set_will(
        self, path: str, value: Any, *, delay: float, type: TopicType | None = None, timeout: float | None = None
    ) -> None:
        """The cluster sets this existing topic when it has lost contact with the client for `delay` seconds."""
        command = {"set_will": {"will": {"path": path, "value": encode(value, type), "delay_ms": round(1000 * delay)}}}
        with self._session.restoration.paused(self._will):
            await self._write(command, timeout)
        self._session.registrations[self._will] = command

    async def clear_will(self, *, timeout: float | None = None) -> None:
        """Deletes the will, if the session has one."""
        with self._session.restoration.paused(self._will):
            await self._write({"set_will": {}}, timeout)
        self._session.registrations.pop(self._will, None)

    async def remove(self, selector: str, *, timeout: float | None = None) -> int:
        """Removes topics, in several commands if they are many, and returns their number."""
        count, start = 0, None
        while True:
            answer = await self._write({"remove_topics": {"selector": selector, "from": start}}, timeout)
            count += int(answer["reply"]["removed"]["count"])
            if not (start := answer["reply"]["removed"].get("next")):
                return count


def update_of(
    value: Any, type: TopicType | None, add: Adding, properties: Mapping[str, str] | None, if_missing: bool | None
) -> Json:
    """The fields that `set` and its step have in common."""
    if add not in (True, False, "if_missing"):
        raise ValueError(f'add is {add!r}, but must be True, False or "if_missing"')
    typed = encode(value, type)
    if not add:
        if properties or if_missing:
            raise ValueError("properties and if_missing are for adding a topic, but add is False")
        return {"value": typed}
    if not properties:
        return {"value": typed, "add": {}}
    if add == "if_missing":
        return {"value": typed, "add": {"properties": dict(properties)}}
    return {"value": typed, "specification": {"type": next(iter(typed)), "properties": dict(properties)}}


def _version_of(answer: Json) -> str | None:
    return None if answer.get("unchanged") else str(answer["index"])


def message_of(value: Any, type: TopicType | None, headers: Mapping[str, str] | None) -> Json:
    return {"value": encode(value, type), **({"headers": dict(headers)} if headers else {})}
