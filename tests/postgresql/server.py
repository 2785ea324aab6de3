"""A PostgreSQL server in a temporary directory, which listens only on loopback."""

import os
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

PROGRAMS = Path("/usr/lib/postgresql/15/bin")
START_S = 60


@contextmanager
def started_postgres(port: int) -> Iterator[str]:
    """Gives the connection string."""
    with tempfile.TemporaryDirectory(prefix="quorate-postgresql-") as name:
        directory = Path(name)
        password = secrets.token_hex()
        (directory / "password").write_text(password)
        options: dict[str, Any] = {"cwd": directory, "env": {}}
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            options |= {"user": "nobody", "group": "nogroup", "extra_groups": []}
            for path in (directory, directory / "password"):
                shutil.chown(path, "nobody")
        initdb = "-D data -U test --pwfile password --auth scram-sha-256 --encoding UTF8 --no-sync".split()
        subprocess.run([PROGRAMS / "initdb", *initdb], check=True, stdout=subprocess.DEVNULL, **options)
        settings = [f"--port={port}", "--listen_addresses=127.0.0.1", "--unix_socket_directories="]
        settings += ["--wal_level=logical", "--fsync=off"]
        log = directory / "log"
        with (
            log.open("w") as output,
            subprocess.Popen([PROGRAMS / "postgres", "-D", "data", *settings], stderr=output, **options) as server,
        ):
            try:
                # The log, unlike a connection, proves that the port belongs to this server.
                deadline = time.monotonic() + START_S
                while "ready to accept connections" not in log.read_text():
                    assert server.poll() is None and time.monotonic() < deadline, log.read_text()
                    time.sleep(0.05)
                yield f"postgresql://test:{password}@127.0.0.1:{port}/postgres"
            finally:
                server.send_signal(signal.SIGQUIT)
