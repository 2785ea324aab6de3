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


class Postgres:
    def __init__(self, directory: Path, port: int) -> None:
        password = secrets.token_hex()
        self.port, self.log = port, directory / "log"
        self.address = f"postgresql://test:{password}@127.0.0.1:{port}/postgres"
        self.process: subprocess.Popen[bytes] | None = None
        (directory / "password").write_text(password)
        self.options: dict[str, Any] = {"cwd": directory, "env": {}}
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            self.options |= {"user": "nobody", "group": "nogroup", "extra_groups": []}
            for path in (directory, directory / "password"):
                shutil.chown(path, "nobody")
        initdb = "-D data -U test --pwfile password --auth scram-sha-256 --encoding UTF8 --no-sync".split()
        subprocess.run([PROGRAMS / "initdb", *initdb], check=True, stdout=subprocess.DEVNULL, **self.options)

    def start(self) -> None:
        settings = [f"--port={self.port}", "--listen_addresses=127.0.0.1", "--unix_socket_directories="]
        settings += ["--wal_level=logical", "--fsync=off"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [PROGRAMS / "postgres", "-D", "data", *settings], stderr=log, **self.options
            )
        # The log, unlike a connection, proves that the port belongs to this server.
        deadline = time.monotonic() + START_S
        while "ready to accept connections" not in self.log.read_text():
            assert self.process.poll() is None and time.monotonic() < deadline, self.log.read_text()
            time.sleep(0.05)

    def stop(self, how: signal.Signals) -> None:
        """SIGINT is a clean shutdown. After SIGQUIT, the next start recovers as from a crash."""
        if self.process:
            self.process.send_signal(how)
            self.process.wait(START_S)


@contextmanager
def started_postgres(port: int) -> Iterator[Postgres]:
    with tempfile.TemporaryDirectory(prefix="quorate-postgresql-") as name:
        server = Postgres(Path(name), port)
        try:
            server.start()
            yield server
        finally:
            server.stop(signal.SIGQUIT)
