"""A cluster with end users, a backend and an administrator, and its measurements."""

import base64
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.issuer import Issuer

MIB = 1 << 20
PASSWORD = "a password"
RULES = f"""
set "USER" default path permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
set "BACKEND" default path permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC ACQUIRE_LOCK]
set "BACKEND" ticket roles ["USER"]
add principal "backend" "{PASSWORD}" ["BACKEND"]
"""


class AppCluster(Cluster):
    """The names `admin` and `backend` are stored principals. Any other name is an end user of the issuer `app`."""

    def admit_users(self) -> None:
        self.secrets = {"admin": PASSWORD, "backend": PASSWORD}
        self.issuer = Issuer("https://127.0.0.1", self.directory / "issuer.key", "q")
        self.apply(RULES + self.issuer.rule("app", "USER"))

    def secret(self, name: str, **claims: Json) -> str:
        """Returns the password of a stored principal, or the token of an end user. The first call sets its claims."""
        if name not in self.secrets:
            self.secrets[name] = self.issuer.token(name, iat=None, exp=int(time.time()) + 86400, **claims)
        return self.secrets[name]

    def users(self, count: int) -> list[str]:
        """Signs the tokens in advance, because signing would stall the clients that are already running."""
        names = [f"user{number}" for number in range(count)]
        for name in names:
            self.secret(name)
        return names

    def authorization(self, name: str) -> str:
        if self.secret(name) == PASSWORD:
            return "Basic " + base64.b64encode(f"{name}:{PASSWORD}".encode()).decode()
        return f"Bearer {self.secret(name)}"

    def as_user(self, name: str, node: str = "n1") -> str:
        """Returns the option with which a command logs in at one node."""
        self.write_secret(f"{name}.secret", self.secret(name))
        key = f'principal = "{name}"\npassword_file' if self.secret(name) == PASSWORD else "token_file"
        profile = self.write_profile(f"{name}.toml", f'{key} = "{name}.secret"', [node])
        return f"--profile={profile}"

    def request(
        self, name: str, method: str, path: str, body: bytes = b"", node: str = "n1", content_type: str = "text/plain"
    ) -> tuple[int, bytes]:
        headers = {"Authorization": self.authorization(name), "Content-Type": content_type}
        return self.exchange(self.port("web", node), method, path, body, headers)

    def put(self, path: str, value: bytes, node: str = "n1") -> None:
        status, answer = self.request("backend", "PUT", f"/v1/topics/{path}", value, node)
        assert status in (200, 201), answer

    def refusals(self, limit: str) -> float:
        return self.metric("limit_refusals_total", label=f'limit="{limit}"')

    def leadership(self) -> tuple[str, float]:
        """Returns the leader and its term."""
        leader = self.until(self.leader)
        return leader, self.metric("term_number", leader)

    def others(self, node: str) -> list[str]:
        return [name for name in self.names if name != node]

    def take_peak_mib(self, node: str = "n1") -> float:
        """Returns the highest resident memory since the previous call."""
        process = self.running[node]
        assert process.poll() is None, f"{node} has ended with {process.returncode}\n{self.log_end()}"
        peak_mib = self.memory_mib(node, "VmHWM")
        Path(f"/proc/{process.pid}/clear_refs").write_text("5")
        return peak_mib


# Each check has a name, and runs against a new node with its own settings, or against `cluster_expect` nodes.
Checks = dict[str, tuple[Callable[[AppCluster], Awaitable[None]], dict[str, str]]]


@contextmanager
def started(program: str, first_port: int, count: int, settings: dict[str, str]) -> Iterator[AppCluster]:
    """Runs a cluster with further settings, named as in variables."""
    with AppCluster.temporary(program, first_port, count) as cluster:
        cluster.create(password=PASSWORD)
        for name in cluster.names:
            cluster.configure(name, mqtt_tls_listen=cluster.address("mqtt_tls", name), **settings)
        cluster.start()
        cluster.ready()
        cluster.admit_users()
        yield cluster
