"""Sections 3.1, 3.2, 3.12 and 3.14: connections, sessions and wills; and 4.12, enhanced authentication."""

import re
import signal
import string
import time

from mqtt_nodes import CLOSED, Case

from testkit import mqtt_packets as p
from testkit.mqtt_packets import MALFORMED, PROTOCOL_ERROR


def connect_with(flags: int, fields: bytes, protocol: str = "MQTT", version: int = 5) -> bytes:
    return p.packet(0x10, p.text(protocol) + bytes([version, flags, 0, 0, 0]) + fields)


class Connections(Case):
    def test_connect_is_first(self) -> None:
        self.assert_refused(None, p.PING, p.publish(self.topic), p.subscribe((self.topic, 0)), p.disconnect())

    def test_connect_comes_once(self) -> None:
        self.assert_dismissed(PROTOCOL_ERROR, p.connect())

    def test_other_protocols_are_refused(self) -> None:
        self.assert_refused(None, *(connect_with(2, p.text(""), name) for name in ("mqtt", "MQTTS", "")))

    def test_other_versions_are_refused(self) -> None:
        # Each of the two standards has its own CONNACK for this; older clients know only the first.
        old, new = p.packet(0x20, b"\0\x01"), p.packet(0x20, b"\0\x84\0")
        for version, answer in ((3, old), (6, new), (99, new)):
            client = self.open()
            client.send(connect_with(2, p.text(""), version=version))
            self.assertEqual(b"".join(iter(client.receive, b"")), answer)

    def test_illegal_connect_flags_are_refused(self) -> None:
        # The reserved one; a will's QoS or Retain without a will; a will with QoS 3.
        packets = [connect_with(2 | flags, p.text("")) for flags in (0x01, 0x08, 0x10, 0x20)]
        self.assert_refused(MALFORMED, *packets, p.connect(will=p.will(self.topic, qos=3)))

    def test_connect_has_the_fields_that_its_flags_announce(self) -> None:
        one = p.text("a")
        rows = [(0, b""), (0, one * 2), (0x80, one), (0x40, one), (0x80, one * 3), (0xC0, one * 2)]
        rows += [(4, one), (4, one + b"\0"), (4, one + b"\0" + one)]
        self.assert_refused(MALFORMED, *(connect_with(2 | flags, fields) for flags, fields in rows))

    def test_illegal_connect_properties_are_refused(self) -> None:
        packets = p.connect(receive_max=0), p.connect(packet_max=0), p.connect(wants_problems=2)
        self.assert_refused(PROTOCOL_ERROR, *packets, p.connect(wants_response=2))
        self.assert_refused(MALFORMED, p.connect(alias=1))

    def test_a_connect_with_all_fields_is_read_in_order(self) -> None:
        watcher = self.subscriber()
        self.client(self.name, will=p.will(self.topic, "last"), user="admin", password=self.nodes.password()).drop()
        self.assertEqual(watcher.message().payload, b"last")

    def test_plain_identifiers_are_accepted(self) -> None:
        letters = string.digits + string.ascii_letters
        for client_id in ("q", letters[:23], letters[23:46], letters[46:]):
            self.client(client_id)

    def test_an_empty_identifier_is_replaced(self) -> None:
        first, second = self.client(session_expiry=60), self.client(clean=False)
        names = [client.connack.properties["assigned_id"] for client in (first, second)]
        self.assertTrue(all(names) and names[0] != names[1], names)
        first.leave()
        self.client(names[0], clean=False, present=True)

    def test_refusals_end_the_connection(self) -> None:
        self.assert_refused(0x85, p.connect("x" * 257))
        self.assert_refused(0x86, p.connect(user="admin", password="wrong"))
        self.assert_refused(p.NOT_AUTHORIZED, p.connect(will=p.will(CLOSED)))

    def test_a_refusal_shows_no_session(self) -> None:
        self.lasting().leave()
        answer = self.open().connect(self.name, clean=False, session_expiry=300, will=p.will(CLOSED))
        self.assertEqual((answer.reason, answer.present), (p.NOT_AUTHORIZED, False))

    def test_packets_after_a_refused_connect_are_ignored(self) -> None:
        watcher, message = self.subscriber(), p.publish(self.topic, qos=1)
        self.assert_refused(0x86, p.connect(user="admin", password="wrong") + message)
        self.assert_refused(p.NOT_AUTHORIZED, p.connect(will=p.will(CLOSED)) + message)
        self.assertEqual(watcher.drain(), [])

    def test_connack_is_the_first_answer(self) -> None:
        for packet, kind in ((p.PING, p.PINGRESP), (p.packet(0), p.DISCONNECT), (p.subscribe(("a", 0)), p.SUBACK)):
            client = self.open()
            client.send(p.connect(will=p.will(self.topic)), packet)
            self.assertEqual((client.read().reason, client.read().kind), (0, kind))

    def test_connack_announces_only_limits(self) -> None:
        for client in (self.client(self.name, keep_alive=600), self.client(self.topic, wants_response=0)):
            self.assertEqual(set(client.connack.properties), {"alias_max", "packet_max"})

    def test_a_packet_above_the_servers_size_ends_the_connection(self) -> None:
        size = self.client().connack.properties["packet_max"]
        # One byte too many, with its four bytes of head.
        self.assert_dismissed(0x95, b"\x30" + p.varint(size - 3))

    def test_a_second_connection_ends_the_first(self) -> None:
        first = self.client(self.name)
        self.client(self.name).ping()
        self.assertEqual(first.dismissal(), 0x8E)

    def test_a_silent_client_is_lost(self) -> None:
        watcher, client = self.subscriber(), self.client(keep_alive=2, will=p.will(self.topic))
        time.sleep(1)
        begin = time.monotonic()
        client.ping()
        self.assertEqual(client.dismissal(), 0x8D)
        self.assertTrue(2.9 < (waited := time.monotonic() - begin) < 4.5, waited)
        self.assertEqual(watcher.message().payload, b"gone")

    def test_each_ping_is_answered(self) -> None:
        client = self.client()
        client.send(p.PING * 3)
        self.assertEqual([found.kind for found in client.drain()], [p.PINGRESP] * 3)

    def test_enhanced_authentication_is_refused(self) -> None:
        self.assert_refused(0x8C, p.connect(method="SCRAM-SHA-256"))
        self.assert_dismissed(PROTOCOL_ERROR, *(p.packet(0xF0, bytes([reason, 0])) for reason in (0x18, 0x19)))

    def test_packets_after_disconnect_are_ignored(self) -> None:
        watcher, client = self.subscriber(), self.client()
        client.send(p.disconnect(), p.publish(self.topic, qos=1), p.PING)
        self.assertEqual((client.until_closed(), watcher.drain()), ([], []))


