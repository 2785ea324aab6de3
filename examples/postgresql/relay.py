"""Publishes each row of the table `outbox` exactly once: `relay.py DATABASE NODE…`. See docs/guides/postgresql.md."""

import json
import os
import sys
import time
from collections import deque
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import psycopg2
import urllib3
from psycopg2.extensions import make_dsn
from psycopg2.extras import LogicalReplicationConnection, ReplicationCursor

SLOT = "quorate"
OPTIONS = {"proto_version": "1", "publication_names": "quorate"}
INSERT, COMMIT = b"I", b"C"
CURSOR = "cursors/outbox"
PART_ROWS_MAX = 255  # The cursor takes the last of a transaction's 256 steps.
PART_BYTES_MAX = 500_000
ROW_BYTES_MAX = 1_000_000
PAUSE_S = 1
# InvalidPath, IncompatibleValue and ValueTooLarge blame a row if they name its step. Any other refusal can pass.
ROW_ERRORS = (303, 305, 308)
SET_ASIDE = "INSERT INTO outbox_refused VALUES ('0/0'::pg_lsn + %s, %s, %s, %s, %s) ON CONFLICT DO NOTHING"


@dataclass
class Row:
    id: int
    path: str
    value: str
    is_set_aside: bool = False

    def step(self) -> bytes:
        """The column's type guarantees that the value is JSON, so its text is passed on without being parsed."""
        return f'{{"publish":{json.dumps(self.path)},"type":"json","value":{self.value}}}'.encode()


class RefusedError(Exception):
    def __init__(self, response: urllib3.BaseHTTPResponse) -> None:
        super().__init__(f"status {response.status}: {response.data[:1000].decode(errors='replace')}")
        is_problem = response.headers.get("Content-Type") == "application/problem+json"
        self.problem: dict[str, Any] = response.json() if is_problem else {}


class Publisher:
    def __init__(self, database: str, nodes: list[str], token: str) -> None:
        self.database, self.nodes = database, deque(node.rstrip("/") for node in nodes)
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        self.http = urllib3.PoolManager(headers=headers, timeout=10, retries=False)
        # The cursor has the log position of the latest commit, and the number of its rows that are dealt with.
        self.cursor = [0, 0]
        # The condition that the cursor is unchanged. It is empty while the cursor has to be read.
        self.condition: dict[str, Any] = {}

    def publish(self, lsn: int, rows: list[Row]) -> None:
        """Returns when the cluster has acknowledged a cursor that is past all rows of this commit."""
        while self.cursor < [lsn, len(rows)]:
            try:
                if self.condition:
                    self.send_part(lsn, rows)
                else:
                    self.read_cursor()
            except (RefusedError, urllib3.exceptions.HTTPError) as error:
                print(f"retrying: {error}", file=sys.stderr)
                time.sleep(PAUSE_S)
                self.nodes.rotate()
                self.condition = {}

    def read_cursor(self) -> None:
        response = self.http.request("GET", f"{self.nodes[0]}/v1/topics/{CURSOR}")
        match response.status:
            case 200:
                self.cursor, self.condition = response.json(), {"ifVersion": response.headers["ETag"]}
            case 204:
                self.cursor, self.condition = [0, 0], {"ifVersion": None}
            case 404:
                self.cursor, self.condition = [0, 0], {"ifMissing": True}
            case _:
                raise RefusedError(response)

    def send_part(self, lsn: int, rows: list[Row]) -> None:
        """Sends the rows after the cursor, as far as one transaction can hold them."""
        end = self.cursor[1] if self.cursor[0] == lsn else 0
        part: dict[str, Row] = {}  # A transaction cannot repeat a path.
        size = 0
        for row in rows[end : end + PART_ROWS_MAX]:
            if not row.is_set_aside:
                row_size = len(row.step())
                if row_size > ROW_BYTES_MAX:
                    return self.set_aside(lsn, row, f"the row has {row_size} bytes, but the limit is {ROW_BYTES_MAX}")
                if part and (row.path in part or size + row_size > PART_BYTES_MAX):
                    break
                part[row.path] = row
                size += row_size
            end += 1
        move = json.dumps({"set": CURSOR, "type": "json", "value": [lsn, end], **self.condition}).encode()
        body = b'{"steps":[%b]}' % b",".join([*map(Row.step, part.values()), move])
        response = self.http.request("POST", f"{self.nodes[0]}/v1/transactions", body=body)
        if response.status == 200:
            self.cursor, self.condition = [lsn, end], {"ifVersion": response.json()["index"]}
            return
        error = RefusedError(response)
        step = error.problem.get("step", 0)
        if error.problem.get("code") not in ROW_ERRORS or not 1 <= step <= len(part):
            raise error
        self.set_aside(lsn, list(part.values())[step - 1], error.problem["detail"])

    def set_aside(self, lsn: int, row: Row, reason: str) -> None:
        """Commits a copy of the row before the cursor passes it, so that a crash cannot lose it."""
        with closing(psycopg2.connect(self.database)) as connection, connection, connection.cursor() as sql:
            sql.execute(SET_ASIDE, [lsn, row.id, row.path, row.value, reason])
        row.is_set_aside = True
        print(f"row {row.id} is set aside in outbox_refused: {reason}", file=sys.stderr)


def parse_insert(payload: bytes) -> Row:
    """Reads the table's first three columns, which cannot be null, from a message of the plugin `pgoutput`."""
    columns, end = [], 8  # The header has the kind of message, the table and the number of columns.
    for _ in range(3):
        start = end + 5  # A column has the letter "t", a length of four bytes, and its text.
        end = start + int.from_bytes(payload[start - 4 : start])
        columns.append(payload[start:end].decode())
    return Row(int(columns[0]), columns[1], columns[2])


def relay(stream: ReplicationCursor, publisher: Publisher) -> None:
    # A slot has only one reader, so a second relay waits here. A blocking lock would keep VACUUM from removing rows.
    while True:
        stream.execute("SELECT pg_try_advisory_lock(hashtext(%s))", [CURSOR])
        if stream.fetchone() == (True,):
            break
        time.sleep(PAUSE_S)
    rows: list[Row] = []

    def receive(message: Any) -> None:
        if message.payload.startswith(INSERT):
            rows.append(parse_insert(message.payload))
        elif message.payload.startswith(COMMIT):
            if rows:
                publisher.publish(message.data_start, rows)
                rows.clear()
            # Once the last message is confirmed, psycopg2 also confirms the log that has nothing for this slot.
            message.cursor.send_feedback(flush_lsn=message.data_start)

    stream.start_replication(SLOT, options=OPTIONS, status_interval=1)
    stream.consume_stream(receive)


def main(database: str, *nodes: str) -> None:
    database = make_dsn(database, client_encoding="UTF8")
    publisher = Publisher(database, list(nodes), os.environ["TOKEN"])
    while True:
        try:
            with closing(psycopg2.connect(database, connection_factory=LogicalReplicationConnection)) as connection:
                relay(connection.cursor(cursor_factory=ReplicationCursor), publisher)
        except psycopg2.Error as error:
            print(f"reconnecting to the database: {str(error).strip()}", file=sys.stderr)
            time.sleep(5 * PAUSE_S)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
