"""Compares a node that `quorate config import` has set up with the Mosquitto broker that it was imported from.

    same_access.py QUORATE [--port PORT] [--seeds N]

Each installation is served first by Mosquitto and then by a node, on loopback. Every user logs in, publishes to every name and
subscribes to everything. The node must refuse whatever Mosquitto refuses, and allow the rest unless the import has listed it.
"""

import argparse
import itertools
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client
from testkit.ports import accepts
from testkit.waiting import PATIENCE_S, within

ANONYMOUS = ""
# It may do everything, and publishes the messages that the others may or may not read.
PROBE = "probe"
NOT_AUTHORIZED = 0x87
# Everybody may read this name, so its message shows that no other is on its way.
LAST = "the/very/last/one/of/all"
NO_RETAINED = 0x20

# A user, "read" or "write", and a topic name.
Grant = tuple[str, str, str]


@dataclass
class Case:
    title: str
    acl: str | None
    users: list[str]
    names: list[str]
    conf: str = "allow_anonymous true\npassword_file passwd\nacl_file acl\n"
    included: dict[str, str] = field(default_factory=dict)
    # Nothing may be lost, listed or not.
    is_exact: bool = False


def names_of(levels: list[str], depth: int) -> list[str]:
    every = (itertools.product(levels, repeat=length) for length in range(1, depth + 1))
    return [name for name in map("/".join, itertools.chain(*every)) if name]


def fixed_cases() -> list[Case]:
    odd = ["ann lee", 'o"neil', "back\\slash", "zoë", "a+b", "%"]
    return [
        Case(
            "branches",
            "topic read a/#\n"
            "user ann\ntopic read #\ntopic write a/#\ntopic deny a/b/#\ntopic read a\n"
            "user bob\ntopic readwrite /#\ntopic write a//#\ntopic b/%/#\n"
            "user ann\ntopic write b/b/#\n",
            ["ann", "bob", "eve"],
            names_of(["a", "b", "", "%"], 3),
            is_exact=True,
        ),
        Case(
            "patterns",
            "user ann\ntopic read d/ann/key/#\n"
            "pattern readwrite d/%u/#\npattern deny d/+/key/#\npattern read all/#\npattern write log-%u/#\n",
            ["ann", *odd],
            ["d", "all", "all/x"]
            + [form.format(user) for user in ["ann", *odd] if "+" not in user for form in ["d/{}", "log-{}/x"]]
            + ["d/ann/key", "d/ann/key/x", "d/ann/keys", "d/zoë/key"],
            is_exact=True,
        ),
        Case(
            "what rules cannot express",
            "user ann\ntopic a/b\ntopic read b/+/a\ntopic read $SYS/#\n"
            "user bob\ntopic #\ntopic deny a/b\ntopic deny b/+/a\n"
            "pattern c/%c/#\npattern read c/#\npattern deny c/%c/a\npattern write %u/#\n",
            ["ann", "bob", "a/b"],
            names_of(["a", "b", "c"], 3) + ["c/client-1/a", "c/client-1/b", "ann/a"],
        ),
        Case("no ACL file", None, ["ann"], ["a", "a/b"], "password_file passwd\n", is_exact=True),
        Case(
            "included files, each with the options of its own listener",
            "user ann\ntopic read a/#\n",
            ["ann"],
            ["a", "b"],
            "",
            {
                "a.conf": "per_listener_settings true\n{listener}password_file passwd\nacl_file acl\n",
                "B.conf": "allow_anonymous true\n",
                "c.conf.old": "unknown option\n",
            },
            is_exact=True,
        ),
    ]


