"""Adding, setting and removing topics."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Literal

from .._protocol.encoding import Json, encode, error_of
from .._values import QuorateError, TopicType
from .base import Base
from .locks import Lock

ANY = "any"  # Not None, which is the version of a topic without a value.
NO_SUCH_TOPIC, EXISTS_MISMATCH, INCOMPATIBLE_VALUE = 301, 302, 305
EXPLANATION_S = 2


class Writing(Base):
    async def add(self, path: str, type: TopicType = "json", properties: Mapping[str, str] | None = None) -> bool:
        """Adds a topic without a value. False if it exists with this type and these properties."""
        specification = {"type": type, "properties": dict(properties or {})}
        answer = await self._session.command({"add_topic": {"path": path, "specification": specification}})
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
        lock: Lock | None = None,
    ) -> str | None:
        """Returns the new version when a quorum has stored it, or None if the topic had this value.

        `add` adds a missing topic with `properties`. With True, an existing topic must have exactly these properties;
        with "if_missing", it may have any. With `lock`, the update fails if that lock has been lost.
        """
        if properties and not add:
            raise ValueError("properties are for a topic that is added: pass add=True")
        fields: Json = {"path": path, "value": encode(value, type)}
        specification = {"type": next(iter(fields["value"])), "properties": dict(properties or {})}
        conditions: list[Json | str] = [lock._constraint()] if lock else []
        if if_version != ANY:
            conditions.append("no_value" if if_version is None else {"version": {"version": if_version}})
        if conditions:
            fields["constraint"] = [{"and": {"count": 2}}, *conditions] if len(conditions) == 2 else conditions
        try:
            if add == "if_missing":
                answer = await self._add_and_set(fields, specification)
            else:
                fields |= {"specification": specification} if add else {}
                answer = await self._session.command({"set_topic": fields})
        except QuorateError as error:
            if error.code not in (EXISTS_MISMATCH, INCOMPATIBLE_VALUE):
                raise
            raise QuorateError(f"{error}{await self._advice(path, specification, error.code)}", error.code) from None
        return None if answer.get("unchanged") else str(answer["index"])

    async def _add_and_set(self, fields: Json, specification: Json) -> Json:
        """Sends both commands at once. A retry after error 302 would be applied after the program's later changes."""
        self._session.check()
        submit = self._session.outbox.submit
        adding = submit({"add_topic": {"path": fields["path"], "specification": specification}})
        try:
            answer = await submit({"set_topic": fields})
        finally:
            adding.cancel()
        if not (refusal := answer.get("refused")):
            return answer
        if refusal["code"] == NO_SUCH_TOPIC and "refused" in adding.result():
            refusal = adding.result()["refused"]
        raise error_of(refusal)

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

    async def remove(self, selector: str) -> int:
        """Removes topics, in several commands if they are many, and returns their number."""
        count, start = 0, None
        while True:
            answer = await self._session.command({"remove_topics": {"selector": selector, "from": start}})
            count += int(answer["reply"]["removed"]["count"])
            if not (start := answer["reply"]["removed"].get("next")):
                return count
