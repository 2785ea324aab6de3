"""Binary values that travel as bytes within a line: `docs/reference/json-protocol.md`."""

from binascii import b2a_base64
from collections import deque
from dataclasses import dataclass

RAW_VALUES = 4096
RAW_BYTES_MIN = 1024
MARK = b"\xff"  # UTF-8 never has this byte. The length and the bytes of a value follow it.
LENGTH_BYTES = 4
LINE_BYTES_MAX = 64 << 20


@dataclass(slots=True)
class Raw:
    """A binary value that `dump` writes as bytes."""

    content: bytes


class RawLine(bytes):
    """A received line with `NaN` in place of each of its `values`. JSON has no such constant, but Python reads it."""

    values: list[bytes]


def quoted_base64(value: bytes) -> bytes:
    return b'"%b"' % b2a_base64(value, newline=False)


def without_raw_values(line: bytes) -> bytes:
    """The same line for a node that reads only base64."""
    parts, start = [], 0
    while (mark := line.find(MARK, start)) >= 0:
        first = mark + 1 + LENGTH_BYTES
        end = first + int.from_bytes(line[mark + 1 : first])
        parts += [line[start:mark], quoted_base64(line[first:end])]
        start = end
    return b"".join([*parts, line[start:]])


class LineSplitter:
    """Makes lines from pieces that are cut anywhere."""

    def __init__(self, lines: deque[bytes]) -> None:
        self._lines = lines
        self._text = bytearray()  # Of the unfinished line, as are the values.
        self._values: list[bytes] = []
        self._raw_bytes = 0
        self._parts: list[bytes] = []  # Of the unfinished length or value.
        self._missing = 0
        self._is_length = False

    def add(self, piece: bytes) -> None:
        start = 0
        while start < len(piece):
            if self._missing:
                self._parts.append(part := piece[start : start + self._missing])
                start += len(part)
                self._missing -= len(part)
                if not self._missing:
                    self._join_parts()
            elif (mark := piece.find(MARK, start)) < 0:
                self._add_text(piece[start:])
                break
            else:
                self._add_text(piece[start:mark])
                start, self._missing, self._is_length = mark + 1, LENGTH_BYTES, True
        if len(self._text) + self._raw_bytes > LINE_BYTES_MAX:
            raise ValueError(f"a line is longer than {LINE_BYTES_MAX} bytes")

    def _join_parts(self) -> None:
        content = b"".join(self._parts)
        self._parts.clear()
        if self._is_length:
            self._is_length, self._missing, content = False, int.from_bytes(content), b""
            self._raw_bytes += self._missing
        if not self._missing:
            self._values.append(content)
            self._text += b"NaN"

    def _add_text(self, text: bytes) -> None:
        *lines, rest = text.split(b"\n")
        if lines and self._text:
            self._text += lines[0]
            if self._values:
                lines[0] = line = RawLine(self._text)
                line.values, self._values, self._raw_bytes = self._values, [], 0
            else:
                lines[0] = bytes(self._text)
            self._text.clear()
        self._lines.extend(filter(None, lines))
        self._text += rest
