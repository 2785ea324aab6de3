"""A small client for each protocol. Each reports what the cluster has said, and knows nothing of the rules."""

import base64
import json
import socket
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import TypeVar
from urllib.parse import urlencode

import wire

from testkit import mqtt_client
from testkit import mqtt_packets as p
from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.ports import HOST
from testkit.waiting import PATIENCE_S

T = TypeVar("T")
Values = list[tuple[str, str]]

NO_SUCH_TOPIC, PERMISSION_DENIED, INVALID_SCRIPT = 301, 401, 405
REFUSED_LOGINS = (402, 403, 409)
ENDED_SESSIONS = (201, 221, 225, *REFUSED_LOGINS)
TRANSIENT = (106, 202, 203, 209, 502, 503, 504, 505, 506)


class Refused(Exception):
    """The cluster does not accept the credentials, or the session has ended."""


class Denied(Exception):
    """A permission is missing, or a script is refused."""


class Unavailable(OSError):
    """The cluster has not decided, so the call can be repeated."""


@dataclass(frozen=True)
class Secret:
    """A password, or without a principal a token or a ticket. An empty text is anonymous."""

    text: str = ""
    principal: str = ""
    is_ticket: bool = False

    def headers(self) -> dict[str, str]:
        if self.principal:
            return {"Authorization": "Basic " + base64.b64encode(f"{self.principal}:{self.text}".encode()).decode()}
        return {"Authorization": f"Bearer {self.text}"} if self.text and not self.is_ticket else {}

    def hello(self) -> Json:
        if self.principal:
            return wire.password(self.principal, self.text)
        return {"credentials": {"ticket" if self.is_ticket else "token": self.text} if self.text else "anonymous"}


def failure(code: int | None, text: object) -> Exception:
    for codes, kind in (
        ((PERMISSION_DENIED, INVALID_SCRIPT), Denied),
        (ENDED_SESSIONS, Refused),
        (TRANSIENT, Unavailable),
    ):
        if code in codes:
            return kind(text)
    return AssertionError(f"an unexpected error: {text}")


