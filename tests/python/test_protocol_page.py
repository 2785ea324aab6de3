"""`docs/reference/json-protocol.md` agrees with the protocol's fixtures and with a real node."""

import asyncio
import json
import re
import unittest
from typing import Any

from dev_cluster import ROOT, ClusterCase
from quorate._protocol.link import url_of
from websockets import Subprotocol
from websockets.asyncio.client import connect

PAGE = (ROOT / "docs/reference/json-protocol.md").read_text()
FIXTURE_LINES = (ROOT / "tests/fixtures/protocol/messages.json.txt").read_text().splitlines()
FIXTURES = [json.loads(line.partition(" ")[2]) for line in FIXTURE_LINES]
NOT_ON_A_WEBSOCKET = {("answer", "bulk"), ("line", "path")}


def lines_in(language: str) -> list[str]:
    return "".join(re.findall(f"```{language}\n(.*?)```", PAGE, re.S)).splitlines()


def is_excerpt(example: Any, fixture: Any) -> bool:
    """An example may omit the fields of an object."""
    if isinstance(example, dict) and isinstance(fixture, dict):
        return all(key in fixture and is_excerpt(value, fixture[key]) for key, value in example.items())
    return json.dumps(example) == json.dumps(fixture)


def kind_of(line: dict[str, Any]) -> tuple[str, str]:
    match line:
        case {"command": variant}:
            group = "command"
        case {"n": _, "reply": variant}:
            group = "reply"
        case {"read": {"query": variant}}:
            group = "query"
        case {"reply": {"answer": variant}}:
            group = "answer"
        case {"asked": variant} | {"answer": variant}:
            group = "call"
        case _:
            group = "outcome" if "n" in line else "line"
            variant = [key for key in line if key not in ("n", "index", "p", "last", "t")]
    return group, variant if isinstance(variant, str) else next(iter(variant))


class Fixtures(unittest.TestCase):
    def test_every_example_is_in_the_fixtures(self) -> None:
        self.assertEqual(set(re.findall(r"```(\w+)", PAGE)), {"json", "text"})
        for line in lines_in("json"):
            self.assertTrue(any(is_excerpt(json.loads(line), fixture) for fixture in FIXTURES), line)

    def test_the_page_has_every_kind_of_message(self) -> None:
        kinds = {kind_of(json.loads(line)) for line in lines_in("json")}
        for row in re.findall(r"^\|.*", PAGE.partition("## Other commands and reads")[2], re.M):
            for group, cell in zip(("command", "reply", "query", "answer"), row.split("|")[2:-1], strict=True):
                kinds |= {(group, name) for name in re.findall(r"`(\w+)`", cell)}
        self.assertEqual(set(map(kind_of, FIXTURES)) - NOT_ON_A_WEBSOCKET, kinds)


class Conversation(ClusterCase):
    async def test_a_node_answers_as_shown(self) -> None:
        password = self.cluster.password()
        received = ""
        async with connect(
            url_of(self.cluster.urls[0]), subprotocols=[Subprotocol("quorate.json.1")], proxy=None
        ) as socket:
            for line in lines_in("text"):
                if line.startswith(">"):
                    await socket.send(line[2:].replace('"secret"', json.dumps(password)))
                    continue
                pattern = ".*".join(map(re.escape, line[2:].split("…")))
                try:
                    async with asyncio.timeout(30):
                        while not re.search(f"^{pattern}$", received, re.M):
                            received += str(await socket.recv())
                except TimeoutError:
                    self.fail(f"expected {line}, but received:\n{received}")
