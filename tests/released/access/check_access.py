"""See check.sh."""

import json
import sys
from pathlib import Path

import store
from kit import records, without_additions
from recorded import restore, running, unpack
from safe_defaults import risen
from users import Users

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import Tally, empty_directory, say

HERE = Path(__file__).resolve().parent


def everything(tally: Tally, cluster: Cluster, expected: Json) -> None:
    for command, then in expected["printed"].items():
        then = risen(then) if command == "security show" else then
        now = without_additions(then, cluster.json(*command.split()))
        tally.equal(f"{Path(cluster.directory).name}: {command}", then, now)
    for root, facts in expected["roots"].items():
        Users(tally, cluster, root, facts).check()


def earlier_points(tally: Tally, origin: Cluster, expected: Json) -> None:
    removals = origin.json("backups", "removals", "store", "--since", "2020-01-01")
    tally.equal("removals in the store", expected["removals"], without_additions(expected["removals"], removals))
    for root, facts in expected["roots"].items():
        for number, point in enumerate(facts["points"]):
            what = " ".join(point["options"])
            cluster, result = restore(origin, f"point-{root}-{number}", "store", *point["options"])
            tally.equal(f"the state hash {what}", point["state_hash"], result["state_hash"])
            with running(cluster):
                topics = cluster.json("topics", "list", f"?{root}/shop//", "--values")
            tally.equal(f"the topics {what}", point["topics"], {topic["topic"]: topic["value"] for topic in topics})


def check(tally: Tally, origin: Cluster, expected: Json) -> None:
    tally.equal("the replayed store", expected["store"], without_additions(expected["store"], store.replayed(origin)))
    earlier_points(tally, origin, expected)
    for name, source in {"from-file": "../backup.gz", "from-store": "store"}.items():
        cluster, _ = restore(origin, name, source)
        with running(cluster):
            everything(tally, cluster, expected)
    with running(origin):
        everything(tally, origin, expected)
        store.await_upload(origin)
    store.replayed(origin)
    periods = origin.json("backups", "list", "store")
    tally.equal("the continued store has one period", ["restorable"], [period["kind"] for period in periods])
    [stock] = origin.json("state", "store", "b/shop/stock")
    tally.equal("the continued store has the newest transaction", 10, stock["value"])


def main(program: str, scratch: str, port: str) -> None:
    tally = Tally()
    with empty_directory(scratch) as directory:
        for path in records(HERE / "expected", "*.json"):
            origin = unpack(HERE / f"{path.stem}.tar.gz", "node", program, directory / path.stem, int(port))
            check(tally, origin, json.loads(path.read_text()))
            say(f"users and backups of {path.stem}")
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
