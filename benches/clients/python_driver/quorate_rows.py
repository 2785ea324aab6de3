"""The rows of Quorate's asyncio client."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import quorate
from row import Row

from python_driver.calls import calls, login
from python_driver.timing import Tally, repeat, report, sample, start, subscriptions, wait_for_end


async def run(row: Row) -> None:
    async with quorate.connect(row.urls[row.node], **login(replace(row, users=0))) as client:
        if row.kind in ROWS:
            await ROWS[row.kind](row, client)
        else:
            await repeat(row, calls(row, client, quorate.Set)[row.kind])


async def fetch(row: Row, client: quorate.Client) -> None:
    began = start()
    report(len(await client.fetch(f"?{row.branch}/")), began)


async def first(row: Row, client: quorate.Client) -> None:
    began, count = start(), 0
    async with client.subscribe(f"?{row.branch}/") as events:
        async for event in events:
            count += event.kind == "value"
            if event.kind == "initial":
                return report(count, began)


async def receive(row: Row, client: quorate.Client) -> None:
    async with client.subscribe(f"?{row.branch}/") as events:
        while (await anext(events)).kind != "initial":
            pass
        tally = Tally(row)
        async for event in events:
            if event.kind == "value" and tally.add():
                return


async def batches(row: Row, client: quorate.Client) -> None:
    async with client.select(f"?{row.branch}/"), client.batches() as lists:
        while all(event.kind != "initial" for event in await anext(lists)):
            pass
        tally = Tally(row)
        async for batch in lists:
            for event in batch:
                if event.kind == "value" and tally.add():
                    return


async def subscribe(row: Row, client: quorate.Client) -> None:
    async def open_one(number: int) -> quorate.Subscription:
        events = await client.subscribe(f"{row.branch}/{number}")
        while (await anext(events)).kind != "value":
            pass
        return events

    await subscriptions(row, open_one, lambda events: events.close())


@asynccontextmanager
async def echoing(row: Row) -> AsyncIterator[None]:
    async def serve() -> None:
        async for request in requests:
            request.respond(request.value)

    async with quorate.connect(row.urls[row.node], **login(row)) as other, other.handle("echo") as requests:
        serving = asyncio.create_task(serve())
        yield
        serving.cancel()


async def request(row: Row, client: quorate.Client) -> None:
    async with echoing(row):
        await repeat(row, calls(row, client, quorate.Set)["ask"])


async def handle(row: Row, _: quorate.Client) -> None:
    async with echoing(row):
        await wait_for_end()


async def page(row: Row, client: quorate.Client) -> None:
    oldest = (await client.series("series/0", limit=1, after=-1)).events[0].id
    await repeat(row, lambda n: client.series("series/0", limit=row.each, after=oldest + n * 100 % 9800))


async def history(row: Row, client: quorate.Client) -> None:
    async def read(_: int) -> None:
        assert len(await client.history(f"{row.branch}/0", newest_first=True, limit=row.each)) == row.each

    await repeat(row, read)


async def work(row: Row, client: quorate.Client) -> None:
    stop, done = asyncio.Event(), list[None]()

    async def finish(_: quorate.Job) -> None:
        done.append(None)

    working = asyncio.create_task(client.work(row.branch, finish, concurrency=row.window, stop=stop))
    await sample(row, done.__len__)
    stop.set()
    await working


async def lock(row: Row, client: quorate.Client) -> None:
    async def hold(_: int) -> None:
        await (await client.lock("lock")).release()

    await repeat(row, hold)


async def will(row: Row, client: quorate.Client) -> None:
    async def change(number: int) -> None:
        await client.set_will(f"{row.branch}/0", {"n": number}, delay=10)
        await client.clear_will()

    await repeat(row, change)


async def connect(row: Row, _: quorate.Client) -> None:
    async def visit(number: int) -> None:
        await (await quorate.connect(row.urls[row.node], **login(row, number))).close()

    await repeat(row, visit)


FUNCTIONS = (fetch, first, receive, batches, subscribe, request, handle, page, history, work, lock, will, connect)
ROWS = {function.__name__: function for function in FUNCTIONS}