def persist(call: Callable[[], T]) -> T:
    """Repeats a call until the cluster decides, because a busy machine can cause an election at any time."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            return call()
        except (OSError, EOFError, HTTPException):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def selector(branch: str) -> str:
    return f"?{branch or '.*'}//"


def setting(path: str, value: str) -> Json:
    return {"path": path, "action": {"set": {"value": {"string": value}}}}


class Front:
    """A client offers the calls that its protocol has. `writes` has its ways to write a value to a path."""

    takes_tickets = False
    # Whether the session outlasts its connection. Otherwise, the client logs in again.
    resumes = False
    # Whether a write first reads the topic's type, and therefore needs READ_TOPIC.
    reads_first = False

    def __init__(self, cluster: Cluster, place: int) -> None:
        self.cluster, self.place = cluster, place
        self.secret = Secret()
        self.writes: dict[str, Callable[[str, str], object]] = {}
        self.reads: dict[str, Callable[[str], Values]] = {}

    @property
    def node(self) -> str:
        running = sorted(self.cluster.running)
        return running[self.place % len(running)]

    def log_in(self, secret: Secret, proposed: dict[str, str]) -> None:
        raise NotImplementedError

    def close(self) -> None:
        """Ends the session, if there is one."""


class Subscriber(Front):
    def subscribe(self, branches: list[str]) -> None:
        raise NotImplementedError

    def receive(self) -> Values:
        """Waits a little for values. Raises `Refused` if the session has ended, or an error if the connection has."""
        raise NotImplementedError

    def cut(self) -> None:
        """Breaks the connection, if the client can."""


class Http(Front):
    def __init__(self, cluster: Cluster, place: int) -> None:
        super().__init__(cluster, place)
        self.reads = {"list": self.fetch, "get": self.get}
        self.writes = {
            "set": lambda path, value: self.request("PUT", f"/v1/topics/{path}", value),
            "message": lambda path, value: self.request("POST", f"/v1/topics/{path}", value),
            "transaction": self.transact,
            "updates": self.update,
            "remove": lambda path, _: self.request("DELETE", f"/v1/topics/{path}"),
        }

    def open(self, method: str, path: str, body: str | None = None, **headers: str) -> HTTPResponse:
        with closing(HTTPConnection(HOST, self.cluster.port("web", self.node), timeout=PATIENCE_S)) as connection:
            headers = {"Content-Type": "text/plain", "Connection": "close"} | self.secret.headers() | headers
            connection.request(method, path, body, headers)
            response = connection.getresponse()
        if response.status >= 400 and (problem := json.load(response))["code"] != NO_SUCH_TOPIC:
            raise failure(problem["code"], problem)
        return response

    def request(self, method: str, path: str, body: str | None = None, **headers: str) -> str:
        with self.open(method, path, body, **headers) as response:
            return response.read().decode()

    def post(self, path: str, body: Json) -> Json:
        return json.loads(self.request("POST", path, json.dumps(body), **{"Content-Type": "application/json"}))

    def log_in(self, secret: Secret, proposed: dict[str, str]) -> None:
        self.secret = secret
        self.get("fence")

    def get(self, path: str) -> Values:
        return [(path, value)] if (value := self.request("GET", f"/v1/topics/{path}")) else []

    def fetch(self, branch: str) -> Values:
        answer = self.request("GET", "/v1/topics?" + urlencode({"select": selector(branch), "values": "true"}))
        return [(row["path"], row["value"]) for row in json.loads(answer)["topics"]]

    def transact(self, path: str, value: str) -> None:
        self.post("/v1/transactions", {"steps": [{"set": path, "value": value, "create": False}]})

    def update(self, path: str, value: str) -> None:
        if error := self.post("/v1/updates", {"path": path, "value": value}).get("error"):
            raise failure(error["code"], error)


class EventStream(Subscriber):
    takes_tickets = True

    def __init__(self, cluster: Cluster, place: int) -> None:
        super().__init__(cluster, place)
        self.http = Http(cluster, place)
        self.stream: HTTPResponse | None = None
        self.last_id = self.event = ""

    def log_in(self, secret: Secret, proposed: dict[str, str]) -> None:
        """Only the request for the stream presents the credentials."""
        self.http.secret = secret

    def subscribe(self, branches: list[str]) -> None:
        self.close()
        query = [("select", selector(branch)) for branch in branches]
        query += [("ticket", self.http.secret.text)] if self.http.secret.is_ticket else []
        headers = {"Last-Event-ID": self.last_id} if self.last_id else {}
        self.stream = self.http.open("GET", f"/v1/events?{urlencode(query)}", **headers)

    def receive(self) -> Values:
        if not self.stream or not (line := self.stream.readline().decode()):
            raise EOFError("the stream has ended")
        name, _, text = line.rstrip("\n").partition(": ")
        if name == "id":
            self.last_id = text
        elif name == "event":
            self.event = text
        elif name == "data" and self.event == "value":
            return [((data := json.loads(text))["path"], data["value"])]
        return []

    def close(self) -> None:
        if self.stream:
            self.stream.close()
        self.stream = None

    cut = close


class WebSocket(Subscriber):
    takes_tickets = resumes = True

    def __init__(self, cluster: Cluster, place: int) -> None:
        super().__init__(cluster, place)
        self.session: wire.Session | None = None
        self.unread: list[Json] = []
        self.paths: dict[str, str] = {}
        self.position: str | None = None
        self.reads = {"list": self.fetch}
        self.writes = {
            "set": lambda path, value: self.command({"set_topic": {"path": path, "value": {"string": value}}}),
            "message": lambda path, value: self.command({"publish": {"path": path, "value": {"string": value}}}),
            "transaction": lambda path, value: self.command({"transact": {"steps": [setting(path, value)]}}),
            "remove": lambda path, _: self.command({"remove_topics": {"selector": f">{path}"}}),
        }

    def connect(self, hello: Json) -> None:
        try:
            self.session = wire.Session(self.cluster.port("web", self.node), hello, timeout=PATIENCE_S / 4)
        except wire.Refused as refusal:
            raise failure(refusal.code, refusal) from None
        self.session.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def log_in(self, secret: Secret, proposed: dict[str, str]) -> None:
        self.connect(secret.hello() | {"properties": proposed, "reconnect_timeout_ms": 5 * PATIENCE_S * 1000})

    @property
    def identifier(self) -> str:
        return self.session.welcome["session"]

    def collect(self) -> None:
        with self.session.changed:
            events, self.session.events = self.session.events, []
        self.unread += events
        self.position = next((event["p"] for event in reversed(events) if "p" in event), self.position)

    def live(self) -> wire.Session:
        if self.session.ended:
            self.collect()
            self.session.socket.close()
            facts = {key: self.session.welcome[key] for key in ("session", "secret", "lineage")}
            self.connect({"resume": facts | ({"position": self.position} if self.position else {})})
        return self.session

    def ask(self, call: Callable[[wire.Session], Json]) -> Json:
        session = self.live()
        try:
            return call(session)
        except wire.Refused as refusal:
            raise failure(refusal.code, refusal) from None
        except OSError:
            self.cut()
            raise

    def command(self, command: Json) -> Json:
        def call(session: wire.Session) -> Json:
            session.send({"acked_below": session.number + 1})
            return session.command(command)

        return self.ask(call)

    def read(self, query: Json) -> Json:
        return self.ask(lambda session: session.read(query, "linearizable"))

    def fetch(self, branch: str) -> Values:
        rows = self.read({"fetch": {"selector": selector(branch), "values": 0}})["rows"]
        return [(row["path"], row["value"]) for row in rows.get("rows", [])]

    def subscribe(self, branches: list[str]) -> None:
        for branch in branches:
            self.command({"select": {"scope": "", "selector": selector(branch), "select": True}})

    def receive(self) -> Values:
        with self.session.changed:
            self.session.changed.wait_for(lambda: self.unread or self.session.events or self.session.ended, 1)
        self.collect()
        if not self.unread:
            self.live()
        values = list(self.values(self.unread))
        self.unread = []
        return values

    def values(self, events: list[Json]) -> Iterator[tuple[str, str]]:
        for event in events:
            if topic := event.get("sub") or event.get("item"):
                self.paths[topic["t"]] = topic["path"]
            if "v" in event:
                yield self.paths[(topic or event)["t"]], event["v"]

    def cut(self) -> None:
        with suppress(OSError):
            self.session.lose()
        with self.session.changed:
            self.session.changed.wait_for(lambda: self.session.ended)

    def close(self) -> None:
        if self.session:
            with suppress(OSError):
                self.session.goodbye()


class Mqtt(Subscriber):
    """A persistent session, so that a client that logs in again also gets what the cluster has queued for it."""

    NOT_AUTHORIZED, BAD_CREDENTIALS, BANNED = 0x87, 0x86, 0x8A

    def __init__(self, cluster: Cluster, place: int) -> None:
        super().__init__(cluster, place)
        self.identifier = mqtt_client.unique()
        self.client: mqtt_client.Client | None = None
        self.writes = {"set": lambda path, value: self.publish(path, value, True), "message": self.publish}

    def log_in(self, secret: Secret, proposed: dict[str, str]) -> None:
        self.cut()
        self.client = mqtt_client.Client(self.cluster.port("mqtt", self.node), patience_s=PATIENCE_S)
        credentials = {"user": secret.principal or None, "password": secret.text or None}
        reason = self.client.connect(self.identifier, clean=False, session_expiry=600, **credentials).reason
        if reason:
            is_refused = reason in (self.NOT_AUTHORIZED, self.BAD_CREDENTIALS, self.BANNED)
            raise (Refused if is_refused else Unavailable)(f"CONNACK {reason:#x}")

    def exchange(self, packet: bytes, answer: int) -> None:
        self.client.send(packet)
        if (reason := self.client.expect(answer).reason) >= 0x80:
            raise (Denied if reason == self.NOT_AUTHORIZED else Unavailable)(f"reason {reason:#x}")

    def subscribe(self, branches: list[str]) -> None:
        for branch in branches:
            self.exchange(p.subscribe((f"{branch}/#".lstrip("/"), 1)), p.SUBACK)

    def publish(self, path: str, value: str, retain: bool = False) -> None:
        self.exchange(p.publish(path, value, 1, next(self.client.ids), retain), p.PUBACK)

    def receive(self) -> Values:
        packet = self.client.skipped.pop(0) if self.client.skipped else self.client.read()
        if packet.kind != p.PUBLISH:
            return []
        with suppress(OSError):
            self.client.acknowledge(packet)
        # An empty message says that a topic has been removed.
        return [(packet.topic, packet.payload.decode())] if packet.payload else []

    def cut(self) -> None:
        if self.client:
            self.client.close()

    def close(self) -> None:
        if self.client:
            with suppress(OSError):
                self.client.send(p.disconnect(session_expiry=0))
        self.cut()


class Command(Front):
    """The native protocol, with one run of the command line for each call."""

    reads_first = True

    def __init__(self, cluster: Cluster, place: int) -> None:
        super().__init__(cluster, place)
        self.name = uuid.uuid4().hex
        self.reads = {"list": self.fetch}
        self.writes = {
            "set": lambda path, value: self.run("topics", "set", path, value),
            "message": lambda path, value: self.run("topics", "set", path, value, "--transient"),
        }

    def log_in(self, secret: Secret, proposed: dict[str, str]) -> None:
        """Only writes the profile."""
        self.cluster.write_secret(f"{self.name}.secret", secret.text)
        login = f'principal = "{secret.principal}"\npassword_file' if secret.principal else "token_file"
        names = [self.node, *(name for name in self.cluster.names if name != self.node)]
        login = f'{login} = "{self.name}.secret"' if secret.text else ""
        self.profile = self.cluster.write_profile(f"{self.name}.toml", login, names)

    def run(self, *arguments: str) -> str:
        done = self.cluster.attempt(*arguments, profile=self.profile)
        if done.returncode:
            raise self.failure(done.returncode, done.stderr)
        return done.stdout

    @staticmethod
    def failure(exit_code: int, text: str) -> Exception:
        if exit_code in (3, 4):
            return (Refused if exit_code == 3 else Unavailable)(text)
        if "that you may read" in text:
            return Denied(text)
        return failure(next((code for code in (PERMISSION_DENIED, *TRANSIENT) if f"({code})" in text), None), text)

    def fetch(self, branch: str) -> Values:
        lines = self.run("topics", "list", selector(branch), "--values", "--read", "linearizable").splitlines()
        return [(path, value) for path, value in (line.split("\t") for line in lines)]


class Watch(Subscriber):
    """The native protocol, with a session of `topics watch`, which moves to another node by itself."""

    resumes = True

    def __init__(self, cluster: Cluster, place: int) -> None:
        super().__init__(cluster, place)
        self.command = Command(cluster, place)
        self.output = cluster.directory / f"{self.command.name}.events"
        self.errors = self.output.with_suffix(".errors")
        self.process: subprocess.Popen[bytes] | None = None
        self.taken = 0

    def log_in(self, secret: Secret, proposed: dict[str, str]) -> None:
        self.command.log_in(secret, proposed)

    def subscribe(self, branches: list[str]) -> None:
        self.close()
        selectors = "#" + "////".join(selector(branch) for branch in branches)
        command = [self.cluster.program, "topics", "watch", selectors, "--json", f"--profile={self.command.profile}"]
        with self.output.open("w") as output, self.errors.open("w") as errors:
            self.process = subprocess.Popen(command, env=self.cluster.environment(), stdout=output, stderr=errors)
        while "watching" not in self.errors.read_text():
            self.pause()

    def pause(self) -> None:
        if self.process.returncode is not None:
            raise Command.failure(self.process.returncode, self.errors.read_text())
        # The caller looks at the output once more after the process has ended.
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(0.01)

    def receive(self) -> Values:
        events = [json.loads(line) for line in self.output.read_text().split("\n")[self.taken : -1]]
        self.taken += len(events)
        if not events:
            self.pause()
        return [(event["topic"], event["value"]) for event in events if event["kind"] == "value"]

    def close(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait(PATIENCE_S)
