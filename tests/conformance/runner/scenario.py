"""The files of the scenarios, their variables and their expectations."""

import tomllib
from dataclasses import dataclass, field
from string import Template
from typing import Any

from .packages import SUITE

Json = dict[str, Any]
TARGETS = {"by ID": {"id": "$id"}, "by filter": {"filter": "$$ClientId is '$p'"}}


@dataclass(frozen=True)
class Scenario:
    section: str
    feature: str
    steps: list[Json]
    lacking: dict[str, str] = field(default_factory=dict)


def load() -> list[Scenario]:
    files = [tomllib.loads(path.read_text()) for path in sorted(SUITE.glob("scenarios/*.toml"))]
    return [variant for file in files for fields in file["scenario"] for variant in variants(file["section"], **fields)]


def variants(section: str, feature: str, targets: bool = False, **fields: Any) -> list[Scenario]:
    if not targets:
        return [Scenario(section, feature, **fields)]
    return [
        Scenario(section, f"{feature}, {name}", [with_target(step, target) for step in fields["steps"]])
        for name, target in TARGETS.items()
    ]


def with_target(step: Json, target: Json) -> Json:
    return step | target if step.get("call") in ("control", "properties") else step


def fill(item: Any, variables: Json) -> Any:
    """Replaces variables. A string that is only a variable takes the variable's type."""
    match item:
        case str() if item.startswith("$") and item[1:] in variables:
            return variables[item[1:]]
        case str():
            return Template(item).substitute(variables)
        case list():
            return [fill(part, variables) for part in item]
        case {"text": text, "times": times}:
            return fill(text, variables) * fill(times, variables)
        case dict():
            return {key: fill(part, variables) for key, part in item.items()}
    return item


def matches(found: Any, expected: Any) -> bool:
    """An object may have more fields than expected, but a list must have exactly the expected items."""
    match expected:
        case {"not": other}:
            return not matches(found, other)
        case {"one_of": choices}:
            return any(matches(found, choice) for choice in choices)
        case dict():
            return isinstance(found, dict) and all(
                key in found and matches(found[key], expected[key]) for key in expected
            )
        case list():
            return isinstance(found, list) and len(found) == len(expected) and all(map(matches, found, expected))
    return type(found) is type(expected) and found == expected
