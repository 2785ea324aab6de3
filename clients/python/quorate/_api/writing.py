"""Adding, setting and removing topics, and publishing messages."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Literal

from .._protocol.encoding import Json, encode, error_of, keyed
from .._values import QuorateError, TopicType
from .base import Base
from .conditions import ANY, AnyLock, Condition, constraint_of

NO_SUCH_TOPIC, EXISTS_MISMATCH, INCOMPATIBLE_VALUE = 301, 302, 305
EXPLANATION_S = 2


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
        add: bool | Literal["if_missing"] = False,
        properties: Mapping[str, str] | None = None,
        if_version: str | None = ANY,
        if_missing: Literal[True] | None = None,
        if_value: Any = ...,
        lock: AnyLock | None = None,
        condition: Condition | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> str | None:
        """Returns the new version when a quorum has stored it, or None if the topic had this value.

        `add` adds a missing topic with `properties`. With True, an existing topic must have exactly these properties;
        with "if_missing", it may have any. With `lock`, the update fails if that lock has been lost.
        """
        if properties and not add:
            raise ValueError("properties are for a topic that is added: pass add=True")
        if if_missing is not None and not (if_missing and add is True):
            raise ValueError("if_missing can only be True, and needs add=True")
        fields: Json = {"path": path, "value": encode(value, type)}
        specification = {"type": next(iter(fields["value"])), "properties": dict(properties or {})}
        if constraint := constraint_of(type, if_version, if_missing, if_value, lock, condition):
            fields["constraint"] = constraint
        if add and add != "if_missing":
            fields["specification"] = specification
        command = keyed({"set_topic": fields}, idempotency_key)
        try:
            if add == "if_missing" and idempotency_key is not None:
                # A separate addition would take effect in a repeat too. The key lets only one of the forms apply.
                complete = keyed({"set_topic": {**fields, "specification": specification}}, idempotency_key)
                answer = await self._add_and_set(complete, command, timeout)
            elif add == "if_missing":
                addition = {"add_topic": {"path": path, "specification": specification}}
                answer = await self._add_and_set(addition, command, timeout)
            else:
                answer = await self._write(command, timeout)
        except QuorateError as error:
            if error.code not in (EXISTS_MISMATCH, INCOMPATIBLE_VALUE):
                raise
            raise QuorateError(f"{error}{await self._advice(path, specification, error.code)}", error.code) from None
        return None if answer.get("unchanged") else str(answer["index"])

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

    async def _add_and_set(self, addition: Json, command: Json, timeout: float | None) -> Json:
        """Sends both commands at once. A retry after error 302 would be applied after the program's later changes."""
        self._session.check()
        adding = self._session.outbox.submit(addition)
        try:
            return await self._write(command, timeout)
        except QuorateError as error:
            if "once" in addition:
                refusal = adding.result().get("refused") if adding.done() else None
                error.outcome_unknown |= not refusal or bool(refusal.get("outcome_unknown"))
            if error.code == NO_SUCH_TOPIC and "refused" in adding.result():
                raise error_of(adding.result()["refused"]) from None
            raise
        finally:
            adding.cancel()

    async def _advice(self, path: str, wanted: Json, code: int) -> str:
        """How the topic differs from what was passed, if this client can read it."""
        query = {"selector": f">{path.strip('/')}", "properties": True}
        with suppress(QuorateError):
            for row in (await self._session.read({"fetch": query}, EXPLANATION_S))["rows"]:
                if row["type"] != wanted["type"]:
                    return f': {path} has the type {row["type"]}, not {wanted["type"]}; pass type="{row["type"]}"'
                if code == EXISTS_MISMATCH:
                    return f': {path} has the properties {row.get("properties", {})}; pass them, or add="if_missing"'
        return ""

    async def set_will(
        self, path: str, value: Any, *, delay: float, type: TopicType | None = None, timeout: float | None = None
    ) -> None:
        """The cluster sets this existing topic when it has lost contact with the client for `delay` seconds."""
        command = {"set_will": {"will": {"path": path, "value": encode(value, type), "delay_ms": round(1000 * delay)}}}
        await self._write(command, timeout)
        self._session.registrations[self._will] = command

    async def clear_will(self, *, timeout: float | None = None) -> None:
        """Deletes the will, if the session has one."""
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


def message_of(value: Any, type: TopicType | None, headers: Mapping[str, str] | None) -> Json:
    return {"value": encode(value, type), **({"headers": dict(headers)} if headers else {})}
