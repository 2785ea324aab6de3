"""A program that was written for the Python client of eed78408: the calls that its docs/python.md describes.

application.py PORT, with the password and a token of admin in PASSWORD and TOKEN.
"""

import asyncio
import math
import os
import sys
from collections.abc import AsyncIterator, Awaitable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import quorate  # type: ignore[import-not-found]

PORT = int(sys.argv[1])
NODE = f"http://127.0.0.1:{PORT}"
ADMIN = {"principal": "admin", "password": os.environ["PASSWORD"], "timeout": 60}


def equal(found: object, expected: object) -> None:
    assert found == expected, f"{found!r}, not {expected!r}"


async def refused(code: int, call: Awaitable[object]) -> None:
    try:
        await call
    except quorate.QuorateError as error:
        equal(error.code, code)
    else:
        raise AssertionError(f"not refused with {code}")


async def following(events: AsyncIterator[quorate.Event], kind: str) -> quorate.Event:
    while (event := await anext(events)).kind != kind:
        assert event.kind not in ("reset", "lagged"), event
    return event


async def values(client: quorate.Client) -> None:
    equal([await client.add("py/text", "string", {"CONFLATION": "off"}) for _ in range(2)], [True, False])
    await refused(301, client.set("py/none", 1, add=False))
    await refused(302, client.set("py/text", "x", type="string", add=True, properties={"PRIORITY": "high"}))
    version = await client.set("py/text", "ä😀", type="string", if_version=None)
    equal(await client.set("py/text", "ä😀", type="string"), None)
    await refused(306, client.set("py/text", "x", type="string", if_version=None))
    [topic] = await client.fetch("py/text")
    assert isinstance(topic, quorate.Topic)
    equal(
        (topic.path, topic.type, topic.value, topic.version, topic.headers), ("py/text", "string", "ä😀", version, {})
    )
    await client.set("py/text", None, type="string", if_version=version)
    await refused(306, client.set("py/text", "x", type="string", if_version=version))

    typed: dict[quorate.TopicType, Any] = {
        "binary": b"\x00\xff",
        "double": -math.inf,
        "int64": -(2**63),
        "json": {"bid": [1.5, None, 10**30]},
        "string": None,
    }
    await asyncio.gather(*(client.set(f"py/typed/{of}", value, type=of, add=True) for of, value in typed.items()))
    equal({topic.type: topic.value for topic in await client.fetch("?py/typed/")}, typed)
    equal([topic.path for topic in await client.fetch("?py/typed/", limit=2)], ["py/typed/binary", "py/typed/double"])
    equal(await client.remove("?py/typed/"), 5)


async def history(client: quorate.Client) -> None:
    versions = [await client.set("py/past", number, add=True) for number in range(3)]
    rows = await client.history("py/past")
    equal([(row.version, row.value, row.headers) for row in rows], [(versions[at], at, {}) for at in range(3)])
    assert isinstance(rows[0], quorate.Revision) and abs(datetime.now(UTC) - rows[0].time) < timedelta(hours=1)
    equal([row.value for row in await client.history("py/past", newest_first=True, limit=2)], [2, 1])
    equal([row.value for row in await client.history("py/past", start=versions[1])], [1, 2])
    equal(len(await client.history("py/past", start=rows[0].time - timedelta(hours=1))), 3)


async def subscription(client: quorate.Client) -> None:
    first = await client.set("py/prices/gold", 1, add=True)
    async with client.subscribe("?py/prices/", "py/other", buffer_bytes=1 << 20) as events:
        equal((await following(events, "subscribed")).path, "py/prices/gold")
        event = await following(events, "value")
        equal((event.path, event.value, event.version, event.initial), ("py/prices/gold", 1, first, True))
        await following(events, "initial")
        second = await client.set("py/other", b"\x01", add=True)
        event = await following(events, "value")
        equal((event.path, event.value, event.version), ("py/other", b"\x01", second))
        equal((event.initial, event.transient, event.headers, event.skipped), (False, False, {}, 0))
        await client.remove("py/other")
        event = await following(events, "unsubscribed")
        equal((event.path, event.reason), ("py/other", "removed"))


async def requests(client: quorate.Client) -> None:
    async with client.handle("py/greetings") as asked:
        response = asyncio.create_task(client.request("py/greetings/morning", "hello", type="string", timeout=30))
        request = await anext(asked)
        assert isinstance(request, quorate.Request) and request.sender
        equal((request.path, request.value), ("py/greetings/morning", "hello"))
        request.respond(7, type="int64")
        equal(await response, 7)
        response = asyncio.create_task(client.request("py/greetings", {"to": "nobody"}, timeout=30))
        (await anext(asked)).reject("no")
        await refused(605, response)


async def credentials() -> None:
    async with quorate.connect(NODE, token=os.environ["TOKEN"], timeout=60) as client:
        equal(len(await client.fetch("py/past")), 1)
    await refused(402, quorate.connect(NODE, principal="admin", password="wrong", timeout=60).__aenter__())


async def lost_connections() -> None:
    """Sessions continue after a relay has cut their connections: each change is applied and delivered once."""
    writers: list[asyncio.StreamWriter] = []

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)
        writer.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_node, to_node = await asyncio.open_connection("127.0.0.1", PORT)
        with suppress(asyncio.CancelledError):
            await asyncio.gather(copy(reader, to_node), copy(from_node, writer))

    server = await asyncio.start_server(relay, "127.0.0.1", PORT + 5)
    options = {**ADMIN, "properties": {"$Conflation": "off"}, "reconnect_timeout": 120}
    async with quorate.connect(f"http://127.0.0.1:{PORT + 5}", **options) as client:
        await client.add("py/count")
        async with client.subscribe("py/count") as events:
            changes = [asyncio.create_task(client.set("py/count", number)) for number in range(50)]
            await changes[0]
            assert writers
            for writer in writers:
                writer.transport.abort()
            await asyncio.gather(*changes)
            await client.set("py/count", 50)
            equal([(await following(events, "value")).value for _ in range(51)], list(range(51)))
        equal([row.value for row in await client.history("py/count")], list(range(51)))
    server.close()


async def main() -> None:
    async with quorate.connect(NODE, **ADMIN) as client:
        await client.remove("?py//")
        for step in (values, history, subscription, requests):
            await step(client)
    await credentials()
    await lost_connections()


asyncio.run(main())
