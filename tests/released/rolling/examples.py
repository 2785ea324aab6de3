"""Upgrades a cluster that runs the released tutorial and chat under load: examples.py PROGRAM SCRATCH RELEASED_PROGRAM.

The backends, pages, libraries and rules are those of the last release, which `prepare-examples` has put into SCRATCH.
The test follows docs/operate/upgrade.md, and changes nothing in the applications.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from recorded import newest_level
from upgrade import PORT, hold_level, restart_in_turn

from testkit.cluster import Cluster
from testkit.ports import HOST, accepts
from testkit.reporting import say
from testkit.waiting import PATIENCE_S, wait

PAGE_PORTS = {"market": PORT + 40, "chat": PORT + 41}
VISIT = Path(__file__).resolve().parents[2] / "web/example/upgrade/visit.mjs"


class Users:
    """Pages in Chromium and programs, which keep their sessions throughout. They end at their first error."""

    def __init__(self, release: Path) -> None:
        variables = {f"{name.upper()}_PORT": str(port) for name, port in PAGE_PORTS.items()}
        environment = os.environ | variables | {"EXAMPLES": str(release / "examples")}
        self.process = subprocess.Popen(
            ["node", VISIT], env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.await_progress()

    def await_progress(self) -> None:
        print(file=self.process.stdin, flush=True)
        assert self.process.stdout.readline() == "ok\n", "the users have failed"

    def finish(self) -> str:
        report = self.process.communicate(timeout=5 * PATIENCE_S)[0]
        assert self.process.returncode == 0, "the users have failed"
        return report.strip()


@contextmanager
def backends(cluster: Cluster, release: Path) -> Iterator[None]:
    """Starts the programs that the `run` scripts start. None of them may end."""
    nodes = [f"http://{cluster.address('web', name)}" for name in cluster.names]
    commands = {"bot": ["chat/backend/bot.py", str(cluster.directory)]}
    for name, port in PAGE_PORTS.items():
        options = ["--data", str(cluster.directory), "--page", f"{name}/page/dist", "--port", str(port)]
        commands[name] = [f"{name}/backend/main.py", *options]
    # Short-lived tokens make the market's pages renew theirs at both levels.
    environment = cluster.environment() | {"PYTHONPATH": "", "MARKET_TOKEN_SECONDS": "40"}
    with ExitStack() as stack:
        processes = {}
        for name, command in commands.items():
            log = stack.enter_context((cluster.directory / f"{name}.log").open("a"))
            processes[name] = stack.enter_context(
                subprocess.Popen(
                    [release / ".venv/bin/python", *command, *nodes],
                    cwd=release / "examples",
                    env=environment,
                    stdout=log,
                    stderr=log,
                )
            )
            stack.callback(processes[name].terminate)
        wait("the backends serve their pages", lambda: all(map(accepts, PAGE_PORTS.values())))
        yield
        ended = [name for name, process in processes.items() if process.poll() is not None]
        assert not ended, f"these have ended: {ended}"


def set_up(cluster: Cluster, release: Path) -> None:
    cluster.create(f"web.origins = {json.dumps([f'http://{HOST}:{port}' for port in PAGE_PORTS.values()])}\n")
    cluster.start()
    cluster.ready()
    level = newest_level(cluster)
    wait(f"feature level {level}", lambda: cluster.status()["feature_level"] == level)
    for name in PAGE_PORTS:
        script = release / f"examples/{name}/backend/setup_rules.py"
        cluster.apply(cluster.run(script, cluster.directory, program=release / ".venv/bin/python"))


def statements_after_rise(cluster: Cluster) -> list[str]:
    """What `upgrade-check` advises. A finding that this test does not know needs a decision, so it fails the test."""
    [report] = cluster.json("cluster", "upgrade-check")
    statements = []
    for finding in report["findings"]:
        # The examples' roles already have an assignment at each prefix at which they need one.
        if finding["kind"] != "template_becomes_private":
            _, advice, statement = finding["text"].partition("apply after the rise: ")
            assert advice, finding
            statements.append(statement)
    return statements


def main(new: str, scratch: str, old: str) -> None:
    release = Path(scratch, "release")
    with Cluster(old, f"{scratch}/cluster", PORT) as cluster:
        set_up(cluster, release)
        held, newest = (newest_level(cluster, program) for program in (old, new))
        with backends(cluster, release):
            users = Users(release)
            hold_level(cluster, held)
            restart_in_turn(cluster, new, [users])
            say(f"all nodes run the new program at feature level {held}")
            cluster.program = new
            statements = statements_after_rise(cluster)
            hold_level(cluster, None)
            restart_in_turn(cluster, new, [users])
            wait(f"feature level {newest}", lambda: cluster.status()["feature_level"] == newest)
            users.await_progress()
            for statement in statements:
                say(statement)
                cluster.apply(statement)
            users.await_progress()
            say(f"ok: at feature level {newest}, {users.finish()}")
        # A login at the new level must give the backends what their open sessions had.
        with backends(cluster, release):
            say(f"ok: with restarted backends and new users, {Users(release).finish()}")
        assert len(cluster.hashes()) == 1


if __name__ == "__main__":
    main(*sys.argv[1:])
