"""Clients of MQTT, of JSON over WebSocket and of HTTP, with one interface."""

import asyncio
import json
import math
import re
from abc import ABC, abstractmethod
from collections import deque
from typing import Any, Self

from crowds.link import Link
from crowds.nodes import AppCluster
from testkit import mqtt_packets as p

QUOTA_EXCEEDED, TAKEN_OVER = 0x97, 0x8E


class Refused(Exception):
    def __init__(self, code: int, text: str) -> None:
        super().__init__(code, text)
        self.code, self.text = code, text


class Client(ABC):
    def __init__(self, cluster: AppCluster, name: str, node: str = "n1", bytes_per_s: float = math.inf) -> None:
        self.cluster, self.name, self.node = cluster, name, node
        self.link = Link(bytes_per_s)
        self.values: deque[bytes] = deque()
        self.retries = self.reconnects = 0

    @abstractmethod
    async def log_in(self) -> Self: ...

    @abstractmethod
    async def subscribe(self, branch: str) -> None: ...

    @abstractmethod
    async def publish(self, path: str, value: bytes) -> None:
        """Sets a topic, and waits for the acknowledgement."""

    @abstractmethod
    async def read(self) -> object:
        """Reads one message, and queues the value that it carries."""

    async def receive(self) -> bytes:
        while not self.values:
            await self.read()
        return self.values.popleft()

    def close(self) -> None:
        self.link.socket.close()


class Mqtt(Client):
    """Sends the packets of the test kit over a `Link`, because thousands of blocking clients would need as many threads."""

    async def log_in(self, client_id: str = "", **options: Any) -> Self:
        await self.link.connect(self.cluster.port("mqtt", self.node))
        await self.ask(
            p.connect(client_id, user=self.name, password=self.cluster.secret(self.name), **options), p.CONNACK
        )
        return self

    async def subscribe(self, branch: str) -> None:
        await self.ask(p.subscribe((f"{branch}/#", 1)), p.SUBACK)

    async def publish(self, path: str, value: bytes) -> None:
        await self.ask(p.publish(path, value, qos=1, retain=True), p.PUBACK)

    async def ask(self, packet: bytes, answer: int) -> None:
        await self.link.send(packet)
        while (await self.read()).kind != answer:
            pass

    async def next_packet(self) -> p.Packet:
        while not (packet := p.take(self.link.unread)):
            await self.link.read_more()
        return packet

    async def read(self) -> p.Packet:
        packet = await self.next_packet()
        if packet.kind == p.PUBLISH:
            self.values.append(packet.payload)
            if packet.qos:
                await self.link.send(p.ack(p.PUBACK, packet.packet_id))
        elif packet.reason >= 0x80:
            self.close()
            raise Refused(packet.reason, packet.properties.get("explanation", ""))
        return packet


class WebClient(Client):
    unfinished = b""

    async def request(self, target: str, *headers: str, body: bytes = b"") -> tuple[int, str]:
        """Returns the status and the head of the response, which may arrive before the body has been sent."""
        port = self.cluster.port("web", self.node)
        await self.link.connect(port)
        common = [f"Host: 127.0.0.1:{port}", f"Authorization: {self.cluster.authorization(self.name)}"]
        request = "\r\n".join([f"{target} HTTP/1.1", *common, *headers, "", ""]).encode()
        sending = asyncio.create_task(self.link.send(request + body))
        try:
            head = (await self.link.through(b"\r\n\r\n")).decode()
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)
        return int(head.split()[1]), head


