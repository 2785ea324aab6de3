"""The MQTT devices of the drill, and a model of what a restored cluster owes them."""

from __future__ import annotations

from base64 import b64encode
from dataclasses import dataclass, field

from kit import Cluster, Json, Tally
from mqtt_wire import V3, V5, Client, message

LOGIN = ("device", "the password of the devices")
# A sleeping device has left its persistent session. A stalled one is connected to it, but acknowledges nothing.
KINDS = ("sleeping", "stalled", "clean")
# The number of combinations of a kind, a protocol version and a QoS.
VARIANTS = 12


@dataclass
class Device:
    name: str
    kind: str
    version: int
    qos: int
    connection: Client | None = field(default=None, repr=False)

    def command(self, text: str) -> Json:
        return message(f"commands/{self.name}/do", f"{text} for {self.name}", self.qos)

    def enrol(self, port: int) -> None:
        status = f"presence/{self.name}"
        will = message(status, "offline", 1, retain=True)
        self.connection = Client(port, self.version, self.name, LOGIN, self.kind != "clean", will)
        self.connection.publish(message(status, "online", 1, retain=True))
        self.connection.subscribe(f"commands/{self.name}/#", self.qos)

    def receive_all(self, sender: Client, client: Client) -> list[str]:
        """Messages keep their order, so a new one marks the end. It also proves that the subscription exists."""
        end = f"commands/{self.name}/end"
        sender.publish(message(end, "end", self.qos))
        return [found["payload"] for _, found in client.until(end)[0]]


class Fleet:
    def __init__(self, cluster: Cluster, tally: Tally, count: int) -> None:
        self.tally = tally
        self.devices = [Device(f"d{at}", KINDS[at % 3], (V3, V5)[at % 2], 1 + at // 6 % 2) for at in range(count)]
        self.sent: list[str] = []
        self.sender = Client(cluster.mqtt("n1"), V5, "sender", LOGIN)
        for at, device in enumerate(self.devices):
            device.enrol(cluster.mqtt(cluster.names[at // 3 % len(cluster.names)]))
            # This message is acknowledged, and must never come again.
            command = device.command("welcome")
            self.sender.publish(command)
            tally.equal(f"{device} works", [command["payload"]], device.receive_all(self.sender, device.connection))
            if device.kind == "sleeping":
                device.connection.close()

    def send(self, text: str) -> list[str]:
        """Returns all commands that are unacknowledged now."""
        for device in self.devices:
            self.sender.publish(device.command(text))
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
        ports = [cluster.mqtt(name) for name in cluster.running]
        sender = Client(ports[0], V5, "sender", LOGIN)
        for at, device in enumerate(devices):
            client = Client(ports[at // 2 % len(ports)], device.version, device.name, LOGIN, lasting=True)
            self.tally.equal(f"the session of {device} exists", device.kind != "clean", client.is_present)
            if client.is_present:
                expected = [device.command(text)["payload"] for text in commands]
                self.tally.equal(f"the messages of {device}", expected, device.receive_all(sender, client))
            client.close()
        sender.close()
