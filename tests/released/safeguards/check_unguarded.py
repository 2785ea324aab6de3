"""See check.sh."""

import json
import sys
from pathlib import Path

import store
from kit import records, without_additions
from recorded import restore, running, unpack

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import Tally, empty_directory, say

HERE = Path(__file__).resolve().parent


def check(tally: Tally, origin: Cluster, expected: Json) -> None:
    tally.equal("the replayed store", expected["store"], without_additions(expected["store"], store.replayed(origin)))
    restored, _ = restore(origin, "from-store", "store")
    replicated = [topic for topic in expected["topics"] if not topic["topic"].startswith("local/")]
    for cluster, then in [(origin, expected["topics"]), (restored, replicated)]:
        with running(cluster):
            now = cluster.json("topics", "list", "--values")
        tally.equal(f"the topics of {Path(cluster.directory).name}", then, without_additions(then, now))


def main(program: str, scratch: str, port: str) -> None:
    tally = Tally()
    with empty_directory(scratch) as directory:
        for path in records(HERE / "expected", "*.json"):
            origin = unpack(HERE / f"{path.stem}.tar.gz", "node", program, directory / path.stem, int(port))
            check(tally, origin, json.loads(path.read_text()))
            say(f"commands of {path.stem} without safeguards")
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
