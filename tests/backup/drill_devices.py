"""The MQTT devices of the drill, and a model of what a restored cluster owes them."""

from __future__ import annotations

from base64 import b64encode
from dataclasses import dataclass, field
from typing import Any

from testkit import mqtt_packets as p
from testkit.cluster import Cluster
from testkit.mqtt_client import Client
from testkit.ports import HOST
from testkit.reporting import Tally
from testkit.waiting import PATIENCE_S

LOGIN = ("device", "the password of the devices")
# A sleeping device has left its persistent session. A stalled one is connected to it, but acknowledges nothing.
KINDS = ("sleeping", "stalled", "clean")
# The number of combinations of a kind, a protocol version and a QoS.
VARIANTS = 12


def connect(port: int, name: str, is_lasting: bool = False, **options: Any) -> Client:
    """A lasting session outlasts its connection by a day."""
    client = Client(port, HOST, PATIENCE_S)
    session = {"clean": False, "session_expiry": 86_400} if is_lasting else {}
    client.log_in(name, user=LOGIN[0], password=LOGIN[1], **session, **options)
    return client


def disconnect(client: Client) -> None:
    client.leave()
    client.close()


@dataclass
class Device:
    name: str
    kind: str
    version: int
    qos: int
    connection: Client | None = field(default=None, repr=False)

    def command(self, text: str) -> str:
        return f"{text} for {self.name}"

    def send(self, sender: Client, text: str) -> None:
        sender.publish(f"commands/{self.name}/do", self.command(text), self.qos)

    def enrol(self, port: int) -> None:
        status = f"presence/{self.name}"
        will = p.will(status, "offline", 1, retain=True, version=self.version)
        self.connection = connect(port, self.name, self.kind != "clean", version=self.version, will=will)
        self.connection.publish(status, "online", retain=True)
        self.connection.subscribe(f"commands/{self.name}/#", self.qos)

    def receive_all(self, sender: Client, client: Client) -> list[str]:
        """Messages keep their order, so a new one marks the end. It also proves that the subscription exists."""
        end = f"commands/{self.name}/end"
        sender.publish(end, "end", self.qos)
        return [found.payload.decode() for found in client.acknowledge_until(end)[0]]


class Fleet:
    def __init__(self, cluster: Cluster, tally: Tally, count: int) -> None:
        self.tally = tally
        self.devices = [Device(f"d{at}", KINDS[at % 3], (4, 5)[at % 2], 1 + at // 6 % 2) for at in range(count)]
        self.sent: list[str] = []
        self.sender = connect(cluster.port("mqtt"), "sender")
        for at, device in enumerate(self.devices):
            device.enrol(cluster.port("mqtt", cluster.names[at // 3 % len(cluster.names)]))
            # This message is acknowledged, and must never come again.
            device.send(self.sender, "welcome")
            tally.equal(
                f"{device} works", [device.command("welcome")], device.receive_all(self.sender, device.connection)
            )
            if device.kind == "sleeping":
                disconnect(device.connection)

    def send(self, text: str) -> list[str]:
        """Returns all commands that are unacknowledged now."""
        for device in self.devices:
            device.send(self.sender, text)
        self.sent.append(text)
        return list(self.sent)

    def presence(self) -> dict[str, str]:
        """A device that has disconnected normally has no will."""
        online, offline = (b64encode(status).decode() for status in (b"online", b"offline"))
        return {f"presence/{it.name}": online if it.kind == "sleeping" else offline for it in self.devices}

    def third(self, number: int) -> list[Device]:
        return [device for at, device in enumerate(self.devices) if at // VARIANTS % 3 == number]

    def check(self, cluster: Cluster, devices: list[Device], commands: list[str]) -> None:
        assert len(devices) >= VARIANTS and commands
        ports = [cluster.port("mqtt", name) for name in cluster.running]
        sender = connect(ports[0], "sender")
        for at, device in enumerate(devices):
            client = connect(ports[at // 2 % len(ports)], device.name, is_lasting=True, version=device.version)
            self.tally.equal(f"the session of {device} exists", device.kind != "clean", client.connack.present)
            if client.connack.present:
                expected = [device.command(text) for text in commands]
                self.tally.equal(f"the messages of {device}", expected, device.receive_all(sender, client))
            disconnect(client)
        disconnect(sender)
