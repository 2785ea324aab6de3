"""Takes the drill's commands from the manual, and runs them."""

import os
import re
import subprocess
from pathlib import Path

from testkit.cluster import Cluster
from testkit.waiting import PATIENCE_S

PAGES = Path(__file__).resolve().parents[2] / "docs/operate"


def manual_command(page: str, start: str) -> str:
    """Returns the first command of the page that begins with `start`."""
    return re.findall(rf"^\w*\$ ({re.escape(start)}.*)", (PAGES / page).read_text(), re.MULTILINE)[0]


def manual_script(page: str) -> str:
    return "".join(re.findall(r"```sh\n(.*?)```", (PAGES / page).read_text(), re.DOTALL))


def shell(cluster: Cluster, script: str, code: int = 0, **variables: str) -> str:
    """Runs a script in the cluster's directory, and returns both of its outputs. The program must be named `quorate`."""
    path = f"{Path(cluster.program).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-eo", "pipefail", "-c", script],
        cwd=cluster.directory,
        env={"PATH": path, "QUORATE_PROFILE": str(cluster.profile), **variables},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=PATIENCE_S * 2,
    )
    if done.returncode != code:
        raise RuntimeError(f"{script}: exit code {done.returncode}, not {code}\n{done.stdout[-2000:]}")
    return done.stdout
