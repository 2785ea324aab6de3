"""The surroundings of one check in `stores.py`: a cluster, a bucket and a proxy of its own."""

from __future__ import annotations

import json
import os
import re
import shutil
from pathlib import Path

from store_proxy import Proxy, Request, Response

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.reporting import Tally
from testkit.waiting import PATIENCE_S, wait

# Three nodes take ten ports each, and the proxy takes one.
PORTS = 31


class Scene(Tally):
    """It changes the AWS variables, so each scene needs its own process."""

    def __init__(self, program: str, released: str, directory: Path, port: int, store_port: int) -> None:
        super().__init__()
        self.program, self.released, self.directory, self.port = program, released, directory, port
        self.bucket = directory.name.replace("_", "-")
        self.url = f"s3://{self.bucket}/test"
        self.proxy = Proxy(port + PORTS - 1, store_port)
        os.environ["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{self.proxy.server_port}"
        self.cluster: Cluster | None = None

    def s3(self, method: str, target: str, headers: dict[str, str] | None = None, body: bytes = b"") -> Response:
        """Sends a request past the proxy's rule. Moto needs a key, but checks no signature."""
        key = "AWS4-HMAC-SHA256 Credential=test/20200101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0"
        response = self.proxy.forward(Request(method, target, {"authorization": key, **(headers or {})}, body))
        if response.status >= 300:
            raise RuntimeError(f"{method} {target}: {response}")
        return response

    def create_bucket(self, headers: dict[str, str] | None = None) -> None:
        self.s3("PUT", f"/{self.bucket}", headers)

    def objects(self) -> list[str]:
        listing = self.s3("GET", f"/{self.bucket}?list-type=2").body.decode()
        return [f"/{self.bucket}/{key}" for key in re.findall("<Key>(.*?)</Key>", listing)]

    def use_directory(self) -> Path:
        self.url = str(self.directory / "store")
        return Path(self.url)

    def start(self, nodes: int = 1, program: str | None = None, **backup: str) -> Cluster:
        settings = {"url": self.url, "interval": "200ms", **backup}
        extra = "\n[backup]\n" + "".join(f'{key} = "{value}"\n' for key, value in settings.items())
        self.cluster = Cluster(program or self.program, self.directory / "cluster", self.port, nodes)
        self.cluster.create(extra)
        self.cluster.start()
        self.cluster.ready()
        return self.cluster

    def metric(self, name: str, node: str = "n1") -> float:
        lines = self.cluster.monitoring("/metrics", node).splitlines()
        (value,) = (line.split()[-1] for line in lines if re.match(rf"quorate_backup_{name}\b", line))
        return float(value)

    def write(self, values: dict[str, Json], *options: str) -> None:
        lines = "".join(json.dumps({"topic": topic, "value": value}) + "\n" for topic, value in values.items())
        self.cluster.run("topics", "load", "-", *options, stdin=lines, timeout=10 * PATIENCE_S)

    def await_upload(self) -> None:
        entry = max(node["applied_index"] or 0 for node in self.cluster.status()["nodes"])
        wait(
            f"entry {entry} is uploaded", lambda: any(self.metric("entry", it) >= entry for it in self.cluster.running)
        )

    def await_record(self) -> Json:
        return wait("the cluster remembers its store", lambda: self.cluster.status()["backup"])

    def values(self, source: str | None = None) -> dict[str, Json]:
        return {it["topic"]: it["value"] for it in self.cluster.json("state", source or self.url)}

    def restore(self, *arguments: str, **options: Json) -> Json:
        """Restores to the directory `restored`. The result is empty after an expected failure."""
        target = self.directory / "restored"
        shutil.rmtree(target, ignore_errors=True)
        printed = self.cluster.json("restore", self.url, str(target), "--name", "n1", *arguments, **options)
        return printed[-1] if printed else {}
