"""What commands print about everything that is stored, in a form that can be compared."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from testkit.cluster import Cluster
from testkit.exact_json import Json

# A function and its arguments.
Call = tuple[Callable[..., Json], *tuple[str, ...]]


def each(calls: dict[str, Call]) -> dict[str, Json]:
    """Runs commands, a few at a time."""
    with ThreadPoolExecutor(2) as pool:
        found = {name: pool.submit(*call) for name, call in calls.items()}
        return {name: future.result() for name, future in found.items()}


def by(key: str, objects: list[Json]) -> dict[str, Json]:
    return {object[key]: object for object in objects}


def topics_of(export: list[Json]) -> dict[str, Json]:
    """The topics of an export by their paths, without the lines of events."""
    return by("topic", [line for line in export if "event" not in line])


def all_of(cluster: Cluster) -> dict[str, Json]:
    def call(*arguments: str) -> Call:
        return (cluster.json, *arguments)

    detached = cluster.json("sessions", "list", "--disconnected", "--filter", '$Client matches "compat/.*"')
    topics = cluster.json("topics", "list")
    calls = {"topics": call("topics", "list", "?.*//", "--values")}
    series = [
        topic["topic"]
        for topic in topics
        if topic["properties"].get("TIME_SERIES") == "true"
        and "/properties/" not in topic["topic"]
        and "remote/" not in topic["topic"]
    ]
    for path in series:
        calls[f"series {path}"] = call("topics", "series", path, "--limit", "1000")
        calls[f"series with edits {path}"] = call("topics", "series", path, "--limit", "1000", "--edits")
    there = {topic["topic"] for topic in topics}
    for path in [
        f"{root}/{name}"
        for root in "ab"
        for name in (
            "history",
            "headers",
            "removed/2",
            "patched",
            "flights/1",
            "values/json/0",
            "series/few",
            "state",
            "lost",
        )
    ]:
        if path in there:
            calls[f"history {path}"] = call("topics", "history", path, "--limit", "1000", "--oldest-first")
    for path in [
        f"{root}/{name}"
        for root in "ab"
        for name in ("flights/1", "views/chain2/2", "views/process/1", "views/days/2", "state")
    ]:
        if path in there:
            calls[f"explain {path}"] = call("views", "explain", path)
    for name in [f"{root}-{view}" for root in "ab" for view in ("process", "insert") if f"{root}/state" in there]:
        calls[f"explain {name}"] = call("views", "explain", name)
    for session in detached:
        calls[f"session {session['session']}"] = call("sessions", "show", session["session"])
        calls[f"life of {session['session']}"] = call("sessions", "explain", session["session"])
    for name, arguments in {
        "views": ["views", "list"],
        "session trees": ["session-trees", "list"],
        "collectors": ["collectors", "list"],
        "remotes": ["remotes", "list"],
        "locks": ["locks", "list"],
        "handlers": ["request", "handlers"],
        "rules": ["security", "show"],
        "versions": ["config", "history"],
        "changes": ["config", "diff", "0"],
        "audit": ["audit"],
        "counts": ["metrics", "--filter", "quorate_collector_topics"],
    }.items():
        calls[name] = call(*arguments)
    found = each(calls)
    found["sessions"] = by("session", detached)
    found["topics"] = topics_of(found["topics"])
    status = cluster.status()
    found["cluster"] = {key: status[key] for key in ("cluster_id", "lineage", "feature_level")}
    found["members"] = {
        node["name"]: {key: node[key] for key in ("id", "membership", "topics")} for node in status["nodes"]
    }
    found["hashes equal"] = len(cluster.hashes()) == 1
    return found


def local_of(cluster: Cluster) -> dict[str, Json]:
    """Each node has other topics outside of replication."""
    found = {}
    for name in cluster.names:
        profile = f"{cluster.directory}/{name}.toml"
        found[name] = {
            "topics": topics_of(cluster.json("topics", "list", "--values", profile=profile)),
            "history": cluster.json("topics", "history", "tmp", "--oldest-first", profile=profile, code=None),
        }
    return found
