#!/usr/bin/env python3
"""10,000 absent MQTT sessions that are owed 10 messages each, while the log is purged and every node is restarted.

Ten times `log.retain_bytes` of other traffic follows the messages. Then each node is killed and started again, and each
device returns to another node than the one it left. The run passes if every session is present and gets its messages
once and in order. It prints the memory of the nodes after each step.

Exit codes: 0 passed, 1 failed, 2 cannot run.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import pathlib
import sys
import time
from collections.abc import Callable

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from fronts import DONE, LOST, Mqtt5, Mqtt311, Refused
from nodes import MIB, NODES, PATIENCE_S, Nodes, arguments, judge, say, within

from testkit import mqtt_packets as p

PAYLOAD_BYTES = 100
FILLER_BYTES = 250_000
DEVICES_AT_ONCE = 16
# Messages that are published before their acknowledgements are read.
IN_FLIGHT = 100
# The answer of a busy node to CONNECT, after which a device tries again.
UNAVAILABLE = 3


def device_of(nodes: Nodes, node: str, number: int) -> Mqtt311:
    """A client of MQTT 3.1.1 with a persistent session."""
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            return Mqtt311(nodes, node, f"device-{number}", clean=False)
        except Refused as refusal:
            if refusal.reason != UNAVAILABLE or time.monotonic() >= until:
                raise
        time.sleep(1)


def name_of(number: int) -> str:
    return f"devices/{number}/commands"


def payload_of(number: int, turn: int) -> bytes:
    return f"{number} {turn}".encode().ljust(PAYLOAD_BYTES)


def publish(sender: Mqtt5, messages: list[tuple[str, bytes]]) -> None:
    """With QoS 1, and not retained."""
    for packet_id, (name, payload) in enumerate(messages, 1):
        sender.client.send(p.publish(name, payload, 1, packet_id))
    for _ in messages:
        if (reason := sender.client.expect(p.PUBACK).reason) >= 0x80:
            raise ConnectionError(f"a message is refused with {reason:#x}")


class Trial:
    def __init__(self, nodes: Nodes, sessions: int, messages: int, log_mib: int) -> None:
        self.nodes, self.sessions, self.messages, self.log_mib = nodes, sessions, messages, log_mib

    def report(self, step: str) -> None:
        metrics = self.nodes.metrics("n1")
        state, queued = (metrics.get(name, 0) / MIB for name in ("state_bytes", "mqtt_queued_bytes"))
        say(f"{step}: resident {self.nodes.memories()}, state {state:.1f} MiB, of which queued {queued:.1f} MiB")

    def for_each_device(self, visit: Callable[[int], str]) -> None:
        with concurrent.futures.ThreadPoolExecutor(DEVICES_AT_ONCE) as pool:
            for outcome in pool.map(visit, range(self.sessions)):
                if outcome != DONE:
                    self.nodes.fault(outcome)

    def subscribe(self, number: int) -> str:
        with contextlib.closing(device_of(self.nodes, NODES[number % len(NODES)], number)) as device:
            granted = device.request_subscription(name_of(number), 1)
            device.client.leave()
        return DONE if granted == 1 else f"a subscription is answered with {granted:#x}"

    def collect(self, number: int) -> str:
        with contextlib.closing(device_of(self.nodes, NODES[(number + 1) % len(NODES)], number)) as device:
            if not device.client.connack.present:
                return "a session is not present"
            for turn in range(self.messages):
                try:
                    found = device.client.message()
                except LOST as why:
                    return f"a message does not come: {why!r}"
                if found.payload != payload_of(number, turn):
                    return "a message is missing, repeated or out of order"
                device.client.acknowledge(found)
            device.client.leave()
        return DONE

    def run(self) -> None:
        nodes = self.nodes
        self.report("empty")
        self.for_each_device(self.subscribe)
        self.report(f"{self.sessions} absent sessions")
        with contextlib.closing(Mqtt5(nodes, "n1")) as sender:
            for turn in range(self.messages):
                for first in range(0, self.sessions, IN_FLIGHT):
                    numbers = range(first, min(first + IN_FLIGHT, self.sessions))
                    publish(sender, [(name_of(number), payload_of(number, turn)) for number in numbers])
            time.sleep(10)
            self.report(f"{self.messages} messages of {PAYLOAD_BYTES} bytes for each")
            for _ in range(10 * self.log_mib * MIB // FILLER_BYTES + 1):
                publish(sender, [("camera", bytes(FILLER_BYTES))])
        time.sleep(10)
        self.report(f"{10 * self.log_mib} MiB of other traffic")
        for node in NODES:
            if "Q-109" not in nodes.log(node):
                nodes.fault(f"{node} has not purged its log")
            nodes.kill(node)
            nodes.start(node)
            if not within(PATIENCE_S, lambda: all(nodes.is_ready(node) for node in NODES), 0.5):
                return nodes.fault(f"{node} is not ready after its restart: {nodes.last_lines(node)}")
        time.sleep(5)
        self.report("every node restarted")
        self.for_each_device(self.collect)
        if not within(PATIENCE_S, lambda: nodes.metrics("n1").get("mqtt_queued_bytes") == 0, 0.5):
            nodes.fault("acknowledged messages stay in the queue")
        self.report("every device has returned")


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--sessions", type=int, default=10_000, help="the number of absent sessions (10000)")
    parser.add_argument("--messages", type=int, default=10, help="the messages for each (10)")
    parser.add_argument("--log-mib", type=int, default=64, help="the setting log.retain_bytes, in MiB (64)")
    options = parser.parse_args()
    settings = [
        f'log.retain_bytes = "{options.log_mib}MiB"',
        f'log.snapshot_bytes = "{options.log_mib}MiB"',
        f'log.segment_bytes = "{max(4, options.log_mib // 8)}MiB"',
        f'limits.journal_bytes = "{max(1, options.log_mib // 4)}MiB"',
    ]
    return judge(
        lambda: Nodes(options, settings),
        lambda nodes: Trial(nodes, options.sessions, options.messages, options.log_mib).run(),
    )


if __name__ == "__main__":
    sys.exit(main())
