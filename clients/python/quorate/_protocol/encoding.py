"""How `quorate.json.1` spells lines, values and positions."""

import base64
import dataclasses
import json
import math
import operator
import secrets
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from .._values import QuorateError, TopicType
from .raw_values import LENGTH_BYTES, MARK, RAW_BYTES_MIN, Raw, RawLine

Json = dict[str, Any]
# Entry, place in the entry, and perhaps an ordinal. The empty one is unknown, and the lowest.
Position = tuple[int, ...]
MESSAGE_BYTES_MAX = 2_000_000  # A node ends the connection for a message over 2 MiB.
UNKNOWN_OUTCOMES = {205, 603, 604}
# The module `json` cannot write a number's own digits. They pass through it as a string between two of these marks.
DIGITS_MARK = secrets.token_hex(16)
RAW_PLACE = secrets.token_hex(16)  # This string passes through the module `json` in place of a raw value.
PLAIN_TYPES = frozenset((str, int, bool, type(None)))
TEXT_TYPES = ("json", "string", "int64", "double")  # The values of all other types are bytes.


def _integer(digits: str) -> int | Decimal:
    """Legal JSON can have more digits than `int` converts, and no writer should end its readers that way."""
    return int(digits) if len(digits) < 640 else Decimal(digits)


def _decoder(decimals: bool, is_patient: bool, raw_values: list[bytes] | None = None) -> json.JSONDecoder:
    """`decimals` reads fractions as `Decimal`. A patient decoder is slower, but reads any integer."""
    values = iter(raw_values or ())
    return json.JSONDecoder(
        parse_float=Decimal if decimals else None,
        parse_int=_integer if is_patient else None,
        parse_constant=(lambda _: next(values)) if raw_values else None,
    )


def _encoder(default: Callable[[object], str] | None = None) -> json.JSONEncoder:
    """`plain` has copied the values, so they have no cycles."""
    return json.JSONEncoder(
        ensure_ascii=False, check_circular=False, allow_nan=False, separators=(",", ":"), default=default
    )


DECODERS = {decimals: _decoder(decimals, False) for decimals in (False, True)}
ENCODER = _encoder()


def dump(message: object) -> bytes:
    """A line with raw values. The link turns them into base64 if its node needs that, so the limit is for that form."""
    values: list[bytes] = []
    try:
        text = ENCODER.encode(message)
    except TypeError:
        text = _text_around(message, values)
    if DIGITS_MARK in text:
        text = text.replace(f'"{DIGITS_MARK}<', "").replace(f'>{DIGITS_MARK}"', "")
    line = text.encode()
    size = len(line)
    if values:
        first, *following = line.split(f'"{RAW_PLACE}"'.encode())
        parts = [first]
        for value, rest in zip(values, following, strict=True):
            parts += [MARK, len(value).to_bytes(LENGTH_BYTES), value, rest]
            size += 4 * math.ceil(len(value) / 3) - len(RAW_PLACE)
        line = b"".join(parts)
    if size > MESSAGE_BYTES_MAX:
        raise QuorateError(f"the message has {len(line)} bytes: send values of at most 1 MiB (308)", 308)
    return line


def _text_around(message: object, values: list[bytes]) -> str:
    """Moves the raw values of a message to `values`."""

    def place_of(value: object) -> str:
        if not isinstance(value, Raw):
            raise TypeError(f"a value of the type {type(value).__name__} cannot be written as JSON") from None
        values.append(value.content)
        return RAW_PLACE

    return _encoder(place_of).encode(message)


def load(text: bytes, decimals: bool = False) -> Any:
    """The JSON value at the start of a text."""
    values = text.values if isinstance(text, RawLine) else None
    decoded = text.decode().lstrip()
    try:
        return (_decoder(decimals, False, values) if values else DECODERS[decimals]).raw_decode(decoded)[0]
    except (ValueError, ArithmeticError):
        try:
            return _decoder(decimals, True, values).raw_decode(decoded)[0]
        except ArithmeticError:
            return load(text)  # An exponent is too large for `Decimal`.


