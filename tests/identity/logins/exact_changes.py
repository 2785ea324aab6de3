"""A client that is behind receives exactly the messages that it could read and had selected when they were published."""

import json
import random
import unittest
import uuid
from collections.abc import Sequence
from contextlib import closing
from typing import Any

from crowds.clients import WebSocket
from crowds.nodes import AppCluster, started

ROOMS = "abcd"
RULES = """isolate path "rooms"
set "ADMINISTRATOR" path "rooms" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
set "USER" path "rooms" permissions [SELECT_TOPIC]
set "USER" template "rooms/{$Each Rooms}" permissions [SELECT_TOPIC READ_TOPIC]
set "GUEST" path "rooms/a" permissions [READ_TOPIC]"""


class Backend:
    """Makes random changes, and records what one session must receive."""

    def __init__(self, cluster: AppCluster, admin: WebSocket, session: str, selected: str) -> None:
        self.cluster, self.admin, self.session, self.selected = cluster, admin, session, set(selected)
        self.rooms: set[str] = set()
        self.is_guest, self.guest_room = False, "a"
        self.topics: set[str] = set()
        self.messages: list[str] = []

    def may_read(self, room: str) -> bool:
        return room in self.rooms or (self.is_guest and room == self.guest_room)

    async def control(self, **control: Any) -> None:
        await self.admin.command({"control_sessions": {"sessions": [self.session], "control": control}})

    def open_to_guests(self, room: str) -> None:
        self.guest_room = room
        rules = (f'set "GUEST" path "rooms/{it}" permissions [{"READ_TOPIC" * (it == room)}]' for it in ROOMS)
        self.cluster.apply("\n".join(rules))

    async def act(self, action: str, room: str, path: str) -> None:
        match action:
            case "list":
                self.rooms ^= {room}
                await self.control(change={"set": {"Rooms": json.dumps(sorted(self.rooms))}})
            case "role":
                self.is_guest = not self.is_guest
                await self.control(change={"add_roles" if self.is_guest else "remove_roles": ["GUEST"]})
            case "rule":
                self.open_to_guests(room)
            case "other rule":
                self.cluster.apply(f'set "USER" path "other/{uuid.uuid4()}" permissions [READ_TOPIC]')
            case "tree":
                rows = [{"filter": "all", "target": f"elsewhere/{room}/{self.admin.commands}"}]
                await self.admin.command({"put_branch_mapping": {"branch": "other", "rows": rows}})
            case "select":
                self.selected.add(room)
                await self.control(select={"scope": "", "selector": f"?rooms/{room}//", "select": True})
            case "add":
                self.topics.add(path)
                await self.admin.publish(path, b"stored")
            case "remove":
                self.topics.discard(path)
                await self.admin.command({"remove_topics": {"selector": f">{path}"}})
            case "publish":
                message = f"message {self.admin.commands}"
                await self.admin.command({"publish": {"path": path, "value": {"string": message}}})
                self.messages += [message] * (room in self.selected and self.may_read(room))


async def catch_up(page: WebSocket) -> tuple[list[str], set[str], set[str]]:
    """Returns the messages, the subscribed topics and the listener's topics. Each must be introduced exactly once."""
    messages, subscribed, listed = [], {}, {}
    while (line := await page.read()).get("v") != "end":
        assert "reset" not in line, line
        if topic := line.get("item") or line.get("sub"):
            assert topic["t"] not in subscribed, line
            subscribed[topic["t"]] = topic["path"]
        elif "unsub" in line:
            del subscribed[line["unsub"]["t"]]
        elif (note := line.get("note")) and note["change"] in ("added", "selected"):
            assert note["t"] not in listed, line
            listed[note["t"]] = note["path"]
        elif note:
            del listed[note["t"]]
        elif line.get("v", "").startswith("message"):
            assert line["t"] in subscribed, line
            messages.append(line["v"])
    return messages, set(subscribed.values()) - {"marks"}, set(listed.values())


