"""See check.sh."""

import json
import shutil
import sys
from pathlib import Path

from kit import records, without_additions
from recorded import RecordedCluster, await_newest_level, unpack
from web_api import WebApi

from testkit.exact_json import Json
from testkit.reporting import Tally, empty_directory, say
from testkit.waiting import wait

RELEASED = Path(__file__).resolve().parents[1]
SERVING_LEVEL = 8
NOT_READY = 504
UNREACHABLE = 4
PRESENT, MISSING = ["n1", "n2"], "n3"
REMOVAL = ["cluster", "remove", MISSING]
# The records in `data` add these branches after their topics were listed.
UNLISTED = ("soon/", "delayed/")


class Upgrade:
    """One recorded cluster under the new program."""

    def __init__(self, tally: Tally, cluster: RecordedCluster, name: str, expected: Json) -> None:
        self.tally, self.cluster, self.name = tally, cluster, name
        self.topics, self.level = expected["topics"], expected["cluster"]["feature_level"]

    def equal(self, what: str, expected: Json, found: Json) -> None:
        self.tally.equal(f"{self.name}: {what}", expected, found)

    def check(self, remedy: str) -> None:
        cluster = self.cluster
        cluster.remove_pin()
        cluster.start(*PRESENT)
        if self.level < SERVING_LEVEL:
            self.refuses()
        else:
            self.serves("without its member")
        self.equal("the feature level without the member", self.level, cluster.status()["feature_level"])
        if remedy == "remove":
            cluster.run(*REMOVAL)
        else:
            cluster.start(MISSING)
        await_newest_level(cluster)
        self.serves(f"after the remedy '{remedy}'")

    def refuses(self) -> None:
        cluster, command = self.cluster, " ".join(["quorate", *REMOVAL])
        wait(f"the status names '{command}'", lambda: command in cluster.run("cluster", "status", code=None))
        self.has_equal_states("while it refuses")
        for name in PRESENT:
            self.equal(f"/ready of {name}", 503, cluster.exchange(cluster.port("http", name), "GET", "/ready")[0])
        wait("a session is refused with NotReady and the remedy", lambda: self.is_session_refused(command))
        for name, method in zip(PRESENT, ["GET", "PUT"]):
            response = WebApi(cluster.port("web", name), "admin", cluster.password()).send(
                method, "topics/a/history", 4
            )
            self.equal(f"{method} over HTTP", [503, NOT_READY], [response.status, response.body["code"]])

    def is_session_refused(self, remedy: str) -> bool:
        """The client retries until its timeout, which can end before a busy node has answered."""
        done = self.cluster.attempt("topics", "--reconnect-timeout", "1", "set", "a/history", "4")
        self.equal("the exit code of a write", UNREACHABLE, done.returncode)
        return f"({NOT_READY})" in done.stderr and remedy in done.stderr

    def serves(self, when: str) -> None:
        self.cluster.ready()
        listed = [line for line in self.cluster.json("topics", "list", "--values") if "event" not in line]
        found = {topic["topic"]: topic for topic in listed if not topic["topic"].startswith(UNLISTED)}
        self.equal(f"further topics {when}", set(), set(found) - set(self.topics))
        for path, topic in self.topics.items():
            self.equal(f"{path} {when}", topic, without_additions(topic, found.get(path)))
        self.cluster.run("topics", "set", "new", "1", "--add", "int64")
        self.cluster.run("topics", "remove", "new")
        self.has_equal_states(when)

    def has_equal_states(self, when: str) -> None:
        def hashes() -> list[str] | None:
            nodes = [node for node in self.cluster.status()["nodes"] if node["name"] in self.cluster.running]
            found = [node["state_hash"] for node in nodes]
            is_settled = len({node["applied_index"] for node in nodes}) == 1 and None not in found
            return found if is_settled else None

        found = wait("the running nodes are at one index", hashes)
        self.equal(f"the state hashes {when}", found[:1] * len(self.cluster.running), found)


def main(program: str, scratch: str, port: str) -> None:
    tally = Tally()
    with empty_directory(scratch) as directory:
        for folder in ("levels", "data"):
            for path in records(RELEASED / folder / "expected", "*.json"):
                name, expected = f"{folder}/{path.stem}", json.loads(path.read_text())["three"]
                for remedy in ("start", "remove"):
                    home = directory / f"{folder}-{path.stem}-{remedy}"
                    with unpack(RELEASED / f"{name}.tar.gz", "three", program, home, int(port)) as cluster:
                        Upgrade(tally, cluster, name, expected).check(remedy)
                    if not tally.differences:
                        shutil.rmtree(home)
                say(f"{name} at feature level {expected['cluster']['feature_level']}")
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
