"""See check.sh."""

import json
import sys
import time
from pathlib import Path

import store
from kit import records, without_additions
from recorded import running, unpack
from recorded_messages import V3, V5, connect, message, message_of, messages_until, publish, publish_unreleased

from testkit import mqtt_packets
from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.mqtt_client import Client
from testkit.reporting import Tally, empty_directory, say

HERE = Path(__file__).resolve().parent


def by_topic(messages: list[Json]) -> list[Json]:
    return sorted(messages, key=lambda found: found["topic"])


class Clients:
    """The clients of one record."""

    def __init__(self, tally: Tally, cluster: Cluster, expected: Json) -> None:
        self.tally, self.cluster, self.expected = tally, cluster, expected
        self.end, self.count = expected["end"], 0
        self.publisher = self.connect(V5, "")

    def connect(self, version: int, name: str, lasting: bool = False) -> Client:
        """At each node in turn."""
        self.count += 1
        port = self.cluster.port("mqtt", self.cluster.names[self.count % 3])
        return connect(port, version, name, self.expected["login"], lasting)

    def mark_end(self) -> None:
        publish(self.publisher, message(self.end, "", 1))

    def sessions(self) -> None:
        clients = {}
        for name, then in self.expected["sessions"].items():
            client = self.connect(then["version"], name, lasting=True)
            self.tally.equal(f"{name}: Session Present", True, client.connack.present)
            if client.connack.present:
                clients[name] = client
        self.waiting(clients)
        self.continued(clients)
        for client in clients.values():
            client.leave()

    def waiting(self, clients: dict[str, Client]) -> None:
        self.mark_end()
        shares = {group: [] for group in self.expected["groups"]}
        for name, client in clients.items():
            then = self.expected["sessions"][name]
            received, released = client.acknowledge_until(self.end)
            numbers, messages = [found.packet_id for found in received], [message_of(found) for found in received]
            self.tally.equal(f"{name}: repeated PUBREL", then["released"], released)
            self.tally.equal(f"{name}: packet identifiers", then["numbers"], numbers[: len(then["numbers"])])
            if "group" in then:
                shares[then["group"]] += messages
            else:
                self.tally.equal(f"{name}: waiting messages", then["messages"], messages)
        for group, then in self.expected["groups"].items():
            self.tally.equal(f"{group}: waiting messages", by_topic(then["messages"]), by_topic(shares[group]))

    def continued(self, clients: dict[str, Client]) -> None:
        """A repeated message with QoS 2 reaches nobody, No Local still holds, and each group gets one new message."""
        for name, client in clients.items():
            then = self.expected["sessions"][name]
            if "unreleased" in then:
                number = then["unreleased"]["number"]
                publish_unreleased(client, then["unreleased"]["message"], number, is_repeated=True)
                client.send(mqtt_packets.ack(mqtt_packets.PUBREL, number))
                self.tally.equal(f"{name}: PUBCOMP", 0, client.expect(mqtt_packets.PUBCOMP, number).reason)
            if "own" in then:
                publish(client, then["own"])
        jobs = [group["next"] for group in self.expected["groups"].values()]
        for job in jobs:
            publish(self.publisher, job)
        self.mark_end()
        messages = [found for client in clients.values() for found in messages_until(client, self.end)]
        self.tally.equal("new messages of all sessions", by_topic(jobs), by_topic(messages))

    def subscriber(self, version: int, topics: str) -> Client:
        client = self.connect(version, "")
        client.subscribe(self.end, 1)
        client.subscribe(topics, 2)
        return client

    def received(self, client: Client) -> list[Json]:
        self.mark_end()
        messages = messages_until(client, self.end)
        client.leave()
        return by_topic(messages)

    def retained(self) -> None:
        for topics, messages in self.expected["retained"].items():
            for version in (V3, V5):
                then = [kept if version == V5 else {**kept, "properties": {}} for kept in by_topic(messages)]
                found = self.received(self.subscriber(version, topics))
                self.tally.equal(f"retained messages of {topics}, protocol level {version}", then, found)

    def wills(self) -> None:
        """A clean start ends the stored session, whose will is published before the CONNACK."""
        for name, will in self.expected["wills"].items():
            client = self.subscriber(V5, will["topic"])
            self.connect(V5, name).leave()
            self.tally.equal(f"{name}: the will", [will], self.received(client))


def main(program: str, scratch: str, port: str) -> None:
    tally = Tally()
    with empty_directory(scratch) as directory:
        for path in records(HERE / "expected", "*.json"):
            cluster = unpack(HERE / f"{path.stem}.tar.gz", "three", program, directory / path.stem, int(port))
            expected = json.loads(path.read_text())
            if then := expected.get("store"):
                tally.equal("the replayed store", then, without_additions(then, store.replayed(cluster)))
            with running(cluster):
                # Some messages expire after a second, and the record may be new.
                time.sleep(2)
                clients = Clients(tally, cluster, expected)
                clients.sessions()
                clients.retained()
                clients.wills()
            say(f"sessions of {path.stem}")
        tally.finish()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit("usage: check.sh Q SCRATCH PORT")
    main(*sys.argv[1:])
