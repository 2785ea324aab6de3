"""A receiver of webhooks that verifies signatures with the reference library of Standard Webhooks."""

import base64
import json
import os
import socket
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

from crowds.nodes import AppCluster
from standardwebhooks.webhooks import Webhook, WebhookVerificationError

from queues.operating import Queue, until

# The receivers' ports follow those of three nodes.
PORT_OFFSET = 30


def new_secret() -> str:
    return "whsec_" + base64.b64encode(os.urandom(32)).decode()


@dataclass
class Request:
    target: str
    headers: dict[str, str]
    body: bytes
    arrival: float

    @property
    def job(self) -> Any:
        return json.loads(self.body)["data"]

    def is_signed_with(self, secret: str) -> bool:
        try:
            Webhook(secret).verify(self.body, self.headers)
        except WebhookVerificationError:
            return False
        return True


class Server(ThreadingHTTPServer):
    # Each node opens up to 16 connections at once.
    request_queue_size = 128


class Receiver:
    """`answer` chooses the status and the headers for a request with a valid signature."""

    def __init__(self, cluster: AppCluster, number: int = 0, tls: ssl.SSLContext | None = None) -> None:
        self.cluster, self.port, self.tls = cluster, cluster.first_port + PORT_OFFSET + number, tls
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}/hook"
        self.secret = new_secret()
        self.answer: Callable[[Request], tuple[int, dict[str, str]]] = lambda _: (204, {})
        self.requests: list[Request] = []
        self.unverified: list[Request] = []
        self.connections: list[socket.socket] = []
        self.failed_handshakes = 0

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        assert not self.unverified, f"requests without a valid signature: {self.unverified[:3]}"

    def start(self) -> None:
        self.server = Server(("127.0.0.1", self.port), self.serve)
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()

    def stop(self) -> None:
        """Also cuts the open connections, as the end of a process does."""
        self.server.shutdown()
        self.server.socket.close()
        while self.connections:
            with suppress(OSError):
                self.connections.pop().shutdown(socket.SHUT_RDWR)

    def serve(self, connection: Any, address: Any, server: Any) -> Any:
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                length = int(self.headers.get("content-length", 0))
                if len(body := self.rfile.read(length)) < length:
                    raise ConnectionAbortedError
                headers = {name.lower(): ", ".join(self.headers.get_all(name)) for name in self.headers}
                status, fields = receiver.receive(Request(self.path, headers, body, time.monotonic()))
                self.send_response_only(status)
                for name, text in (fields | {"Content-Length": "0"}).items():
                    self.send_header(name, text)
                self.end_headers()

            # A client that follows a redirect may change the method.
            do_GET = do_POST

        if self.tls:
            try:
                connection = self.tls.wrap_socket(connection, server_side=True)
            except OSError:
                self.failed_handshakes += 1
                return
        self.connections.append(connection)
        # A node can be killed, and the receiver stopped, in the middle of a request.
        with connection, suppress(ConnectionError, ssl.SSLEOFError):
            Handler(connection, address, server)

    def receive(self, request: Request) -> tuple[int, dict[str, str]]:
        if not request.is_signed_with(self.secret):
            self.unverified.append(request)
            return 401, {}
        self.requests.append(request)
        return self.answer(request)

    def write_files(self, queue: str, **settings: object) -> None:
        """Replaces each node's file in one step, because a node reads it at any time."""
        settings = {"url": self.url, "secrets": [self.secret]} | settings
        for node in self.cluster.names:
            draft = self.cluster.directory / f"{node}/webhooks/{queue}.draft"
            draft.parent.mkdir(exist_ok=True)
            draft.touch(0o600)
            draft.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items()))
            draft.rename(draft.with_suffix(".toml"))

    async def attach(self, name: str, options: str = "", **settings: object) -> Queue:
        """Creates a queue whose jobs come to this receiver."""
        self.write_files(name, **settings)
        queue = Queue(self.cluster, name)
        await queue.put(f"--webhook --when-full refuse {options}")
        return queue

    async def await_requests(self, count: int) -> None:
        await until(f"{self.url} has {count} requests", lambda: len(self.requests) >= count)
