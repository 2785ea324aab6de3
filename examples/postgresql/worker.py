"""Inserts each job into the table `inbox` exactly once: `worker.py DATABASE NODE…`. See docs/guides/postgresql.md."""

import os
import sys
from typing import Any

import psycopg
import quorate
import quorate.sync
from psycopg.types.json import Jsonb

QUEUE = "orders"
BATCH_JOBS = 64
DEADLINE, STALE_RECEIPT = 506, 736

# A job comes again if its worker dies before it reports. The primary key then makes the second insert do nothing.
INSERT = "INSERT INTO inbox (job, path, value, position) VALUES (%s, %s, %s, %s) ON CONFLICT (job) DO NOTHING"


def store(database: psycopg.Connection[Any], jobs: list[quorate.sync.Job]) -> list[quorate.sync.Job]:
    """Commits a batch, and returns the jobs that the table now has."""
    stored = []
    with database.transaction():
        for job in jobs:
            try:
                # The savepoint keeps a value that jsonb cannot hold from failing the whole batch.
                with database.transaction():
                    database.execute(INSERT, [job.id, job.path, Jsonb(job.value), job.position])
                stored.append(job)
            except (psycopg.DataError, TypeError) as error:
                job.reject(error)
    return stored


def work(database: psycopg.Connection[Any], client: quorate.sync.Client) -> None:
    while True:
        try:
            jobs = client.take_jobs(QUEUE, max=BATCH_JOBS, wait=60)
            if stored := store(database, jobs):
                client.transact([quorate.Done(job.receipt) for job in stored])
        except quorate.QuorateError as error:
            if not (error.code in (DEADLINE, STALE_RECEIPT) or error.outcome_unknown):
                raise
            print(f"the batch may come again: {error}", file=sys.stderr)


if __name__ == "__main__":
    with (
        psycopg.connect(sys.argv[1], autocommit=True) as database,
        quorate.sync.connect(*sys.argv[2:], token=os.environ["TOKEN"]) as client,
    ):
        work(database, client)
