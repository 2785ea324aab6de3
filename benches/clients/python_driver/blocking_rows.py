"""The rows of Quorate's blocking client. They block the driver's event loop, which has nothing else to do."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import quorate.sync
from quorate.sync import Client
from row import Row

from python_driver.calls import calls, login
from python_driver.timing import Tally, repeat_in_threads, report, sample, start

# As in Java, so many threads open the subscriptions of a row.
OPENERS = 64


async def run(row: Row) -> None:
    with quorate.sync.connect(row.urls[row.node], **login(replace(row, users=0))) as client:
        if row.kind == "work":
            await work(row, client)
        elif row.kind in ROWS:
            ROWS[row.kind](row, client)
        else:
            repeat_in_threads(row, calls(row, client, quorate.Set)[row.kind])


def fetch(row: Row, client: Client) -> None:
    began = start()
    report(len(client.fetch(f"?{row.branch}/")), began)


def first(row: Row, client: Client) -> None:
    began, count = start(), 0
    with client.subscribe(f"?{row.branch}/") as events:
        for event in events:
            count += event.kind == "value"
            if event.kind == "initial":
                return report(count, began)


def receive(row: Row, client: Client) -> None:
    with client.subscribe(f"?{row.branch}/") as events:
        while next(events).kind != "initial":
            pass
        tally = Tally(row)
        for event in events:
            if event.kind == "value" and tally.add():
                return


def batches(row: Row, client: Client) -> None:
    with client.select(f"?{row.branch}/"), client.batches() as lists:
        while all(event.kind != "initial" for event in next(lists)):
            pass
        tally = Tally(row)
        for batch in lists:
            for event in batch:
                if event.kind == "value" and tally.add():
                    return


def subscribe(row: Row, client: Client) -> None:
    def open_one(number: int) -> quorate.sync.Subscription:
        events = client.subscribe(f"{row.branch}/{number % row.topics}")
        while next(events).kind != "value":
            pass
        return events

    if row.count == 1:
        return repeat_in_threads(row, lambda number: open_one(number).close())
    with ThreadPoolExecutor(OPENERS) as pool:
        began = start()
        opened = list(pool.map(open_one, range(row.count)))
        report(len(opened), began)
        list(pool.map(lambda events: events.close(), opened))


@contextmanager
def echoing(row: Row) -> Iterator[None]:
    def serve() -> None:
        for request in requests:
            request.respond(request.value)

    with quorate.sync.connect(row.urls[row.node], **login(row)) as other, other.handle("echo") as requests:
        threading.Thread(target=serve, daemon=True).start()
        yield


def request(row: Row, client: Client) -> None:
    with echoing(row):
        repeat_in_threads(row, calls(row, client, quorate.Set)["ask"])


def handle(row: Row, _: Client) -> None:
    with echoing(row):
        report(0, start())


def page(row: Row, client: Client) -> None:
    oldest = client.series("series/0", limit=1, after=-1).events[0].id
    repeat_in_threads(row, lambda n: client.series("series/0", limit=row.each, after=oldest + n * 100 % 9800))


def history(row: Row, client: Client) -> None:
    def read(_: int) -> None:
        assert len(client.history(f"{row.branch}/0", newest_first=True, limit=row.each)) == row.each

    repeat_in_threads(row, read)


async def work(row: Row, client: Client) -> None:
    stop, done = threading.Event(), list[None]()
    working = asyncio.create_task(
        asyncio.to_thread(client.work, row.branch, lambda _: done.append(None), concurrency=row.window, stop=stop)
    )
    await sample(row, done.__len__)
    stop.set()
    await working


def lock(row: Row, client: Client) -> None:
    repeat_in_threads(row, lambda _: client.lock("lock").release())


def will(row: Row, client: Client) -> None:
    def change(number: int) -> None:
        client.set_will(f"{row.branch}/0", {"n": number}, delay=10)
        client.clear_will()

    repeat_in_threads(row, change)


def connect(row: Row, _: Client) -> None:
    repeat_in_threads(row, lambda number: quorate.sync.connect(row.urls[row.node], **login(row, number)).close())


FUNCTIONS = (fetch, first, receive, batches, subscribe, request, handle, page, history, lock, will, connect)
ROWS = {function.__name__: function for function in FUNCTIONS}
