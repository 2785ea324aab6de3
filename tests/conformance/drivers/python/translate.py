"""The calls and conversions that both Python drivers share. `tests/conformance/README.md` specifies the calls."""

import functools
import json
import operator
import os
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import quorate
from quorate import Condition

Json = dict[str, Any]
DEADLINE = 506
OUTPUT = threading.Lock()


def send(message: Json) -> None:
    with OUTPUT:
        sys.stdout.write(json.dumps(message, default=lambda value: {"hex": value.hex()}) + "\n")
        sys.stdout.flush()


def emit(call: Json, **event: Any) -> None:
    send({"stream": call["stream"], "event": event})


def failure(error: quorate.QuorateError) -> Json:
    kind = "timeout" if error.code == DEADLINE else "unknown" if error.outcome_unknown else error.code or "ended"
    return {"error": kind, "step": error.step, "text": str(error)}


def options(call: Json) -> Json:
    times = {
        "timeout": "timeout_ms",
        "write_timeout": "timeout_ms",
        "reconnect_timeout": "reconnect_ms",
        "silence_timeout": "silence_ms",
    }
    found = {option: call[key] / 1000 for option, key in times.items() if key in call}
    if "renew" in call:
        found["renew_session"] = call["renew"]
    if "client_id" in call:
        found["properties"] = {"$ClientId": call["client_id"]}
    if "token_file" in call:
        return found | {"token": Path(call["token_file"]).read_text}
    return found | {"principal": call["principal"], "password": call["password"]}


def condition(when: Json | None, locks: Json) -> Any:
    match when:
        case {"is": "missing"}:
            return Condition.missing()
        case {"is": "unset"}:
            return Condition.version(None)
        case {"is": "version", "version": version}:
            return Condition.version(version)
        case {"is": "locked", "lock": name}:
            return Condition.locked(locks[name])
        case {"is": "value", "operator": comparison, "value": value}:
            return Condition.value(comparison, value)
        case {"is": "field", "pointer": pointer, "operator": comparison, "value": value}:
            return Condition.field(pointer, comparison, value)
        case {"is": "field", "pointer": pointer}:
            return Condition.no_field(pointer)
        case {"is": kind, "of": parts}:
            join = operator.and_ if kind == "all" else operator.or_
            return functools.reduce(join, (condition(part, locks) for part in parts))
    return None


def guards(given: Json, locks: Json) -> Json:
    found: Json = {"add": False} if given.get("existing") else {}
    return found | {"condition": condition(given["when"], locks)} if "when" in given else found


def step(given: Json, locks: Json) -> Any:
    kinds = {
        "set": quorate.Set,
        "publish": quorate.Publish,
        "check": quorate.Check,
        "remove": quorate.Remove,
        "done": quorate.Done,
    }
    arguments = [given[key] for key in ("path", "value") if key in given]
    return kinds[given["action"]](*arguments, **guards(given, locks))


def topics(found: list[quorate.Topic]) -> list[Json]:
    return [{"path": topic.path, "value": topic.value, "version": topic.version} for topic in found]


def job_fields(job: Any) -> Json:
    return {key: getattr(job, key) for key in ("path", "value", "attempt", "receipt")}


def begin_job(call: Json, job: Any) -> float:
    """Returns the seconds that the job takes."""
    emit(call, **job_fields(job))
    if job.value == "crash":
        os._exit(70)
    if job.value == "fail":
        raise ValueError("as requested")
    return 4 if job.value == "slow" else 2 if job.value == "quiet" else 0


def unchanged(result: Any) -> Any:
    return result


def control(client: Any, call: Json) -> Any:
    ids = [call["id"]] if "id" in call else []
    chosen = {"filter": call.get("filter")}
    match call:
        case {"close": True}:
            return client.close_sessions(*ids, **chosen)
        case {"subscribe": selector}:
            return client.select_for(selector, *ids, **chosen)
        case {"unsubscribe": selector}:
            return client.deselect_for(selector, *ids, **chosen)
        case {"conflation": conflation}:
            return client.change_sessions(*ids, **chosen, properties={"$Conflation": conflation})
    change = {key: call[key] for key in ("properties", "add_roles", "remove_roles") if key in call}
    return client.change_sessions(*ids, **chosen, **change)


