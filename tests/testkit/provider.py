"""A server on loopback that publishes the keys of an issuer, as an OpenID Connect provider does."""

import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from testkit.ports import HOST

DISCOVERY = "/.well-known/openid-configuration"


class Provider(ThreadingHTTPServer):
    """Serves discovery for `issuer`, and `keys` at every other path. It notes the credentials of each request."""

    def __init__(self, port: int, tls: ssl.SSLContext | None) -> None:
        super().__init__((HOST, port), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.origin = f"{'https' if tls else 'http'}://{HOST}:{port}"
        self.issuer = self.origin
        self.keys_url = f"{self.origin}/keys"
        self.keys: list[dict[str, str]] = []
        self.authorizations: dict[str, str | None] = {}


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        provider = self.server
        provider.authorizations[self.path] = self.headers["Authorization"]
        discovery = {"issuer": provider.issuer, "jwks_uri": provider.keys_url}
        body = json.dumps(discovery if self.path.endswith(DISCOVERY) else {"keys": provider.keys}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        """Lets the server also stand for a collector of traces."""
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def log_message(self, format: str, *arguments: Any) -> None:
        pass


@contextmanager
def serving(port: int, tls: ssl.SSLContext | None = None) -> Iterator[Provider]:
    with Provider(port, tls) as provider:
        threading.Thread(target=provider.serve_forever).start()
        try:
            yield provider
        finally:
            provider.shutdown()
