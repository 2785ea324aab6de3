"""The process of a driver, and the lines that it prints."""

import asyncio
import json
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE

from .scenario import Json

LINE_BYTES_MAX = 16 << 20


class Driver:
    def __init__(self, log: Path) -> None:
        self.log = log
        self.answers = asyncio.Queue[Json]()
        self.streams: dict[str, asyncio.Queue[Json]] = defaultdict(asyncio.Queue)

    async def start(self, command: list[str]) -> None:
        self.command = command
        with self.log.open("w") as log:
            self.process = await asyncio.create_subprocess_exec(
                *command, cwd=self.log.parent, stdin=PIPE, stdout=PIPE, stderr=log, limit=LINE_BYTES_MAX
            )
        self.reading = asyncio.create_task(self.read())

    async def read(self) -> None:
        async for line in self.process.stdout:
            # Rust's test harness prints other lines too.
            if line.startswith(b"{") and line.endswith(b"\n"):
                message = json.loads(line)
                if "stream" in message:
                    self.streams[message["stream"]].put_nowait(message["event"])
                else:
                    self.answers.put_nowait(message)
        self.answers.put_nowait({"exited": await self.process.wait()})

    def send(self, call: Json) -> None:
        self.process.stdin.write(json.dumps(call).encode() + b"\n")

    async def restart(self) -> None:
        await self.stop()
        await self.start(self.command)

    async def stop(self) -> None:
        with suppress(ProcessLookupError):
            self.process.kill()
        await self.reading
