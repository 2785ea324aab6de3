"""Runs docs/guides/postgresql.md while the relay, the worker, the nodes and the database are killed.

It needs Debian's postgresql-15 and openssl, and the Python packages of the guide.
It uses 31 ports from PORT on.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / folder) for folder in ("tests", "tests/identity")]

import psycopg  # type: ignore[import-not-found]
from crowds.nodes import AppCluster, started
from psycopg.types.json import Jsonb  # type: ignore[import-not-found]

from postgresql.server import PROGRAMS, Postgres, started_postgres

NODES = 3
ROUNDS = 10
COMMITS_PER_ROUND = 100
JOBS_MAX = 1000
SETUP, RELAY, WORKER, INSERT = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/guides/postgresql.md").read_text(), re.S)

Row = tuple[str, Any]


class Example:
    """The commands of the guide, and the rows that must arrive."""

    def __init__(self, cluster: AppCluster, postgres: Postgres, resources: ExitStack) -> None:
        self.cluster, self.postgres, self.resources = cluster, postgres, resources
        self.connect()
        self.expected: list[Row] = []
        self.dead = self.refused = 0
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        resources.callback(lambda: self.kill(*self.running))
        (cluster.directory / "quorate").symlink_to(cluster.program)
        self.variables = os.environ | {
            "DATABASE": postgres.address,
            "NODES": " ".join(f"http://{cluster.address('web', node)}" for node in cluster.names),
            "HOME": str(cluster.directory),
            "PATH": f"{cluster.directory}:{PROGRAMS}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": os.pathsep.join([str(ROOT / "clients/python"), *sys.path]),
            "PYTHONDONTWRITEBYTECODE": "1",
            "QUORATE_PROFILE": str(cluster.profile),
        }

    def connect(self) -> None:
        self.database = self.resources.enter_context(closing(psycopg.connect(self.postgres.address, autocommit=True)))
        self.other = self.resources.enter_context(closing(psycopg.connect(self.postgres.address)))

    def start(self, name: str, commands: str) -> None:
        with (self.cluster.directory / f"{name}.log").open("a") as log:
            # Bash replaces itself with a single command, so a signal reaches the example.
            self.running[name] = subprocess.Popen(
                ["bash", "-e", "-o", "pipefail", "-c", commands.strip()],
                cwd=ROOT / "examples/postgresql",
                env=self.variables,
                stdout=log,
                stderr=log,
            )

    def run(self, commands: str) -> None:
        self.start("shell", commands)
        assert self.running.pop("shell").wait(60) == 0, self.log("shell")

    def kill(self, *names: str) -> None:
        processes = {name: self.running.pop(name) for name in names}
        for process in processes.values():
            process.kill()
        for name, process in processes.items():
            assert process.wait() == -signal.SIGKILL, f"the {name} has ended by itself\n{self.log(name)}"

    def log(self, name: str) -> str:
        return (self.cluster.directory / f"{name}.log").read_text()

    def until(self, condition: Callable[[], object]) -> None:
        def holds() -> bool:
            for name, process in self.running.items():
                assert process.poll() is None, f"the {name} has ended\n{self.log(name)}"
            return bool(condition())

        self.cluster.until(holds)

    def ask(self, query: str, *parameters: object) -> Any:
        [(answer,)] = self.database.execute(query, parameters or None)
        return answer

    def stored(self) -> int:
        return int(self.ask("SELECT count(*) FROM inbox"))

    def queue(self) -> Any:
        return next(queue for queue in self.queues() if queue["name"] == "orders")

    def queues(self) -> list[Any]:
        return self.cluster.json("queues", "list")

    def commit(self, paths: list[str], padding: str = "") -> None:
        rows = [(f"orders/{path}", [len(self.expected) + at, padding]) for at, path in enumerate(paths)]
        with self.database.transaction():
            insert(self.database, rows)
        self.expected += rows

    def confirms(self, lsn: str) -> bool:
        return bool(
            self.ask("SELECT confirmed_flush_lsn >= %s FROM pg_replication_slots WHERE slot_name = 'quorate'", lsn)
        )

    def waits_at(self, text: str, padding: str = "") -> None:
        """Commits a row, and checks that the relay retries it without confirming it or setting it aside."""
        before = self.log("relay").count(text)
        self.commit(["waiting"], padding)
        end = self.ask("SELECT pg_current_wal_flush_lsn()")
        self.until(lambda: self.log("relay").count(text) >= before + 3)
        assert not self.confirms(end)
        assert self.ask("SELECT count(*) FROM outbox_refused") == self.refused

    def check(self) -> None:
        """Waits until the slot and the queue are empty, and compares the table with the commits."""
        # The time limit applies to each sign of progress, because the total depends on the machine's load.
        while (stored := self.stored()) < len(self.expected):
            self.until(lambda: self.stored() > stored)
        end = self.ask("SELECT pg_current_wal_flush_lsn()")
        self.until(lambda: self.confirms(end))
        self.until(lambda: not any(map(self.queue().get, ("waiting", "leased", "retrying"))))
        ordered = "SELECT path, value FROM inbox ORDER BY string_to_array(position, '.')::bigint[]"
        found = self.database.execute(ordered).fetchall()
        for number, (row, expected) in enumerate(zip(found, self.expected)):
            assert row == expected, f"row {number} is {row!s:.100} instead of {expected!s:.100}"
        assert len(found) == len(self.expected), f"{len(found)} rows instead of {len(self.expected)}"
        assert self.ask("SELECT count(*) FROM outbox_refused") == self.refused
        queue, dead = self.queue(), self.dead
        assert (queue["accepted"], queue["done"], queue["dead"]) == (len(found) + dead, len(found), dead), queue


def insert(database: psycopg.Connection[Any], rows: list[Row]) -> None:
    with database.cursor() as cursor:
        cursor.executemany("INSERT INTO outbox (path, value) VALUES (%s, %s)", [(path, Jsonb(it)) for path, it in rows])


def the_guide_works(example: Example) -> None:
    example.run(SETUP)
    example.database.execute("SELECT pg_copy_logical_replication_slot('quorate', 'beginning')")
    example.start("relay", RELAY)
    example.start("worker", WORKER)
    example.run(INSERT)
    example.expected.append(("orders/17", {"total": 40}))
    example.check()
    options = f"--select ?orders// --workers DATABASE --ordered --lease 2s --max-jobs {JOBS_MAX}"
    example.cluster.run("queues", "put", "orders", *options.split())


def commits_arrive_once_and_in_order_through_kills(example: Example) -> None:
    for turn in range(ROUNDS):
        stored = example.stored()
        # This transaction begins first and commits last, so the order of the IDs is not the order of the commits.
        late = [("orders/late", turn)]
        insert(example.other, late)
        for number in range(COMMITS_PER_ROUND - 1):
            example.commit([f"p{(number + at % 2) % 40}" for at in range(1 + number % 3)])
            if number % 10 == 0:
                with example.database.transaction(force_rollback=True):
                    insert(example.database, [("orders/undone", number)])
        example.other.commit()
        example.expected += late
        example.until(lambda: example.stored() > stored)
        if turn % 2:
            node = example.cluster.leadership()[0] if turn % 4 == 1 else example.cluster.names[turn % NODES]
            example.cluster.kill(node)
            example.cluster.start(node)
            example.until(lambda: all(map(example.cluster.is_ready, example.cluster.names)))
        else:
            example.kill("relay", "worker")
            example.start("relay", RELAY)
            example.start("worker", WORKER)
    example.check()


def a_large_commit_waits_for_room_and_is_resumed_by_a_standby(example: Example) -> None:
    example.kill("worker")
    refusals = example.log("relay").count("(733)")
    example.commit([f"large/{number}" for number in range(2 * JOBS_MAX)])
    example.commit([f"wide/{number}" for number in range(30)], "x" * 90_000)
    example.until(lambda: example.log("relay").count("(733)") > refusals)
    assert 0 < example.queue()["waiting"] <= JOBS_MAX
    example.start("standby", RELAY)
    example.until(lambda: example.ask("SELECT count(*) FROM pg_stat_activity WHERE query ~ '^SELECT pg_try_adv'"))
    example.kill("relay")
    example.start("worker", WORKER)
    example.check()


def a_job_that_two_workers_insert_is_stored_once(example: Example) -> None:
    example.other.execute("LOCK TABLE inbox")
    example.start("rival", WORKER)
    example.commit(["twice"])
    example.until(lambda: example.ask("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation'") == 2)
    example.other.commit()
    example.check()
    example.kill("rival")


def a_slot_that_goes_back_repeats_nothing(example: Example) -> None:
    example.kill("standby")
    example.until(lambda: example.ask("SELECT pg_try_advisory_lock(hashtext('cursors/outbox'))"))
    example.database.execute("SELECT pg_drop_replication_slot('quorate')")
    example.database.execute("SELECT pg_copy_logical_replication_slot('beginning', 'quorate')")
    example.database.execute("SELECT pg_advisory_unlock_all()")
    example.database.execute("DELETE FROM outbox")
    example.start("relay", RELAY)
    example.commit(["last"])
    example.check()


def a_value_that_jsonb_refuses_becomes_a_dead_job(example: Example) -> None:
    for value, content_type in ((rb'"\u0000"', "application/json"), (b"\xff", "application/octet-stream")):
        status, answer = example.cluster.request("backend", "POST", "/v1/topics/orders/odd", value, "n1", content_type)
        assert status < 300, answer
    example.commit(["odd"])
    example.dead += 2
    example.check()


def an_idle_relay_logs_nothing_and_lets_the_slot_advance(example: Example) -> None:
    example.database.execute("CREATE DATABASE elsewhere")
    starts = example.postgres.log.read_text().count("starting logical decoding")
    with psycopg.connect(example.postgres.address, dbname="elsewhere", autocommit=True) as elsewhere:
        elsewhere.execute("CREATE TABLE numbers AS SELECT generate_series(1, 100000)")
    end = example.ask("SELECT pg_current_wal_flush_lsn()")
    retained = "SELECT restart_lsn < %s FROM pg_replication_slots WHERE slot_name = 'quorate'"
    # A slot releases the log only at the records that a checkpoint writes.
    example.until(lambda: example.database.execute("CHECKPOINT") and not example.ask(retained, end))
    assert example.postgres.log.read_text().count("starting logical decoding") == starts


def numbers_keep_their_digits(example: Example) -> None:
    example.cluster.run("queues", "put", "exact", "--select", "?orders/exact")
    value = '{"a": 1e5000, "b": 0.10000000000000000000001, "c": "\\"é\\n"}'
    text = example.ask("INSERT INTO outbox (path, value) VALUES ('orders/exact', %s) RETURNING value::text", value)
    example.until(lambda: any(queue["waiting"] for queue in example.queues() if queue["name"] == "exact"))
    status, answer = example.cluster.request("admin", "POST", "/v1/queues/exact/take", b"{}", "n1", "application/json")
    [job] = json.loads(answer, parse_int=str, parse_float=str)["jobs"]
    assert job["value"] == json.loads(text, parse_int=str, parse_float=str), (status, answer)
    # The worker cannot convert the integer.
    example.dead += 1
    example.commit(["after"])
    example.check()


def refused_rows_are_set_aside_once(example: Example) -> None:
    example.database.execute("ALTER TABLE outbox DROP CONSTRAINT outbox_path_check, DROP CONSTRAINT outbox_value_check")
    refused = [(f"orders/deep{depth}", "[" * depth + "]" * depth) for depth in (200, 5000)]
    refused += [("orders//empty", "1"), ("orders/huge", json.dumps("x" * 3_000_000))]
    # The first relay is killed while it sets a row aside.
    example.other.execute("LOCK TABLE outbox_refused")
    with example.database.transaction():
        for number, row in enumerate(refused):
            example.commit([f"beside/{number}"])
            example.database.execute("INSERT INTO outbox (path, value) VALUES (%s, %s)", row)
    example.until(lambda: example.ask("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation'"))
    example.kill("relay")
    example.other.commit()
    example.start("relay", RELAY)
    example.database.execute("INSERT INTO outbox (path, value) VALUES (%s, %s)", refused[0])
    example.commit(["deep200"])
    example.refused += len(refused) + 1
    example.check()
    found = example.database.execute("SELECT path, value FROM outbox_refused ORDER BY id").fetchall()
    assert found == [*refused, refused[0]]
    assert example.ask("SELECT bool_and(reason ~ '128') FROM outbox_refused WHERE path ~ 'deep'")


def missing_permissions_set_nothing_aside(example: Example) -> None:
    example.cluster.apply('set "DATABASE" path "orders" permissions [READ_TOPIC]')
    example.waits_at('"code":401')
    example.cluster.apply('set "DATABASE" path "orders" permissions [UPDATE_TOPIC]')
    example.check()
    # A principal that may update no topic has a lower size limit, which is no fault of the row.
    example.cluster.apply('set "DATABASE" path "orders" permissions [READ_TOPIC]')
    example.cluster.apply('set "DATABASE" path "cursors/outbox" permissions [SELECT_TOPIC READ_TOPIC]')
    example.waits_at("retrying", "x" * 90_000)
    example.cluster.apply((ROOT / "examples/postgresql/rules.txt").read_text().split("\n", 1)[1])
    example.check()


def the_relay_outlasts_an_outage_of_the_cluster(example: Example) -> None:
    example.kill("worker")
    example.database.execute("ALTER SYSTEM SET wal_sender_timeout = '3s'")
    example.database.execute("SELECT pg_reload_conf()")
    example.cluster.kill(*example.cluster.names)
    example.waits_at("retrying")
    example.until(lambda: "replication timeout" in example.postgres.log.read_text())
    example.database.execute("ALTER SYSTEM RESET wal_sender_timeout")
    example.database.execute("SELECT pg_reload_conf()")
    example.commit(["later"])
    example.cluster.start()
    example.cluster.ready()
    example.start("worker", WORKER)
    example.check()


def the_relay_outlasts_restarts_of_the_database(example: Example) -> None:
    for how in (signal.SIGINT, signal.SIGQUIT):
        example.kill("worker")
        for number in range(COMMITS_PER_ROUND):
            example.commit([f"before/{number}"])
        example.postgres.stop(how)
        example.postgres.start()
        example.connect()
        example.commit(["after"])
        example.start("worker", WORKER)
        example.check()


STEPS = [
    the_guide_works,
    commits_arrive_once_and_in_order_through_kills,
    a_large_commit_waits_for_room_and_is_resumed_by_a_standby,
    a_job_that_two_workers_insert_is_stored_once,
    a_slot_that_goes_back_repeats_nothing,
    a_value_that_jsonb_refuses_becomes_a_dead_job,
    an_idle_relay_logs_nothing_and_lets_the_slot_advance,
    numbers_keep_their_digits,
    refused_rows_are_set_aside_once,
    missing_permissions_set_nothing_aside,
    the_relay_outlasts_an_outage_of_the_cluster,
    the_relay_outlasts_restarts_of_the_database,
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("port", nargs="?", type=int, default=27400)
    arguments = parser.parse_args()
    # The servers must also end when the time limit of a stage strikes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    # With the default timers, a busy machine has elections that the test has not caused.
    timers = {"cluster_election_min": "1s", "cluster_election_max": "2s"}
    with ExitStack() as resources:
        postgres = resources.enter_context(started_postgres(arguments.port + 10 * NODES))
        cluster = resources.enter_context(started(arguments.program, arguments.port, NODES, timers))
        example = Example(cluster, postgres, resources)
        for step in STEPS:
            began = time.monotonic()
            step(example)
            print(f"ok {time.monotonic() - began:5.1f} s  {step.__name__.replace('_', ' ')}", flush=True)
        print(f"{len(example.expected)} rows arrived once and in order")


if __name__ == "__main__":
    main()
