"""Messages in the form of the records, and their translation for the MQTT client of the tests."""

from testkit import mqtt_packets
from testkit.exact_json import Json
from testkit.mqtt_client import Client
from testkit.mqtt_packets import Packet
from testkit.waiting import PATIENCE_S

V3, V5 = 4, 5
DAY_S = 86_400
# Payloads are texts with one letter for each byte, so that JSON can hold them.
BYTES = "latin-1"
# The client has other names for these properties of the records.
CLIENT_NAMES = {"payload_format": "format", "message_expiry": "expiry", "will_delay": "delay", "user": "pairs"}
RECORDED_NAMES = {name: recorded for recorded, name in CLIENT_NAMES.items()}


def message(topic: str, payload: str, qos: int, retain: bool = False, **properties: Json) -> Json:
    return {"topic": topic, "payload": payload, "qos": qos, "retain": retain, "properties": properties}


def arguments(sent: Json) -> Json:
    """The arguments with which the client publishes a message, or sets it as a will."""
    properties = {CLIENT_NAMES.get(name, name): value for name, value in sent["properties"].items()}
    fields = {key: sent[key] for key in ("topic", "qos", "retain")}
    return {**fields, "payload": sent["payload"].encode(BYTES), **properties}


def message_of(packet: Packet) -> Json:
    properties = {RECORDED_NAMES.get(name, name): value for name, value in packet.properties.items()}
    if "subscription_ids" in properties:
        [properties["subscription"]] = properties.pop("subscription_ids")
    if "correlation" in properties:
        properties["correlation"] = properties["correlation"].decode()
    if "user" in properties:
        properties["user"] = [list(pair) for pair in properties["user"]]
    return message(packet.topic, packet.payload.decode(BYTES), packet.qos, packet.retain, **properties)


def connect(port: int, version: int, name: str, login: Json, lasting: bool = False, will: Json = None) -> Client:
    """With `lasting`, it continues the session of this name, or begins one that outlasts the connection by a day."""
    options: Json = {"clean": False, "session_expiry": DAY_S} if lasting else {}
    if will:
        options["will"] = mqtt_packets.will(**arguments(will))
    client = Client(port, patience_s=PATIENCE_S)
    client.log_in(name, version=version, user=login[0], password=login[1], **options)
    return client


def publish(client: Client, sent: Json) -> None:
    client.publish(**arguments(sent))


def publish_unreleased(client: Client, sent: Json, number: int, is_repeated: bool = False) -> None:
    """Sends a message with QoS 2 under this packet identifier, and stops after its PUBREC."""
    client.send(mqtt_packets.publish(**arguments(sent), packet_id=number, dup=is_repeated, version=client.version))
    assert client.expect(mqtt_packets.PUBREC, number).reason < 0x80


def messages_until(client: Client, topic: str) -> list[Json]:
    return [message_of(packet) for packet in client.acknowledge_until(topic)[0]]
