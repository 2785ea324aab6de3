"""Values that arrive as differences: `docs/reference/json-protocol.md`."""

from .encoding import decode

TEXT_DELTAS = 256


class MissingBaseError(Exception):
    """A delta refers to a value that this session does not have."""


def value_text_of(line: bytes) -> bytes:
    """The JSON text of the line's value, followed by the rest of the line."""
    return line.partition(b',"v":')[2]


def patched(base: bytes, steps: list[str | list[int]]) -> bytes:
    return b"".join(step.encode() if isinstance(step, str) else base[step[0] : sum(step)] for step in steps)


def patched_bytes(base: bytes, steps: list[str | bytes | list[int]]) -> bytes:
    """With raw values, the delta of a binary topic refers to the bytes of the value instead of its text."""
    return b"".join(base[step[0] : sum(step)] if isinstance(step, list) else decode("binary", step) for step in steps)