def random_case(seed: int) -> Case:
    draw, users = random.Random(seed), ["a", "b", "u", "v", "w", "x"]

    def line(keyword: str, levels: list[str]) -> str:
        topic = draw.choices(levels, k=draw.randrange(4))
        # A user's own deny must not match the last message.
        may_deny = keyword == "pattern" or set(topic) - {"+"}
        access = draw.choice(["read", "write", "readwrite"] + (["deny", "deny"] if may_deny else []))
        topic += ["#"] if not topic or draw.random() < 0.75 else []
        return f"{keyword} {access} {'/'.join(topic)}\n"

    acl = ""
    for user in [ANONYMOUS, *users]:
        acl += f"user {user}\n" if user else ""
        acl += "".join(line("topic", ["a", "a", "b", "b", "+"]) for _ in range(draw.randrange(6)))
    acl += "".join(line("pattern", ["a", "b", "+", "%u", "%u"]) for _ in range(draw.randrange(5)))
    return Case(f"seed {seed}", acl, users, names_of(["a", "b"], 4) + ["u", "u/a", "a/u", "b/u/a"])


def password_of(user: str) -> str:
    return f"secret of {user}"


def install(case: Case, directory: Path, port: int) -> None:
    listener = f"listener {port} 127.0.0.1\n"
    (directory / "conf.d").mkdir()
    for name, text in case.included.items():
        (directory / "conf.d" / name).write_text(text.format(listener=listener))
    start = "include_dir conf.d\n" if case.included else listener
    # Started by root, Mosquitto would otherwise change to a user that may not exist. Other users cannot change.
    (directory / "mosquitto.conf").write_text(f"user root\n{start}{case.conf}")
    last = "".join(f"user {user}\ntopic read {LAST}/#\n" for user in case.users)
    acl = f"topic read {LAST}/#\n{case.acl or ''}{last}user {PROBE}\ntopic #\n"
    (directory / "acl").write_text(acl, encoding="utf-8")
    (directory / "passwd").touch()
    for user, method in zip([PROBE, *case.users], itertools.cycle(["sha512-pbkdf2", "sha512"])):
        command = ["mosquitto_passwd", "-H", method, "-b", "passwd", user, password_of(user)]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)


@contextmanager
def serving(command: list[str], directory: Path, port: int, environment: dict[str, str]) -> Iterator[None]:
    log = directory / "server.log"
    with log.open("w") as output:
        process = subprocess.Popen(command, cwd=directory, env=environment, stdout=output, stderr=output)
    try:
        is_over = within(PATIENCE_S, lambda: process.poll() is not None or accepts(port))
        assert is_over and process.poll() is None, log.read_text()
        yield
    finally:
        process.kill()
        process.wait()


def log_in(port: int, number: int, user: str, password: str, stack: ExitStack) -> Client | None:
    client = Client(port)
    stack.enter_context(client.socket)
    credentials: dict[str, Any] = {"user": user, "password": password} if user else {}
    return client if client.connect(f"client-{number}", **credentials).reason == 0 else None


def may_publish(client: Client, name: str, payload: str, retain: bool) -> bool:
    client.send(p.publish(name, payload, 1, retain=retain))
    reason = client.expect(p.PUBACK).reason
    # The imported mqtt.hide_refusals turns the reason into Unspecified error.
    assert reason <= 0x80 or reason == NOT_AUTHORIZED, (name, reason)
    return reason < 0x80


def received(client: Client) -> set[str]:
    """The names of the messages before the last one."""
    return set(iter(lambda: client.message().topic, LAST))


def observe(case: Case, port: int) -> tuple[set[str], set[Grant]]:
    """Who can log in, and what they may do."""
    with ExitStack() as stack:
        assert not log_in(port, 0, case.users[0], "wrong", stack)
        assert not log_in(port, 0, "nobody", password_of("nobody"), stack)
        users = enumerate([ANONYMOUS, *case.users, PROBE])
        logins = {user: log_in(port, number, user, password_of(user), stack) for number, user in users}
        clients = {user: client for user, client in logins.items() if client}
        probe, granted = clients.pop(PROBE), set()
        for (user, client), name in itertools.product(clients.items(), case.names):
            if may_publish(client, name, "x", retain=True):
                granted.add((user, "write", name))
        for client in clients.values():
            client.subscribe("#", NO_RETAINED)
        for name in [*case.names, LAST]:
            assert may_publish(probe, name, "x", retain=False)
        for user, client in clients.items():
            granted |= {(user, "read", name) for name in received(client)}
        return set(clients), granted


