"""Section 3.3: flags, retained messages, properties and aliases of PUBLISH."""

import time
from typing import Any

from mqtt_nodes import Case

from testkit import mqtt_packets as p
from testkit.mqtt_packets import MALFORMED, PROTOCOL_ERROR


class Messages(Case):
    def test_illegal_publish_flags_are_refused(self) -> None:
        self.assert_dismissed(MALFORMED, p.publish(self.topic, qos=3), p.publish(self.topic, dup=True))

    def test_dup_is_not_passed_on(self) -> None:
        client = self.subscriber()
        for qos in (0, 1, 2):
            client.publish(self.topic, qos=qos, dup=qos > 0)
        self.assertEqual([(it.qos, it.dup) for it in client.drain()], [(0, False), (1, False), (2, False)])

    def test_names_have_no_wildcards(self) -> None:
        names = ("a/+", "a/#", "a+b", "#")
        self.assert_dismissed((MALFORMED, PROTOCOL_ERROR, 0x90), *(p.publish(name) for name in names))
        self.assert_dismissed(PROTOCOL_ERROR, *(p.publish("a", response_topic=name) for name in names))
        self.assert_refused(0x90, p.connect(will=p.will("a/#")))

    def test_a_client_sends_no_subscription_identifier(self) -> None:
        self.assert_dismissed((MALFORMED, PROTOCOL_ERROR), p.publish(self.topic, subscription_ids=[1]))

    def test_properties_are_passed_on(self) -> None:
        pairs = [("z", "1"), ("a", ""), ("z", "0"), ("", "é\n"), ("Z", "1"), ("z", "1")]
        rows: list[dict[str, Any]] = [
            {},
            {"format": 0},
            {"format": 1},
            {"response_topic": "/a//é"},
            {"correlation": bytes(range(256))},
            {"correlation": b""},
            {"content_type": ""},
            {"content_type": "application/json"},
            {"content_type": "Text/Plain; charset=x"},
            {"pairs": pairs},
            {"pairs": [("content-type", "a"), ("mqtt-qos", "0"), ("mqtt-expiry", "1"), ("Content-Type", "b")]},
            {"pairs": pairs, "format": 1, "content_type": "a", "response_topic": "b", "correlation": b"c"},
        ]
        for number, values in enumerate(rows):
            with self.subTest(values=values):
                client = self.subscriber(topic := f"{self.topic}/{number}")
                client.publish(topic, "[1, 2.0]", **values)
                client.publish(topic, "[1, 2.0]", retain=True, **values)
                for found in (client.message(), client.message(), self.subscriber(topic).message()):
                    # No indicator means 0.
                    self.assertEqual({"format": 0} | found.properties, {"format": 0} | values)
                    self.assertEqual((found.payload, found.qos), (b"[1, 2.0]", 1))

    def test_messages_expire_and_count_down(self) -> None:
        client, sender = self.lasting(), self.client()
        client.subscribe(f"{self.topic}/+", 1)
        client.leave()
        begin = time.monotonic()
        for expiry_s in (1, 100):
            sender.publish(f"{self.topic}/{expiry_s}", retain=True, expiry=expiry_s)
        time.sleep(2.1)
        for client in (self.lasting(present=True), self.subscriber(f"{self.topic}/+")):
            (found,) = client.drain()
            self.assertTrue(99 - (time.monotonic() - begin) <= found.properties["expiry"] <= 98, found)

    def test_a_message_above_the_clients_size_is_skipped(self) -> None:
        size = len(p.publish(self.topic, "x" * 50, qos=1))
        client, sender = self.subscriber(packet_max=size, receive_max=1), self.client()
        for length, qos in ((51, 1), (51, 2), (53, 0), (50, 1)):
            sender.publish(self.topic, "x" * length, qos)
        client.acknowledge(found := client.message())
        self.assertEqual((len(found.payload), client.drain()), (50, []))


class Retained(Case):
    def test_a_retained_message_replaces_the_former(self) -> None:
        client = self.client()
        for qos in (0, 1, 2):
            client.publish(self.topic, str(qos), qos, retain=True)
            client.drain()
            (found,) = self.subscriber().drain()
            self.assertEqual((found.payload, found.qos, found.retain), (b"%d" % qos, qos, True))

    def test_an_empty_message_removes_the_retained_one(self) -> None:
        client = self.subscriber()
        for payload in ("", "x", ""):
            client.publish(self.topic, payload, retain=True)
            self.assertEqual(client.payloads(), [payload])
            self.assertEqual(self.subscriber().payloads(), [payload] if payload else [])

    def test_other_messages_leave_the_retained_one(self) -> None:
        client = self.client()
        client.publish(self.topic)
        self.assertEqual(self.subscriber().drain(), [])
        client.publish(self.topic, "kept", retain=True)
        for payload in ("other", ""):
            client.publish(self.topic, payload)
            self.assertEqual(self.subscriber().payloads(), ["kept"])

    def test_retain_handling(self) -> None:
        for level in "ab":
            self.client().publish(f"{self.topic}/{level}", level, retain=True)
        for options, times in ((0, (1, 1)), (p.RETAINED_IF_NEW, (1, 0)), (p.NO_RETAINED, (0, 0))):
            client = self.client()
            for count in times:
                client.subscribe(f"{self.topic}/+", options)
                self.assertEqual(sorted(client.payloads()), ["a", "b"] * count, options)

    def test_retain_as_published(self) -> None:
        plain, keeping = self.subscriber(), self.subscriber(options=p.AS_PUBLISHED)
        for retain in (False, True, False):
            plain.publish(self.topic, retain=retain)
            self.assertEqual((plain.message().retain, keeping.message().retain), (False, retain))


class Aliases(Case):
    def test_all_announced_aliases_are_accepted(self) -> None:
        client = self.subscriber(f"{self.topic}/#")
        aliases = range(1, client.connack.properties["alias_max"] + 1)
        for branch in "ab":
            names = [f"{self.topic}/{branch}/{alias}" for alias in aliases]
            for alias, name in [*zip(aliases, names), *((alias, "") for alias in aliases)]:
                client.publish(name, qos=0, alias=alias)
            self.assertEqual([found.topic for found in client.drain()], names * 2)

    def test_other_aliases_are_refused(self) -> None:
        most = self.client().connack.properties["alias_max"]
        self.assert_dismissed((0x94, PROTOCOL_ERROR), p.publish(self.topic, alias=0))
        self.assert_dismissed(0x94, p.publish(self.topic, alias=most + 1))

    def test_aliases_end_with_their_connection(self) -> None:
        client = self.lasting(alias_max=5)
        client.subscribe(self.topic, 1)
        for name in (self.topic, ""):
            client.publish(name, alias=1)
            client.message()
        client.drop()
        client = self.lasting(present=True, alias_max=5)
        self.assertEqual([client.message().topic for _ in range(2)], [self.topic] * 2)
        client.send(p.publish("", alias=1))
        self.assertIn(client.dismissal(), (0x94, PROTOCOL_ERROR))

    def test_the_server_keeps_to_the_clients_aliases(self) -> None:
        names = [f"{self.topic}/{number}" for number in (1, 1, 2, 3, 1, 4, 2, 3)]
        rows: list[dict[str, Any]] = [{}, {"alias_max": 0}, {"alias_max": 2}]
        for options in rows:
            client = self.subscriber(f"{self.topic}/+", **options)
            for name in names:
                client.publish(name, qos=0)
            self.assertEqual([found.topic for found in client.drain()], names)
            self.assertEqual(bool(client.aliases), bool(options.get("alias_max")))
