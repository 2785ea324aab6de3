"""Faults that users have reported of other servers. Each test names the reports."""

import itertools
import socket
import time
from collections.abc import Callable
from typing import Any

from mqtt_nodes import CLOSED, Case

from testkit import mqtt_packets as p
from testkit.mqtt_client import PATIENCE_S, Client


class PublicFaults(Case):
    def after_death(self, client_id: str, node: str, **options: Any) -> Client:
        """A connection, once the survivors have a leader."""
        deadline = time.monotonic() + PATIENCE_S
        while (answer := (client := self.open(node)).connect(client_id, **options)).reason in (0x88, 0x89):
            self.assertLess(time.monotonic(), deadline, answer)
            time.sleep(0.1)
        self.assertEqual(answer.reason, 0, answer)
        return client

    def assert_costs_the_same(self, work: Callable[[], None], burden: Callable[[], None]) -> None:
        """In the node's processor time, which depends little on the load of the machine."""

        def cost_s() -> float:
            begin = self.nodes.cpu_seconds()
            work()
            return self.nodes.cpu_seconds() - begin

        before_s = cost_s()
        burden()
        self.assertLess(min(cost_s(), cost_s()), 3 * before_s + 0.1)

    def test_a_session_belongs_to_its_principal_and_keeps_to_its_rights(self) -> None:
        """eclipse-mosquitto/mosquitto#3553, emqx/emqx-docs#3725"""
        self.use_own_nodes(1)
        self.nodes.apply(
            'add principal "owner" "first password" ["CLIENT"]\nadd principal "thief" "second password" ["CLIENT"]'
        )
        client, sender = self.lasting(user="owner", password="first password"), self.admin()
        client.subscribe(f"{self.topic}/+", 1)
        client.leave()
        sender.publish(f"{self.topic}/open", "waiting")
        for clean in (False, True):
            thief = self.client(self.name, clean=clean, user="thief", password="second password")
            self.assertEqual((thief.unsubscribe(f"{self.topic}/+"), thief.skipped), ([0x11], []))
            thief.leave()
        self.assertEqual(self.lasting().drain(), [])
        self.nodes.apply(
            f'isolate path "{self.topic}/secret"\n'
            f'set "ADMINISTRATOR" path "{self.topic}/secret" permissions [UPDATE_TOPIC MODIFY_TOPIC]'
        )
        sender.publish(f"{self.topic}/secret", "secret")
        sender.publish(f"{self.topic}/open", "last")
        client = self.lasting(present=True, user="owner", password="first password")
        self.assertEqual(client.message().payload, b"waiting")
        self.assertEqual(client.message().payload, b"last")

    def test_a_takeover_publishes_the_will_unless_it_waits_for_the_session(self) -> None:
        """emqx/emqx#18565, eclipse-mosquitto/mosquitto#1946"""
        watcher, rows = self.subscriber(), list(itertools.product((0, 300), (0, 100), (False, True)))
        for number, (expiry_s, delay_s, _) in enumerate(rows):
            self.client(f"{self.name}{number}", session_expiry=expiry_s, will=p.will(self.topic, delay=delay_s))
        for number, (expiry_s, delay_s, clean) in enumerate(rows):
            with self.subTest(expiry_s=expiry_s, delay_s=delay_s, clean=clean):
                continues = expiry_s > 0 and not clean
                self.client(f"{self.name}{number}", present=continues, clean=clean, session_expiry=expiry_s)
                self.assertEqual(watcher.payloads(), [] if continues and delay_s else ["gone"])

    def test_the_delay_of_a_former_connection_publishes_no_will(self) -> None:
        """LabOverWire/mqtt-lib#154"""
        watcher = self.subscriber()
        self.lasting(will=p.will(self.topic, "former", delay=3)).drop()
        self.lasting(present=True, will=p.will(self.topic, "latter", delay=4)).drop()
        begin = time.monotonic()
        self.assertEqual(watcher.message().payload, b"latter")
        self.assertGreater(time.monotonic() - begin, 3.5)

    def test_retained_messages_outlive_their_node_and_match_wildcards(self) -> None:
        """rabbitmq/rabbitmq-server#8096, #8824"""
        self.use_own_nodes(3)
        sender = self.client()
        for level in "abc":
            sender.publish(f"{self.topic}/{level}/state", level, retain=True)
        self.nodes.kill("n1")
        for node, levels in (("n2", "#"), ("n3", "+/state")):
            client = self.after_death("", node)
            client.subscribe(f"{self.topic}/{levels}")
            self.assertCountEqual(client.payloads(), "abc")

    def test_absent_sessions_do_not_slow_messages(self) -> None:
        """nats-io/nats-server#3116"""
        self.use_own_nodes(1)
        client = self.subscriber(f"{self.topic}/x", 0)

        def work() -> None:
            for _ in range(40):
                client.send(*(p.publish(f"{self.topic}/x", qos=1, packet_id=it + 1) for it in range(50)))
                self.assertEqual(len(client.drain()), 100)

        def burden() -> None:
            for _ in range(10):
                absent = [self.open() for _ in range(30)]
                for other in absent:
                    other.send(p.connect(session_expiry=300), p.subscribe((f"{self.topic}/+", 1)), p.disconnect())
                for other in absent:
                    self.assertEqual([found.reason for found in other.until_closed()], [0, 1])

        self.assert_costs_the_same(work, burden)

    def test_no_name_or_payload_cuts_a_client_off(self) -> None:
        """nats-io/nats-server#8611, #4836"""
        self.nodes.run("topics", "add", f"{self.topic}/number", "double")
        for version in (4, 5):
            client = self.subscriber(f"{self.topic}/#", version=version)
            names = [f"{self.topic}/{level}" for level in ("living room", " ", "a\tb", "*", ">")]
            for name in names:
                client.publish(name)
            for refused in (f"{self.topic}/number", f"{self.topic}/{'x' * 2000}", "$SYS/x", CLOSED):
                client.publish(refused, "no number", qos=0)
            self.assertEqual([found.topic for found in client.drain()], names)

    def test_a_name_with_dots_is_the_same_for_all_clients(self) -> None:
        """nats-io/nats-server#1879, #3482"""
        name, client = f"spBv1.0/{self.topic}/NBIRTH/edge.1", self.subscriber(f"spBv1.0/{self.topic}/#")
        client.publish(f"spBv1/0/{self.topic}/NBIRTH/edge/1")
        client.publish(f"spBv1x0/{self.topic}/NBIRTH/edge.1")
        client.publish(name, "born", retain=True, format=1)
        self.assertEqual([found.topic for found in client.drain()], [name])
        self.assertIn("born", self.nodes.run("topics", "get", name))

    def test_shared_messages_go_to_members_that_are_there(self) -> None:
        """eclipse-mosquitto/mosquitto#2662, emqx/emqx#11865, vernemq/vernemq#751"""
        self.use_own_nodes(3)
        share = f"$share/g/{self.topic}"
        self.subscriber(share, 1, node="n2", session_expiry=300).leave()
        self.subscriber(share, 1, node="n1", session_expiry=300, will=p.will(self.name))
        member, watcher = self.subscriber(share, 1, node="n3"), self.subscriber(self.name, node="n2")
        self.nodes.kill("n1")
        # The will says that the cluster has noticed.
        watcher.socket.settimeout(60)
        watcher.message()
        for number in range(20):
            watcher.publish(self.topic, str(number))
        self.assertEqual(member.payloads(), list(map(str, range(20))))

    def test_a_wildcard_costs_only_the_retained_messages_of_its_branch(self) -> None:
        """emqx/emqx#2620"""
        self.use_own_nodes(1)
        client = self.client()
        client.publish(f"{self.topic}/7/state", retain=True)

        def work() -> None:
            for _ in range(50):
                client.subscribe(f"{self.topic}/7/+")
                client.message()
                client.unsubscribe(f"{self.topic}/7/+")

        def burden() -> None:
            for first in range(1_000, 21_000, 1_000):
                client.send(*(p.publish(f"{self.topic}/{first + it}/state", retain=True) for it in range(1_000)))
                client.drain()
            self.assertEqual(self.subscriber(f"{self.topic}/20999/+").payloads(), ["x"])

        self.assert_costs_the_same(work, burden)

    def test_acknowledged_messages_outlive_the_node_of_both_clients(self) -> None:
        """vernemq/vernemq#1577, #1700, emqx/emqx#3674, #2032"""
        self.use_own_nodes(3)
        client, sender = self.lasting(receive_max=10), self.client()
        client.subscribe(self.topic, 1)
        for number in range(50):
            sender.publish(self.topic, str(number))
        in_flight = [client.message().packet_id for _ in range(10)]
        self.nodes.kill("n1")
        self.after_death("", "n2").publish(self.topic, "50")
        client = self.after_death(self.name, "n3", clean=False, session_expiry=300)
        found = client.drain()
        self.assertEqual([int(it.payload) for it in found], list(range(51)))
        self.assertEqual([(it.packet_id, it.dup) for it in found[:10]], [(it, True) for it in in_flight])

    def test_retained_payloads_are_intact_on_every_node(self) -> None:
        """nats-io/nats-server#7622"""
        self.use_own_nodes(3)
        sent, sender = {f"{self.topic}/{it}": bytes([it]) * (1 + it * 97) for it in range(200)}, self.client()
        for name, payload in sent.items():
            sender.send(p.publish(name, payload, retain=True), p.publish(self.name, b"\xff" * len(payload)))
        sender.drain()
        for node in self.nodes.names:
            found = self.subscriber(f"{self.topic}/+", node=node).drain()
            self.assertTrue({it.topic: it.payload for it in found} == sent, node)

    def test_a_subscription_works_after_quick_returns_with_a_waiting_will(self) -> None:
        """eclipse-mosquitto/mosquitto#1752"""
        watcher = self.subscriber(self.name)
        for number in range(4):
            client = self.lasting(present=number > 0, will=p.will(self.name, delay=5))
            if number % 2 == 0:
                client.subscribe(self.topic, 1)
            watcher.publish(self.topic, str(number))
            client.acknowledge(found := client.message())
            self.assertEqual(found.payload, b"%d" % number)
            client.drop()
        self.assertEqual(watcher.drain(), [])

    def test_small_faults_from_a_changelog(self) -> None:
        """LabOverWire/mqtt-lib, 2026"""
        with self.subTest("no PUBREL follows a refusal"):
            client = self.subscriber()
            client.publish(self.topic, qos=2)
            client.send(p.ack(p.PUBREC, client.message().packet_id, 0x80))
            self.assertEqual(client.drain(), [])
        with self.subTest("each direction has its own identifiers"):
            client, watcher = self.subscriber(), self.subscriber(self.name)
            client.publish(self.topic, qos=2)
            message = client.message()
            client.send(p.publish(self.name, qos=2, packet_id=message.packet_id))
            client.expect(p.PUBREC, message.packet_id)
            client.acknowledge(message)
            client.send(p.ack(p.PUBREL, message.packet_id))
            self.assertEqual((client.expect(p.PUBCOMP).reason, watcher.payloads()), (0, ["x"]))
        with self.subTest("a retained message has the QoS and identifier of its subscription"):
            client = self.client()
            client.publish(self.topic, qos=2, retain=True)
            client.subscribe(self.topic, 1, subscription_ids=[9])
            self.assertEqual([(it.qos, it.properties) for it in client.drain()], [(1, {"subscription_ids": [9]})])
        with self.subTest("an explanation keeps to the packet size"):
            client = self.client(self.name, packet_max=20)
            client.send(p.publish(CLOSED, qos=1))
            self.assertEqual(client.expect(p.PUBACK).reason, p.NOT_AUTHORIZED)
        with self.subTest("a second small packet does not wait 40 ms for TCP's acknowledgement of the first"):
            client = self.client()

            def round_s() -> float:
                client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
                begin = time.monotonic()
                client.send(p.PING)
                client.publish(self.name)
                return time.monotonic() - begin

            # TCP acknowledges the first segments at once. Later rounds would all be slow; a busy machine slows most.
            self.assertTrue(any(round_s() < 0.035 and number > 20 for number in range(500)))
