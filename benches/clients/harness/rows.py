"""The rows of the table."""

from typing import Any

from row import Row

INTERFACES = ["python", "blocking", "js", "java", "http", "cli"]
LIBRARIES = INTERFACES[:4]
WEB = INTERFACES[:5]
FEED = {"lossless": True, "node": 1}
# The feeds are preloaded twice, so that the first writes of a measurement differ from the current values.
BRANCHES: dict[str, dict[str, Any]] = {
    "small": {"topics": 1000, "preloaded": 1000},
    "spare": {"topics": 1000, "preloaded": 1000},
    "watched": {"topics": 1000, "preloaded": 1000},
    "large": {"topics": 16, "preloaded": 16, "size": 100_000},
    "blob": {"topics": 16, "preloaded": 16, "size": 100_000, "binary": True},
    "tree": {"topics": 100_000, "preloaded": 100_000, "size": 200},
    "marked": {"topics": 20_000, "preloaded": 20_000, "lossless": True},
    "feed": {**FEED, "topics": 2000, "preloaded": 4000, "count": 100_000},
    "feedlarge": {**FEED, "topics": 10, "preloaded": 20, "count": 500, "size": 100_000},
    "feedblob": {**FEED, "topics": 10, "preloaded": 20, "count": 500, "size": 100_000, "binary": True},
    "series": {"store": "series", "preloaded": 10_000},
    "log": {"store": "log", "preloaded": 10_000},
    "quiet": {"store": "log", "preloaded": 20},
    "jobs": {"store": "queue", "topics": 100, "preloaded": 100_000, "count": 99_000},
    "fewjobs": {"store": "queue", "topics": 100, "preloaded": 5000, "count": 4000},
    "hooked": {"topics": 100, "count": 30_000},
    "plain": {"topics": 1000, "count": 50_000},
    "viewed": {"topics": 1000, "count": 50_000, "views": 10},
    "million": {"topics": 1_000_000, "count": 1_000_000},
    "": {},
}


def row(name: str, interfaces: list[str], kind: str, branch: str = "small", **fields: Any) -> Row:
    return Row(name, interfaces, kind, branch=branch, **BRANCHES[branch] | fields)


ALONE: dict[str, Any] = {"nats_kind": ""}
ADDED: dict[str, Any] = {"since": (0, 2, 0)}
TREE: dict[str, Any] = {"rate": 10_000, "node": 1, "reader": 2, "seconds": 3}
FAR: dict[str, Any] = {"round_trip_ms": 70, "warm": 0.3, "seconds": 1.5}
STEADY: dict[str, Any] = {**FAR, "rate": 100, "seconds": 5}
LIVE: dict[str, Any] = {**STEADY, "subscribers": 1}
# The warm-up lets the congestion windows between the nodes grow.
FLOOD: dict[str, Any] = {**FAR, **ALONE, "size": 1024, "warm": 3, "seconds": 5, "fresh": True}

# A JVM runs these before its first row.
COMPILING = [row("", [], kind, "spare", window=64, warm=3, seconds=0.1) for kind in ("write", "request")]
# These writes follow the history of the branch `quiet`.
BURYING = row("", [], "write", "spare", count=100_000)

