"""See check.sh."""

import json
import sys
import time
from pathlib import Path

import store
from kit import records, without_additions
from recorded import RecordedCluster, restore, running, unpack

from testkit.exact_json import Json
from testkit.reporting import Tally, empty_directory, say
from testkit.waiting import wait

HERE = Path(__file__).resolve().parent
USAGE = 2
COMMIT_RECORD_INTERVAL_S = 5


def pin_is_refused(tally: Tally, cluster: RecordedCluster) -> None:
    done = cluster.attempt("run", "--config", "n1/node.toml")
    found = [done.returncode, "cluster.feature_level" in done.stderr]
    tally.equal("the exit code of a pinned node, and whether its error names the setting", [USAGE, True], found)


def check(tally: Tally, origin: RecordedCluster, expected: Json) -> None:
    if "feature_level" in (origin.directory / "n1/node.toml").read_text():
        pin_is_refused(tally, origin)
        origin.remove_pin()
    for name in origin.names:
        origin.run("log", "verify", name)
    if any((origin.directory / "n1").glob("committed*")):
        origin.run("backup", "n1", "../directory.backup")
    else:
        # The first format makes no backups, and its directories do not record which entries are committed. A start without a
        # quorum does not reveal that either.
        with origin:
            origin.start("n1")
            wait("n1 has loaded its state", lambda: "cluster_id" in origin.monitoring("/status"))
            time.sleep(COMMIT_RECORD_INTERVAL_S + 1)
            origin.stop("n1")
        done = origin.attempt("backup", "n1", "../directory.backup")
        refused = [done.returncode != 0, "--whole-log" in done.stderr]
        tally.equal("whether a backup that could lack writes is refused, and names the remedy", [True, True], refused)
        origin.run("backup", "n1", "../directory.backup", "--whole-log")
    sources = {"from-directory": "../directory.backup"}
    if then := expected.get("store"):
        tally.equal("the replayed store", then, without_additions(then, store.replayed(origin)))
        sources |= {"from-file": "backup.gz", "from-store": "store"}
    topics = expected["three"]["topics"]
    for cluster in [origin, *(restore(origin, name, source)[0] for name, source in sources.items())]:
        where = cluster.directory.name
        with running(cluster):
            found = {topic["topic"]: topic for topic in cluster.json("topics", "list", "--values")}
            tally.equal(f"{where}: the paths", sorted(topics), sorted(found))
            for path, topic in topics.items():
                tally.equal(f"{where}: {path}", topic, without_additions(topic, found.get(path)))
            cluster.run("topics", "set", "a/history", "4")
            tally.equal(f"{where}: the number of different state hashes", 1, len(cluster.hashes()))


def main(program: str, scratch: str, port: str) -> None:
    tally = Tally()
    with empty_directory(scratch) as directory:
        for path in records(HERE / "expected", "*.json"):
            origin = unpack(HERE / f"{path.stem}.tar.gz", "three", program, directory / path.stem, int(port))
            expected = json.loads(path.read_text())
            check(tally, origin, expected)
            say(f"{path.stem} at feature level {expected['three']['cluster']['feature_level']}")
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
