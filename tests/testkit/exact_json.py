"""Reads JSON without losing what a node stores byte for byte: the spelling of numbers, and repeated keys."""

import json
from typing import Any

Json = Any


def object_of(pairs: list[tuple[str, Json]]) -> Json:
    found = dict(pairs)
    return found if len(found) == len(pairs) else [list(pair) for pair in pairs]


def read_json(text: str) -> Json:
    """A number that is no plain integer becomes `{"number": TEXT}`, and an object with a repeated key a list of pairs."""
    return json.loads(
        text,
        object_pairs_hook=object_of,
        parse_float=lambda number: {"number": number},
        parse_int=lambda number: int(number) if str(int(number)) == number else {"number": number},
    )
