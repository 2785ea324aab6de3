"""The receiver of the recorded webhooks, on loopback."""

import base64
import hmac
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from testkit.cluster import Cluster
from testkit.exact_json import Json

KEY = b"the key of a test webhook"
PORT_OFFSET = 8


def write_files(cluster: Cluster, queues: list[str]) -> None:
    folder = Path(cluster.directory, "n1", "webhooks")
    folder.mkdir(exist_ok=True)
    url, secret = f"http://127.0.0.1:{cluster.first_port + PORT_OFFSET}", base64.b64encode(KEY).decode()
    for queue in queues:
        file = folder / f"{queue}.toml"
        file.touch(0o600)
        file.write_text(f'url = "{url}/{queue}"\nsecrets = ["whsec_{secret}"]\n')


@contextmanager
def receiving(cluster: Cluster, status_of: Callable[[Json], int]) -> Iterator[list[Json]]:
    """Yields the growing list of the correctly signed requests. `status_of` chooses the status for the value of a job."""
    received: list[Json] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
            signature = "v1," + base64.b64encode(hmac.digest(KEY, signed, "sha256")).decode()
            status = 401
            if self.headers["webhook-signature"] == signature:
                event = json.loads(body)
                received.append({"webhook-id": self.headers["webhook-id"], **event})
                status = status_of(event["data"]["value"])
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", cluster.first_port + PORT_OFFSET), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield received
        finally:
            server.shutdown()
