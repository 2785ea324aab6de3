"""Checks of a release: the upgrade from the last one, and the time to restore the objects of one day."""

from __future__ import annotations

import struct
import time
import zlib
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

from store_proxy import Request, Response, refusal
from store_scene import Scene

from testkit.reporting import say
from testkit.waiting import wait

OBJECTS, LATENCY, OUTAGE, SPEEDUP = 8_640, 0.04, 60, 8
PAGE = 1_000
MAGIC, LZ4_MAGIC, COMMANDS = b"QUORENTR\x01\x00", b"\x04\x22\x4d\x18", 2
ENTRY_HEAD = struct.Struct("<BQBQI")


def upgrade(scene: Scene) -> None:
    scene.use_directory()
    cluster = scene.start(3, scene.released)
    values = {"released": "old " * 500}
    scene.write(values)
    scene.await_upload()
    before = scene.restore()
    for name in cluster.names:
        scene.equal("the release reads the store until the level rises", values, scene.values())
        cluster.stop(name)
        cluster.start(name, program=scene.program)
        cluster.ready()
        cluster.run("cluster", "transfer", name)
        values[name] = "new " * 500
        scene.write(values)
        scene.await_upload()
    cluster.program = scene.program
    scene.await_record()
    cluster.run("cluster", "upload-snapshot")
    values["upgraded"] = "new " * 500
    scene.write(values)
    wait("the store has all values", lambda: scene.values() == values)
    scene.equal("failures", [0, 0, 0], [scene.metric("failures_total", name) for name in cluster.names])
    cluster.stop()
    scene.equal("periods", ["restorable"], [it["kind"] for it in cluster.json("backups", "list", scene.url)])
    cluster.run("backups", "verify", scene.url)
    scene.equal("an old state", before["state_hash"], scene.restore("--at", str(before["entry"]))["state_hash"])


def step(*numbers: int) -> int:
    """One step of the log's chain or of a seal."""
    return import_module("xxhash").xxh3_64_intdigest(struct.pack("<QQQI", *numbers))


def split(path: Path) -> Iterator[tuple[str, bytes]]:
    """Makes an object of each entry in an object, as `docs/reference/backup-format.md` describes it."""
    content, at = path.read_bytes(), len(MAGIC) + 8
    if content.startswith(LZ4_MAGIC):
        content = import_module("lz4.frame").decompress(content)
    if not content.startswith(MAGIC):
        raise ValueError(f"{path} has another version")
    history = [int(part, 16) for part in path.parent.name.split("-")]
    first, last, time_ms = map(int, path.name.split("-")[:3])
    (chain,) = struct.unpack_from("<Q", content, len(MAGIC))
    for index in range(first, last + 1):
        kind, term, has_hash, state_hash, length = ENTRY_HEAD.unpack_from(content, at)
        entry = content[at : at + ENTRY_HEAD.size + length]
        payload = entry[ENTRY_HEAD.size :]
        at += len(entry)
        if kind == COMMANDS:
            (time_ms,) = struct.unpack_from("<Q", payload, 9)
        seal = step(step(step(0, index, state_hash, has_hash), *history, 0), time_ms, time_ms, 0)
        single = MAGIC + struct.pack("<Q", chain) + entry + struct.pack("<Q", seal)
        chain = step(chain, index, term, zlib.crc32(struct.pack("<BQQQ", kind, index, term, chain) + payload))
        yield f"{index:020}-{index:020}-{time_ms}-{time_ms}-{chain:016x}.entries", single


class DistantStore:
    """Serves one folder from memory after a fixed delay. Moto's processing time would add to that delay."""

    def __init__(self, folder: str, objects: dict[str, bytes], outage: float) -> None:
        self.folder, self.objects, self.outage = f"test/{folder}/", objects, outage
        self.names = sorted(objects)
        self.failed_at: float | None = None

    def answer(self, request: Request) -> Response:
        time.sleep(LATENCY)
        name = request.path.rpartition("/")[2]
        if self.failed_at is None and name == self.names[len(self.names) // 2]:
            self.failed_at = time.monotonic()
        if self.failed_at is not None and time.monotonic() < self.failed_at + self.outage:
            return refusal(503, "SlowDown")
        if "list-type" in request.query:
            return Response(200, f"<ListBucketResult>{self.listing(request.query)}</ListBucketResult>".encode())
        if name not in self.objects:
            return refusal(404, "NoSuchKey")
        return Response(200, self.objects[name], {"ETag": '"1"', "Last-Modified": "Wed, 01 Jan 2020 00:00:00 GMT"})

    def listing(self, query: dict[str, str]) -> str:
        if "delimiter" in query:
            return f"<CommonPrefixes><Prefix>{self.folder}</Prefix></CommonPrefixes>"
        end = int(query.get("continuation-token", 0)) + PAGE
        page = "".join(
            f"<Contents><Key>{self.folder}{name}</Key><Size>{len(self.objects[name])}</Size>"
            "<LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
            for name in self.names[end - PAGE : end]
        )
        return page + (f"<NextContinuationToken>{end}</NextContinuationToken>" if end < len(self.names) else "")


def one_day(scene: Scene) -> None:
    bucket_url, store = scene.url, scene.use_directory()
    cluster = scene.start()
    scene.await_upload()
    scene.write({f"day/{number}": number for number in range(OBJECTS)}, "--window", "1")
    scene.await_upload()
    cluster.stop()
    (snapshot,) = store.glob("*/*.backup")
    entries = [single for path in sorted(store.glob("*/*.entries")) for single in split(path)][:OBJECTS]
    scene.equal("objects with entries", OBJECTS, len(entries))
    expected = scene.restore("--at", str(int(entries[-1][0].split("-")[0])))
    objects = {snapshot.name: snapshot.read_bytes(), **dict(entries)}
    scene.url = bucket_url

    def measure(what: str, outage: float = 0) -> float:
        scene.proxy.rule = DistantStore(snapshot.parent.name, objects, outage).answer
        scene.proxy.answered.clear()
        began = time.monotonic()
        found = scene.restore(timeout=3 * OBJECTS * LATENCY)
        seconds = time.monotonic() - began
        statuses = [status for _, status in scene.proxy.answered]
        say(f"{what}: {seconds:.1f} s, {len(statuses)} requests, {statuses.count(503)} with status 503")
        scene.equal(f"the state from {what}", expected["state_hash"], found["state_hash"])
        scene.equal(f"{what} met status 503", outage > 0, 503 in statuses)
        return seconds

    seconds = measure("a distant store")
    measure("a store with an outage", OUTAGE)
    # Fetching one object after the other takes at least this long.
    ratio = OBJECTS * LATENCY / seconds
    scene.equal(f"a speedup of {ratio:.1f} is at least {SPEEDUP}", True, ratio >= SPEEDUP)