def begin(client: Any, call: Json, locks: Json) -> tuple[Any, Callable[[Any], Any]]:
    """Returns the result of a call, which the asyncio driver has to await, and its conversion to JSON."""
    path = call.get("path")
    value = call.get("value")
    if isinstance(value, dict) and "hex" in value:
        value = bytes.fromhex(value["hex"])
    write = {"idempotency_key": call.get("key")}
    read = {"read": call.get("level", "local"), "at_least": call.get("at_least")}
    match call["call"]:
        case "connect" | "session":
            return client.fetch(">none"), lambda _: {"id": client.session_id}
        case "close":
            return client.close(), unchanged
        case "add":
            return client.add(path, call["type"], call.get("properties")), unchanged
        case "set":
            return client.set(path, value, **guards(call, locks), **write), unchanged
        case "patch":
            return client.patch(path, value), unchanged
        case "will":
            return client.set_will(path, value, delay=10), unchanged
        case "control":
            return control(client, call), unchanged
        case "properties" if "id" in call:
            return client.session(call["id"]), lambda session: [session.properties] if session else []
        case "properties":
            return client.sessions(call["filter"]), lambda found: [session.properties for session in found]
        case "publish":
            return client.publish(path, value, headers=call.get("headers"), **write), unchanged
        case "transact":
            steps = [step(given, locks) for given in call["steps"]]
            return client.transact(steps, idempotency_key=call.get("key")), unchanged
        case "remove":
            return client.remove(call["selector"]), unchanged
        case "append":
            return client.append(path, value, **write), lambda event: event.sequence
        case "edit":
            return client.edit(path, call["sequence"], value, **write), lambda event: event.sequence
        case "request":
            return client.request(path, value), unchanged
        case "take":
            return client.take_jobs(call["queue"]), lambda jobs: next(map(job_fields, jobs), None)
        case "get":
            return client.fetch(f">{path}"), lambda found: next(iter(topics(found)), None)
        case "fetch":
            return client.fetch(call["selector"], **read), topics
        case "series":
            page = client.series(path, limit=call["limit"], before=call.get("before"), **read)
            return page, lambda page: {"values": [event.value for event in page.events], "more": page.has_more}
        case "history":
            past = client.history(path, newest_first=True, **read)
            return past, lambda past: {"values": [entry.value for entry in past], "purged": not past.is_complete}
    raise ValueError(f"unknown call: {call['call']}")


def open_stream(client: Any, call: Json) -> tuple[Any, Callable[[Any], None]]:
    """Returns a stream, which the asyncio driver has to await, and the receiver of its items."""
    series: dict[int, Any] = {}

    def report(event: quorate.Event) -> None:
        if event.kind in ("value", "unsubscribed", "reset", "lagged"):
            emit(call, **{key: getattr(event, key) for key in ("kind", "path", "value", "headers", "transient")})

    def report_batch(batch: list[quorate.Event]) -> None:
        if values := [event.value for event in batch if event.kind == "value"]:
            emit(call, values=values)

    def follow(update: quorate.SeriesUpdate) -> None:
        if update.kind == "snapshot":
            series.clear()
        series.update({event.id: event.value for event in update.events})
        emit(call, values=list(series.values()))

    def answer(request: quorate.Request) -> None:
        if request.value == "reject":
            request.reject("as requested")
        else:
            request.respond(request.value if isinstance(request.value, bytes) else {"echo": request.value})

    if call["call"] == "subscribe":
        return client.subscribe(call["selector"]), report
    if call["call"] == "pause":
        return client.subscribe(f">{call['path']}"), report
    if call["call"] == "batches":
        return client.batches(), report_batch
    if call["call"] == "follow":
        return client.follow(call["path"], last=call["last"]), follow
    return client.handle(call["path"]), answer
