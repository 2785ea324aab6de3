"""aiomqtt, with the arguments and commands that interop.py describes."""

import asyncio
import os
import sys
from typing import Any

from aiomqtt import Client, MqttError, ProtocolVersion, Will
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties


async def listen(client: Client, filters: list[str]) -> None:
    try:
        async with client:
            print("connected ?")
            for topic_filter in filters:
                granted: Any = await client.subscribe(topic_filter, 2)
                print(f"subscribed {granted[0].value}")
            async for message in client.messages:
                print(f"message {message.topic} {message.qos} {message.retain:d} {message.payload.decode()}")
    except MqttError as why:
        print(f"lost {why}")


async def main(version: str, identifier: str, session_s: str, will: str) -> None:
    options: dict[str, Any] = {"clean_session": session_s == "0"}
    if version == "5":
        options = {"clean_start": session_s == "0", "properties": Properties(PacketTypes.CONNECT)}
        options["properties"].SessionExpiryInterval = int(session_s)

    print("started")
    async with asyncio.TaskGroup() as tasks:
        while line := await asyncio.to_thread(sys.stdin.readline):
            match line.split():
                case ["connect", port, *filters]:
                    # A client has one address for good.
                    client = Client(
                        "127.0.0.1",
                        int(port),
                        username="admin",
                        password=os.environ["QUORATE_PASSWORD"],
                        identifier=identifier,
                        protocol=ProtocolVersion(int(version)),
                        will=Will(will, "gone", 1),
                        timeout=60,
                        **options,
                    )
                    listener = tasks.create_task(listen(client, filters))
                case ["publish", topic, qos, retain, *payloads]:
                    for payload in payloads:
                        await client.publish(topic, payload, int(qos), retain == "1")
                        print("published")
        listener.cancel()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
