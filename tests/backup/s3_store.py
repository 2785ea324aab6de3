"""An S3 store on loopback, served by moto in this process. It can be stopped, and can hold back an upload."""

from __future__ import annotations

import io
import logging
import os
import sys
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from importlib import import_module
from pathlib import Path
from typing import Any

TOOLS = Path(os.environ.get("QUORATE_MODULES", Path(__file__).resolve().parents[2] / "target/tools"))
BUCKET = "backups"
PREFIX = "test/"


@dataclass
class HeldUpload:
    """The next upload of an object with this suffix waits in the store. Afterwards it is stored, or it is lost."""

    suffix: str
    is_stored: bool
    arrived: threading.Event = field(default_factory=threading.Event)
    released: threading.Event = field(default_factory=threading.Event)


class S3Store:
    """Replaces the AWS variables of this process, so that its children can reach no other store."""

    url = f"s3://{BUCKET}/{PREFIX}"

    def __init__(self, port: int) -> None:
        endpoint = f"http://127.0.0.1:{port}"
        for name in list(os.environ):
            if name.startswith("AWS_") or name.lower().endswith("_proxy"):
                del os.environ[name]
        os.environ.update(
            AWS_ACCESS_KEY_ID="test",
            AWS_SECRET_ACCESS_KEY="test",
            AWS_REGION="us-east-1",
            AWS_ENDPOINT_URL=endpoint,
            AWS_EC2_METADATA_DISABLED="true",
            AWS_CONFIG_FILE=os.devnull,
            AWS_SHARED_CREDENTIALS_FILE=os.devnull,
        )
        # `.ci/run tools` installs moto, which brings the other two packages.
        sys.path.insert(0, str(TOOLS / "python"))
        logging.getLogger("werkzeug").setLevel(logging.ERROR)
        self.moto = import_module("moto.moto_server.werkzeug_app").create_backend_app("s3")
        self.port = port
        self.held: HeldUpload | None = None
        self.start()
        self.client = import_module("boto3").client("s3", endpoint_url=endpoint, region_name="us-east-1")
        self.client.create_bucket(Bucket=BUCKET)

    def start(self) -> None:
        self.server = import_module("werkzeug.serving").make_server("127.0.0.1", self.port, self.serve, threaded=True)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self) -> None:
        """Closes the port. The objects remain for the next start."""
        self.server.shutdown()
        self.server.server_close()

    def serve(self, request: dict[str, Any], respond: Callable[..., Any]) -> Iterable[bytes]:
        held = self.held
        if held and request["REQUEST_METHOD"] == "PUT" and request["PATH_INFO"].endswith(held.suffix):
            self.held = None
            request["wsgi.input"] = io.BytesIO(request["wsgi.input"].read(int(request["CONTENT_LENGTH"])))
            held.arrived.set()
            held.released.wait()
            if not held.is_stored:
                respond("503 Service Unavailable", [])
                return []
        return self.moto(request, respond)

    def names(self, suffix: str) -> list[str]:
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
        keys = [item["Key"] for page in pages for item in page.get("Contents", [])]
        return sorted(key.removeprefix(PREFIX) for key in keys if key.endswith(suffix))

    def get(self, name: str) -> bytes:
        return self.client.get_object(Bucket=BUCKET, Key=PREFIX + name)["Body"].read()

    def put(self, name: str, content: bytes | None) -> None:
        """`None` deletes the object."""
        if content is None:
            self.client.delete_object(Bucket=BUCKET, Key=PREFIX + name)
        else:
            self.client.put_object(Bucket=BUCKET, Key=PREFIX + name, Body=content)
