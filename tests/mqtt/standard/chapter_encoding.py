"""Chapters 1 and 2: texts, numbers, flags and identifiers; and what all answers of chapter 3 have in common."""

from typing import Any

from mqtt_nodes import CLOSED, Case

from testkit import mqtt_packets as p
from testkit.mqtt_packets import MALFORMED, PROTOCOL_ERROR, Packet


class Encoding(Case):
    def assert_no_field_takes(self, bad: bytes) -> None:
        self.assert_refused(
            MALFORMED,
            p.connect(bad),
            p.connect(user=bad),
            p.connect(will=p.will(bad)),
            p.connect(pairs=[(bad, "v")]),
        )
        self.assert_dismissed(
            MALFORMED,
            p.publish(bad),
            p.publish(self.topic, response_topic=bad),
            p.publish(self.topic, content_type=bad),
            p.publish(self.topic, pairs=[(bad, "v")]),
            p.publish(self.topic, pairs=[("k", bad)]),
            p.subscribe((bad, 0)),
            p.unsubscribe(bad),
        )

    def test_texts_are_utf8(self) -> None:
        # A surrogate, an overlong form, a character that is cut off.
        for bad in (b"a\xed\xa0\x80", b"a\xc0\xaf", b"a\xe2\x82"):
            self.assert_no_field_takes(bad)

    def test_texts_have_no_null(self) -> None:
        self.assert_no_field_takes(b"a\0b")

    def test_a_byte_order_mark_is_a_character(self) -> None:
        marked = "\ufeff" + self.topic
        client, other = self.subscriber(marked), self.subscriber()
        client.publish(marked, pairs=[("\ufeffk", "\ufeffv")])
        found = client.message()
        self.assertEqual((found.topic, found.properties), (marked, {"pairs": [("\ufeffk", "\ufeffv")]}))
        self.assertEqual(other.drain(), [])

    def test_variable_integers_are_shortest(self) -> None:
        client = self.subscriber()
        for length in (127, 128, 16_383, 16_384):
            payload = b"x" * (length - len(self.topic) - 3)
            client.publish(self.topic, payload, qos=0)
            self.assertEqual(client.message().payload, payload)
        self.assert_dismissed(MALFORMED, b"\xc0\x80\0", b"\xc0\x80\x80\x80\x80\0", b"\x30\x05\0\x01a\x80\0")

    def test_reserved_flags_are_checked(self) -> None:
        legal = [p.ack(kind, 1) for kind in (p.PUBACK, p.PUBREC, p.PUBREL, p.PUBCOMP)]
        legal += [p.subscribe(("a", 0)), p.unsubscribe("a"), p.PING, p.disconnect(), p.packet(0xF0)]
        self.assert_dismissed(MALFORMED, *(p.with_first(it[0] ^ bit, it) for it in legal for bit in (1, 2, 4, 8)))
        self.assert_refused(None, p.with_first(0x11, p.connect()))

    def test_a_packet_identifier_is_not_zero(self) -> None:
        packets = (
            p.publish("a", qos=1, packet_id=0),
            p.subscribe(("a", 0), packet_id=0),
            p.unsubscribe("a", packet_id=0),
        )
        self.assert_dismissed((MALFORMED, PROTOCOL_ERROR), *packets)

    def test_answers_have_the_identifier_of_their_packet(self) -> None:
        client = self.client()
        for number in (1, 256, 65_535):
            for packet, answer in (
                (p.publish(self.topic, qos=1, packet_id=number), p.PUBACK),
                (p.publish(self.topic, qos=2, packet_id=number), p.PUBREC),
                (p.ack(p.PUBREL, number), p.PUBCOMP),
                (p.subscribe((self.name, 0), packet_id=number), p.SUBACK),
                (p.unsubscribe(self.name, packet_id=number), p.UNSUBACK),
            ):
                client.send(packet)
                found = client.read()
                self.assertEqual((found.kind, found.packet_id), (answer, number))

    def test_a_plain_message_has_no_identifier_and_an_empty_list_of_properties(self) -> None:
        client = self.subscriber()
        client.send(sent := p.publish(self.topic))
        self.assertEqual(client.take(len(sent)), sent)
        self.assert_dismissed(MALFORMED, p.packet(0x30, p.text(self.topic)))

    def test_violations_end_the_connection(self) -> None:
        twice = p.packet(0x30, p.text("a") + b"\x04\x01\0\x01\0")
        unknown = p.packet(0x30, p.text("a") + b"\x02\x7f\0")
        of_servers = [p.packet(0x20, b"\0\0\0"), p.packet(0x90, b"\0\x01\0\0"), p.packet(0xD0)]
        self.assert_dismissed((MALFORMED, PROTOCOL_ERROR), p.packet(0), p.packet(0xC0, b"\0"), unknown, *of_servers)
        self.assert_dismissed(MALFORMED, p.publish("a", session_expiry=1), p.packet(0x30, b"\0\x09a"))
        self.assert_dismissed(PROTOCOL_ERROR, twice, p.subscribe(("a", 0), subscription_ids=[0]))


class Answers(Case):
    def failures(self, **options: Any) -> list[Packet]:
        """Each kind of answer with a failure. The client checks their reasons, sizes and properties."""
        client, found = self.client(**options), []
        for packet, kind, reason in (
            (p.publish(CLOSED, qos=1), p.PUBACK, p.NOT_AUTHORIZED),
            (p.publish(CLOSED, qos=2), p.PUBREC, p.NOT_AUTHORIZED),
            (p.ack(p.PUBREC, 7), p.PUBREL, 0x92),
            (p.ack(p.PUBREL, 7), p.PUBCOMP, 0x92),
            (p.subscribe((CLOSED, 0)), p.SUBACK, p.NOT_AUTHORIZED),
            (p.unsubscribe(CLOSED), p.UNSUBACK, 0x11),
            (p.connect(), p.DISCONNECT, PROTOCOL_ERROR),
        ):
            client.send(packet)
            found.append(client.read())
            self.assertEqual((found[-1].kind, found[-1].reason), (kind, reason))
        self.assertEqual(client.until_closed(), [])
        return found

    def test_failures_have_the_reasons_of_their_packets(self) -> None:
        self.assertIn("explanation", self.failures()[0].properties)

    def test_explanations_are_left_out_on_request(self) -> None:
        self.failures(wants_problems=0)

    def test_explanations_keep_to_the_packet_size(self) -> None:
        self.failures(client_id=self.name, packet_max=20)
        self.assertEqual(self.open().connect(method="none", packet_max=20).reason, 0x8C)

    def test_an_accepting_connack_keeps_to_the_packet_size(self) -> None:
        for size in (5, 8, 15, 16, 30):
            for client_id in ("", f"{self.name}{size}"):
                with self.subTest(size=size, client_id=client_id):
                    client = self.open()
                    client.asked = {"packet_max": size}
                    client.send(p.connect(client_id, packet_max=size))
                    client.drop()

    def test_little_is_read_after_a_dismissal(self) -> None:
        client = self.client()
        client.send(b"\x30\xff\xff\xff\x7f")
        self.assertEqual(client.dismissal(), 0x95)
        # More than the buffers of the sockets take.
        self.assertRaises(ConnectionError, client.send, bytes(48 << 20))
