"""A worker that streams an answer to each message that begins with @bot. Arguments: the data folder, and the nodes."""

import asyncio
import re
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import quorate
from outages import persist

MENTION = re.compile(r"@bot([ ,:]|\Z)")
QUESTION_LENGTH_MAX = 10_000


async def generate(question: str) -> AsyncIterator[str]:
    """Repeats the question word by word. A real worker would yield the output of a language model."""
    words = f"I am an example, so I can only repeat what you wrote: {question}".split()
    for word in words:
        await asyncio.sleep(min(0.1, 10 / len(words)))
        yield f"{word} "


class Bot:
    def __init__(self, client: quorate.Client, tasks: asyncio.TaskGroup) -> None:
        self._client = client
        self._tasks = tasks
        self._answering: set[str] = set()

    async def listen(self) -> None:
        async with self._client.subscribe("?rooms/.*/messages") as events:
            async for event in events:
                if event.kind != "value" or event.transient:
                    continue
                if event.initial:
                    # Questions may have been asked while the worker was away.
                    for past in (await persist(partial(self._client.series, event.path))).events:
                        self._consider(event.path, past.id, past.value)
                else:
                    self._consider(event.path, int(event.headers["$sequence"]), event.value)

    def _consider(self, series: str, sequence: int, message: object) -> None:
        path = f"answers/{series.split('/')[1]}/{sequence}"
        match message:
            case {"text": str(text)} if MENTION.match(text) and path not in self._answering:
                self._answering.add(path)
                self._tasks.create_task(self._answer(path, MENTION.sub("", text, count=1)[:QUESTION_LENGTH_MAX]))

    async def _answer(self, path: str, question: str) -> None:
        try:
            if (await persist(partial(self._client.get, path, {}))).get("done"):
                return
            text = ""
            # The writes keep their order, so the next word need not wait for an acknowledgement.
            async with asyncio.TaskGroup() as drafts:
                async for word in generate(question):
                    text += word
                    drafts.create_task(self._draft(path, text))
            await persist(partial(self._client.set, path, {"text": text, "done": True}))
        except (quorate.QuorateError, ValueError) as error:
            print(f"cannot write {path}: {error}", file=sys.stderr)
        finally:
            self._answering.remove(path)

    async def _draft(self, path: str, text: str) -> None:
        # The final text replaces a lost draft, and reports a lasting error.
        with suppress(quorate.QuorateError, ValueError):
            await self._client.set(path, {"text": text, "done": False})


async def main(data: Path, nodes: list[str]) -> None:
    password = (data / "bot.password").read_text()
    async with (
        quorate.connect(*nodes, principal="bot", password=password) as client,
        asyncio.TaskGroup() as tasks,
    ):
        await Bot(client, tasks).listen()


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), sys.argv[2:]))
