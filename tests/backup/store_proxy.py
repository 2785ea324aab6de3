"""An HTTP proxy on loopback that records the requests to a store, and lets a test answer in the store's place."""

from __future__ import annotations

import http.client
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit


@dataclass
class Request:
    method: str
    target: str
    headers: dict[str, str]
    body: bytes

    @property
    def path(self) -> str:
        return urlsplit(self.target).path

    @property
    def query(self) -> dict[str, str]:
        return dict(parse_qsl(urlsplit(self.target).query, keep_blank_values=True))


@dataclass
class Response:
    status: int
    body: bytes
    headers: dict[str, str] = field(default_factory=dict)
    # The connection is closed after half of the body.
    is_cut: bool = False


def refusal(status: int, code: str) -> Response:
    return Response(status, f"<Error><Code>{code}</Code></Error>".encode())


class Proxy(ThreadingHTTPServer):
    """A request goes to the store unless `rule` returns a response."""

    request_queue_size = 128

    def __init__(self, port: int, store_port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.store_port = store_port
        # Moto fails if an object is replaced during another request for it.
        self.lock = threading.Lock()
        self.rule: Callable[[Request], Response | None] = lambda _: None
        self.answered: list[tuple[Request, int]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def forward(self, request: Request) -> Response:
        with self.lock, closing(http.client.HTTPConnection("127.0.0.1", self.store_port, timeout=60)) as store:
            store.request(request.method, request.target, request.body, request.headers)
            answer = store.getresponse()
            return Response(answer.status, answer.read(), dict(answer.getheaders()))

    def accepted(self, method: str) -> list[Request]:
        return [request for request, status in self.answered if request.method == method and status < 300]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def answer(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Request(self.command, self.path, headers, self.rfile.read(int(headers.get("content-length", 0))))
        response = self.server.rule(request) or self.server.forward(request)
        self.server.answered.append((request, response.status))
        self.send_response_only(response.status)
        for name, value in response.headers.items():
            if name.lower() not in ("connection", "content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(response.body)))
        self.end_headers()
        self.wfile.write(response.body[: len(response.body) // 2] if response.is_cut else response.body)
        self.close_connection |= response.is_cut

    do_GET = do_PUT = do_POST = do_DELETE = answer
