"""The conversations of `docs/reference/protocol.md`, §11."""

import asyncio
from typing import Any

import quorate
from dev_cluster import ROOT
from fake_node import STEP_S, URLS, FakeCase, Peer
from quorate._protocol.credentials import Credentials, Login
from quorate._protocol.link import url_of
from quorate._protocol.selectors import members_of
from quorate._protocol.session import Session
from quorate._protocol.subscriptions import Subscriber

LEFT_OUT = {
    # A WebSocket has one stream.
    "bulk-before-its-announcement",
    "initial-values-complete-in-order",
    "value-before-its-topic",
    # A subscription starts in the present.
    "started-in-the-past",
}


def position(text: str) -> str | None:
    return None if text == "none" else text if "." in text else f"{text}.0"


class Conversations(FakeCase):
    async def converse(self, text: str) -> None:
        self.session = Session([url_of(URLS["n1"])], None, {})
        self.client = quorate.Client(self.session, Login(self.session, Credentials(None, "", None), 30), 30, 30)
        self.subscriptions: list[Subscriber] = []
        self.addAsyncCleanup(self.session.aclose)
        self.answers: list[asyncio.Future[Any]] = []
        peers: dict[str, Peer] = {}
        early: dict[str, Peer] = {}
        for line in (line for line in text.splitlines() if line and not line.startswith("#")):
            facts = dict(word.partition("=")[::2] for word in line.split())
            match line.split():
                case ["program", verb, *words]:
                    await asyncio.wait_for(self.program(verb, words), STEP_S)
                case [node, "<", "connects"]:
                    early[node] = await self.accept(node)
                    await asyncio.sleep(0.1)
                    self.assertTrue(early[node].lines.empty())
                case [node, "<", "hello", *_]:
                    peers[node] = early.pop(node) if node in early else await self.accept(node)
                    peers[node].is_silent = "connects quickly" in text
                    resume = (await peers[node].next())["hello"].get("resume", {})
                    self.assertEqual(resume.get("secret"), facts.get("secret"), line)
                    self.assertEqual(resume.get("position"), position(facts.get("position", "none")), line)
                    self.assertEqual(resume.get("initial_missing", False), "missing" in facts, line)
                    self.assertGreaterEqual(float(resume.get("seen") or 0), int(facts.get("seen", 0)), line)
                case [node, "<", "leaves"]:
                    await asyncio.wait_for(peers[node].socket.wait_closed(), STEP_S)
                case [node, "<", verb, number, *words]:
                    sent = await peers[node].next()
                    arguments = [sent["command"][verb]["selector"]] if words else sent["command"][verb]
                    self.assertEqual((sent["n"], arguments), (int(number), words), line)
                case [node, ">", "cut"]:
                    peers[node].socket.transport.close()
                case [node, ">", "welcome", verdict, *_]:
                    await peers[node].welcome({verdict: {}}, int(facts.get("last", 0)))
                case [_, ">", "bulk", *_]:
                    pass
                case [node, _, *words]:
                    await peers[node].send(**line_of(words, facts))

    async def program(self, verb: str, words: list[str]) -> None:
        if verb == "subscribes":
            scope = str(len(self.answers))
            self.subscriptions.append(self.client._subscriber(words[0], scope, members_of(words[0]), 1 << 20))
            # The conversations expect known topics at once. The library otherwise waits for the selection's `initial`.
            self.session.subscriptions.attach(self.subscriptions[-1])
            selection = {"scope": scope, "selector": words[0], "select": True}
            self.answers.append(self.session.outbox.submit({"select": selection}))
        elif verb == "updates":
            self.answers.append(self.session.outbox.submit({"update": []}))
        elif verb == "has":
            for _ in range(int(words[0])):
                self.assertIn("index", await self.answers.pop(0))
        elif verb == "ends":
            with self.fails(0, "lost acknowledged") if words == ["lost"] else self.fails(int(words[0])):
                await self.session.ended
                self.session.check()
        elif verb == "receives":
            for word in words:
                event = await anext(self.subscriptions[-1])
                value = f"{event.path}{':' if event.initial else '='}{event.value}@{event.version.split('.')[0]}"
                shown = {"subscribed": f"+{event.path}", "value": value, "initial": "current"}
                self.assertEqual(shown.get(event.kind, event.kind), word)


def line_of(words: list[str], facts: dict[str, str]) -> dict[str, Any]:
    head = {"p": position(words[1]), "last": "more" not in facts}
    match words:
        case ["refused" | "close" as kind, code, *_]:
            origin = {} if facts.get("lineage") == "none" else {"cluster": "1", "lineage": facts.get("lineage", "9")}
            return {kind: {"code": int(code), **origin}}
        case ["acknowledged", numbers]:
            first, last = map(int, numbers.split(".."))
            return {"ok": [first, last - first + 1, f"{first}.0"]}
        case ["throttled", number]:
            return {"throttled": {"first": int(number), "retry_ms": 5}}
        case ["events" | "reset" | "progress" as kind, at, *_]:
            return {"p": position(at), kind: {"lineage": "9", "reason": words[-1]}}
        case ["subscribed", _, topic, path, *_]:
            return {**head, "sub": {"t": topic, "path": path, "type": "json"}}
        case ["value", _, topic, value, *_]:
            return {**head, "t": topic, "v": value}
        case ["initial", at, request, bulk]:
            return {"p": position(at), "initial": {"request": int(request), "bulk": int(bulk)}}
        case ["lagged", _, skipped]:
            return {**head, "lagged": {"skipped": int(skipped)}}
        case ["item", _, topic, path, value, version]:
            return {"item": {"t": topic, "path": path, "type": "json"}, "v": value, "version": position(version)}
        case ["end", _]:
            return {"bulk_end": {}}
    raise ValueError(f"no such step: {words}")


for file in (ROOT / "tests/fixtures/protocol/conversations").iterdir():
    if file.stem not in LEFT_OUT:

        async def test(self: Conversations, text: str = file.read_text()) -> None:
            await self.converse(text)

        setattr(Conversations, f"test_{file.stem}", test)
