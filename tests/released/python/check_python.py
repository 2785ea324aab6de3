"""See check.sh."""

import itertools
import os
import subprocess
import sys
from pathlib import Path

from kit import records

from testkit.cluster import Cluster
from testkit.reporting import Tally, empty_directory, say
from testkit.waiting import PATIENCE_S

HERE = Path(__file__).resolve().parent
PIP = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile"]
QUIET = {"PIP_ROOT_USER_ACTION": "ignore", "PIP_DISABLE_PIP_VERSION_CHECK": "1"}
PROGRAMS = ["application.py", "services.py", "queues_and_series.py"]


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
            cluster.run("queues", "put", "py-mail", "--select", "?py-mail//")
            for name, file in itertools.product(clients, PROGRAMS):
                # While a listed handler is away, a wrong password is retried instead of refused.
                handlers = '"system" "staff"' if file == "services.py" else '"system"'
                cluster.run("security", "apply", "-", stdin=f"set authentication handlers [{handlers}]")
                # With -S, no other installed client can take its place.
                done = subprocess.run(
                    [sys.executable, "-B", "-S", HERE / file, str(cluster.port("web"))],
                    env={"PYTHONPATH": str(directory / name), "PASSWORD": cluster.password(), "TOKEN": token},
                    timeout=2 * PATIENCE_S,
                )
                tally.equal(f"exit code of {file} with the Python client {name}", 0, done.returncode)
                say(f"{file} with the Python client {name}")
            cluster.stop()
        finally:
            cluster.kill()
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: check.sh Q SCRATCH PORT CLIENT")
    main(*sys.argv[1:])
