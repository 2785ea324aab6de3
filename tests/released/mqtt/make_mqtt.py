"""See make.sh. The sessions of `a` are read from a snapshot later, and the sessions of `b` from the log. The messages of
`purged` are no longer in the log, but only in the queues. What a client has to get follows from what was published, not
from what the program delivers."""

import json
import os
import sys
from pathlib import Path

import store
import wire
from kit import pack
from recorded import RecordedCluster
from recorded_messages import V3, V5, connect, message, publish, publish_unreleased

from testkit import mqtt_packets
from testkit.cluster import Cluster
from testkit.exact_json import Json
from testkit.mqtt_client import Client
from testkit.reporting import say
from testkit.waiting import wait

HERE = os.path.dirname(os.path.abspath(__file__))
SMALL = '[log]\nsegment_bytes = "4MiB"\nsnapshot_bytes = "4MiB"\nretain_bytes = "16MiB"\n'
LOGIN = ("device", "a password")
# Every session subscribes to it, so that a message to it marks the end of the waiting ones.
END = "end"
RETAIN_AS_PUBLISHED, NO_LOCAL = 8, 4
PROPERTIES: Json = {
    "payload_format": 1,
    "content_type": "text/plain",
    "response_topic": "answers/7",
    "correlation": "7",
    "user": [["unit", "words"], ["site", "Zürich"], ["unit", "again"]],
}


def delivered(sent: Json, version: int, options: int, **more: Json) -> Json:
    """A message as a subscription with these options gets it."""
    return {
        **sent,
        "qos": min(sent["qos"], options & 3),
        "retain": sent["retain"] and bool(options & RETAIN_AS_PUBLISHED),
        "properties": {**sent["properties"], **more} if version == V5 else {},
    }


class Record:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.expected: Json = {"login": LOGIN, "end": END, "sessions": {}, "groups": {}, "retained": {}, "wills": {}}
        self.publishers = {version: connect(cluster.port("mqtt", "n1"), version, "", LOGIN) for version in (V3, V5)}

    def session(self, name: str, version: int, topics: str, options: int, **properties: Json) -> tuple[Client, Json]:
        """A new session, and its entry in the record."""
        sessions = self.expected["sessions"]
        client = connect(
            self.cluster.port("mqtt", self.cluster.names[len(sessions) % 3]), version, name, LOGIN, lasting=True
        )
        client.subscribe(END, 1)
        client.subscribe(topics, options, **properties)
        sessions[name] = {"version": version, "messages": [], "numbers": [], "released": []}
        return client, sessions[name]

    def absent(self, root: str) -> None:
        """Clients that have acknowledged one message and then left."""
        topics, sessions = f"{root}/absent", []
        for version, options in [(V3, 1), (V3, 2), (V5, 1), (V5, 2 | RETAIN_AS_PUBLISHED)]:
            name = f"{root}-absent-v{version}-qos{options & 3}"
            sessions.append((*self.session(name, version, f"{topics}/#", options, subscription_ids=[300]), options))
        publish(self.publishers[V5], message(f"{topics}/seen", "acknowledged", 1))
        for client, _, _ in sessions:
            client.acknowledge_until(f"{topics}/seen")
            client.leave()
        published = [
            (V3, message(f"{topics}/door", "not kept", 0)),
            (V3, message(f"{topics}/door", "open", 1)),
            (V3, message(f"{topics}/door", "open", 1)),
            (V3, message(f"{topics}/bytes", "\x00\xff\x80", 2)),
            (V5, message(f"{topics}/text", "with properties", 2, **PROPERTIES)),
            (V5, message(f"{topics}/json", '{"b": 1.0}', 1, content_type="application/json")),
            (V5, message(f"{topics}//%/ä", "", 1)),
            (V5, message(f"{topics}/state", "retained", 2, retain=True)),
        ]
        for version, sent in published:
            publish(self.publishers[version], sent)
        publish(self.publishers[V5], message(f"{topics}/door", "expired", 1, message_expiry=1))
        publish(self.publishers[V5], message(f"{root}/elsewhere", "not subscribed", 1))
        self.cluster.run("topics", "set", f"{topics}/number", "21", "--add", "int64")
        # A value of another protocol counts as a retained message with QoS 2.
        waiting = [sent for _, sent in published if sent["qos"]] + [message(f"{topics}/number", "21", 2, retain=True)]
        steps: Json = [
            {"set": f"{topics}/number", "value": 22},
            {"set": f"{topics}/order", "value": 1, "type": "int64"},
        ]
        self.cluster.run("topics", "transact", "-", stdin=json.dumps({"steps": steps}))
        waiting += [message(step["set"], str(step["value"]), 2, retain=True) for step in steps]
        for _, entry, options in sessions:
            entry["messages"] = [delivered(sent, entry["version"], options, subscription=300) for sent in waiting]

    def unfinished(self, root: str, version: int) -> None:
        """A client that is lost in the middle of each kind of exchange."""
        topics = f"{root}/unfinished/v{version}"
        client, entry = self.session(f"{root}-unfinished-v{version}", version, f"{topics}/in", 2)
        listener, heard = self.session(f"{root}-listener-v{version}", version, f"{topics}/out", 2)
        listener.leave()
        own = message(f"{topics}/out", "not released", 2)
        entry["unreleased"] = {"number": 3, "message": own}
        publish_unreleased(client, own, entry["unreleased"]["number"])
        heard["messages"] = [own]
        publish(self.publishers[version], message(f"{topics}/in", "not completed", 2))
        number = client.message().packet_id
        client.send(mqtt_packets.ack(mqtt_packets.PUBREC, number))
        client.expect(mqtt_packets.PUBREL, number)
        entry["released"] = [number]
        for qos in (1, 2):
            sent = message(f"{topics}/in", "not acknowledged", qos)
            publish(self.publishers[version], sent)
            entry["messages"].append(sent)
            entry["numbers"].append(client.message().packet_id)
        client.drop()

    def no_local(self, root: str) -> None:
        client, entry = self.session(f"{root}-no-local", V5, f"{root}/chat", 2 | NO_LOCAL)
        entry["own"] = message(f"{root}/chat", "its own", 2)
        client.leave()
        entry["messages"] = [message(f"{root}/chat", "of another client", 2)]
        publish(self.publishers[V5], entry["messages"][0])

    def shared(self, group: str, prefix: str, topics: str) -> None:
        """A group of which no member is connected."""
        for version, qos in [(V3, 1), (V5, 2)]:
            client, entry = self.session(f"{group}-v{version}", version, f"{prefix}/{topics}/+", qos)
            entry["group"] = group
            client.leave()
        jobs = [message(f"{topics}/{number}", f"job {number}", 1) for number in range(8)]
        for job in jobs:
            publish(self.publishers[V5], job)
        self.expected["groups"][group] = {"messages": jobs, "next": message(f"{topics}/next", "a new job", 1)}

    def retained(self, root: str) -> None:
        topics = f"{root}/retained"
        kept = [
            (V3, message(f"{topics}/bytes", "\x00\xff", 1, retain=True)),
            (V5, message(f"{topics}/qos0", "at most once", 0, retain=True)),
            (V5, message(f"{topics}/text", "with properties", 2, retain=True, **PROPERTIES)),
            (V5, message(f"{topics}//%/ä", "[1]", 1, retain=True, content_type="application/json")),
        ]
        publish(self.publishers[V3], message(f"{topics}/bytes", "replaced", 1, retain=True))
        for version, sent in kept:
            publish(self.publishers[version], sent)
        for payload in ("removed", ""):
            publish(self.publishers[V5], message(f"{topics}/removed", payload, 1, retain=True))
        publish(self.publishers[V5], message(f"{topics}/expired", "expired", 1, retain=True, message_expiry=1))
        publish(self.publishers[V5], message(f"{topics}/text", "not retained", 1))
        self.expected["retained"][f"{topics}/#"] = [sent for _, sent in kept]

    def will(self, root: str) -> None:
        """A will that waits for its delay, or for the end of its session."""
        will = message(f"{root}/status", "offline", 1, **PROPERTIES)
        delayed = {**will, "properties": {**PROPERTIES, "will_delay": 86_400}}
        connect(self.cluster.port("mqtt", "n2"), V5, f"{root}-will", LOGIN, lasting=True, will=delayed).drop()
        self.expected["wills"][f"{root}-will"] = will

    def fill(self, root: str) -> None:
        self.absent(root)
        for version in (V3, V5):
            self.unfinished(root, version)
        self.no_local(root)
        self.shared(f"{root}-workers", f"$share/{root}-workers", f"{root}/jobs")
        self.shared(f"{root}-queue", "$queue", f"{root}/tasks")
        self.retained(root)
        self.will(root)


