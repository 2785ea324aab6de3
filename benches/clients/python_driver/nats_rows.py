"""The rows of NATS's asyncio client. They convert values to and from JSON, because Quorate's client does that too."""

import asyncio
import json
import uuid
from typing import Any

import nats
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.js.kv import KeyValue
from row import Row

from python_driver.calls import values
from python_driver.timing import Tally, repeat, report, sample, start, subscriptions

PATIENCE_S = 30


async def run(row: Row) -> None:
    client = await connect(row)
    try:
        await getattr(Rows(row, client), row.kind)()
    finally:
        await client.close()


async def connect(row: Row, has_key: bool = False) -> Client:
    login = {"nkeys_seed_str": row.tokens[0]} if has_key else {"user": "admin", "password": row.password}
    return await nats.connect(row.urls[row.node], dont_randomize=True, **login)


class Rows:
    def __init__(self, row: Row, client: Client) -> None:
        self.row, self.client, self.value_of = row, client, values(row)
        # Escapes would make other text longer than it is in Quorate, but the encoder for ASCII is faster.
        self.text_of = json.JSONEncoder(ensure_ascii=row.binary or self.value_of(0)["text"].isascii()).encode

    def bytes_of(self, number: int) -> Any:
        return self.value_of(number) if self.row.binary else self.text_of(self.value_of(number)).encode()

    def parsed(self, data: bytes) -> object:
        return data if self.row.binary else json.loads(data)

    async def bucket(self) -> KeyValue:
        return await self.client.jetstream(timeout=PATIENCE_S).key_value(self.row.branch)

    async def write(self) -> None:
        bucket = await self.bucket()
        await repeat(self.row, lambda n: bucket.put(str(n % self.row.topics), self.bytes_of(n)))

    async def get(self) -> None:
        async def read(number: int) -> None:
            self.parsed((await bucket.get(str(number % self.row.topics))).value)

        bucket = await self.bucket()
        await repeat(self.row, read)

    async def first(self) -> None:
        bucket = await self.bucket()
        began, count = start(), 0
        async for entry in await bucket.watchall():
            if entry is None:
                return report(count, began)
            self.parsed(entry.value)
            count += 1

    async def receive(self) -> None:
        row = self.row
        messages: Any
        if row.plain:
            messages = (await self.client.subscribe(f"$KV.{row.branch}.>")).messages
            await self.client.flush()
        else:
            messages = await (await self.bucket()).watchall()
            while await anext(messages) is not None:
                pass
        tally = Tally(row)
        async for message in messages:
            self.parsed(message.data if row.plain else message.value)
            if tally.add():
                return

    async def subscribe(self) -> None:
        async def open_one(number: int) -> KeyValue.KeyWatcher:
            watcher = await bucket.watch(str(number))
            while not (entry := await watcher.updates(PATIENCE_S)):
                pass
            self.parsed(entry.value)
            return watcher

        bucket = await self.bucket()
        await subscriptions(self.row, open_one, lambda watcher: watcher.stop())

    async def request(self) -> None:
        async def serve(asked: Msg) -> None:
            await asked.respond(asked.data if self.row.binary else self.text_of(json.loads(asked.data)).encode())

        async def ask(number: int) -> None:
            self.parsed((await self.client.request("echo", self.bytes_of(number), timeout=10)).data)

        other = await connect(self.row)
        await other.subscribe("echo", cb=serve)
        await other.flush()
        await repeat(self.row, ask)
        await other.close()

    async def transact(self) -> None:
        async def batch(number: int) -> None:
            name = uuid.uuid4().hex
            for step in range(row.steps):
                subject, data = f"$KV.{row.branch}.{(number + step) % row.topics}", self.bytes_of(number + step * 1000)
                headers = {"Nats-Batch-Id": name, "Nats-Batch-Sequence": str(step + 1)}
                if step + 1 < row.steps:
                    await self.client.publish(subject, data, headers=headers)
            answer = await self.client.request(subject, data, timeout=10, headers=headers | {"Nats-Batch-Commit": "1"})
            assert json.loads(answer.data)["count"] == row.steps

        row = self.row
        await repeat(row, batch)

    async def append(self) -> None:
        stream = self.client.jetstream()
        await repeat(self.row, lambda n: stream.publish("series.0", self.bytes_of(n)))

    async def history(self) -> None:
        """Reads pages or the newest values with a direct get in batches."""
        row, client = self.row, self.client
        state = (await client.jetstream().stream_info(row.branch)).state
        inbox = await client.subscribe(client.new_inbox())
        messages = inbox.messages

        async def read(number: int) -> None:
            first = state.first_seq + number * 100 % 9800 if row.kind == "page" else state.last_seq - row.each + 1
            query = {"seq": first, "batch": row.each, "next_by_subj": f"{row.branch}.0"}
            await client.publish(f"$JS.API.DIRECT.GET.{row.branch}", json.dumps(query).encode(), reply=inbox.subject)
            found = []
            async for message in messages:
                if not message.data:
                    break
                found.append(json.loads(message.data))
            assert len(found) == row.each

        await repeat(row, read)

    page = history

    async def work(self) -> None:
        async def serve() -> None:
            while True:
                for job in await jobs.fetch(self.row.window):
                    json.loads(job.data)
                    await job.ack()
                    done.append(None)

        jobs, done = await self.client.jetstream().pull_subscribe_bind("worker", self.row.branch), list[None]()
        working = asyncio.create_task(serve())
        await sample(self.row, done.__len__)
        working.cancel()

    async def lock(self) -> None:
        async def hold(number: int) -> None:
            await bucket.delete(f"lock{number}", last=await bucket.create(f"lock{number}", b"1"))

        bucket = await self.bucket()
        await repeat(self.row, hold)

    async def connect(self) -> None:
        async def visit(_: int) -> None:
            await (await connect(self.row, self.row.users > 0)).close()

        await repeat(self.row, visit)
