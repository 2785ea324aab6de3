"""The shape of JSON: which keys objects have, and values of which kinds."""

import json
from collections.abc import Iterable, Iterator

from testkit.exact_json import Json

# Kinds of values by their places.
Shape = dict[str, list[str]]

# Their keys are data, and their values too.
OPEN = {"properties", "headers", "labels", "value", "values_by_key"}


def kind(value: Json) -> str:
    return {
        dict: "object",
        list: "list",
        str: "text",
        bool: "bool",
        int: "number",
        float: "number",
        type(None): "null",
    }[type(value)]


def add(shape: dict[str, set[str]], value: Json, at: str = "") -> None:
    shape.setdefault(at or ".", set()).add(kind(value))
    if isinstance(value, dict) and at.rsplit(".", 1)[-1] not in OPEN:
        for key, inner in value.items():
            add(shape, inner, f"{at}.{key}")
    elif isinstance(value, list):
        for inner in value:
            add(shape, inner, f"{at}[]")


def of_lines(lines: Iterable[str]) -> Shape:
    shape: dict[str, set[str]] = {}
    for line in lines:
        add(shape, json.loads(line))
    return {at: sorted(kinds) for at, kinds in shape.items()}


def merged(then: Shape, now: Shape) -> Shape:
    """Nothing of what was recorded is lost."""
    return {at: sorted({*then.get(at, []), *now.get(at, [])}) for at in sorted({*then, *now})}


def differences(then: Shape, now: Shape) -> Iterator[str]:
    """What a program that reads it would miss. More keys are no difference, and null says nothing of a kind."""
    for at, kinds in then.items():
        found = now.get(at)
        if found is None:
            yield f"{at} is missing"
        elif set(kinds) - {"null"} and set(found) - set(kinds) - {"null"}:
            yield f"{at} is {' or '.join(found)}, not {' or '.join(kinds)}"
