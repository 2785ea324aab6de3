"""Plays a scenario with all drivers in lockstep, so that each fault is injected only once."""

import asyncio
import time
from contextlib import AsyncExitStack
from typing import Any

from .driver import Driver
from .scenario import Json, Scenario, fill, matches
from .stage import Stage

STEP_S = 30
CRASH_CODE = 70


class Player:
    """One driver's part in a scenario."""

    def __init__(self, name: str, names: list[str], branch: str, stage: Stage) -> None:
        self.name = name
        self.stage = stage
        self.driver = Driver(stage.folder / f"{name}.log")
        at = names.index(name)
        owners = {"p": name, "next": names[(at + 1) % len(names)], "previous": names[at - 1]}
        self.variables: Json = {"null": None} | {key: f"{branch}-{owner}" for key, owner in owners.items()}
        self.failure = ""

    async def take(self, number: int, step: Json) -> None:
        deadline = time.monotonic() + step.get("within", STEP_S)
        try:
            async with asyncio.timeout_at(deadline):
                for count in range(1, step.get("repeat", 1) + 1):
                    await self.retry(fill(step, self.variables | {"n": count}), deadline - 2)
        except (AssertionError, TimeoutError) as error:
            log = self.driver.log.read_text()[-1500:]
            self.failure = f"  {self.name}, step {number}: {step}\n    {str(error) or 'timed out'}\n{log}".rstrip()

    async def retry(self, step: Json, deadline: float) -> None:
        while True:
            try:
                return await self.act(step)
            except AssertionError:
                if not step.get("eventually") or time.monotonic() > deadline:
                    raise
            await asyncio.sleep(0.2)

    async def act(self, step: Json) -> None:
        match step:
            case {"call": name}:
                defaults = self.stage.connection(self.name, step.get("node", 1)) if name == "connect" else {}
                if "token_file" in step:
                    step["token_file"] = str(self.stage.folder / step["token_file"])
                self.driver.send({"client": "a"} | defaults | step)
                if not step.get("background"):
                    self.judge(step, await self.driver.answers.get())
            case {"answer": True}:
                self.judge(step, await self.driver.answers.get())
            case {"events": stream, "expect": events}:
                for expected in events:
                    found = await self.driver.streams[stream].get()
                    while step.get("skipping") and not matches(found, expected):
                        found = await self.driver.streams[stream].get()
                    check(found, expected)
            case {"run": words}:
                self.judge(step, {"result": await self.stage.run(*words)})
            case {"issue": file, "user": user, "seconds": seconds}:
                draft = self.stage.folder / "token"
                draft.write_text(self.stage.token(user, seconds))
                draft.replace(self.stage.folder / file)
            case {"received_bytes_max": limit}:
                relays = [relay for (name, _), relay in self.stage.relays.items() if name == self.name]
                received = sum(relay.received_bytes for relay in relays)
                assert received <= limit, f"received {received} bytes"
            case {"crashed": True}:
                while "exited" not in (answer := await self.driver.answers.get()):
                    pass
                check(answer, {"exited": CRASH_CODE})
                await self.driver.restart()
            case {"sleep": seconds}:
                await asyncio.sleep(seconds)
            case _:
                raise ValueError(f"unknown step: {step}")

    def judge(self, step: Json, answer: Json) -> None:
        if "error" in step:
            return check(answer, {key: step[key] for key in ("error", "step") if key in step})
        assert "result" in answer, answer
        result = answer["result"]
        check(result, step.get("expect", result))
        if name := step.get("save"):
            self.variables[name] = result[name] if isinstance(result, dict) else result


def check(found: Any, expected: Any) -> None:
    assert matches(found, expected), f"expected {expected!r:.300}, found {found!r:.500}"


async def play(scenario: Scenario, branch: str, drivers: dict[str, list[str]], stage: Stage) -> list[str]:
    """Returns a description of each driver's first failure."""
    await stage.recover()
    players = [Player(name, list(drivers), branch, stage) for name in drivers]
    async with AsyncExitStack() as running:
        for player in players:
            await player.driver.start(drivers[player.name])
            running.push_async_callback(player.driver.stop)
        for number, step in enumerate(scenario.steps, 1):
            remaining = [player for player in players if not player.failure]
            match step:
                case {"fault": fault, **arguments} if remaining:
                    try:
                        await getattr(stage, fault)(**arguments)
                    except TimeoutError:
                        for player in remaining:
                            player.failure = f"  {player.name}, step {number}: the fault {fault} timed out"
                case _:
                    await asyncio.gather(*(player.take(number, step) for player in remaining))
    return [player.failure for player in players if player.failure]