def matches(topic: str, name: str) -> bool:
    wanted, levels = topic.split("/"), name.split("/")
    if wanted[-1] == "#":
        wanted, levels = wanted[:-1], levels[: len(wanted) - 1]
    return len(wanted) == len(levels) and all(one in ("+", level) for one, level in zip(wanted, levels))


def is_listed(case: Case, notes: list[dict[str, Any]], loss: Grant) -> bool:
    """Whether a note is on a line of this user that allows the name, or that denies topics of the name's branch."""
    (user, wanted, name), section = loss, ANONYMOUS
    listed = {note["line"] for note in notes if note["file"] == "acl"}
    # The installed file has one more line at its start.
    for number, line in enumerate((case.acl or "").splitlines(), 2):
        keyword, _, rest = line.partition(" ")
        section = rest if keyword == "user" else section
        if number not in listed or keyword == "user" or keyword == "topic" and section != user:
            continue
        access, topic = rest.split(" ", 1) if " " in rest else ("readwrite", rest)
        topic = topic.replace("%u", user).replace("%c", "+") if keyword == "pattern" else topic
        start = itertools.takewhile(lambda level: level not in ("+", "#"), topic.split("/"))
        if matches("/".join([*start, "#"]), name) if access == "deny" else wanted in access and matches(topic, name):
            return True
    return False


def check(case: Case, program: str, port: int) -> str:
    with tempfile.TemporaryDirectory(prefix="quorate-moving-in-") as temporary:
        directory = Path(temporary)
        environment = os.environ | {"PATH": f"{Path(program).parent}:{os.environ['PATH']}:/usr/sbin"}

        def quorate(*arguments: str) -> str:
            done = subprocess.run(
                [program, *arguments], cwd=directory, env=environment, capture_output=True, text=True, timeout=60
            )
            assert done.returncode == 0, done.stderr
            return done.stdout

        install(case, directory, port)
        mosquitto = shutil.which("mosquitto", path=environment["PATH"])
        assert mosquitto, "install the package mosquitto"
        with serving([mosquitto, "-c", "mosquitto.conf"], directory, port, environment):
            expected_logins, expected = observe(case, port)

        report = json.loads(quorate("config", "import", ".", "--json"))
        profile = directory / "client.toml"
        profile.write_text(profile.read_text().replace(":7400", f":{port + 1}"))
        for offset, kind in enumerate(["CLIENT", "PEER", "HTTP", "WEB"], 1):
            environment[f"QUORATE_{kind}_LISTEN"] = f"127.0.0.1:{port + offset}"
        *preparations, run, apply = [command.partition("#")[0].split()[1:] for command in report["next"]]
        for command in preparations:
            quorate(*command)
        with serving([program, *run], directory, port, environment):
            quorate(*apply)
            logins, found = observe(case, port)

    assert logins == expected_logins, f"{case.title}: {logins} log in, not {expected_logins}"
    assert not found - expected, f"{case.title}: the import has opened {sorted(found - expected)}\n{case.acl}"
    lost = expected - found
    unlisted = [loss for loss in lost if case.is_exact or not is_listed(case, report["notes"], loss)]
    assert not unlisted, f"{case.title}: the import has lost {sorted(unlisted)}\n{case.acl}\n{report['notes']}"
    assert found, f"{case.title}: nothing is allowed"
    return f"{case.title}: {len(found)} allowed by both, {len(lost)} closed and listed"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--port", type=int, default=25400, help="the first of five ports")
    parser.add_argument("--seeds", type=int, default=4, help="how many random ACL files to check")
    arguments = parser.parse_args()
    for case in fixed_cases() + [random_case(seed) for seed in range(arguments.seeds)]:
        print(check(case, str(arguments.program.resolve()), arguments.port), flush=True)


if __name__ == "__main__":
    main()
