"""Requests with JSON bodies to the HTTP API of a node."""

import base64
import http.client
import json
from dataclasses import dataclass

from testkit.exact_json import Json
from testkit.waiting import PATIENCE_S


@dataclass(frozen=True)
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: Json


class WebApi:
    def __init__(self, port: int, principal: str, password: str) -> None:
        self.port = port
        self.login = "Basic " + base64.b64encode(f"{principal}:{password}".encode()).decode()

    def send(self, method: str, path: str, body: Json, headers: dict[str, str] | None = None) -> Response:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)
        try:
            common = {"Authorization": self.login, "Content-Type": "application/json"}
            connection.request(method, f"/v1/{path}", json.dumps(body), common | (headers or {}))
            answer = connection.getresponse()
            return Response(answer.status, answer.headers, json.loads(answer.read() or "null"))
        finally:
            connection.close()

    def post(self, path: str, body: Json, headers: dict[str, str] | None = None) -> Json:
        """The body of the response, which must report success."""
        response = self.send("POST", path, body, headers)
        if response.status >= 300:
            raise RuntimeError(f"POST {path}: status {response.status}, {response.body}")
        return response.body
