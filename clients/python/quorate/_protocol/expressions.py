"""The regular expressions of selectors, with the meaning that `src/model/selector/dialect.rs` gives them."""

import re
from collections.abc import Callable

# Expressions that mean the same to `re`: no flags, no nested sets, and only the most common escapes.
COMMON = re.compile(r"(?:\\[dDwWsS\W_]|\[\^?[\w.-]+\]|\((?:\?:|(?!\?))|[^\\\[(])*", re.ASCII)
TOKEN = re.compile(
    r"\\Q.*?(?:\\E|\Z)|\\[pP](?:\{\w+(?:=\w+)?\}|\w)|\\x\{\w+\}|\\x..|\\u[dD][89abAB]..\\u....|\\u...."
    r"|\\0[0-3]?[0-7]{1,2}|\\c.|\\.|\[\^?\]?|&&|.",
    re.DOTALL,
)
VERTICAL = r"\n-\r\x85\u2028\u2029"
# `regex` would give these sets their Unicode meaning.
SETS = {
    "d": "0-9",
    "w": "0-9A-Z_a-z",
    "s": r" \t-\r",
    "h": r" \t\xa0\u1680\u180e\u2000-\u200a\u202f\u205f\u3000",
    "v": VERTICAL,
}
POSIX = {"Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit"}
ESCAPES = {"R": rf"(?:\r\n|[{VERTICAL}])", "z": r"\Z", "e": r"\x1b"}


def compiled(expression: str) -> Callable[[str], object]:
    """A function whose result is true if the whole text matches. Raises `ValueError` for an invalid expression."""
    if COMMON.fullmatch(expression):
        try:
            return re.compile(expression, re.ASCII | re.DOTALL).fullmatch
        except re.error as error:
            raise ValueError(error.msg) from None
    import regex  # Most programs never need it, and importing it takes time.

    try:
        return regex.compile(f"(?V1s)(?-f:{_translated(expression)})").fullmatch
    except regex.error as error:
        raise ValueError(str(error).partition(" at position")[0]) from None


def _translated(expression: str) -> str:
    parts, depth = [], 0
    for token in TOKEN.findall(expression):
        if token.startswith("\\") and len(token) > 1:
            token = _escape(token[1], token[2:])
        elif token.startswith("["):
            token, depth = token.replace("]", r"\]"), depth + 1
        elif depth and token == "]":
            depth -= 1
        elif depth and token in "|~:^&":
            token = _literal(token)
        parts.append(token)
    return "".join(parts)


def _escape(kind: str, rest: str) -> str:
    name = rest.strip("{}")
    match kind:
        case "Q":
            return _literal(rest.removesuffix(r"\E"))
        case "p" | "P" if name in POSIX or name == "Space":
            return rf"[{'^' * (kind == 'P')}[[:{name.lower()}:]&&\x00-\x7f]]"
        case "p" | "P":
            return rf"\{kind}{{{name.removeprefix('Is')}}}"
        case "x" | "0":
            return _literal(chr(int(name, 16 if kind == "x" else 8)))
        case "u":
            return _literal(bytes.fromhex(rest.replace(r"\u", "")).decode("utf-16-be"))
        case "c" if rest:
            return _literal(chr(ord(rest) ^ 64))
        case _ if kind.isascii() and kind.lower() in SETS:
            return f"[{'^' * kind.isupper()}{SETS[kind.lower()]}]"
        case _ if kind.isascii() and kind.isalnum():
            return ESCAPES.get(kind, f"\\{kind}")
    return _literal(kind)


def _literal(text: str) -> str:
    return "".join(rf"\U{ord(letter):08x}" for letter in text)
