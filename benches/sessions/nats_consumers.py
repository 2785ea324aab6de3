#!/usr/bin/env python3
"""Adds durable consumers to three NATS nodes until a node reaches a memory limit, NATS fails, or the time is up.

A durable consumer with three replicas is what NATS offers for a subscriber that resumes without a gap after the loss of
a node. The consumers are idle pull consumers of one empty stream, and each has two filter subjects. The servers have
their default settings, except that the limit on a stream's consumers is lifted.
"""

import argparse
import contextlib
import json
import re
import socket
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from usage import MIB, machine_cpu, usage

STREAM = "FLEET"
# A request without an answer is repeated after this many seconds. Creating a consumer again changes nothing.
ANSWER_TIMEOUT = 10
# NATS has failed when it confirms no consumer for this many seconds.
STALL_TIMEOUT = 120


class Connection:
    """A NATS client that sends requests without waiting for their answers."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.settimeout(1)
        self.received = b""
        self.socket.sendall(b'CONNECT {"verbose":false}\r\nSUB answer.* 1\r\n')

    def ask(self, number: int, service: str, request: dict[str, Any]) -> None:
        body = json.dumps(request)
        self.socket.sendall(f"PUB $JS.API.{service} answer.{number} {len(body)}\r\n{body}\r\n".encode())

    def answers(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """The answers that arrive next, with the numbers of their requests. Waits for at most a second."""
        try:
            chunk = self.socket.recv(1 << 20)
        except TimeoutError:
            return
        if not chunk:
            raise ConnectionError("the server has closed the connection")
        self.received += chunk
        while b"\r\n" in self.received:
            line, rest = self.received.split(b"\r\n", 1)
            if line.startswith(b"MSG "):
                subject, size = line.split()[1], int(line.split()[-1])
                if len(rest) < size + 2:
                    return
                yield int(subject.removeprefix(b"answer.")), json.loads(rest[:size])
                rest = rest[size + 2 :]
            elif line == b"PING":
                self.socket.sendall(b"PONG\r\n")
            self.received = rest


@contextlib.contextmanager
def cluster(program: str, directory: Path, port: int) -> Iterator[list[subprocess.Popen[bytes]]]:
    routes = ", ".join(f"nats://127.0.0.1:{port + 3 + index}" for index in range(3))
    with contextlib.ExitStack() as stack:
        nodes = []
        for index in range(3):
            name = directory / f"n{index + 1}"
            name.with_suffix(".conf").write_text(
                f'server_name: {name.name}\nlisten: "127.0.0.1:{port + index}"\nlog_file: "{name}.log"\n'
                f'jetstream {{ store_dir: "{name}", limits {{ default_max_consumers: -1 }} }}\n'
                f'cluster {{ name: fleet, listen: "127.0.0.1:{port + 3 + index}", routes: [{routes}] }}\n'
            )
            nodes.append(stack.enter_context(subprocess.Popen([program, "-c", name.with_suffix(".conf")])))
            stack.callback(nodes[-1].kill)
        yield nodes


def create_stream(port: int) -> Connection:
    """Repeats the request until the new cluster has a leader."""
    stream = {"name": STREAM, "subjects": ["fleet.>"], "storage": "file", "num_replicas": 3}
    last: object = "no answer"
    for _ in range(60):
        time.sleep(1)
        with contextlib.suppress(ConnectionRefusedError):
            connection = Connection(port)
            connection.ask(0, f"STREAM.CREATE.{STREAM}", stream)
            for _, answer in (answer for _ in range(3) for answer in connection.answers()):
                if "error" not in answer:
                    return connection
                last = answer["error"]
    raise SystemExit(f"NATS does not create the stream: {last}")


def create_consumer(connection: Connection, number: int) -> None:
    name = f"device{number}"
    filters = [f"fleet.commands.{number}.>", "fleet.broadcast.>"]
    config = {"durable_name": name, "ack_policy": "explicit", "num_replicas": 3, "filter_subjects": filters}
    connection.ask(number, f"CONSUMER.CREATE.{STREAM}.{name}", {"stream_name": STREAM, "config": config})


def fill(nodes: list[subprocess.Popen[bytes]], connection: Connection, options: argparse.Namespace) -> None:
    """Prints a line for each 1,000 confirmed consumers, and then why the run has ended."""
    start = progress = time.monotonic()
    cpu_before = machine_cpu()
    waiting: dict[int, float] = {}
    problems: Counter[str] = Counter()
    created = 0

    def report() -> None:
        used = [usage(node.pid) for node in nodes if node.poll() is None]
        memory = " ".join(f"{one.resident / MIB:6.0f}" for one in used)
        cpu = " ".join(f"{one.cpu:6.1f}" for one in used)
        others = max(0, machine_cpu() - cpu_before - sum(one.cpu for one in used))
        files = max((one.files for one in used), default=0)
        print(f"{created:9} {time.monotonic() - start:7.1f}  {memory}  {cpu}  {others:7.1f}  {files:6}", flush=True)

    def reason_to_stop() -> str | None:
        if any(node.poll() is not None for node in nodes):
            return "a node has ended"
        if any(usage(node.pid).resident >= options.memory_mib * MIB for node in nodes):
            return f"a node uses {options.memory_mib} MiB"
        if time.monotonic() - progress > STALL_TIMEOUT:
            return f"no consumer was confirmed for {STALL_TIMEOUT} s"
        return "the time is up" if time.monotonic() - start > options.minutes * 60 else None

    print(
        "consumers seconds  resident MiB of nodes  CPU seconds of nodes  CPU seconds of other processes  most open files"
    )
    try:
        while not (reason := reason_to_stop()):
            now = time.monotonic()
            late = [number for number, sent in waiting.items() if now - sent > ANSWER_TIMEOUT]
            problems["repeated requests"] += len(late)
            for number in [*late, *range(created + len(waiting), created + options.in_flight)]:
                create_consumer(connection, number)
                waiting[number] = now
            for number, answer in connection.answers():
                if "error" in answer:
                    problems[answer["error"]["description"]] += 1
                elif "name" in answer and waiting.pop(number, None):
                    created, progress = created + 1, time.monotonic()
                    if created % 1000 == 0:
                        report()
            # Answers are collected in batches, so that this script leaves the processors to the servers.
            time.sleep(0.005)
    except OSError as error:
        reason = f"the connection has failed: {error}"
    report()
    print(f"Stopped at {created} consumers, because {reason}. Problems: {dict(+problems) or 'none'}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--nats", default="nats-server", help="the server, 2.15 or later")
    parser.add_argument("--memory-mib", type=int, default=3072, help="resident memory of a node that ends the run")
    parser.add_argument("--minutes", type=float, default=30, help="time that ends the run")
    parser.add_argument("--in-flight", type=int, default=64, help="requests that wait for an answer at once")
    parser.add_argument("--port", type=int, default=24220, help="the first of six ports on loopback")
    options = parser.parse_args()
    print(subprocess.check_output([options.nats, "--version"], text=True).strip(), flush=True)
    with tempfile.TemporaryDirectory() as directory:
        with cluster(options.nats, Path(directory), options.port) as nodes:
            fill(nodes, create_stream(options.port), options)
        logs = "".join(log.read_text() for log in Path(directory).glob("*.log"))
        kinds = Counter(re.sub(r"\d+", "N", line) for line in re.findall(r"\[(?:WRN|ERR|FTL)\].*", logs))
        print("The most frequent warnings and errors of the nodes:")
        for kind, count in kinds.most_common(12):
            print(f"{count:9} {kind}")


if __name__ == "__main__":
    main()