# fmt: off
ROWS = [
    row("write, 256 in flight", WEB, "write", window=256),
    row("write, leader", WEB, "write"),
    row("write, follower", WEB, "write", node=1),
    row("write, 256 in flight, 256 users", ["http"], "write", window=256, users=256),
    row("write, 10,000 in a request", ["http"], "bulk", each=10_000, **ALONE),
    row("write, 256 in flight, 100,000 topics", LIBRARIES, "write", "tree", window=256),
    row("write, 256 in flight, topics with a property", ["js"], "write", "marked", window=256),
    row("write 100 kB", WEB, "write", "large"),
    row("write 100 kB, binary", LIBRARIES, "write", "blob"),
    row("write 100 kB, 256 in flight", WEB, "write", "large", window=256, warm=0, seconds=0.5),
    row("receive 100,000", INTERFACES, "receive", "feed"),
    row("receive 100,000 (NATS: plain subscription)", LIBRARIES, "receive", "feed", plain=True),
    row("receive 100,000 in batches", LIBRARIES, "batches", "feed", nats_kind="receive", **ADDED),
    row("receive 100,000 as records", ["java"], "typed", "feed", **ALONE, **ADDED),
    row("receive 100 kB", WEB, "receive", "feedlarge"),
    row("receive 100 kB, binary", LIBRARIES, "receive", "feedblob"),
    row("subscribe to 1 topic", WEB, "subscribe", "watched", count=1),
    row("subscribe to 100 topics", WEB, "subscribe", "watched", count=100),
    row("subscribe to 1,000 topics", LIBRARIES, "subscribe", "watched", count=1000),
    row("first values of 100,000", INTERFACES, "first", "tree"),
    row("get", INTERFACES, "get"),
    row("get, without a selector", ["js"], "lookup", nats_kind="get", **ADDED),
    row("get 100 kB, binary", WEB, "get", "blob"),
    row("fetch 100,000", WEB, "fetch", "tree", nats_kind="first"),
    row("request, 64 in flight", LIBRARIES, "request", "", window=64),
    row("request", LIBRARIES, "request", ""),
    row("request 100 kB, binary", LIBRARIES, "request", "", size=100_000, binary=True),
    row("transaction of 2", WEB, "transact", steps=2),
    row("transaction of 100", LIBRARIES, "transact", steps=100),
    row("series: append, 256 in flight", LIBRARIES, "append", "series", window=256),
    row("series: events in pages of 100", LIBRARIES, "page", "series", each=100),
    row("history: values, 20 a call", LIBRARIES, "history", "log", each=20),
    row("history: values, 10,000 a call", [*LIBRARIES, "cli"], "history", "log", each=10_000),
    row("history: 20 values behind 100,000 others", ["js"], "history", "quiet", each=20),
    row("worker, 1 job at a time", INTERFACES, "work", "jobs"),
    row("worker, 64 jobs at a time", WEB, "work", "jobs", window=64),
    row("webhook", ["http"], "webhook", "hooked", **ALONE),
    row("webhook, receiver takes 50 ms", ["http"], "webhook", "hooked", delay=0.05, **ALONE),
    row("lock and release", LIBRARIES, "lock"),
    row("set and clear a will", LIBRARIES, "will", **ALONE, **ADDED),
    row("read one session", ["python", "blocking", "js"], "session", "", **ALONE, **ADDED),
    row("connect, password", WEB, "connect"),
    row("connect, JWT (NATS: NKey)", WEB, "connect", users=256),
    row("set", ["cli"], "write"),
    row("JSON patch", INTERFACES, "patch", **ALONE, **ADDED),
    row("JSON patch of 100 kB", INTERFACES, "patch", "large", **ALONE, **ADDED),
    row("JSON patch, 8 writers of one topic", INTERFACES, "patch", "large", window=8, **ALONE, **ADDED),
    row("load 50,000", ["cli"], "load", "plain"),
    row("load 50,000, 10 views", ["cli"], "load", "viewed", **ALONE),
    row("tree: 10,000/s to 1 subscriber", ["js", "java"], "paced", "tree", **TREE, subscribers=1),
    row("tree: 10,000/s to 10 subscribers", ["java"], "paced", "tree", **TREE, subscribers=10),
    row("tree: 10,000/s to 1 + 29 sinks", ["java"], "paced", "tree", **TREE, subscribers=1, sinks=29),
    row("tree: 10,000/s to 1 + 99 sinks", ["java"], "paced", "tree", **TREE, subscribers=1, sinks=99),
    # The remaining rows replace the clusters, so the fixtures of the rows above are made only once.
    row("load 1,000,000", ["cli"], "load", "million", fresh=True, **ALONE),
    row("export 1,000,000", ["cli"], "export", "million", preloaded=1_000_000, **ALONE),
    row("70 ms: write, leader", ["js"], "write", **FAR),
    row("70 ms: write, follower", ["js"], "write", node=1, **FAR),
    row("70 ms: write, 256 in flight, follower", ["js"], "write", node=1, window=256, **FAR),
    row("70 ms: 100/s, acknowledged at a follower", ["js"], "paced", "watched", node=1, **STEADY),
    row("70 ms: 100/s, leader to leader", ["js"], "paced", "watched", **LIVE),
    row("70 ms: 100/s, leader to follower", ["js"], "paced", "watched", reader=1, **LIVE),
    row("70 ms: 100/s, follower to follower", ["js"], "paced", "watched", node=1, reader=2, **LIVE),
    row("70 ms: connect and close, follower", ["js"], "connect", node=1, **FAR),
    row("70 ms: subscribe and close, follower", ["js", "python"], "subscribe", "watched", node=1, count=1, **FAR),
    row("70 ms: worker, 1 job, follower", ["js", "http"], "work", "fewjobs", node=1, **FAR | {"seconds": 3}),
    row("70 ms: write 1 KiB, 4,096 in flight", ["cli"], "publish", "", window=4096, **FLOOD),
    row("70 ms: write 1 KiB, 8,192 in flight", ["cli"], "publish", "", window=8192, **FLOOD),
]
# fmt: on

# The rows for which the project has set itself a target.
REQUIRED = [
    r"^write, 256 in flight @(python|js|java|http)",
    r"^(get|receive|request) 100 kB, binary @(python|js|java)",
    r"^request(, 64 in flight)? @(python|js|java)",
    r"^(first values of|fetch) 100,000 @(python|js|java)",
    r"^history: values, 20 a call @(python|js|java)",
    r"^(receive|first values of) 100,000 @(python|blocking)",
    r"^load (1,000,000|50,000, 10 views) @",
]