def snapshots(cluster: Cluster) -> None:
    """Writes long values that can be compressed, and lets every node take a snapshot."""
    session = wire.Session(cluster.port("web"), wire.password("admin", cluster.password()))
    filler = {"path": "filler", "specification": {"type": "string", "properties": {}}}
    for at in range(10):
        session.command({"set_topic": {**filler, "value": {"string": f"{at}" + "x" * 500_000}}})
    session.command({"remove_topics": {"selector": "filler"}})
    session.goodbye()
    store.await_upload(cluster)
    cluster.run("cluster", "snapshot")


def purge(cluster: Cluster) -> None:
    """Writes until no node has any of the present log files."""
    files = [file for name in cluster.names for file in Path(cluster.directory, name, "log").glob("*.seg")]
    assert len(files) >= len(cluster.names), files

    def is_purged() -> bool:
        snapshots(cluster)
        return not any(file.exists() for file in files)

    wait("the log is purged", is_purged)


def main(program: str, scratch: str, port: str, version: str) -> None:
    scratch = os.path.abspath(scratch)
    cluster = RecordedCluster(os.path.abspath(program), os.path.join(scratch, "three"), int(port), 3)
    cluster.generate(SMALL + store.SETTINGS)
    try:
        cluster.start()
        cluster.ready()
        store.await_upload(cluster)
        cluster.run("security", "apply", "-", stdin=f'add principal "{LOGIN[0]}" "{LOGIN[1]}" ["TOPIC_CONTROL"]')
        record = Record(cluster)
        record.fill("purged")
        purge(cluster)
        record.fill("a")
        snapshots(cluster)
        record.fill("b")
        for publisher in record.publishers.values():
            publisher.leave()
        count = len(record.expected["sessions"]) + len(record.expected["wills"])
        wait("all clients have left", lambda: len(cluster.json("sessions", "list", "--disconnected")) == count)
        cluster.hashes()
        store.await_upload(cluster)
        assert set(cluster.stop().values()) == {0}
    finally:
        cluster.kill()
    store.freeze(cluster)
    record.expected["store"] = store.replayed(cluster)
    with open(os.path.join(HERE, "expected", f"{version}.json"), "w") as file:
        json.dump(record.expected, file, indent=1, sort_keys=True)
    pack(os.path.join(HERE, f"{version}.tar.gz"), scratch, ["three"])
    say(f"{count} sessions of MQTT")


if __name__ == "__main__":
    if len(sys.argv) != 5:
        raise SystemExit("usage: make.sh Q SCRATCH PORT VERSION")
    main(*sys.argv[1:])