def plain(value: Any) -> Any:
    """A copy that `dump` can write. Raises for what would not come back as it was meant."""
    kind = type(value)
    if kind in PLAIN_TYPES or (kind is float and math.isfinite(value)):
        return value
    match value:
        case dict() if kind is dict:
            return _plain_object(value)
        case Enum():
            return plain(value.value)
        case str() | int() | None:
            return value
        case float() | Decimal() if not (value.is_finite() if isinstance(value, Decimal) else math.isfinite(value)):
            raise ValueError(f'JSON has no {value}: write None, or use a topic of the type "double"')
        case float():
            return value
        case Mapping():
            return _plain_object(value)
        case list() | tuple():
            return [plain(element) for element in value]
        case Decimal():
            return f"{DIGITS_MARK}<{value}>{DIGITS_MARK}"
        case date() | time():
            return value.isoformat()
        case UUID():
            return str(value)
        case _ if dataclasses.is_dataclass(value) and not isinstance(value, type):
            return {field.name: plain(getattr(value, field.name)) for field in dataclasses.fields(value)}
        case _ if getattr(getattr(value, "dtype", None), "kind", None) in ("b", "i", "u", "f", "U"):
            return plain(value.tolist())  # The numbers, booleans and arrays of NumPy.
    raise TypeError(f"a value of the type {type(value).__name__} cannot be written as JSON")


def _plain_object(members: Mapping[Any, Any]) -> Json:
    return {
        key if type(key) is str else _key(key): member if type(member) in PLAIN_TYPES else plain(member)
        for key, member in members.items()
    }


def _key(key: object) -> str:
    if (text := _text(key)) is None:
        raise TypeError(f"the keys of a JSON object are strings, but one is {key!r:.40}: convert it with str()")
    return text


def _text(value: object) -> str | None:
    """None unless JSON spells the value as a string."""
    text = plain(value) if isinstance(value, str | Enum | date | time | UUID) else None
    return text if isinstance(text, str) and not text.startswith(DIGITS_MARK) else None


def encode(value: Any, type: TopicType | None) -> Json:
    """Checks the value, since a node ends the connection for a response that it cannot read."""
    type = type or ("binary" if isinstance(value, (bytes, bytearray, memoryview)) else "json")
    if type == "json":
        return {type: plain(value)}
    if value is None and type in ("string", "int64", "double"):
        return {type: None}
    if type == "string" and (text := _text(value)) is not None:
        return {type: text}
    if type == "binary":
        # The caller may change its buffer while the command can still be sent again.
        content = value if isinstance(value, bytes) else memoryview(value).tobytes()
        return {type: Raw(content) if len(content) >= RAW_BYTES_MIN else base64.b64encode(content).decode()}
    if type == "double" and not isinstance(value, bool):
        return {type: float(value) if math.isfinite(value) else json.dumps(float(value))}
    if type == "int64" and not isinstance(value, bool) and -(2**63) <= operator.index(value) < 2**63:
        return {type: int(value)}
    raise ValueError(f"{value!r:.40} is not a value of the type {type!r}: use json, string, binary, int64 or double")


def decode(type: str, value: Any) -> Any:
    if type in ("json", "string") or value is None or isinstance(value, bytes):
        return value
    return int(value) if type == "int64" else float(value) if type == "double" else base64.b64decode(value)


def position_of(text: str) -> Position:
    parts = text.split(".")
    return (int(parts[0]), int(parts[1])) if len(parts) == 2 else tuple(map(int, parts))


def text_of(position: Position) -> str:
    return ".".join(map(str, position))


def time_of(milliseconds: int) -> datetime:
    """A writer can choose a timestamp after the year 9999, which must not end the readers."""
    try:
        return datetime.fromtimestamp(milliseconds / 1000, UTC)
    except (OverflowError, OSError, ValueError):
        return datetime.max.replace(tzinfo=UTC)


def milliseconds_of(moment: datetime) -> int:
    return round(1000 * moment.timestamp())


def keyed(command: Json, idempotency_key: str | None) -> Json:
    return command if idempotency_key is None else {"once": {"key": idempotency_key, "command": command}}


def error_of(refusal: Json) -> QuorateError:
    text = refusal.get("text") or f"refused ({refusal['code']})"
    if refusal["code"] == 110 and "the message is too long" in text:
        # A node refuses a command that exceeds a frame before it looks at the size of the value.
        return QuorateError("the message is too long: send values of at most 1 MiB (308)", 308)
    error = QuorateError(text, refusal["code"], refusal.get("step"), refusal.get("path"))
    error.outcome_unknown = refusal.get("outcome_unknown", error.code in UNKNOWN_OUTCOMES)
    return error
