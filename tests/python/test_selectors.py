"""The library's matcher selects what a node selects."""

import json
import re
import unittest

from dev_cluster import ROOT, ClusterCase
from quorate._protocol.selectors import members_of, union_of

FURTHER_EXPRESSIONS = [
    *(r"\w+\b", r"(?i)straße", r"(?i)É", r"a(?i:b)", r"[a||b]", r"[a^]", r"\x{1F600}", r"\A.\z", r"(?-s)a.c"),
    *(r"\p{gc=Lu}+", r"\p{Punct}", r"\P{Alpha}", r"[^\P{Lower}]", r"\H\V", r"[\s\e]", r"[\Q^]\E]", r"\S\D", r"[\W\d]"),
]
FURTHER_PATHS = ["é", "É", "strasse", "STRAßE", "aB", "AB", "|", "^", "]", "$", "¿", "a\nc", "\x1b", "😀", "a", "7"]


def matches(selector: str, path: str) -> bool:
    return any(
        it.matches(path) and f"{path}/".startswith(f"{it.prefix}/".lstrip("/")) if it.matches else it.prefix == path
        for it in members_of(selector)
    )


def rust_text(literal: str) -> str:
    if literal.startswith("r"):
        return literal[2:-1]
    return str(json.loads(re.sub(r"\\u\{(\w+)\}", lambda found: f"\\u{found[1]:0>4}", literal)))


def dialect_cases() -> list[list[str]]:
    """The node's own cases: an expression, a text that it matches, and one that it does not."""
    source = (ROOT / "src/model/selector/dialect.rs").read_text()
    rows = re.findall(r'^ +\((r".*?"), (".*?"), (".*?")\),$', source, re.M)
    return [list(map(rust_text, row)) for row in rows]


class Cases(unittest.TestCase):
    def test_the_case_files_of_the_node(self) -> None:
        count = 0
        for file in (ROOT / "tests/language/selector_cases").iterdir():
            for kind, text in re.findall(r"^ *(selector|yes|no) (.*)$", file.read_text(), re.M):
                text = json.loads(text) if text.startswith('"') else text
                if kind == "selector":
                    selector = text
                else:
                    self.assertEqual(matches(selector, text), kind == "yes", (selector, text))
                    count += 1
        self.assertGreater(count, 100)

    def test_wildcards_name_the_selector_that_was_meant(self) -> None:
        for text, meant in [("a/#", "?a//"), ("#", "?.*//"), ("a.b/+/c", r"?a\.b/.*/c"), ("a/*", "?a/.*")]:
            with self.assertRaisesRegex(ValueError, re.escape(f"write '{meant}', or '>{text}'")):
                union_of(["fine", text])
        self.assertEqual(union_of([">a/#", "a+b"]), "#>a/#////a+b")


class WithNode(ClusterCase):
    async def test_each_expression_selects_what_a_fetch_finds(self) -> None:
        cases = dialect_cases()
        self.assertGreater(len(cases), 30)
        paths = sorted({*FURTHER_PATHS, *(text for _, *texts in cases for text in texts)})
        async with self.cluster.connect() as client:
            for path in paths:
                await client.add(path)
            for expression in [*FURTHER_EXPRESSIONS, *(case[0] for case in cases)]:
                for selector in (f"?{expression}", f"*{expression}//"):
                    with self.subTest(selector):
                        found = sorted(topic.path for topic in await client.fetch(selector))
                        self.assertEqual([path for path in paths if matches(selector, path)], found)