class Sessions(Case):
    def leave_a_subscription(self, expiry_s: int) -> None:
        client = self.lasting(session_expiry=expiry_s)
        client.subscribe(self.topic, 1)
        client.leave()
        self.client().publish(self.topic, "missed")

    def test_a_session_is_resumed(self) -> None:
        self.leave_a_subscription(300)
        self.assertEqual(self.client(clean=False, client_id=self.name + "x").drain(), [])
        client = self.lasting(present=True)
        client.publish(self.topic, "new")
        self.assertEqual(client.payloads(), ["missed", "new"])

    def test_a_clean_start_discards_the_session(self) -> None:
        self.leave_a_subscription(300)
        client = self.lasting(clean=True)
        client.publish(self.topic)
        self.assertEqual(client.drain(), [])

    def test_a_session_expires(self) -> None:
        self.leave_a_subscription(0)
        self.leave_a_subscription(1)
        time.sleep(2.5)
        self.assertEqual(self.lasting().drain(), [])

    def test_a_connected_session_does_not_expire(self) -> None:
        client = self.subscriber(session_expiry=1)
        time.sleep(2)
        client.publish(self.topic)
        self.assertEqual(client.payloads(), ["x"])

    def test_disconnect_changes_the_expiry(self) -> None:
        self.lasting().leave(session_expiry=0)
        self.lasting()
        self.assert_dismissed(PROTOCOL_ERROR, p.disconnect(session_expiry=5))


