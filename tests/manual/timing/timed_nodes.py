"""Nodes for measurements by hand, which report a missing answer instead of failing."""

import base64
import http.client
import json
import shutil
import tempfile
from pathlib import Path
from typing import Any, Self

from testkit.cluster import PORTS_PER_NODE, Cluster, Listener
from testkit.ports import is_free

PASSWORD = "pw-of-admin"
LOGIN = {"Authorization": "Basic " + base64.b64encode(f"admin:{PASSWORD}".encode()).decode()}
NODES = ("n1", "n2", "n3")


class Unable(Exception):
    """Something that is needed here is missing: neither good nor bad."""


class TimedNodes(Cluster):
    """Entering a `with` block calls `prepare`. Nothing is left after the block, unless `keep` is set."""

    def __init__(self, binary: Path, port: int, keep: bool) -> None:
        for number in range(port, port + len(NODES) * PORTS_PER_NODE):
            if not is_free(number):
                raise Unable(f"port {number} is in use; --port takes the first of 30 free ones")
        if not binary.exists():
            raise Unable(f"{binary} is missing: build it, or name another program")
        super().__init__(binary, tempfile.mkdtemp(prefix="timing-"), port, len(NODES))
        self.keep = keep

    def __enter__(self) -> Self:
        try:
            self.prepare()
        except BaseException:
            self.end()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def prepare(self) -> None:
        self.create(password=PASSWORD)

    def end(self) -> None:
        self.kill()
        if self.keep:
            print(f"left there: {self.directory}")
        else:
            shutil.rmtree(self.directory, ignore_errors=True)

    def request(
        self, node: str, use: Listener, method: str, path: str, body: str | None = None, seconds: float = 5
    ) -> tuple[int, str]:
        """Status and body of an answer; status 0 if there was none."""
        headers = LOGIN | {"Content-Type": "application/json"} if use == "web" else {}
        try:
            status, answer = self.exchange(self.port(use, node), method, path, body, headers, seconds)
        except (OSError, http.client.HTTPException):
            return 0, ""
        return status, answer.decode()

    def put(self, node: str, value: int, seconds: float = 5) -> int:
        """Sets the one topic that is written; the status, 0 without an answer."""
        return self.request(node, "web", "PUT", "/v1/topics/timing", str(value), seconds)[0]

    def write(self, node: str, value: int, seconds: float = 5) -> bool:
        return self.put(node, value, seconds) in (200, 201)

    def status_at(self, node: str) -> dict[str, Any]:
        """What the node says of the cluster; {} without an answer."""
        try:
            found = json.loads(self.request(node, "http", "GET", "/status", seconds=8)[1])
        except ValueError:
            return {}
        return found if isinstance(found, dict) else {}