class ExactChanges(unittest.IsolatedAsyncioTestCase):
    program: str
    port: int

    async def asyncSetUp(self) -> None:
        self.cluster = self.enterContext(started(self.program, self.port, 1, {}))
        self.cluster.apply(RULES)
        self.admin = await self.page("admin")

    async def page(self, user: str, **hello: Any) -> WebSocket:
        page = self.enterContext(closing(WebSocket(self.cluster, user)))
        return await page.log_in(reconnect_timeout_ms=60_000, **hello)

    async def stalled(self, rooms: str, *branches: str) -> tuple[WebSocket, Backend]:
        """Returns a member of these rooms whose node has stopped sending."""
        page = await self.page("ann")
        backend = Backend(self.cluster, self.admin, page.welcome["session"], ROOMS)
        for room in rooms:
            await backend.act("list", room, "")
        for branch in branches:
            await page.subscribe(branch)
        await self.await_live(page)
        await self.stall()
        return page, backend

    async def await_live(self, page: WebSocket) -> dict[str, Any]:
        await page.subscribe("marks")
        await self.admin.publish("marks", b"first")
        while (line := await page.read()).get("v") is None or "p" not in line:
            if "bulk_end" in line:
                await self.admin.publish("marks", str(self.admin.commands).encode())
        return line

    async def stall(self) -> None:
        """The node stops sending when the client has not confirmed so much."""
        for _ in range(5):
            await self.admin.publish("marks", random.randbytes(300_000).hex().encode())

    async def check(self, seed: int, changes: Sequence[str], *, is_away: bool) -> None:
        await self.admin.command({"remove_topics": {"selector": "?(rooms|marks)//"}})
        page, choices = await self.page(f"user{seed}"), random.Random(seed)
        backend = Backend(self.cluster, self.admin, page.welcome["session"], "a" if "select" in changes else ROOMS)
        await page.command({"listen": {"listener": 1, "selector": "?rooms//", "select": True}})
        await page.subscribe(f"rooms/[{''.join(backend.selected)}]")
        line = await self.await_live(page)
        if is_away:
            page.close()
        else:
            await self.stall()
        actions = [*changes, *["publish", "publish", "add", "publish", "remove"] * 25]
        for action in choices.sample(actions, len(actions)):
            room = choices.choice(ROOMS)
            await backend.act(action, room, f"rooms/{room}/{choices.randrange(2)}")
        await self.admin.publish("marks", b"end")
        if is_away:
            resume = {key: page.welcome[key] for key in ("session", "secret", "lineage")}
            seen = ".".join(line["p"].split(".")[:2])
            page = await self.page(f"user{seed}", resume=resume | {"position": line["p"], "seen": seen})
        readable = {path for path in backend.topics if backend.may_read(path.split("/")[1])}
        subscribed = {path for path in readable if path.split("/")[1] in backend.selected}
        self.assertEqual(await catch_up(page), (backend.messages, subscribed, readable), seed)
        page.close()
        if "rule" in changes:
            backend.open_to_guests("a")

    async def test_lists_and_selections_of_an_absent_client(self) -> None:
        for seed in range(8):
            await self.check(seed, ["list"] * 24 + ["select"] * (seed % 2 * 5), is_away=True)

    async def test_lists_roles_rules_and_trees_of_a_slow_client(self) -> None:
        for seed in range(8):
            others = ["rule", "select", "tree"] * (seed % 2 * 4)
            await self.check(seed, ["list"] * 16 + ["role"] * 7 + others, is_away=False)

    async def test_a_message_right_after_the_first_selection_by_a_backend(self) -> None:
        for number in range(20):
            page = await self.page("ann")
            control = {"select": {"scope": "", "selector": f">inbox/{number}", "select": True}}
            commands = [
                {"control_sessions": {"sessions": [page.welcome["session"]], "control": control}},
                {"publish": {"path": f"inbox/{number}", "value": {"string": "message"}}},
            ]
            for command in commands:
                self.admin.commands += 1
                await self.admin.send({"n": self.admin.commands, "command": command})
            await self.admin.publish(f"inbox/{number}", b"end")
            self.assertEqual((await catch_up(page))[0], ["message"])

    async def test_a_list_from_a_backend_outlasts_a_renewed_token_but_not_another_user_or_a_claim(self) -> None:
        page = await self.page("ann")
        control = {"sessions": [page.welcome["session"]], "control": {"change": {"set": {"Rooms": '["a"]'}}}}
        tokens = {user: self.cluster.secret(user) for user in ("ann", "bob")}

        async def granted_rooms_of(user: str) -> str | None:
            for query in ({"reauthenticate": {"token": tokens[user]}}, "session_info"):
                await page.send({"r": 1, "read": {"query": query}})
                while "r" not in (line := await page.read()):
                    pass
                self.assertNotIn("refused", line["reply"]["answer"])
            properties = line["reply"]["answer"]["session"]["properties"]
            self.assertEqual("Rooms" in properties, "Rooms" in properties.get("$Granted", ""))
            return properties.get("Rooms")

        await self.admin.command({"control_sessions": control})
        self.assertEqual([await granted_rooms_of(it) for it in ("ann", "ann", "bob")], ['["a"]', '["a"]', None])
        await self.admin.command({"control_sessions": control})
        self.cluster.apply('map issuer "app" claim "/rooms" to list "Rooms"')
        self.assertEqual(await granted_rooms_of("bob"), "[]")
        await self.admin.command({"control_sessions": control})
        self.assertEqual([await granted_rooms_of(it) for it in ("bob", "bob", "ann")], ['["a"]', '["a"]', "[]"])

    async def test_a_client_behind_too_many_changes_gets_a_reset(self) -> None:
        with self.assertRaisesRegex(AssertionError, "'reset'"):
            await self.check(1, ["list"] * 16 + ["role"] * 7 + ["rule"] * 60, is_away=False)

    async def test_many_rules_and_mappings_for_other_branches_cause_no_reset(self) -> None:
        page, backend = await self.stalled("ab")
        for number in range(12):
            await backend.control(select={"scope": "", "selector": f"?rooms/a/{number}//", "select": True})
            await backend.act("publish", "a", f"rooms/a/{number}")
        for action in ["other rule", "tree"] * 20:
            await backend.act(action, "a", "")
        await self.admin.publish("marks", b"end")
        self.assertEqual((await catch_up(page))[0], backend.messages)

    async def test_a_newer_rule_never_applies_to_an_older_list(self) -> None:
        page, backend = await self.stalled("a", "rooms")
        for _ in range(17):
            await backend.act("list", "b", "")
        await backend.act("publish", "closed", "rooms/files/b")
        await backend.act("list", "b", "")
        self.cluster.apply('set "USER" template "rooms/files/{$Each Rooms}" permissions [SELECT_TOPIC READ_TOPIC]')
        for _ in range(17):
            await backend.act("other rule", "", "")
        await self.admin.publish("marks", b"end")
        with self.assertRaisesRegex(AssertionError, "'reset'"):
            await catch_up(page)

    async def test_a_newer_rule_never_hides_the_change_of_a_list(self) -> None:
        page, backend = await self.stalled("ab", "rooms")
        for action in ["other rule"] * 17 + ["list", "publish"]:
            await backend.act(action, "b", "rooms/b/0")
        self.cluster.apply('set "USER" path "rooms/b" permissions [SELECT_TOPIC READ_TOPIC]')
        for _ in range(17):
            await backend.act("other rule", "", "")
        await self.admin.publish("marks", b"end")
        with self.assertRaisesRegex(AssertionError, "'reset'"):
            await catch_up(page)