class Wills(Case):
    def test_a_will_is_published_unless_the_client_says_goodbye(self) -> None:
        watcher = self.subscriber()
        for expiry_s in (0, 300):
            self.client(will=p.will(self.topic, "goodbye"), session_expiry=expiry_s).leave()
            for qos, last in enumerate((b"", p.disconnect(4), p.packet(0))):
                client = self.client(will=p.will(self.topic, qos=qos), session_expiry=expiry_s)
                client.send(last)
                client.drop()
                found = watcher.message()
                self.assertEqual((found.payload, found.qos), (b"gone", qos))
        self.assertEqual(watcher.drain(), [])

    def test_a_will_is_published_once(self) -> None:
        watcher = self.subscriber()
        self.lasting(will=p.will(self.topic)).drop()
        watcher.message()
        self.lasting(present=True).drop()
        self.lasting(present=True, will=p.will(self.topic, delay=100)).leave()
        self.lasting(clean=True)
        self.assertEqual(watcher.drain(), [])

    def test_a_will_is_retained_on_request(self) -> None:
        watcher = self.subscriber(options=p.AS_PUBLISHED)
        for retain in (False, True):
            self.client(will=p.will(self.topic, retain=retain)).drop()
            self.assertEqual(watcher.message().retain, retain)
            self.assertEqual(self.subscriber().payloads(), ["gone"] * retain)

    def test_a_will_keeps_its_properties(self) -> None:
        watcher = self.subscriber()
        values = {"pairs": [("b", "1"), ("a", "2"), ("b", "0")], "content_type": "a/b", "correlation": b"\0\xff"}
        self.client(will=p.will(self.topic, "gone", 0, False, delay=0, **values)).drop()
        self.assertEqual(watcher.message().properties, values)

    def test_a_will_waits_for_its_delay_or_the_end_of_its_session(self) -> None:
        watcher = self.subscriber()
        for delay_s, expiry_s in ((1, 300), (300, 1), (300, 0)):
            client, begin = (
                self.client(will=p.will(self.topic, delay=delay_s), session_expiry=expiry_s),
                time.monotonic(),
            )
            client.drop()
            watcher.message()
            self.assertTrue(-0.1 < (late := time.monotonic() - begin - min(delay_s, expiry_s)) < 2, late)

    def test_a_return_cancels_the_will(self) -> None:
        watcher = self.subscriber()
        self.lasting(will=p.will(self.topic, "cancelled", delay=3)).drop()
        self.lasting(present=True)
        self.client(will=p.will(self.topic, "later", delay=4), session_expiry=300).drop()
        self.assertEqual(watcher.message().payload, b"later")

    def test_a_refused_connect_leaves_the_former_will(self) -> None:
        watcher = self.subscriber()
        self.lasting(will=p.will(self.topic, "last", delay=4)).drop()
        refused = self.open().connect(self.name, clean=False, session_expiry=300, will=p.will(CLOSED))
        self.assertEqual((refused.reason, watcher.message().payload), (p.NOT_AUTHORIZED, b"last"))


class Refusals(Case):
    def test_the_log_names_the_client(self) -> None:
        self.use_own_nodes(1)
        self.open().connect("of-will", will=p.will(CLOSED))
        self.client("of-filter").send(p.subscribe((CLOSED, 0)))
        self.client("of-violation", session_expiry=300).send(p.connect("again"))
        expected = {"will", "filter", "violation"}
        log, deadline = self.nodes.directory / "n1" / "node.log", time.monotonic() + 10
        while (found := set(re.findall(r"Q-412.*client_id=\S+of-(\w+)", log.read_text()))) != expected:
            self.assertLess(time.monotonic(), deadline, found)
            time.sleep(0.05)


class Stop(Case):
    def test_a_node_that_leaves_names_the_ready_ones(self) -> None:
        self.use_own_nodes(3)
        for node, ready in {"n1": ["n2", "n3"], "n2": ["n3"], "n3": []}.items():
            clients = [self.lasting(node=node, present=node != "n1"), *(self.client(node=node) for _ in range(7))]
            if node == "n1":
                self.nodes.run("node", "drain", str(self.nodes.directory / "n1"))
            else:
                self.nodes.running[node].terminate()
            last = [client.until_closed()[-1] for client in clients]
            expected = {(0x9C, self.nodes.address("mqtt", other)) for other in ready} or {(0x8B, None)}
            self.assertEqual({(it.reason, it.properties.get("server")) for it in last}, expected)

    def test_a_node_that_leaves_does_not_name_one_that_hangs(self) -> None:
        self.use_own_nodes(3)
        clients = [self.client() for _ in range(8)]
        self.nodes.running["n3"].send_signal(signal.SIGSTOP)
        # The other two have a leader.
        self.client(node="n2").publish(self.topic)
        self.nodes.running["n1"].terminate()
        named = {client.until_closed()[-1].properties.get("server") for client in clients}
        # On a busy machine the healthy node may answer too late as well.
        self.assertLessEqual(named, {self.nodes.address("mqtt", "n2"), None})
