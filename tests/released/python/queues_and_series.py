"""What the Python client of e12e7a56 has added: messages, idempotency keys, conditions, time series and work queues.

queues_and_series.py PORT, with the password of admin in PASSWORD. The queue `py-mail` selects `?py-mail//`.
"""

import asyncio
import os
import sys
import threading
import uuid
from collections.abc import Awaitable
from datetime import UTC, datetime

import quorate
import quorate.sync

NODE = f"http://127.0.0.1:{sys.argv[1]}"
ADMIN = {"principal": "admin", "password": os.environ["PASSWORD"], "timeout": 60}
RECOVERY = {"write_timeout": 60, "silence_timeout": 30, "renew_session": True}


def equal(found: object, expected: object) -> None:
    assert found == expected, f"{found!r}, not {expected!r}"


async def refused(code: int, call: Awaitable[object]) -> None:
    try:
        await call
    except quorate.QuorateError as error:
        equal((error.code, error.outcome_unknown), (code, False))
    else:
        raise AssertionError(f"not refused with {code}")


async def messages(client: quorate.Client) -> None:
    async with client.subscribe("py/typing") as events:
        await client.publish("py/typing", "ann", headers={"device": "phone"})
        while (event := await anext(events)).kind != "value":
            pass
    equal((event.value, event.headers, event.transient), ("ann", {"device": "phone"}, True))
    equal(await client.fetch("py/typing", timeout=30), [])


async def keys(client: quorate.Client) -> None:
    key = str(uuid.uuid4())
    await client.add("py/signups", properties={"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 100"})
    equal([(await client.append("py/signups", "ann", idempotency_key=key)).sequence for _ in range(2)], [0, 0])
    await refused(326, client.append("py/signups", "bob", idempotency_key=key))


async def conditions(client: quorate.Client) -> None:
    async def bid(amount: int) -> str:
        is_higher = quorate.Condition.missing() | quorate.Condition.field("/bid", "<", amount)
        return await client.set("py/auction", {"bid": amount}, add=True, condition=is_higher)

    version = await bid(20)
    await refused(306, bid(15))
    async with client.lock("py/auction") as lock:
        unchanged = quorate.Condition.version(version) & quorate.Condition.no_field("/closed")
        await client.set("py/auction", 0, condition=unchanged & quorate.Condition.locked(lock))
        equal(lock.is_lost, False)
    await refused(306, client.set("py/auction", 1, condition=quorate.Condition.value(">", 0)))


async def series(client: quorate.Client) -> None:
    await client.add("py/chat", properties={"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 1000"})
    began = datetime(2020, 1, 1, tzinfo=UTC)
    first: quorate.Appended = await client.append("py/chat", "helo", time=began)
    equal((first.sequence, first.time), (0, began))
    await client.append("py/chat", "lunch?")
    await client.edit("py/chat", first.sequence, "hello")
    page: quorate.SeriesPage = await client.series("py/chat", limit=1)
    equal(([event.value for event in page.events], page.has_more), (["lunch?"], True))
    [edit] = (await client.series("py/chat", before=page.events[0].id)).events
    equal((edit.id, edit.sequence, edit.original, edit.author, edit.value), (0, 2, 0, "admin", "hello"))
    equal(len((await client.series("py/chat", after=-1, edits=True)).events), 3)
    async with client.follow("py/chat", last=1) as updates:
        await client.append("py/chat", "at noon")
        seen: list[quorate.SeriesUpdate] = [await anext(updates) for _ in range(2)]
    found = [(update.kind, [event.value for event in update.events]) for update in seen]
    equal(found, [("snapshot", ["lunch?"]), ("append", ["at noon"])])


async def queues(client: quorate.Client) -> None:
    async def take() -> quorate.Job:
        [job] = await client.take_jobs("py-mail", max=64, wait=20)
        return job

    await client.publish("py-mail/welcome", {"to": "ann"}, headers={"language": "en"})
    job = await take()
    equal(
        (job.path, job.value, job.headers, job.principal),
        ("py-mail/welcome", {"to": "ann"}, {"language": "en"}, "admin"),
    )
    equal((job.type, job.removed, job.attempt, job.lease, job.error), ("json", False, 1, 30, None))
    equal([await job.extend(60), await job.retry("busy", 0.001), await job.done()], [True, True, False])
    again = await take()
    equal((again.id, again.attempt, again.error, await again.release()), (job.id, 2, "busy", True))
    steps = [quorate.Done((await take()).receipt), quorate.Publish("py-mail/reminder", {"to": "bob"})]
    await client.transact(steps)
    await refused(736, client.transact(steps))

    stop, recipients = asyncio.Event(), []

    async def send_mail(job: quorate.Job) -> None:
        recipients.append(job.value["to"])
        stop.set()

    await client.work("py-mail", send_mail, concurrency=8, stop=stop)
    equal(recipients, ["bob"])
    await client.publish("py-mail/invalid", {})
    equal(await (await take()).reject("no recipient"), True)


def blocking() -> None:
    stop, recipients = threading.Event(), []

    def send_mail(job: quorate.sync.Job) -> None:
        recipients.append(job.value["to"])
        stop.set()

    with quorate.sync.connect(NODE, **ADMIN, **RECOVERY) as client:
        client.publish("py-mail/welcome", {"to": "eve"})
        client.work("py-mail", send_mail, stop=stop)
    equal(recipients, ["eve"])


async def main() -> None:
    async with quorate.connect(NODE, **ADMIN, **RECOVERY) as client:
        await client.remove("?py//")
        for step in (messages, keys, conditions, series, queues):
            await step(client)


asyncio.run(main())
blocking()
