"""A cluster with end users, a backend and an administrator, and its measurements."""

import base64
import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

from edge_nodes import PASSWORD, PATIENCE_S, PORTS, Nodes

MIB = 1 << 20
# The rules contain the issuer's key, so no node contacts this address.
ISSUER = "https://127.0.0.1"
RULES = f"""
set "USER" default path permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
set "BACKEND" default path permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
set "BACKEND" ticket roles ["USER"]
add principal "backend" "{PASSWORD}" ["BACKEND"]
"""


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Cluster(Nodes):
    """The names `admin` and `backend` are stored principals. Any other name is an end user of the issuer `app`."""

    def __init__(self, program: str, first_port: int, count: int, directory: Path) -> None:
        super().__init__(program, first_port, count, directory)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.variables: dict[int, dict[str, str]] = {}
        self.launcher: list[str] = []
        self.secrets = {"admin": PASSWORD, "backend": PASSWORD}

    def start(self, node: int) -> None:
        with (self.directory / f"n{node + 1}.log").open("a") as log:
            self.processes[node] = subprocess.Popen(
                [*self.launcher, self.program, "run"],
                env=os.environ | self.variables[node],
                cwd=self.directory,
                stdout=log,
                stderr=log,
            )

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes[node].wait()

    def openssl(self, arguments: str) -> bytes:
        return subprocess.check_output(["openssl", *arguments.split()], cwd=self.directory)

    def admit_users(self) -> None:
        self.openssl("genpkey -algorithm ed25519 -out issuer.key")
        public = self.openssl("pkey -in issuer.key -pubout -outform DER")[-32:]
        keys = json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": base64url(public)}]})
        self.apply(f'{RULES}trust issuer "app" url "{ISSUER}" audience "q" roles ["USER"] keys {json.dumps(keys)}')

    def secret(self, name: str) -> str:
        """Returns the password of a stored principal, or the token of an end user."""
        if name not in self.secrets:
            claims = {"iss": ISSUER, "aud": "q", "sub": name, "exp": int(time.time()) + 86400}
            signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims))
            (self.directory / "claims").write_text(signed)
            signature = self.openssl("pkeyutl -sign -rawin -inkey issuer.key -in claims")
            self.secrets[name] = f"{signed}.{base64url(signature)}"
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

    def profile(self, name: str, node: int) -> str:
        """Returns the option with which a command logs in at one node."""
        secret = self.directory / f"{name}.secret"
        secret.touch(0o600)
        secret.write_text(self.secret(name))
        key = f'principal = "{name}"\npassword_file' if self.secret(name) == PASSWORD else "token_file"
        address = f"127.0.0.1:{self.port('client_listen', node)}"
        secret.with_suffix(".toml").write_text(f'addresses = ["{address}"]\nca = "pki/ca.pem"\n{key} = "{secret}"\n')
        return f"--profile={name}.toml"

    def request(
        self, name: str, method: str, path: str, body: bytes = b"", node: int = 0, content_type: str = "text/plain"
    ) -> tuple[int, bytes]:
        with closing(HTTPConnection("127.0.0.1", self.port("web_listen", node), timeout=PATIENCE_S)) as web:
            web.request(method, path, body, {"Authorization": self.authorization(name), "Content-Type": content_type})
            response = web.getresponse()
            return response.status, response.read()

    def put(self, path: str, value: bytes, node: int) -> None:
        status, answer = self.request("backend", "PUT", f"/v1/topics/{path}", value, node)
        assert status in (200, 201), answer

    def monitoring(self, path: str, node: int) -> str:
        with closing(HTTPConnection("127.0.0.1", self.port("http_listen", node), timeout=PATIENCE_S)) as monitoring:
            monitoring.request("GET", path)
            return monitoring.getresponse().read().decode()

    def metric(self, name: str, node: int = 0, label: str = "") -> float:
        series = re.findall(rf"(?m)^quorate_{name}(\{{.*\}})? (\S+)$", self.monitoring("/metrics", node))
        return sum(float(value) for labels, value in series if label in labels)

    def refusals(self, limit: str) -> float:
        return self.metric("limit_refusals_total", label=f'limit="{limit}"')

    def leadership(self) -> tuple[int, float]:
        """Returns the leader and its term."""
        leader = int(json.loads(self.monitoring("/status", 0))["leader"][1:]) - 1
        return leader, self.metric("term_number", leader)

    def take_peak_mib(self, node: int) -> float:
        """Returns the highest resident memory since the previous call."""
        process = self.processes[node]
        assert process.poll() is None, f"n{node + 1} has ended with {process.returncode}\n{self.log()}"
        peak_kib = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]
        Path(f"/proc/{process.pid}/clear_refs").write_text("5")
        return int(peak_kib) / 1024


# Each check has a name, and runs against a new node with its own settings, or against `cluster_expect` nodes.
Checks = dict[str, tuple[Callable[[Cluster], Awaitable[None]], dict[str, str]]]


@contextmanager
def started(program: str, first_port: int, count: int, settings: dict[str, str]) -> Iterator[Cluster]:
    """Runs a cluster with further settings, named as in variables."""
    with tempfile.TemporaryDirectory(prefix="quorate-crowds-") as directory, ExitStack() as running:
        cluster = Cluster(os.path.abspath(program), first_port, count, Path(directory))
        (cluster.directory / "admin.password").touch(0o600)
        (cluster.directory / "admin.password").write_text(PASSWORD)
        cluster.write_profile("client.toml", 'principal = "admin"\npassword_file = "admin.password"')
        cluster.quorate("cert", "ca", "--dir", "pki")
        seeds = ",".join(f"127.0.0.1:{cluster.port('peer_listen', node)}" for node in range(count))
        for node in range(count):
            name = f"n{node + 1}"
            cluster.quorate("cert", "node", name, "--dir", "pki")
            own = settings | {key: f"127.0.0.1:{cluster.port(key, node)}" for key in PORTS}
            own |= {"name": name, "dir": name, "security_admin_password_file": "admin.password", "web_plain": "true"}
            own |= {"tls_ca": "pki/ca.pem", "tls_certificate": f"pki/{name}.pem", "tls_key": f"pki/{name}.key"}
            own |= {"cluster_seeds": seeds, "cluster_expect": str(count)} if count > 1 else {}
            cluster.variables[node] = {f"QUORATE_{key.upper()}": value for key, value in own.items()}
            cluster.start(node)
            running.callback(cluster.kill, node)
        cluster.until(lambda: all(map(cluster.is_ready, range(count))) and cluster.log().count("Q-411") == 2 * count)
        cluster.admit_users()
        yield cluster
