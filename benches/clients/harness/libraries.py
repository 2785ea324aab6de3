"""Installs the packages that the drivers need, and gives the command of each driver.

Run as a program, it only installs, and prints the folder.
"""

import hashlib
import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parents[1]
ROOT = HERE.parents[1]
CACHE = Path(os.environ.get("CACHE", ROOT / "target/client-bench")).resolve()
PYTHON = CACHE / "venv/bin/python"
POM = HERE / "java_driver/pom.xml"
PYTHON_PACKAGES = ["nats-py==2.17.0", "nkeys", "websockets>=15", "regex"]
NODE_PACKAGES = [f"@nats-io/{name}@3.4.0" for name in ("transport-node", "jetstream", "kv")]


def install() -> None:
    stamp, wanted = CACHE / "installed", json.dumps([PYTHON_PACKAGES, NODE_PACKAGES, POM.read_text()])
    if stamp.exists() and stamp.read_text() == wanted:
        return
    print(f"Installing the client libraries in {CACHE}", file=sys.stderr)
    commands: list[list[str | Path]] = [
        [sys.executable, "-m", "venv", CACHE / "venv"],
        [PYTHON, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *PYTHON_PACKAGES],
        ["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", CACHE, *NODE_PACKAGES],
        ["mvn", "-B", "-q", "-f", POM, "dependency:copy-dependencies", f"-DoutputDirectory={CACHE / 'jars'}"],
    ]
    for command in commands:
        subprocess.run(command, stdout=sys.stderr, check=True)
    stamp.write_text(wanted)


@dataclass(frozen=True)
class Libraries:
    """The client libraries of a source tree of Quorate, and those of NATS."""

    tree: Path

    def version(self) -> tuple[int, ...]:
        package = json.loads((self.tree / "clients/javascript/package.json").read_text())
        return tuple(map(int, package["version"].split(".")))

    def environment(self) -> dict[str, str]:
        paths = {"PYTHONPATH": f"{HERE}:{self.tree / 'clients/python'}", "PYTHONPYCACHEPREFIX": f"{CACHE}/pycache"}
        return os.environ | paths | {"TREE": str(self.tree), "CACHE": str(CACHE)}

    def command(self, interface: str, system: str) -> list[str | Path]:
        if interface in ("python", "blocking"):
            return [PYTHON, "-m", "python_driver", system if interface == "python" else interface]
        if interface in ("js", "http"):
            return ["node", HERE / "javascript_driver" / f"{system if interface == 'js' else interface}.mjs"]
        sources = sorted(HERE.glob("java_driver/*.java"))
        main = "NatsDriver" if system == "nats" else "RecentDriver"
        if self.version() < (0, 2, 0):
            sources.remove(HERE / "java_driver/RecentDriver.java")
            main = "QuorateDriver"
        classes = compiled(sources + sorted(self.tree.glob("clients/java/src/main/java/quorate/**/*.java")))
        # The CPU time of the compiler's threads is subtracted, so they must not come and go.
        return ["java", "-XX:-UseDynamicNumberOfCompilerThreads", "-cp", f"{classes}:{CACHE}/jars/*", f"driver.{main}"]


def compiled(sources: list[Path]) -> Path:
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()
    classes = CACHE / f"classes-{digest[:16]}"
    if not (classes / "complete").exists():
        options = ["-nowarn", "-proc:none", "-encoding", "UTF-8", "-cp", f"{CACHE}/jars/*"]
        subprocess.run(["javac", *options, "-d", classes, *sources], check=True)
        (classes / "complete").touch()
    return classes


if __name__ == "__main__":
    install()
    print(CACHE)
