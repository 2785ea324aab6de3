"""See check.sh."""

import os
import subprocess
import sys
from pathlib import Path

from kit import PATIENCE, Cluster, Tally, empty_directory, kill_all, records, say

HERE = Path(__file__).resolve().parent
PIP = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile"]
QUIET = {"PIP_ROOT_USER_ACTION": "ignore", "PIP_DISABLE_PIP_VERSION_CHECK": "1"}
# Programs for the client, and the releases that are older than what they use.
PROGRAMS = {"application.py": [], "services.py": ["eed78408"], "queues_and_series.py": ["eed78408", "0017706a"]}


def main(program: str, scratch: str, port: str, source: str) -> None:
    clients = {wheel.parent.name: wheel for wheel in records(HERE, "*/*.whl")}
    clients["current"] = Path(source).resolve(strict=True)
    tally = Tally()
    with empty_directory(scratch) as directory:
        for name, client in clients.items():
            subprocess.run([*PIP, "--target", directory / name, client], check=True, env=os.environ | QUIET)
        cluster = Cluster(os.path.abspath(program), str(directory / "node"), int(port), 1)
        cluster.create()
        try:
            cluster.start()
            cluster.ready()
            token = cluster.run("security", "add-token", "admin").strip()
            cluster.run("security", "apply", "-", text='set authentication handlers ["system" "staff"]')
            cluster.run("queues", "put", "py-mail", "--select", "?py-mail//")
            runs = [(name, file) for name in clients for file, too_old in PROGRAMS.items() if name not in too_old]
            for name, file in runs:
                # With -S, no other installed client can take its place.
                done = subprocess.run(
                    [sys.executable, "-B", "-S", HERE / file, str(cluster.web())],
                    env={"PYTHONPATH": str(directory / name), "PASSWORD": cluster.admin(), "TOKEN": token},
                    timeout=2 * PATIENCE,
                )
                tally.equal(f"exit code of {file} with the Python client {name}", 0, done.returncode)
                say(f"{file} with the Python client {name}")
            cluster.stop()
        finally:
            kill_all([cluster])
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: check.sh Q SCRATCH PORT CLIENT")
    main(*sys.argv[1:])
