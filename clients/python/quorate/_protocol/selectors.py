"""Which paths a selector matches: `src/model/selector`. Whether a selector is valid is for the node to decide."""

import re
from collections.abc import Callable, Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from .._values import QuorateError
from .expressions import compiled

INVALID_SELECTOR = 309
SEPARATOR = re.compile("////(?!/)")  # Of a run of slashes, the last four separate.
SPECIAL = re.compile(r"[\\.+*?()|\[\]{}^$]")
WILDCARDS = {"+", "*", "#"}


class Member(NamedTuple):
    """A selector that is not a set. It matches only at and below `prefix`, and without `matches` only that path."""

    prefix: str
    matches: Callable[[str], object] | None = None


def union_of(selectors: Sequence[str]) -> str:
    for selector in selectors:
        _refuse_wildcards(selector)
    if len(selectors) == 1:
        return selectors[0]
    return "#" + "////".join(f">{part}" if part.startswith("/") else part for part in selectors)


def members_of(selector: str) -> list[Member]:
    texts = [text.lstrip("#") for text in SEPARATOR.split(selector)] if selector.startswith("#") else [selector]
    try:
        return [_member(text) for text in texts]
    except (ValueError, OverflowError) as error:
        raise QuorateError(f"the selector {selector} is invalid: {error} (309)", INVALID_SELECTOR) from None


def ancestors_of(path: str) -> Iterator[str]:
    """The paths above a path, without the root."""
    while path := path.rpartition("/")[0]:
        yield path


def _member(text: str) -> Member:
    if not text.startswith(("?", "*")):
        return Member(text.removeprefix(">").strip("/"))
    expression = text[1:].rstrip("/")
    slashes = len(text) - 1 - len(expression)
    has_itself, has_below = slashes != 1, slashes > 0
    segments = expression.split("/")
    if text.startswith("*") and SPECIAL.search(expression):
        whole = compiled(expression)
        return Member(
            "", lambda path: (has_itself and whole(path)) or (has_below and any(map(whole, ancestors_of(path))))
        )
    lead = list(takewhile(lambda segment: not SPECIAL.search(segment), segments))
    patterns = [compiled(segment) for segment in segments[len(lead) :]]
    if not patterns and has_below:
        below = f"{expression}/"
        return Member(expression, lambda path: path.startswith(below) or (has_itself and path == expression))

    def matches(path: str) -> bool:
        names = path.split("/")
        if len(names) < len(segments) or not (has_itself if len(names) == len(segments) else has_below):
            return False
        if names[: len(lead)] != lead:
            return False
        return not patterns or all(pattern(name) for pattern, name in zip(patterns, names[len(lead) :], strict=False))

    return Member("/".join(lead), matches)


def _refuse_wildcards(selector: str) -> None:
    """The wildcards of MQTT and of shells are legal in a path, so the node would accept them and select nothing."""
    if not isinstance(selector, str):
        raise TypeError("pass each selector as a separate argument: subscribe(first, second) or subscribe(*selectors)")
    has_kind = selector.startswith((">", "?", "*", "#")) and selector not in WILDCARDS
    if has_kind or WILDCARDS.isdisjoint(selector.split("/")):
        return
    levels = selector.removesuffix("/#").split("/")
    patterns = (".*" if level in WILDCARDS else SPECIAL.sub(r"\\\g<0>", level) or "%" for level in levels)
    meant = f"?{'/'.join(patterns)}{'//' if selector.split('/')[-1] == '#' else ''}"
    remedy = f"write '{meant}', or '>{selector}' for the topic with this path"
    raise ValueError(f"selectors do not have the wildcards of {selector}; {remedy}")
