"""Nodes on loopback, and the command line against them.

The files and ports are those of `quorate dev`, so a cluster can also run in a directory that `quorate dev` has written:

    ca.pem  ca.key  admin.password  client.toml  cluster.json
    n1/node.toml  n1/node.pem  n1/node.key  n1/node.log, and the data of n1
"""

import json
import os
import re
import secrets
import shutil
import signal
import subprocess
import tempfile
import tomllib
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Literal, Self, TypeVar, get_args

from testkit.exact_json import Json, read_json
from testkit.ports import HOST
from testkit.waiting import PATIENCE_S, wait, within

T = TypeVar("T")

# The ports of a node, in order. The last one is closed unless the setting `mqtt_tls_listen` opens it.
Listener = Literal["client", "peer", "http", "web", "mqtt", "mqtt_tls"]
LISTENERS: tuple[Listener, ...] = get_args(Listener)
PORTS_PER_NODE = 10
ADMIN_LOGIN = 'principal = "admin"\npassword_file = "admin.password"'


class Cluster:
    """The nodes are named n1, n2 and so on. A method that takes several names acts on all nodes if it gets none.

    Leaving a `with` block kills the nodes that still run.
    """

    def __init__(self, program: str | Path, directory: str | Path, first_port: int, count: int = 3) -> None:
        self.program, self.directory = os.path.abspath(program), Path(directory).resolve()
        self.first_port, self.count = first_port, count
        self.names = [f"n{number}" for number in range(1, count + 1)]
        self.profile = self.directory / "client.toml"
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        # Further environment variables of each node.
        self.variables: dict[str, dict[str, str]] = defaultdict(dict)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @classmethod
    @contextmanager
    def temporary(cls, program: str | Path, first_port: int, count: int = 3) -> Iterator[Self]:
        """Yields a cluster that is not created yet, and removes its directory afterwards."""
        with tempfile.TemporaryDirectory(prefix="quorate-") as folder:
            with cls(program, Path(folder, "quorate-dev"), first_port, count) as cluster:
                yield cluster

    def port(self, listener: Listener, name: str = "n1") -> int:
        return self.first_port + PORTS_PER_NODE * (int(name[1:]) - 1) + LISTENERS.index(listener)

    def address(self, listener: Listener, name: str = "n1") -> str:
        return f"{HOST}:{self.port(listener, name)}"

    def password(self) -> str:
        """The password of the principal `admin`."""
        return (self.directory / "admin.password").read_text().strip()

    # Files

    def create(self, extra: str = "", password: str = "") -> None:
        """Writes the files of a new cluster. `extra` is TOML for the end of each node's settings."""
        self.directory.mkdir(parents=True, exist_ok=True)
        self.write_secret("admin.password", password or secrets.token_hex(32))
        self.write_profile("client.toml")
        plan = {"nodes": self.count, "base_port": self.first_port}
        (self.directory / "cluster.json").write_text(json.dumps(plan))
        self.run("cert", "ca", "--dir", ".")
        for name in self.names:
            self.create_node(name, extra)

    def create_node(self, name: str, extra: str = "") -> None:
        """Writes the files of a node. One that is not among `names` joins the others."""
        home = self.directory / name
        home.mkdir(0o700, exist_ok=True)
        self.run("cert", "node", name, "--dir", ".")
        for suffix in ("pem", "key"):
            shutil.move(self.directory / f"{name}.{suffix}", home / f"node.{suffix}")
        # Dotted keys leave each table open for the further keys of `extra`.
        settings: dict[str, object] = {"name": name, "dir": "."}
        settings |= {f"{kind}.listen": self.address(kind, name) for kind in LISTENERS if kind != "mqtt_tls"}
        settings |= {"mqtt.advertise": self.address("mqtt", name), "web.plain": True}
        settings |= {"tls.ca": "../ca.pem", "tls.certificate": "node.pem", "tls.key": "node.key"}
        settings["security.admin_password_file"] = "../admin.password"
        if self.names != [name]:
            settings["cluster.seeds"] = [self.address("peer", seed) for seed in self.names]
            settings["cluster.expect"] = self.count if name in self.names else 0
        lines = "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
        (home / "node.toml").write_text(lines + extra)

    def write_secret(self, file: str, text: str) -> None:
        (self.directory / file).touch(0o600)
        (self.directory / file).write_text(text)

    def write_profile(self, file: str, login: str = ADMIN_LOGIN, names: Sequence[str] = ()) -> Path:
        """Writes a profile with which the command line logs in at these nodes."""
        addresses = json.dumps([self.address("client", name) for name in names or self.names])
        (self.directory / file).write_text(f'addresses = {addresses}\nca = "ca.pem"\n{login}\n')
        return self.directory / file

    def rebase(self) -> None:
        """Moves the nodes of an existing directory to the ports of this cluster."""
        record = self.directory / "cluster.json"
        plan = json.loads(record.read_text())
        shift = self.first_port - plan["base_port"]
        for path in [self.profile, *(self.directory / name / "node.toml" for name in self.names)]:
            path.write_text(re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda port: str(int(port[0]) + shift), path.read_text()))
        record.write_text(json.dumps(plan | {"base_port": self.first_port}))

    def erase_data(self, *names: str) -> None:
        """Leaves only the settings, the certificate and the log output of nodes that do not run."""
        for name in names or self.names:
            for path in (self.directory / name).iterdir():
                if path.is_dir():
                    shutil.rmtree(path)
                elif not path.name.startswith("node."):
                    path.unlink()

    def restore(self, source: str, *options: str) -> None:
        """Kills all nodes, and replaces their data with a backup at n1."""
        self.kill()
        self.erase_data()
        restored = self.directory / "restored"
        self.run("restore", source, restored, "--name", "n1", *options)
        for path in restored.iterdir():
            path.rename(self.directory / "n1" / path.name)
        restored.rmdir()

    # Processes

    def environment(self) -> dict[str, str]:
        """The variables of this process, without any that would change a setting."""
        return {key: value for key, value in os.environ.items() if not key.startswith("QUORATE_")}

    def configure(self, *names: str, **settings: str) -> None:
        """Overrides settings from the next start on. They are named as in variables, such as `web_plain`."""
        for name in names or self.names:
            file = self.directory / name / "node.toml"
            text = file.read_text()
            for key, value in settings.items():
                self.variables[name][f"QUORATE_{key.upper()}"] = value
                # The file would take precedence over the variable.
                section, _, field = key.partition("_")
                text = re.sub(rf"(?m)^({key}|{section}\.{field}) = .*\n", "", text)
                assert field not in tomllib.loads(text).get(section, {}), f"{file} sets {key} in a table"
            file.write_text(text)

    def start(self, *names: str, program: str | Path | None = None, launcher: Sequence[str] = ()) -> None:
        """Does not wait. `launcher` is a command that runs its arguments, such as `prlimit`."""
        for name in names or self.names:
            assert name not in self.running, f"{name} has not been stopped"
            home = self.directory / name
            with (home / "node.log").open("a") as log:
                self.running[name] = subprocess.Popen(
                    [*launcher, program or self.program, "run", "--config", home / "node.toml"],
                    cwd=self.directory,
                    env=self.environment() | self.variables[name],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )

    def ready(self, *names: str) -> None:
        """Waits until these nodes, or all that run, serve clients."""
        for name in names or list(self.running):
            process = self.running[name]
            is_over = within(PATIENCE_S, lambda: process.poll() is not None or self.is_ready(name))
            assert is_over, f"{name} is not ready\n{self.log_end()}"
            assert process.poll() is None, f"{name} has ended with {process.returncode}\n{self.log_end(name)}"

    def stop(self, *names: str, how: signal.Signals = signal.SIGTERM) -> dict[str, int]:
        """Signals the nodes at once, as a service manager does, and returns their exit codes."""
        names = names or tuple(self.running)
        for name in names:
            self.running[name].send_signal(how)
        codes = {}
        for name in names:
            codes[name] = self.running[name].wait(PATIENCE_S)
            del self.running[name]
        return codes

    def kill(self, *names: str) -> None:
        self.stop(*names, how=signal.SIGKILL)

    def restart(self, name: str, launcher: Sequence[str] = (), **settings: str) -> None:
        """Kills a node, and waits until it is ready again with further settings."""
        self.kill(name)
        self.configure(name, **settings)
        self.start(name, launcher=launcher)
        self.ready(name)

    @contextmanager
    def background(self, output: str, *command: str) -> Iterator[Path]:
        """Runs another program in the cluster's directory during the block, and yields the file of its output."""
        path = self.directory / output
        with path.open("w") as file, subprocess.Popen(command, cwd=self.directory, stdout=file, stderr=file) as process:
            try:
                yield path
            finally:
                process.kill()

    def cpu_seconds(self, name: str = "n1") -> float:
        fields = Path(f"/proc/{self.running[name].pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self, name: str = "n1", field: str = "VmRSS") -> float:
        """A field of the node's status in /proc, or 0 once the node has ended."""
        try:
            status = Path(f"/proc/{self.running[name].pid}/status").read_text()
        except OSError:
            return 0
        found = re.search(rf"(?m)^{field}:\s+(\d+)", status)
        return int(found[1]) / 1024 if found else 0

    # Log output

    def log(self, *names: str) -> str:
        paths = [self.directory / name / "node.log" for name in names] or sorted(self.directory.glob("*/node.log"))
        return "".join(path.read_text(errors="replace") for path in paths)

    def log_end(self, *names: str) -> str:
        """The last lines of each node, and of the other programs that write a log, for the message of a failure."""
        paths = [self.directory / name / "node.log" for name in names]
        paths = paths or [*sorted(self.directory.glob("*/node.log")), *sorted(self.directory.glob("*.log"))]
        ends = (path.read_text(errors="replace").splitlines()[-25:] for path in paths)
        return "\n".join(line for path, end in zip(paths, ends) for line in [f"{path}:", *end])

    def has_logged(self, *parts: str) -> bool:
        return any(all(part in line for part in parts) for line in self.log().splitlines())

    def until(self, condition: Callable[[], T]) -> T:
        """Returns the first true result of `condition`, which must not raise."""
        found = within(PATIENCE_S, condition)
        assert found is not None, f"the condition did not come true\n{self.log_end()}"
        return found

    # The command line

    def attempt(
        self,
        *arguments: str | Path,
        stdin: str = "",
        program: str | Path | None = None,
        profile: str | Path | None = None,
        timeout: float = 2 * PATIENCE_S,
    ) -> subprocess.CompletedProcess[str]:
        """Runs the command line, or another program, in the cluster's directory."""
        return subprocess.run(
            [program or self.program, *arguments],
            input=stdin,
            capture_output=True,
            text=True,
            timeout=timeout,
            cwd=self.directory,
            env=self.environment() | {"QUORATE_PROFILE": str(profile or self.profile), "COLUMNS": "200"},
        )

    def run(self, *arguments: str | Path, code: int | None = 0, **options: Any) -> str:
        """Returns the output of an `attempt` that must end with this exit code. None accepts every code."""
        done = self.attempt(*arguments, **options)
        assert code in (None, done.returncode), (
            f"{' '.join(map(str, arguments))[:300]}: exit code {done.returncode}, not {code}\n"
            f"{done.stdout[-2000:]}{done.stderr[-2000:]}"
        )
        return done.stdout

    def json(self, *arguments: str | Path, **options: Any) -> list[Json]:
        """Runs a command with `--json`, and returns one value for each line."""
        return [read_json(line) for line in self.run(*arguments, "--json", **options).splitlines() if line]

    def apply(self, rules: str) -> None:
        self.run("security", "apply", "-", stdin=rules)

    def sessions(self, condition: str) -> list[Json]:
        return self.json("sessions", "list", "--filter", condition)

    def status(self) -> Json:
        return self.json("cluster", "status", code=None)[0]

    def hashes(self) -> set[tuple[int, str]]:
        """The state hashes with their index, once all nodes have the same index."""

        def at_one_index() -> set[tuple[int, str]]:
            found = {(node["applied_index"], node["state_hash"]) for node in self.status()["nodes"]}
            is_settled = len({index for index, _ in found}) == 1 and all(None not in pair for pair in found)
            return found if is_settled else set()

        return wait("all nodes are at one index", at_one_index)

    # HTTP

    def exchange(
        self,
        port: int,
        method: str,
        path: str,
        body: bytes | str | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float = PATIENCE_S,
    ) -> tuple[int, bytes]:
        """Returns the status and the body of one request on a new connection without TLS."""
        with closing(HTTPConnection(HOST, port, timeout=timeout)) as connection:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return response.status, response.read()

    def monitoring(self, path: str, name: str = "n1", timeout: float = PATIENCE_S) -> str:
        return self.exchange(self.port("http", name), "GET", path, timeout=timeout)[1].decode()

    def is_ready(self, name: str, timeout: float = 5) -> bool:
        try:
            return self.exchange(self.port("http", name), "GET", "/ready", timeout=timeout)[0] == 200
        except (OSError, HTTPException):
            return False

    def metric(self, metric: str, name: str = "n1", label: str = "") -> float:
        """The sum of the series of `quorate_METRIC` whose labels contain `label`."""
        series = re.findall(rf"(?m)^quorate_{metric}(\{{.*\}})? (\S+)$", self.monitoring("/metrics", name))
        return sum(float(value) for labels, value in series if label in labels)

    def leader(self) -> str | None:
        """The leader that the first node with an answer names."""
        for name in list(self.running):
            try:
                if leader := json.loads(self.monitoring("/status", name, timeout=8)).get("leader"):
                    return str(leader)
            except (OSError, HTTPException, ValueError):
                continue
        return None
