"""Publishes each row of the table `outbox` exactly once: `relay.py DATABASE NODE…`. See docs/guides/postgresql.md."""

import json
import os
import sys
import time
from collections.abc import Iterator
from typing import Any

import psycopg
import quorate
import quorate.sync

SLOT = "quorate"
CURSOR = "cursors/outbox"
MESSAGES_MAX = 255  # The cursor takes the last of a transaction's 256 steps.
BYTES_MAX = 500_000
PAUSE_S = 0.2
UNSATISFIED_CONSTRAINT, DEADLINE, QUEUE_FULL = 306, 506, 733

# Each result is one commit. Peeking leaves the commits in the slot, so a relay that dies here loses nothing.
PEEK = """
    SELECT (lsn - '0/0')::bigint, data::json -> 'change'
    FROM pg_logical_slot_peek_changes(%s, NULL, 1000, 'add-tables', 'public.outbox', 'actions', 'insert')
"""
ADVANCE = "SELECT pg_replication_slot_advance(%s, '0/0'::pg_lsn + %s::numeric)"

Row = dict[str, Any]


def parts(changes: list[Row]) -> Iterator[list[quorate.Publish]]:
    """Splits a commit, because a transaction has a limited size and cannot repeat a path."""
    part: dict[str, quorate.Publish] = {}
    size = 0
    for change in changes:
        row = dict(zip(change["columnnames"], change["columnvalues"], strict=True))
        row_size = len(row["path"].encode()) + len(row["value"].encode())
        if part and (row["path"] in part or len(part) == MESSAGES_MAX or size + row_size > BYTES_MAX):
            yield list(part.values())
            part, size = {}, 0
        part[row["path"]] = quorate.Publish(row["path"], json.loads(row["value"]), type="json")
        size += row_size
    if part:
        yield list(part.values())


def publish(client: quorate.sync.Client, commits: list[tuple[int, list[Row]]]) -> None:
    """The cursor holds the log position of the latest commit, and the number of its rows that are published."""
    [topic] = client.fetch(f">{CURSOR}", read="linearizable")
    cursor, version = topic.value or [0, 0], topic.version
    for lsn, changes in commits:
        if lsn < cursor[0]:
            continue
        published = cursor[1] if lsn == cursor[0] else 0
        for messages in parts(changes[published:]):
            published += len(messages)
            version = client.transact([*messages, quorate.Set(CURSOR, [lsn, published], if_version=version)])


def relay(database: psycopg.Connection[Any], client: quorate.sync.Client) -> None:
    client.add(CURSOR)
    # A slot has only one reader, so a second relay waits here as a standby.
    database.execute("SELECT pg_advisory_lock(hashtext(%s))", [CURSOR])
    while True:
        [(flushed,)] = database.execute("SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint")
        commits = database.execute(PEEK, [SLOT]).fetchall()
        try:
            if any(changes for _, changes in commits):
                publish(client, commits)
        except quorate.QuorateError as error:
            # The cursor decides what is repeated. A killed relay's last transaction may have moved it.
            if not (error.code in (UNSATISFIED_CONSTRAINT, DEADLINE, QUEUE_FULL) or error.outcome_unknown):
                raise
            print(f"retrying: {error}", file=sys.stderr)
            time.sleep(5 * PAUSE_S)
            continue
        # The slot advances without commits too, or it would retain the log of the server's other databases.
        database.execute(ADVANCE, [SLOT, commits[-1][0] if commits else flushed])
        if not commits:
            time.sleep(PAUSE_S)


if __name__ == "__main__":
    with (
        psycopg.connect(sys.argv[1], autocommit=True) as database,
        quorate.sync.connect(*sys.argv[2:], token=os.environ["TOKEN"]) as client,
    ):
        relay(database, client)
