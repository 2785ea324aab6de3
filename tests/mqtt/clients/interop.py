"""Real MQTT clients against three nodes that this script starts and ends. Prints a matrix; fails if a cell does.

    apt-get install mosquitto-clients
    pip install --target "$QUORATE_MODULES/python" 'paho-mqtt==2.*' 'aiomqtt==2.*'
    npm install --prefix "$QUORATE_MODULES" mqtt@5
    mvn -f tests/mqtt/clients/java dependency:copy-dependencies -DoutputDirectory="$QUORATE_MODULES/java"
    cargo build && python3 tests/mqtt/clients/interop.py target/debug/quorate

It compiles the adapters itself, with cargo, javac (17 or later) and go.

Each client has an adapter, which is one MQTT client for as long as it runs. Its arguments are VERSION (4 for 3.1.1,
or 5), IDENTIFIER, the seconds for which its SESSION lasts (0: none), and the topic of its WILL, whose payload is
"gone". It logs in as admin with $QUORATE_PASSWORD, prints "started", and takes commands as lines:

    connect PORT [FILTER...]                prints "connected PRESENT" (1, 0, or ? if the client does not show it),
                                            and "subscribed QOS" for each filter, for which it asks for QoS 2
    publish TOPIC QOS RETAIN PAYLOAD...     prints "published" for each payload, when it is acknowledged

It prints "message TOPIC QOS RETAIN PAYLOAD" for what it receives. Other lines are shown if a cell fails.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from testkit.cluster import Cluster, Listener

HERE = pathlib.Path(__file__).resolve().parent
CRATE = HERE / "rumqttc"
MODULES = pathlib.Path(os.environ.get("QUORATE_MODULES", "")).resolve()
JAVA_ADAPTERS = MODULES / "mqtt-adapters/java"
GO_ADAPTER = MODULES / "mqtt-adapters/go"
JAVA_PATH = f"{JAVA_ADAPTERS}:{MODULES}/java/*"
# Twelve of these virtual machines start at once.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m", "-cp", JAVA_PATH, "Adapter"]
NODES = 3
CLIENTS: dict[str, tuple[Listener, list[str]]] = {
    "mosquitto-clients": ("mqtt", ["bash", str(HERE / "mosquitto_adapter.bash")]),
    "mqtt.js": ("mqtt", ["node", str(HERE / "mqtt_js_adapter.mjs"), "mqtt"]),
    "mqtt.js, WebSocket": ("web", ["node", str(HERE / "mqtt_js_adapter.mjs"), "ws"]),
    "paho-mqtt": ("mqtt", [sys.executable, str(HERE / "paho_adapter.py")]),
    "aiomqtt": ("mqtt", [sys.executable, str(HERE / "aiomqtt_adapter.py")]),
    "rumqttc": ("mqtt", [str(CRATE / "target/debug/rumqttc-adapter")]),
    "Paho for Java": ("mqtt", [*JAVA, "paho"]),
    "HiveMQ": ("mqtt", [*JAVA, "hivemq"]),
    "Paho for Go": ("mqtt", [str(GO_ADAPTER)]),
}
# These publish many messages without waiting for acknowledgements. defaults.py has the bursts of mqtt.js.
BURSTING = ("Paho for Java", "HiveMQ", "Paho for Go")
# More than the 256 commands that a node takes from one connection at a time.
BURST_MESSAGES = 300
# Rows that connect or send a burst at once. More would starve the nodes, which have the default timers, of processor time.
BUSY_ROWS_MAX = 2
VERSIONS = {4: "3.1.1", 5: "5"}
CELLS = ("connect", "QoS 0", "QoS 1", "QoS 2", "burst", "retained", "will", "shared", "resume")
PATIENCE_S = 30
# How long a message that must not come again has to do so.
QUIET_S = 1
SESSION_S = 300


class Failed(Exception):
    """What happened instead of what was expected."""


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failed(f"{what}: {found}, not {wanted}")


def numbered(name: str, count: int = 5) -> list[str]:
    return [f"{name}-{number}" for number in range(count)]


async def until(what: str, check: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_S
    while not check():
        if time.monotonic() > end:
            raise Failed(f"waited {PATIENCE_S} s for {what}")
        await asyncio.sleep(0.02)


class Process:
    """A process group, and the lines that it has printed."""

    def __init__(self, command: list[str], log: pathlib.Path, environment: dict[str, str] | None = None) -> None:
        """It runs in the folder of its log, because Paho for Java stores its sessions in the working directory."""
        self.log = log
        with log.open("ab") as output:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                cwd=log.parent,
                env=environment,
                bufsize=0,
                process_group=0,
            )

    def lines(self) -> list[str]:
        return self.log.read_text(errors="replace").split("\n")[:-1]

    def said(self, word: str) -> list[list[str]]:
        """The other words of each line that begins with this one."""
        return [rest for first, *rest in (line.split(" ") for line in self.lines()) if first == word]

    async def until_said(self, word: str, times: int = 1) -> None:
        await until(f"{self.log.stem} to say {word}", lambda: len(self.said(word)) >= times or self.has_ended())
        if len(self.said(word)) < times:
            raise Failed(f"{self.log.stem} has ended")

    def has_ended(self) -> bool:
        return self.process.poll() is not None

    def kill(self) -> None:
        if not self.process.stdin.closed:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.stdin.close()
            self.process.wait()


class Adapter(Process):
    async def command(self, words: list[object], answers: dict[str, int]) -> None:
        """Sends a line, and waits for so many more of each answer."""
        totals = {word: len(self.said(word)) + count for word, count in answers.items()}
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(f"{' '.join(map(str, words))}\n".encode())
        for word, total in totals.items():
            await self.until_said(word, total)

    async def connect(self, port: int, *filters: str, present: bool = False) -> None:
        await self.command(["connect", port, *filters], {"connected": 1, "subscribed": len(filters)})
        if (shown := self.said("connected")[-1][0]) != "?":
            expect("Session Present", shown, str(int(present)))
        for granted in self.said("subscribed"):
            expect("granted QoS", granted, ["2"])

    async def publish(self, topic: str, qos: int, payloads: list[str], retain: bool = False) -> None:
        await self.command(["publish", topic, qos, int(retain), *payloads], {"published": len(payloads)})

    def messages(self, topic: str) -> list[tuple[int, bool, str]]:
        """QoS, retain flag and payload of each message so far."""
        found = [rest for name, *rest in self.said("message") if name == topic]
        return [(int(qos), retain == "1", " ".join(payload)) for qos, retain, *payload in found]

    def payloads(self, topic: str) -> list[str]:
        return [payload for _, _, payload in self.messages(topic)]

    async def receive(self, topic: str, payloads: list[str]) -> None:
        await until(f"{payloads} at {topic}", lambda: set(payloads) <= set(self.payloads(topic)))


@dataclass
class Placement:
    cluster: Cluster
    # The node that is killed, and then the two others.
    order: list[str]

    def port(self, place: int, use: Listener) -> int:
        return self.cluster.port(use, self.order[place])


@contextlib.contextmanager
def three_nodes(program: pathlib.Path, port: int) -> Iterator[Placement]:
    """A cluster whose leader is the node that will be killed."""
    with Cluster.temporary(program, port, NODES) as cluster:
        cluster.create()
        cluster.start()
        cluster.ready()
        leader = cluster.until(cluster.leader)
        yield Placement(cluster, sorted(cluster.names, key=lambda name: name != leader))


class Row:
    """One client in one version, three times: each at another node, and all with topics of their own."""

    def __init__(self, client: str, version: int, nodes: Placement, cleanup: contextlib.ExitStack) -> None:
        self.title, self.nodes = f"{client}, {VERSIONS[version]}", nodes
        self.root = "".join(filter(str.isalnum, client)) + str(version)
        self.use, command = CLIENTS[client]
        self.bursts = client in BURSTING
        self.passed: set[str] = set()
        self.failures: dict[str, str] = {}
        environment = os.environ | {
            "QUORATE_MODULES": str(MODULES),
            "PYTHONPATH": f"{MODULES}/python",
            "PYTHONUNBUFFERED": "1",
            "QUORATE_PASSWORD": nodes.cluster.password(),
        }

        def start(role: str, session_s: int = 0) -> Adapter:
            name = f"{self.root}-{role}"
            arguments = [str(version), name, str(session_s), f"{self.root}/inbox/will/{role}"]
            adapter = Adapter(command + arguments, nodes.cluster.directory / f"{name}.log", environment)
            cleanup.callback(adapter.kill)
            return adapter

        self.adapters = start("reader", SESSION_S), start("writer"), start("visitor")
        self.reader, self.writer, self.visitor = self.adapters

    async def cell(self, name: str, scenario: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        """Runs the scenario, or the next part of it, unless a failure has made that pointless."""
        if self.failures.keys() & {"connect", name}:
            return
        try:
            await scenario(self, *arguments)
            self.passed.add(name)
        except Failed as why:
            self.failures[name] = str(why)

    def result(self, cell: str) -> str:
        if cell in self.failures:
            return "FAILED"
        if cell not in self.passed:
            return "-"
        return "ok*" if cell == "resume" and ["?"] in self.reader.said("connected") else "ok"

    async def started(self) -> None:
        for adapter in self.adapters:
            await adapter.until_said("started")

    async def connect(self) -> None:
        group = f"$share/workers/{self.root}/jobs"
        await self.reader.connect(self.nodes.port(0, self.use), f"{self.root}/inbox/#", group)
        await self.writer.connect(self.nodes.port(1, self.use), group)

    async def deliver(self, qos: int) -> None:
        topic, payloads = f"{self.root}/inbox/qos{qos}", numbered("message")
        await self.writer.publish(topic, qos, payloads)
        await self.reader.receive(topic, payloads)
        await asyncio.sleep(QUIET_S)
        expect("messages", self.reader.messages(topic), [(qos, False, payload) for payload in payloads])

    async def burst(self, qos: int) -> None:
        topic = f"{self.root}/inbox/burst{qos}"
        payloads = numbered("burst", BURST_MESSAGES)
        await self.writer.publish(topic, qos, payloads)
        await self.reader.receive(topic, payloads[-1:])
        expect("messages", self.reader.messages(topic), [(qos, False, payload) for payload in payloads])

    async def retained(self) -> None:
        topic = f"{self.root}/inbox/state"
        await self.writer.publish(topic, 1, ["old", "new"], retain=True)
        await self.reader.receive(topic, ["new"])
        await self.visitor.connect(self.nodes.port(2, self.use), topic)
        await self.visitor.receive(topic, ["new"])
        expect("subscribed before", self.reader.messages(topic), [(1, False, "old"), (1, False, "new")])
        expect("subscribed afterwards", self.visitor.messages(topic), [(1, True, "new")])

    async def will(self) -> None:
        """Of the client that has connected for the retained message."""
        topic = f"{self.root}/inbox/will/visitor"
        expect("wills of a living client", self.reader.messages(topic), [])
        self.visitor.kill()
        await self.reader.receive(topic, ["gone"])
        await asyncio.sleep(QUIET_S)
        expect("wills", self.reader.messages(topic), [(1, False, "gone")])

    async def shared(self) -> None:
        topic, jobs = f"{self.root}/jobs", numbered("job", 30)

        def dealt() -> list[str]:
            return self.reader.payloads(topic) + self.writer.payloads(topic)

        await self.writer.publish(topic, 1, jobs)
        await until("all jobs", lambda: set(jobs) <= set(dealt()))
        await asyncio.sleep(QUIET_S)
        expect("jobs", sorted(dealt()), sorted(jobs))
        expect("members with jobs", sum(bool(member.payloads(topic)) for member in (self.reader, self.writer)), 2)

    async def publish_around_kill(self, when: str, receive: bool = True) -> None:
        for qos in (1, 2):
            await self.writer.publish(f"{self.root}/inbox/resume{qos}", qos, numbered(when))
        if receive:
            # Some clients give this topic an alias, which must not outlast the connection.
            await self.reader.publish(f"{self.root}/inbox/own", 1, [when])
            await self.reader.receive(f"{self.root}/inbox/own", [when])
            for qos in (1, 2):
                await self.reader.receive(f"{self.root}/inbox/resume{qos}", numbered(when))

    async def resume(self) -> None:
        await self.publish_around_kill("absent", receive=False)
        await self.reader.connect(self.nodes.port(2, self.use), present=True)
        await self.publish_around_kill("back")
        await asyncio.sleep(QUIET_S)
        payloads = numbered("before") + numbered("absent") + numbered("back")
        expect("QoS 1", list(dict.fromkeys(self.reader.payloads(f"{self.root}/inbox/resume1"))), payloads)
        expect("QoS 2", self.reader.payloads(f"{self.root}/inbox/resume2"), payloads)

    async def cells_before_kill(self, busy_rows: asyncio.Semaphore) -> None:
        async with busy_rows:
            await self.cell("connect", Row.connect)
        for qos in range(3):
            await self.cell(f"QoS {qos}", Row.deliver, qos)
        for qos in range(3) if self.bursts else ():
            async with busy_rows:
                await self.cell("burst", Row.burst, qos)
        await self.cell("retained", Row.retained)
        await self.cell("will", Row.will)
        await self.cell("shared", Row.shared)


def report(rows: list[Row]) -> None:
    for row in (row for row in rows if row.failures):
        for cell, why in row.failures.items():
            print(f"{row.title}, {cell}: {why}")
        for adapter in row.adapters:
            print(*(f"    {adapter.log.stem}: {line}\n" for line in adapter.lines()[-24:]), sep="")
    table = [["", *CELLS], *([row.title, *map(row.result, CELLS)] for row in rows)]
    for title, *cells in table:
        print(f"{title:27}{''.join(f'{cell:10}' for cell in cells)}".rstrip())
    print("* The client does not show Session Present.")


async def run(program: pathlib.Path, port: int, clients: list[str]) -> bool:
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    with three_nodes(program, port) as nodes:
        with contextlib.ExitStack() as cleanup:
            rows = [Row(client, version, nodes, cleanup) for client in clients for version in VERSIONS]
            # Interpreters that start would take the processors from the nodes.
            await asyncio.gather(*(row.cell("connect", Row.started) for row in rows))
            busy_rows = asyncio.Semaphore(BUSY_ROWS_MAX)
            await asyncio.gather(*(row.cells_before_kill(busy_rows) for row in rows))
            # rumqttc forgets its exchanges with the connection and disconnects at a repeated PUBREL, so they end first.
            early = [row for row in rows if row.title.startswith("rumqttc")]
            for group, pause_s in ((early, 3 * QUIET_S), ([row for row in rows if row not in early], 0)):
                await asyncio.gather(*(row.cell("resume", Row.publish_around_kill, "before") for row in group))
                await asyncio.sleep(pause_s)
            nodes.cluster.kill(nodes.order[0])
            await asyncio.gather(*(row.cell("resume", Row.resume) for row in rows))
            report(rows)
            return not any(row.failures for row in rows)


def build_adapters(clients: list[str]) -> None:
    if "rumqttc" in clients:
        subprocess.run(["cargo", "build", "--quiet", "--locked", "--target-dir", "target"], cwd=CRATE, check=True)
    if {"Paho for Java", "HiveMQ"} & set(clients):
        sources = map(str, (HERE / "java").glob("*.java"))
        subprocess.run(["javac", "-cp", JAVA_PATH, "-d", str(JAVA_ADAPTERS), *sources], check=True)
    if "Paho for Go" in clients:
        command = ["go", "build", "-buildvcs=false", "-o", str(GO_ADAPTER)]
        subprocess.run(command, cwd=HERE / "go", env=os.environ | {"CGO_ENABLED": "0"}, check=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--port", type=int, default=23100, help="the first of 30 free ones (default: %(default)s)")
    parser.add_argument("--client", action="append", choices=CLIENTS, help="test only this client; may be repeated")
    arguments = parser.parse_args()
    if "QUORATE_MODULES" not in os.environ:
        parser.error("QUORATE_MODULES must name the folder with the packages; see --help")
    clients = arguments.client or list(CLIENTS)
    build_adapters(clients)
    start = time.monotonic()
    try:
        passed = asyncio.run(run(arguments.program, arguments.port, clients))
    except (asyncio.CancelledError, KeyboardInterrupt):
        sys.exit("interrupted")
    print(f"{'passed' if passed else 'FAILED'} in {time.monotonic() - start:.0f} s")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
