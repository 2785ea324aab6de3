"""The nodes under test, and the base of all tests."""

import queue
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from testkit.cluster import Cluster
from testkit.mqtt_client import Client, unique

# Anonymous clients may do everything with topics, except in this branch.
CLOSED = "closed"
RULES = f"""
allow anonymous connections ["TOPIC_CONTROL"]
isolate path "{CLOSED}"
"""
# Where the ports of further clusters begin, counted from those of the common node.
SPARE_PORTS: queue.SimpleQueue[int] = queue.SimpleQueue()
SPARE_PORTS.put(10)
SPARE_PORTS.put(40)


@contextmanager
def started(program: str, port: int, count: int, **settings: str) -> Iterator[Cluster]:
    """Runs a cluster with further settings, named as in variables."""
    with Cluster.temporary(program, port, count) as nodes:
        nodes.create()
        nodes.configure(**settings)
        nodes.start()
        nodes.ready()
        nodes.apply(RULES)
        yield nodes


class Case(unittest.TestCase):
    """Tests run at the same time on one node, each with its own topics and client identifiers."""

    nodes: Cluster

    def setUp(self) -> None:
        self.topic, self.name = unique(), unique()

    def use_own_nodes(self, count: int) -> None:
        """For a test that ends nodes, changes rules or measures."""
        offset = SPARE_PORTS.get()
        self.addCleanup(SPARE_PORTS.put, offset)
        self.nodes = self.enterContext(started(Case.nodes.program, Case.nodes.first_port + offset, count))

    def open(self, node: str = "n1", source: str = "") -> Client:
        client = Client(self.nodes.port("mqtt", node), source)
        self.addCleanup(client.socket.close)
        return client

    def client(self, client_id: str = "", node: str = "n1", present: bool = False, **options: Any) -> Client:
        client = self.open(node)
        answer = client.connect(client_id, **options)
        self.assertEqual((answer.reason, answer.present), (0, present), answer)
        return client

    def admin(self) -> Client:
        return self.client(user="admin", password=self.nodes.password())

    def subscriber(self, name: str = "", options: int = 2, **connect: Any) -> Client:
        client = self.client(**connect)
        client.subscribe(name or self.topic, options)
        return client

    def lasting(self, present: bool = False, **options: Any) -> Client:
        """A connection to the session of this test, which outlasts it."""
        options = {"clean": False, "session_expiry": 300} | options
        return self.client(self.name, present=present, **options)

    def assert_dismissed(self, reasons: int | tuple[int, ...], *packets: bytes) -> None:
        """Each packet ends a new connection, with one of the reasons."""
        for packet in packets:
            with self.subTest(packet=packet[:60].hex(" ")):
                client = self.client()
                client.send(packet)
                self.assertIn(client.dismissal(), (reasons,) if isinstance(reasons, int) else reasons)

    def assert_refused(self, reason: int | None, *packets: bytes) -> None:
        """Each packet, as the first, ends its connection: with this reason in CONNACK, or without an answer."""
        for packet in packets:
            with self.subTest(packet=packet[:60].hex(" ")):
                client = self.open()
                client.send(packet)
                self.assertEqual([found.reason for found in client.until_closed()], [reason] if reason else [])
