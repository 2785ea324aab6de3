"""Sections 4.3 to 4.6 and 4.9: the steps of each QoS, repetition, order and flow control."""

import time

from mqtt_nodes import CLOSED, Case

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client
from testkit.mqtt_packets import Packet


class Receiving(Case):
    def test_each_qos_has_its_answer(self) -> None:
        client = self.client()
        client.send(*(p.publish(self.topic, qos=qos, packet_id=qos) for qos in range(3)))
        self.assertEqual([(it.kind, it.packet_id) for it in client.drain()], [(p.PUBACK, 1), (p.PUBREC, 2)])

    def test_an_identifier_is_free_after_puback(self) -> None:
        watcher, client = self.subscriber(), self.client()
        for dup in (False, True, False):
            client.send(p.publish(self.topic, qos=1, dup=dup))
            client.expect(p.PUBACK, 1)
        self.assertEqual(watcher.payloads(), ["x"] * 3)

    def test_copies_before_pubrel_are_one_message(self) -> None:
        watcher, client, copy = self.subscriber(), self.lasting(), p.publish(self.topic, "one", 2, dup=True)
        client.send(p.publish(self.topic, "one", 2), copy)
        self.assertEqual([client.expect(p.PUBREC, 1).reason for _ in range(2)], [0, 0])
        client.drop()
        client = self.lasting(present=True)
        for packet, kind in ((copy, p.PUBREC), (p.ack(p.PUBREL, 1), p.PUBCOMP)):
            client.send(packet)
            self.assertEqual(client.expect(kind, 1).reason, 0)
        self.assertEqual(watcher.payloads(), ["one"])

    def test_an_identifier_is_free_after_pubcomp(self) -> None:
        watcher, client = self.subscriber(), self.lasting()
        for payload in "abc":
            client.send(p.publish(self.topic, payload, 2), p.ack(p.PUBREL, 1))
            self.assertEqual([client.read().kind for _ in range(2)], [p.PUBREC, p.PUBCOMP])
            if payload == "b":
                client.drop()
                client = self.lasting(present=True)
        self.assertEqual(watcher.payloads(), ["a", "b", "c"])

    def test_an_identifier_is_free_after_a_refusal(self) -> None:
        watcher, client = self.subscriber(), self.lasting()
        for name, reason in ((CLOSED, p.NOT_AUTHORIZED), (self.topic, 0)):
            client.send(p.publish(name, qos=2))
            self.assertEqual(client.expect(p.PUBREC, 1).reason, reason)
        self.assertEqual(watcher.payloads(), ["x"])

    def test_an_expired_message_is_completed(self) -> None:
        client = self.client()
        client.send(p.publish(self.topic, qos=2, expiry=1))
        client.expect(p.PUBREC, 1)
        time.sleep(2)
        client.send(p.ack(p.PUBREL, 1))
        self.assertEqual(client.expect(p.PUBCOMP, 1).reason, 0)

    def test_a_client_above_the_servers_quota_is_disconnected(self) -> None:
        self.use_own_nodes(1)
        self.nodes.restart("n1", mqtt_receive_maximum="64")
        client = self.client()
        most = client.connack.properties["receive_max"]
        client.send(*(p.publish(self.topic, qos=2, packet_id=number + 1) for number in range(most)))
        self.assertEqual([found.reason for found in client.drain()], [0] * most)
        client.send(p.publish(self.topic, qos=2, packet_id=most + 1))
        self.assertEqual(client.dismissal(), 0x93)

    def test_qos_1_above_the_servers_quota_waits(self) -> None:
        """The bridge of Mosquitto 2.0 ignores that quota."""
        self.use_own_nodes(1)
        self.nodes.restart("n1", mqtt_receive_maximum="64")
        client, numbers = self.client(), range(1, 1001)
        client.send(*(p.publish(self.topic, qos=1, packet_id=number) for number in numbers))
        self.assertEqual({client.expect(p.PUBACK, number).reason for number in numbers}, {0})


