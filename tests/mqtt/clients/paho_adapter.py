"""paho-mqtt, with the arguments and commands that interop.py describes."""

import os
import sys
from typing import Any

from paho.mqtt.client import Client, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties


def on_connect(client: Client, filters: list[str], flags: Any, reason: Any, _: object) -> None:
    print(f"refused {reason}" if reason.is_failure else f"connected {flags.session_present:d}")
    for topic_filter in filters:
        client.subscribe(topic_filter, 2)


def on_message(_client: Client, _filters: object, message: MQTTMessage) -> None:
    print(f"message {message.topic} {message.qos} {message.retain:d} {message.payload.decode()}")


def main(version: str, identifier: str, session_s: str, will: str) -> None:
    clean = session_s == "0"
    client = Client(
        CallbackAPIVersion.VERSION2,
        identifier,
        clean_session=None if version == "5" else clean,
        protocol=MQTTProtocolVersion(int(version)),
        reconnect_on_failure=False,
    )
    client.username_pw_set("admin", os.environ["QUORATE_PASSWORD"])
    client.will_set(will, "gone", 1)
    client.on_connect = on_connect
    client.on_message = on_message
    client.on_subscribe = lambda _client, _filters, _id, reasons, _: print(f"subscribed {reasons[0].value}")
    client.on_publish = lambda _client, _filters, _id, reason, _: print(
        f"refused {reason}" if reason.is_failure else "published"
    )
    client.on_disconnect = lambda _client, _filters, _flags, reason, _: print(f"lost {reason}")
    options: dict[str, Any] = {}
    if version == "5":
        options = {"clean_start": clean, "properties": Properties(PacketTypes.CONNECT)}
        options["properties"].SessionExpiryInterval = int(session_s)

    print("started")
    for line in sys.stdin:
        match line.split():
            case ["connect", port, *filters]:
                client.loop_stop()
                client.user_data_set(filters)
                client.connect("127.0.0.1", int(port), **options)
                client.loop_start()
            case ["publish", topic, qos, retain, *payloads]:
                for payload in payloads:
                    client.publish(topic, payload, int(qos), retain == "1")


if __name__ == "__main__":
    main(*sys.argv[1:])