class WebSocket(WebClient):
    FINAL, TEXT, CLOSE, PING, PONG = 0x80, 1, 8, 9, 10
    commands = 0
    welcome: Any = None

    async def log_in(self, **hello: Any) -> Self:
        status, head = await self.request(
            "GET /v1/ws",
            "Connection: upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
            "Sec-WebSocket-Protocol: quorate.json.1",
        )
        assert status == 101, head
        await self.send({"hello": {"version": 1, "client": "crowds", "reconnect_timeout_ms": 0, **hello}})
        while "welcome" not in (line := await self.read()):
            pass
        self.welcome = line["welcome"]
        self.commands = self.welcome.get("last_request", 0)
        return self

    async def reauthenticate(self, name: str) -> None:
        query = {"reauthenticate": {"token": self.cluster.secret(name)}}
        await self.send({"r": 1, "read": {"deadline_ms": 10_000, "query": query}})
        while "r" not in (line := await self.read()):
            pass
        if (answer := line["reply"]["answer"]) != "configured":
            raise Refused(answer["refused"]["code"], answer["refused"]["text"])

    async def subscribe(self, branch: str) -> None:
        await self.command({"select": {"selector": f"?{branch}//", "select": True}})

    async def publish(self, path: str, value: bytes) -> None:
        fields = {"path": path, "specification": {"type": "string"}, "value": {"string": value.decode()}}
        await self.command({"set_topic": fields})

    async def command(self, command: Any) -> None:
        self.commands += 1
        await self.send({"n": self.commands, "command": command})
        while not {"n", "ok"} & (line := await self.read()).keys():
            # The protocol requires a client to repeat a throttled command.
            if "throttled" in line:
                self.retries += 1
                await asyncio.sleep(line["throttled"]["retry_ms"] / 1000)
                await self.send({"n": self.commands, "command": command})

    async def send(self, line: Any) -> None:
        await self.send_frame(self.TEXT, json.dumps(line).encode())

    async def send_frame(self, kind: int, data: bytes) -> None:
        if len(data) < 126:
            length = bytes([128 | len(data)])
        else:
            length = b"\xfe" + len(data).to_bytes(2) if len(data) < 65536 else b"\xff" + len(data).to_bytes(8)
        # A mask of zeros leaves the data as it is.
        await self.link.send(bytes([self.FINAL | kind]) + length + bytes(4) + data)

    async def read_message(self) -> bytes:
        parts = []
        while True:
            first, length = await self.link.take(2)
            if length >= 126:
                length = int.from_bytes(await self.link.take(2 if length == 126 else 8))
            data = await self.link.take(length)
            if first & 15 == self.CLOSE:
                raise Refused(int.from_bytes(data[:2]), data[2:].decode())
            if first & 15 == self.PING:
                await self.send_frame(self.PONG, data)
                continue
            parts.append(data)
            if first & self.FINAL:
                return b"".join(parts)

    async def read_line(self) -> Any:
        text, _, self.unfinished = (self.unfinished or await self.read_message()).partition(b"\n")
        return json.loads(text)

    async def read(self) -> Any:
        line = await self.read_line()
        if refusal := line.get("refused") or line.get("close"):
            raise Refused(refusal["code"], refusal["text"])
        if "v" in line:
            self.values.append(line["v"].encode())
            if "p" in line:
                await self.send({"seen": line["p"]})
        return line


class Http(WebClient):
    """Makes either one upload or one subscription with server-sent events."""

    async def log_in(self) -> Self:
        return self

    async def subscribe(self, branch: str) -> None:
        status, head = await self.request(f"GET /v1/events?select=?{branch}//")
        assert status == 200, head

    async def publish(self, path: str, value: bytes) -> None:
        headers = ["Content-Type: text/plain", f"Content-Length: {len(value)}"]
        while True:
            status, head = await self.request(f"PUT /v1/topics/{path}", *headers, body=value)
            if status != 503:
                break
            self.retries += 1
            self.close()
            self.link = Link(self.link.bytes_per_s)
            await asyncio.sleep(int(re.search(r"(?i)retry-after: (\d+)", head)[1]))
        assert status in (200, 201), f"status {status}: {self.link.unread.decode()}"

    async def read(self) -> None:
        chunks = [self.unfinished]
        while b"\n\n" not in b"".join(chunks[-2:]):
            length = int(await self.link.through(b"\r\n"), 16)
            assert length, "the event stream has ended"
            chunks.append((await self.link.take(length + 2))[:-2])
        event, _, self.unfinished = b"".join(chunks).partition(b"\n\n")
        fields = dict(line.partition(b": ")[::2] for line in event.split(b"\n"))
        if fields.get(b"event") in (b"parked", b"refused"):
            raise Refused(**json.loads(fields[b"data"]))
        if fields.get(b"event") == b"value":
            self.values.append(json.loads(fields[b"data"])["value"].encode())
