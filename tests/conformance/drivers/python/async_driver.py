"""The conformance driver of the Python client for asyncio."""

import asyncio
import json
import sys
from collections.abc import AsyncIterable, Callable
from typing import Any

import quorate
import translate
from translate import Json

clients: dict[str, quorate.Client] = {}
streams: Json = {}
tasks: list[asyncio.Task[None]] = []


async def consume(call: Json, stream: AsyncIterable[Any], receive: Callable[[Any], None]) -> None:
    try:
        async for item in stream:
            receive(item)
    except quorate.QuorateError:
        translate.emit(call, kind="ended")


async def watch(lock: quorate.Lock, call: Json) -> None:
    if await lock.lost():
        translate.emit(call, kind="lost")


async def handle_job(client: quorate.Client, call: Json, job: quorate.Job) -> None:
    await asyncio.sleep(translate.begin_job(call, job))
    if job.value == "reject":
        await job.reject("as requested")
    elif job.value == "slow":
        await client.session(client.session_id)
    elif job.value == "close":
        await client.close()
    elif job.value == "busy":
        await asyncio.gather(*(client.publish("busy", number) for number in range(4000)), return_exceptions=True)
        await asyncio.sleep(10)


async def work(client: quorate.Client, call: Json, stop: asyncio.Event) -> None:
    await client.work(call["queue"], lambda job: handle_job(client, call, job), concurrency=2, stop=stop)
    translate.emit(call, kind="stopped")


async def perform(call: Json) -> Any:
    if call["call"] == "connect":
        clients[call["client"]] = await quorate.connect(*call["urls"], **translate.options(call))
    client = clients[call["client"]]
    match call["call"]:
        case "subscribe" | "follow" | "handle" | "batches":
            opening, receive = translate.open_stream(client, call)
            stream = streams[call["stream"]] = await opening
            tasks.append(asyncio.create_task(consume(call, stream, receive)))
        case "pause":
            opening, receive = translate.open_stream(client, call)
            streams[call["stream"]] = consume(call, await opening, receive)
        case "resume":
            tasks.append(asyncio.create_task(streams.pop(call["stream"])))
        case "lock":
            if not (lock := await client.try_lock(call["path"])):
                return False
            streams[call["stream"]] = lock
            tasks.append(asyncio.create_task(watch(lock, call)))
        case "work":
            stop = streams[call["stream"]] = asyncio.Event()
            tasks.append(asyncio.create_task(work(client, call, stop)))
        case "stop" if isinstance(streams[call["stream"]], asyncio.Event):
            streams.pop(call["stream"]).set()
        case "stop":
            await streams.pop(call["stream"]).close()
        case _:
            result, convert = translate.begin(client, call, streams)
            return convert(await result)
    return True


async def main() -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            translate.send({"result": await perform(json.loads(line))})
        except quorate.QuorateError as error:
            translate.send(translate.failure(error))


asyncio.run(main())