class Sending(Case):
    def in_flight(self, *levels: int, **values: int) -> tuple[Client, list[Packet]]:
        """A client with a lasting session, and an unacknowledged message for each QoS."""
        client = self.lasting()
        client.subscribe(self.topic, 2)
        for number, qos in enumerate(levels):
            client.publish(self.topic, str(number), qos, **values)
        return client, client.drain()

    def after_return(self, client: Client) -> list[tuple[int, int, bytes]]:
        client.drop()
        found = self.lasting(present=True).drain()
        self.assertTrue(all(it.dup for it in found if it.kind == p.PUBLISH), found)
        return [(it.kind, it.packet_id, it.payload) for it in found]

    def test_messages_in_flight_have_different_identifiers(self) -> None:
        _, found = self.in_flight(*[1, 2] * 20)
        self.assertEqual((len({it.packet_id for it in found}), {it.dup for it in found}), (40, {False}))

    def test_unacknowledged_messages_come_again_in_order(self) -> None:
        client, found = self.in_flight(1, 2, 1, 2, 1, 2)
        client.acknowledge(found.pop(0))
        client.acknowledge(found.pop(0))
        self.assertEqual(self.after_return(client), [(p.PUBLISH, it.packet_id, it.payload) for it in found])

    def test_nothing_comes_again_on_one_connection(self) -> None:
        client, (_, _, last) = self.in_flight(1, 2, 2)
        client.send(p.ack(p.PUBREC, last.packet_id))
        client.expect(p.PUBREL, last.packet_id)
        time.sleep(3)
        self.assertEqual(client.drain(), [])

    def test_pubrel_comes_again_in_place_of_its_message(self) -> None:
        client, found = self.in_flight(2, 2, 2)
        for message in found:
            client.send(p.ack(p.PUBREC, message.packet_id))
            self.assertEqual(client.expect(p.PUBREL, message.packet_id).reason, 0)
        client.send(p.ack(p.PUBCOMP, found.pop(1).packet_id))
        self.assertEqual(self.after_return(client), [(p.PUBREL, it.packet_id, b"") for it in found])

    def test_a_message_in_flight_does_not_expire(self) -> None:
        client, (message,) = self.in_flight(2, expiry=2)
        time.sleep(3)
        self.assertEqual(self.after_return(client), [(p.PUBLISH, message.packet_id, b"0")])

    def test_a_refused_message_does_not_come_again(self) -> None:
        client, (first, second) = self.in_flight(1, 2)
        client.send(p.ack(p.PUBACK, first.packet_id, 0x80), p.ack(p.PUBREC, second.packet_id, 0x80))
        self.assertEqual((client.drain(), self.after_return(client)), ([], []))

    def test_messages_keep_their_order(self) -> None:
        for qos in range(3):
            watcher, client = self.subscriber(topic := f"{self.topic}/{qos}"), self.client()
            client.send(*(p.publish(topic, str(it), qos, it + 1, retain=it % 7 == 3) for it in range(60)))
            self.assertEqual([found.packet_id for found in client.drain()], list(range(1, 61)) if qos else [])
            self.assertEqual(watcher.payloads(), list(map(str, range(60))))

    def assert_waits(self, client: Client) -> None:
        """No message comes, though other packets are answered."""
        client.publish(self.name, qos=2)
        client.subscribe(self.name + "x")
        client.unsubscribe(self.name + "x")
        client.ping()
        self.assertEqual(client.skipped, [])

    def test_the_clients_quota_holds_back_only_messages(self) -> None:
        client, sender = self.subscriber(receive_max=2), self.client()
        for qos in (1, 2, 2, 1, 1):
            sender.publish(self.topic, qos=qos)
        first, second = client.message(), client.message()
        self.assert_waits(client)
        client.acknowledge(first)
        third = client.message()
        client.send(p.ack(p.PUBREC, second.packet_id))
        client.expect(p.PUBREL, second.packet_id)
        self.assert_waits(client)
        for packet in (p.ack(p.PUBCOMP, second.packet_id), p.ack(p.PUBREC, third.packet_id, 0x80)):
            client.send(packet)
            client.message()
            self.assert_waits(client)

    def test_each_connection_has_its_own_quota(self) -> None:
        client, found = self.in_flight(1, 1, 1)
        client.drop()
        client = self.lasting(present=True, receive_max=1)
        for message in found:
            self.assertEqual(client.message().packet_id, message.packet_id)
            self.assert_waits(client)
            client.acknowledge(message)

    def test_a_node_without_a_quorum_acknowledges_nothing_and_disconnects(self) -> None:
        self.use_own_nodes(3)
        client = self.lasting()
        self.nodes.kill("n2")
        self.nodes.kill("n3")
        client.send(p.publish(self.topic, qos=1))
        client.socket.settimeout(60)
        self.assertEqual([found.kind for found in client.until_closed()], [p.DISCONNECT])
