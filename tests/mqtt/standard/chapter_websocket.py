"""Chapter 6: MQTT over WebSocket."""

import itertools
import os

from mqtt_nodes import Case

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client

CONTINUATION, TEXT, BINARY, CLOSE, PING, FINAL = 0, 1, 2, 8, 9, 0x80


class WebSocketClient(Client):
    def upgrade(self, protocols: str) -> list[str]:
        """The lines of the answer's head, in lower case."""
        self.frames = self.socket.makefile("rb")
        host, port = self.socket.getpeername()
        lines = ["GET /mqtt HTTP/1.1", f"Host: {host}:{port}", "Upgrade: websocket", "Connection: Upgrade"]
        lines += ["Sec-WebSocket-Version: 13", f"Sec-WebSocket-Key: {'A' * 22}=="]
        lines += [f"Sec-WebSocket-Protocol: {protocols}"] if protocols else []
        self.socket.sendall("\r\n".join([*lines, "", ""]).encode())
        return list(iter(lambda: self.frames.readline().decode().strip().lower(), ""))

    def frame(self, first: int, payload: bytes) -> None:
        assert len(payload) < 126
        mask = os.urandom(4)
        masked = bytes(a ^ b for a, b in zip(payload, itertools.cycle(mask)))
        self.socket.sendall(bytes([first, 0x80 | len(payload)]) + mask + masked)

    def send(self, *packets: bytes) -> None:
        self.frame(FINAL | BINARY, b"".join(packets))

    def receive(self) -> bytes:
        while head := self.frames.read(2):
            length = head[1] if head[1] < 126 else int.from_bytes(self.frames.read(2 if head[1] == 126 else 8))
            kind, payload = head[0] & 15, self.frames.read(length)
            assert kind != TEXT, payload
            if kind == CLOSE:
                break
            if kind in (BINARY, CONTINUATION) and payload:
                return payload
        return b""


class WebSockets(Case):
    def upgraded(self, protocols: str = "mqtt") -> tuple[WebSocketClient, list[str]]:
        client = WebSocketClient(self.nodes.port("web"))
        self.addCleanup(client.socket.close)
        head = client.upgrade(protocols)
        self.addCleanup(client.frames.close)
        return client, head

    def test_the_subprotocol_is_mqtt(self) -> None:
        for offered in ("mqtt", "chat, mqtt"):
            self.assertIn("sec-websocket-protocol: mqtt", self.upgraded(offered)[1])
        self.assertEqual([line for line in self.upgraded("chat")[1] if line.startswith("sec-websocket-protocol")], [])

    def test_a_text_frame_ends_the_connection(self) -> None:
        client, _ = self.upgraded()
        client.connect()
        client.frame(FINAL | TEXT, p.publish(self.topic, qos=1))
        self.assertEqual([found for found in client.until_closed() if found.kind != p.DISCONNECT], [])

    def test_packets_are_independent_of_frames(self) -> None:
        stream = p.connect() + p.subscribe((self.topic, 0)) + p.publish(self.topic) + p.PING
        for size in (1, 7, len(stream)):
            client, _ = self.upgraded()
            for at in range(0, len(stream), size):
                client.frame(BINARY, stream[at : at + size])
                client.frame(FINAL | PING, b"")
                client.frame(FINAL | CONTINUATION, b"")
            self.assertCountEqual([client.read().kind for _ in range(4)], [p.CONNACK, p.SUBACK, p.PUBLISH, p.PINGRESP])
