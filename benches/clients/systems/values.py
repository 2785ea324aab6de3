"""The content of values, which are cut from a file of random text."""

import base64
import random
from dataclasses import replace
from functools import cache
from pathlib import Path

from row import Row

# The JSON around the text of a value has about so many bytes.
FRAME_BYTES = 22
# For values of up to SCALE_BYTES, the offsets of successive values are STRIDE apart, and they wrap at SPAN.
SCALE_BYTES, STRIDE, SPAN = 100_000, 7919, 290_000
# Mixed text has Latin, Cyrillic and Chinese letters in turn. They take one, two and three bytes.
ALPHABETS = (0, 0x400, 0x4E00)


def with_noise(row: Row, folder: Path, is_mixed: bool) -> Row:
    scale = -(-row.size // SCALE_BYTES)
    file = folder / f"noise-{scale}"
    if not file.exists():
        text = base64.b64encode(random.Random(1).randbytes(300_000 * scale), b"ab").decode()
        if is_mixed:
            text = "".join(chr(ord(letter) + ALPHABETS[place % 3]) for place, letter in enumerate(text))
        file.write_text(text, "utf-8")
    letters = (row.size - FRAME_BYTES) // (2 if is_mixed else 1)
    return replace(row, noise=str(file), letters=letters, stride=STRIDE * scale, span=SPAN * scale)


@cache
def noise_of(file: str) -> str:
    return Path(file).read_text("utf-8")


def text_of(row: Row, number: int) -> str:
    start = number * row.stride % row.span
    return f'{{"n":{number},"text":"{noise_of(row.noise)[start : start + row.letters]}"}}'
