"""The conformance driver of the blocking Python client."""

import json
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from threading import Event, Thread
from typing import Any

import quorate.sync
import translate
from translate import Json

clients: dict[str, quorate.sync.Client] = {}
streams: Json = {}


def consume(call: Json, stream: Iterable[Any], receive: Callable[[Any], None]) -> None:
    try:
        for item in stream:
            receive(item)
    except quorate.QuorateError:
        translate.emit(call, kind="ended")


def watch(lock: quorate.sync.Lock, call: Json) -> None:
    if lock.lost():
        translate.emit(call, kind="lost")


def handle_job(client: quorate.sync.Client, call: Json, job: quorate.sync.Job) -> None:
    time.sleep(translate.begin_job(call, job))
    if job.value == "reject":
        job.reject("as requested")
    elif job.value == "slow":
        client.session(client.session_id)
    elif job.value == "close":
        client.close()
    elif job.value == "busy":
        with ThreadPoolExecutor(64) as threads:
            for number in range(4000):
                threads.submit(client.publish, "busy", number)
        time.sleep(10)


def work(client: quorate.sync.Client, call: Json, stop: Event) -> None:
    client.work(call["queue"], lambda job: handle_job(client, call, job), concurrency=2, stop=stop)
    translate.emit(call, kind="stopped")


def perform(call: Json) -> Any:
    if call["call"] == "connect":
        clients[call["client"]] = quorate.sync.connect(*call["urls"], **translate.options(call))
    client = clients[call["client"]]
    match call["call"]:
        case "subscribe" | "follow" | "handle" | "batches":
            stream, receive = translate.open_stream(client, call)
            streams[call["stream"]] = stream
            Thread(target=consume, args=(call, stream, receive), daemon=True).start()
        case "pause":
            streams[call["stream"]] = Thread(
                target=consume, args=(call, *translate.open_stream(client, call)), daemon=True
            )
        case "resume":
            streams.pop(call["stream"]).start()
        case "lock":
            if not (lock := client.try_lock(call["path"])):
                return False
            streams[call["stream"]] = lock
            Thread(target=watch, args=(lock, call), daemon=True).start()
        case "work":
            stop = streams[call["stream"]] = Event()
            Thread(target=work, args=(client, call, stop), daemon=True).start()
        case "stop" if isinstance(streams[call["stream"]], Event):
            streams.pop(call["stream"]).set()
        case "stop":
            streams.pop(call["stream"]).close()
        case _:
            result, convert = translate.begin(client, call, streams)
            return convert(result)
    return True


for line in sys.stdin:
    try:
        translate.send({"result": perform(json.loads(line))})
    except quorate.QuorateError as error:
        translate.send(translate.failure(error))
