"""See check.sh."""

import json
import os
import re
import subprocess
import sys
import urllib.request
from pathlib import Path

from kit import records

from testkit.exact_json import Json
from testkit.reporting import Tally, empty_directory
from testkit.waiting import PATIENCE_S, wait

HERE = Path(__file__).resolve().parent
MANUAL = HERE.parents[2] / "docs/reference/settings.md"
# A program without the feature `otlp` refuses this setting.
OPTIONAL = "telemetry.otlp"


def variable_of(key: str) -> str:
    return "QUORATE_" + key.replace(".", "_").upper()


def value_of(settings: Json, key: str) -> Json:
    section, _, name = key.rpartition(".")
    return (settings.get(section, {}) if section else settings).get(name)


class Program:
    def __init__(self, path: str, directory: Path) -> None:
        self.path, self.directory = os.path.abspath(path), directory

    def config(self, environment: dict[str, str], *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.path, "config", "print", *arguments]
        return subprocess.run(
            command, env=environment, cwd=self.directory, capture_output=True, text=True, timeout=PATIENCE_S
        )

    def printed(self, environment: dict[str, str], *arguments: str) -> str:
        """With paths that are relative to the directory, so that a record is valid anywhere."""
        done = self.config(environment, *arguments)
        if done.returncode:
            raise SystemExit(f"config print ended with exit code {done.returncode}:\n{done.stderr}")
        return done.stdout.replace(f"{self.directory}/", "")

    def settings(self, environment: dict[str, str], *arguments: str) -> Json:
        return json.loads(self.printed(environment, "--json", *arguments))


def record(program: Program, version: str) -> None:
    table = MANUAL.read_text().partition("## Settings of a node")[2].partition("\n## ")[0]
    keys = re.findall(r"^\| `([a-z_.]+)` \|", table, re.M)
    lines = (HERE / "samples.env").read_text().splitlines()
    environment = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
    if unmatched := set(map(variable_of, keys)) ^ set(environment):
        raise SystemExit(f"only one of samples.env and {MANUAL.name} has {', '.join(sorted(unmatched))}")
    optional = environment.pop(variable_of(OPTIONAL))
    settings, defaults = program.settings(environment), program.settings({})
    variables = {}
    for key in keys:
        if key != OPTIONAL:
            if value_of(settings, key) == value_of(defaults, key):
                raise SystemExit(f"{variable_of(key)} leaves the default: give it another value in samples.env")
            name = variable_of(key)
            variables[name] = {"text": environment[name], "key": key, "value": value_of(settings, key)}
    file = [line for line in program.printed(environment).splitlines() if line and not line.startswith("#")]
    text = json.dumps({"variables": variables, "optional": optional, "file": file}, indent=1)
    (HERE / f"{version}.json").write_text(text + "\n")


def compare(tally: Tally, program: Program, path: Path) -> None:
    then = json.loads(path.read_text())
    (program.directory / "node.toml").write_text("\n".join(then["file"]) + "\n")
    of_variables = program.settings({name: variable["text"] for name, variable in then["variables"].items()})
    of_file = program.settings({}, "--config", "node.toml")
    for name, variable in then["variables"].items():
        key, value = variable["key"], variable["value"]
        tally.equal(f"{name} of {path.stem}", value, value_of(of_variables, key))
        tally.equal(f"{key} in a file of {path.stem}", value, value_of(of_file, key))
    done = program.config({variable_of(OPTIONAL): then["optional"]}, "--json")
    if done.returncode:
        tally.equal(f"the refusal of {variable_of(OPTIONAL)} names its setting", True, OPTIONAL in done.stderr)
    else:
        tally.equal(variable_of(OPTIONAL), then["optional"], value_of(json.loads(done.stdout), OPTIONAL))


def node_without_file(tally: Tally, program: Program, port: int) -> None:
    """`quorate run` reads the variables too."""
    environment = {"QUORATE_DIR": "by-variable", "QUORATE_SECURITY_ADMIN_PASSWORD_FILE": "admin.password"}
    for offset, section in enumerate(["CLIENT", "PEER", "HTTP", "WEB"]):
        environment[f"QUORATE_{section}_LISTEN"] = f"127.0.0.1:{port + offset}"
    with (program.directory / "node.log").open("w") as log:
        node = subprocess.Popen([program.path, "run"], env=environment, cwd=program.directory, stdout=log, stderr=log)
    try:
        page = f"http://127.0.0.1:{port + 2}/ready"
        wait(f"a node without a file is ready, see {log.name}", lambda: urllib.request.urlopen(page, timeout=2).status)
        tally.equal("the node has made QUORATE_DIR", True, (program.directory / "by-variable").is_dir())
    finally:
        node.kill()
        node.wait()


def main(path: str, scratch: str, port: str) -> None:
    tally = Tally()
    with empty_directory(scratch) as directory:
        program = Program(path, directory)
        (directory / "admin.password").write_text("a password")
        if version := os.environ.get("RECORD"):
            record(program, version)
        for recorded in records(HERE, "*.json"):
            compare(tally, program, recorded)
        node_without_file(tally, program, int(port))
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
