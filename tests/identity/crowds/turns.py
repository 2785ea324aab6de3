"""One end user keeps sending expensive commands, and another user's writes pass between them.

A write has waited for the commands that precede it in the log and were still unanswered when it was sent.
"""

import asyncio
import json
import random
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from crowds.clients import WebSocket
from crowds.nodes import MIB, AppCluster, Checks

SESSIONS, BATCH, ROUNDS = 4, 4, 2
WAITED_MAX = 2
SLOW_TO_COMPILE = "(?i)" + r"[\pL&&a]" * 900
SLOW_TO_MATCH = "(?:[ -~]?){400}[A-Z](?:[ -~]?){400}"
ARRAY = json.dumps([0] * (MIB // 2 - 1), separators=(",", ":")).encode()

# Each command has its own number, so that no cache can make it cheap.
Make = Callable[[int], Any]
# Positions are written as two numbers with a dot between them.
Position = tuple[int, int]


def absent(conditions: int, number: int) -> Any:
    return [{"json": {"conditions": [{"pointer": f"/{MIB + number + offset}"} for offset in range(conditions)]}}]


def selection(number: int) -> Any:
    return {"select": {"selector": f"?a/{SLOW_TO_COMPILE}{number}", "select": True}}


def policies(number: int) -> Any:
    def step(path: str) -> Any:
        selector = f"?{path}" + "/a+" * 70
        properties = {"REMOVAL": f'when no updates for 1h remove "{selector}"'}
        specification = {"type": "string", "properties": properties}
        return {"path": path, "action": {"set": {"specification": specification, "value": {"string": ""}}}}

    return {"transact": {"steps": [step(f"{number}-{part}") for part in range(5)]}}


def removal(number: int) -> Any:
    return {"remove_topics": {"selector": f"*long/{SLOW_TO_MATCH}{number}?//"}}


def constraint(conditions: int, number: int) -> Any:
    """The constraint fails only at its end, so the large value stays for the next command."""
    nodes = [{"and": {"count": 2}}, *absent(conditions, number), {"json": {"conditions": [{"pointer": "/0"}]}}]
    return {"set_topic": {"path": "array", "constraint": nodes, "value": {"json": 0}}}


def transaction(number: int) -> Any:
    return {"transact": {"steps": [{"path": "array", "constraint": absent(3, number), "action": "check"}]}}


def deep_transaction(number: int) -> Any:
    action = {"set": {"specification": {"type": "string"}, "value": {"string": ""}}}
    return {"transact": {"steps": [{"path": f"{number}/{step}" + "/a" * 400, "action": action} for step in range(256)]}}


def position(text: str, offset: int = 0) -> Position:
    entry, command = map(int, text.split("."))
    return entry, command + offset


class Sender(WebSocket):
    UNSATISFIED = 306

    async def pipeline(
        self, commands: list[str], answered: list[Position], sent: Callable[[], None] = lambda: None
    ) -> None:
        """Sends the commands together, and records each position as soon as its answer arrives."""
        pending = dict(enumerate(commands, self.commands + 1))
        self.commands += len(commands)

        async def send_from(first: int) -> None:
            lines = (f'{{"n":{n},"command":{command}}}' for n, command in pending.items() if n >= first)
            await self.send_frame(self.TEXT, "\n".join(lines).encode())

        # Other tasks run before the bytes leave, and may read answers meanwhile.
        await send_from(0)
        sent()
        while pending:
            line = await self.read_line()
            if refusal := line.get("refused") or line.get("close"):
                assert refusal["code"] == self.UNSATISFIED, line
            if "throttled" in line:
                await asyncio.sleep(line["throttled"]["retry_ms"] / 1000)
                await send_from(line["throttled"]["first"])
            elif "ok" in line or "n" in line:
                first, length, index = line.get("ok") or (line["n"], 1, line["index"])
                for offset in range(length):
                    del pending[first + offset]
                    answered.append(position(index, offset))


async def turns(make: Make, cluster: AppCluster, senders: int = SESSIONS, rounds: int = ROUNDS) -> None:
    status, answer = cluster.request("backend", "PUT", "/v1/topics/array", ARRAY, content_type="application/json")
    assert status == 201, answer
    writer = await Sender(cluster, "bob").log_in()
    for number in range(100):
        await writer.publish(f"long/{random.Random(number).randbytes(400).hex()}", b"")
    sessions = [await Sender(cluster, "greedy").log_in() for _ in range(senders)]
    # Encoding during the run would block this program, and answers that have arrived would count as outstanding.
    commands = iter([json.dumps(make(number)) for number in range(senders * BATCH * rounds)])
    expensive: list[Position] = []
    writes: list[Position] = []
    answered_before: list[int] = []

    async def keep_sending(session: Sender) -> None:
        for _ in range(rounds):
            await session.pipeline([next(commands) for _ in range(BATCH)], expensive)

    load = asyncio.gather(*map(keep_sending, sessions))
    longest_s = 0.0
    while not load.done():
        # The pause lets the other sessions read the answers that have already arrived.
        await asyncio.sleep(0.002)
        write = {"path": "bob", "specification": {"type": "int64"}, "value": {"int64": len(writes)}}
        start = time.monotonic()
        await writer.pipeline(
            [json.dumps({"set_topic": write})], writes, lambda: answered_before.append(len(expensive))
        )
        longest_s = max(longest_s, time.monotonic() - start)
    await load

    # Commands before the previous write had been applied, even if their answers were still on the way.
    waited = max(
        sum(previous < other < write for other in expensive[answered:])
        for previous, write, answered in zip([(0, 0), *writes], writes, answered_before, strict=False)
    )
    print(f"       {len(writes)} writes have waited for up to {waited} commands and {longest_s * 1000:.0f} ms.")
    assert waited > 0, "no write has met an expensive command"
    assert waited <= WAITED_MAX, f"a write has waited for {waited} commands"


KINDS: dict[str, Make] = {
    "selection": selection,
    "policies": policies,
    "removal": removal,
    "constraint": partial(constraint, 58),
    "short_constraint": partial(constraint, 2),
    "transaction": transaction,
    "deep_transaction": deep_transaction,
}
CHECKS: Checks = {f"turns_{kind}": (partial(turns, make), {}) for kind, make in KINDS.items()}
# So many sessions keep a worker busy with parsing.
CHECKS["turns_many_sessions"] = (partial(turns, deep_transaction, senders=24, rounds=1), {})
