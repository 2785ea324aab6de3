"""Sections 3.8 to 3.11 and 4.7: subscriptions and filters."""

import itertools

from mqtt_nodes import CLOSED, Case

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client
from testkit.mqtt_packets import MALFORMED, PROTOCOL_ERROR


class Subscriptions(Case):
    def test_a_packet_has_a_filter(self) -> None:
        self.assert_dismissed(PROTOCOL_ERROR, p.subscribe(), p.unsubscribe())

    def test_illegal_options_are_refused(self) -> None:
        self.assert_dismissed(MALFORMED, p.subscribe(("a", 0x40)), p.subscribe(("a", 0x80)))
        self.assert_dismissed((MALFORMED, PROTOCOL_ERROR), p.subscribe(("a", 3)), p.subscribe(("a", 0x30)))
        self.assert_dismissed(PROTOCOL_ERROR, p.subscribe(("$share/g/a", p.NO_LOCAL)))

    def test_no_local(self) -> None:
        client, other = self.lasting(), self.subscriber()
        client.subscribe(self.topic, 1 | p.NO_LOCAL)
        for qos in (0, 1, 2):
            client.publish(self.topic, "own", qos)
        other.publish(self.topic, "other", 0)
        self.assertEqual((other.payloads(), client.payloads()), (["own"] * 3 + ["other"], ["other"]))

    def test_no_local_holds_across_connections(self) -> None:
        client, other = self.lasting(receive_max=1), self.client()
        client.subscribe(self.topic, 1 | p.NO_LOCAL)
        # Its own message waits behind these two.
        other.publish(self.topic, "first")
        other.publish(self.topic, "second")
        client.publish(self.topic, "own")
        client.drop()
        self.assertEqual(self.lasting(present=True).payloads(), ["first", "second"])

    def test_no_local_holds_for_earlier_messages_after_a_replacement_and_a_takeover(self) -> None:
        client = self.lasting()
        # A search for retained messages would make the node record the position of the session anyway.
        client.marker = f"{self.topic}/marker"
        client.subscribe(client.marker, p.NO_RETAINED)
        client.subscribe(self.topic, 1 | p.NO_LOCAL | p.NO_RETAINED)
        client.publish(self.topic, "own")
        client.subscribe(self.topic, 1 | p.NO_RETAINED)
        # The second round follows the command that frees the former options.
        self.assertEqual((client.payloads(), client.payloads()), ([], []))
        self.assertEqual(self.lasting(present=True).payloads(), [])

    def test_several_filters_have_one_answer_in_their_order(self) -> None:
        client, (a, b, c) = self.client(), (f"{self.topic}/{level}" for level in "abc")
        client.send(p.subscribe((a, 2), (CLOSED, 1), (b, 0), ("#/a", 0), (c, 2), (c, 1)))
        self.assertEqual(client.expect(p.SUBACK).reasons, [2, p.NOT_AUTHORIZED, 0, 0x8F, 2, 1])
        for name in (a, b, c):
            client.publish(name, qos=2)
        self.assertEqual([(found.topic, found.qos) for found in client.drain()], [(a, 2), (b, 0), (c, 1)])
        self.assertEqual(client.unsubscribe(a, self.name, c, a), [0, 0x11, 0, 0x11])
        for name in (a, b, c):
            client.publish(name)
        self.assertEqual([found.topic for found in client.drain()], [b])

    def test_the_lower_qos_is_delivered(self) -> None:
        for granted, sent in itertools.product(range(3), repeat=2):
            client = self.subscriber(options=granted)
            client.publish(self.topic, qos=sent)
            self.assertEqual([found.qos for found in client.drain()], [min(granted, sent)])

    def test_the_same_filter_replaces_its_subscription(self) -> None:
        client = self.client()
        client.subscribe(self.topic, 2, subscription_ids=[1])
        client.subscribe(self.topic, 1)
        client.publish(self.topic, qos=2)
        self.assertEqual([(found.qos, found.properties) for found in client.drain()], [(1, {})])

    def test_a_replacement_repeats_retained_messages_and_loses_none(self) -> None:
        client, sender = self.subscriber(options=1), self.client()
        sender.publish(self.topic, "kept", retain=True)
        for number in range(20):
            sender.send(p.publish(self.topic, str(number), 1, number + 1))
            client.subscribe(self.topic, 1)
        sender.drain()
        found = client.drain()
        self.assertEqual([it.payload.decode() for it in found if not it.retain], ["kept", *map(str, range(20))])
        self.assertEqual([it.payload for it in found if it.retain], [b"kept"] * 20)

    def test_overlapping_filters_give_one_copy_with_all_identifiers(self) -> None:
        client = self.client()
        for level, qos, ids in (("#", 0, [268_435_455]), ("+", 2, [128]), ("a", 1, []), ("b", 1, [3])):
            client.subscribe(f"{self.topic}/{level}", qos, subscription_ids=ids)
        client.publish(f"{self.topic}/a", qos=2)
        (found,) = client.drain()
        self.assertEqual((found.qos, sorted(found.properties["subscription_ids"])), (2, [128, 268_435_455]))

    def test_unsubscribe_compares_the_text_of_a_filter(self) -> None:
        client, name = self.subscriber(f"{self.topic}/+"), f"{self.topic}/a"
        for level, reason, payloads in (("a", 0x11, ["x"]), ("#", 0x11, ["x"]), ("+/", 0x11, ["x"]), ("+", 0, [])):
            self.assertEqual(client.unsubscribe(f"{self.topic}/{level}"), [reason])
            client.publish(name)
            self.assertEqual(client.payloads(), payloads)

    def test_begun_deliveries_outlast_their_subscription(self) -> None:
        client = self.lasting()
        client.subscribe(self.topic, 2)
        for qos in (2, 1, 2):
            client.publish(self.topic, qos=qos)
        first, *others = client.drain()
        client.unsubscribe(self.topic)
        client.acknowledge(first)
        client.drop()
        again = self.lasting(present=True).drain()
        self.assertEqual([(it.packet_id, it.qos) for it in again], [(it.packet_id, it.qos) for it in others])

    def test_few_ended_subscriptions_are_kept(self) -> None:
        client, names = self.lasting(), [f"{self.topic}/{number}" for number in range(257)]
        client.send(p.subscribe(*((name, 1) for name in names)))
        client.expect(p.SUBACK)
        for name in names[-2:]:
            client.publish(name)
            client.message()
        client.unsubscribe(*names[:-1])
        client.unsubscribe(names[-1])
        client.drop()
        self.assertEqual([found.topic for found in self.lasting(present=True).drain()], [names[-2]])


class Filters(Case):
    def assert_matches(self, names: list[str], filters: dict[str, list[str]]) -> None:
        """In the branch of the test, as retained and as new messages."""
        sender, early = self.client(), {name: self.subscriber(self.topic + name) for name in filters}
        for name in names:
            sender.publish(self.topic + name, retain=True)
        for name, matched in filters.items():
            for client in (early[name], self.subscriber(self.topic + name)):
                found = [it.topic.removeprefix(self.topic) for it in client.drain()]
                self.assertCountEqual(found, matched, name)

    def test_wildcards_match_levels(self) -> None:
        names = ["", "/", "//", "/a", "/a/", "/a/b", "/a/b/c", "//b", "/ab", "/$a", "x"]
        filters = {
            "": [""],
            "/#": names[:-1],
            "/+": ["/", "/a", "/ab", "/$a"],
            "/+/+": ["//", "/a/", "/a/b", "//b"],
            "/+/b": ["/a/b", "//b"],
            "/a/#": ["/a", "/a/", "/a/b", "/a/b/c"],
            "/+/+/#": ["//", "/a/", "/a/b", "/a/b/c", "//b"],
            "//#": ["/", "//", "//b"],
        }
        self.assert_matches(names, filters)

    def test_names_are_not_normalized(self) -> None:
        levels = [
            "a",
            "A",
            "a ",
            " a",
            "\xe9",
            "e\u0301",
            ".",
            "..",
            "%",
            "%%",
            "%61",
            "",
            ".*",
            "[a]",
            "a|A",
            "\\",
            "😀",
        ]
        levels += ["a\nb", "a?", "(", "^a$", "a{1}"]
        names = [f"/{level}/x" for level in levels]
        filters = {f"/{level}/{last}": [f"/{level}/x"] for level in levels for last in "x+"}
        self.assert_matches(names, filters | {"/+/x": names})

    def assert_invalid(self, *names: str) -> None:
        client = self.client()
        client.send(p.subscribe(*((name, 0) for name in names)))
        self.assertEqual(client.expect(p.SUBACK).reasons, [0x8F] * len(names))

    def test_wildcards_are_whole_levels(self) -> None:
        self.assert_invalid("a#", "#/a", "a/#/", "a/#b", "##", "#/#", "a+", "+a", "a/++", "a/+b/c", "+#")

    def test_names_and_filters_are_not_empty(self) -> None:
        self.assert_invalid("")
        self.assert_dismissed((PROTOCOL_ERROR, 0x90), p.publish(""))

    def test_the_longest_name_is_answered(self) -> None:
        client, name = self.client(), "x" * 65_535
        client.send(p.publish(name, qos=1))
        self.assertEqual(client.expect(p.PUBACK).reason, 0x90)
        self.assert_invalid(name)

    def test_a_first_wildcard_does_not_match_a_dollar(self) -> None:
        self.nodes.run("topics", "add", f"${self.topic}/{self.name}", "string")
        self.nodes.run("topics", "set", f"${self.topic}/{self.name}", "x")
        client = self.admin()
        for name in ("#", f"+/{self.name}", "+/broker/version"):
            client.subscribe(name)
        self.assertEqual([found for found in client.drain() if found.topic.startswith("$")], [])
        client = self.subscriber("$SYS/+/version", user="admin", password=self.nodes.password())
        self.assertEqual(client.message().topic, "$SYS/broker/version")

    def test_a_share_has_a_name_and_a_filter(self) -> None:
        self.assert_invalid("$share//a", "$share/g", "$share/g/", "$share/+/a", "$share/#", "$share/g#/a", "$share/")


class RetainedBeginnings(Case):
    def first_of_three(self, client: Client | None = None) -> tuple[Client, p.Packet]:
        """A subscriber whose other retained messages wait for its acknowledgement."""
        sender = self.client()
        for number in range(3):
            sender.publish(f"{self.topic}/{number}", retain=True)
        client = client or self.client(receive_max=1)
        client.subscribe(f"{self.topic}/#", 1)
        return client, client.message()

    def test_unfinished_retained_messages_include_later_values_with_qos_0(self) -> None:
        self.first_of_three(self.lasting(receive_max=1))[0].drop()
        sender = self.client()
        for payload, qos, retain in ("queued", 1, True), ("replaced", 0, True), ("new", 0, True), ("live", 0, False):
            sender.publish(f"{self.topic}/1", payload, qos, retain=retain)
        sender.publish(f"{self.topic}/2", "", 0, retain=True)
        sender.drain()
        found = [(message.payload, message.qos, message.retain) for message in self.lasting(True).drain()]
        self.assertEqual(found, [(b"x", 1, True), (b"queued", 1, False), (b"new", 0, True)])

    def test_retain_handling_1_keeps_unfinished_retained_messages_and_adds_none(self) -> None:
        client = self.first_of_three(self.lasting(receive_max=1))[0]
        client.subscribe(f"{self.topic}/#", 0x11)
        client.drop()
        client = self.lasting(True)
        for message in [client.message() for _ in range(3)]:
            client.acknowledge(message)
        client.subscribe(f"{self.topic}/#", 0x11)
        self.assertEqual(client.payloads(), [])
        client.leave()
        self.assertEqual(self.lasting(True).payloads(), [])

    def test_retain_handling_1_doubles_no_waiting_message(self) -> None:
        client = self.first_of_three(self.lasting(receive_max=1))[0]
        self.client().publish(f"{self.topic}/2", "new", retain=True)
        client.subscribe(f"{self.topic}/#", 0x11)
        client.drop()
        self.assertEqual(self.lasting(True).payloads(), ["x", "x", "new"])

    def test_unfinished_retained_messages_survive_a_killed_node(self) -> None:
        self.use_own_nodes(1)
        client = self.first_of_three(self.lasting(receive_max=1))[0]
        client.subscribe(f"{self.topic}/#", 0x11)
        client.publish(f"{self.topic}/2", "new", 0, retain=True)
        client.publish(f"{self.topic}-other")
        self.nodes.restart("n1")
        self.assertEqual(self.lasting(True).payloads(), ["x", "x", "new"])

    def test_unfinished_retained_messages_end_with_the_newest_value(self) -> None:
        client, sender = self.lasting(receive_max=1), self.client()
        client.subscribe(self.topic, 1)
        sender.publish(self.topic, "old", retain=True)
        client.message()
        sender.publish(self.topic, "new", 0, retain=True)
        sender.drain()
        client.subscribe(self.topic, 1)
        client.drop()
        self.assertEqual(self.lasting(True).payloads()[-2:], ["old", "new"])

    def test_later_values_with_qos_0_follow_the_options_of_all_unfinished_subscriptions(self) -> None:
        client = self.first_of_three(self.lasting(receive_max=1))[0]
        for number, name, options in (1, "+", 1), (2, "2", 1), (3, "2/#", 0x05):
            client.subscribe(f"{self.topic}/{name}", options, subscription_ids=[number])
        client.publish(f"{self.topic}/2", "own", 0, retain=True)
        client.publish(f"{self.topic}-other")
        client.drop()
        found = [message.properties for message in self.lasting(True).drain() if message.payload == b"own"]
        self.assertEqual(found, [{"subscription_ids": [1, 2]}])

    def test_finished_retained_messages_exclude_later_values_with_qos_0(self) -> None:
        client, first = self.first_of_three(self.lasting())
        for message in [first, *client.drain()]:
            client.acknowledge(message)
        client.leave()
        sender = self.client()
        sender.publish(f"{self.topic}/1", "new", 0, retain=True)
        sender.drain()
        self.assertEqual(self.lasting(True).payloads(), [])

    def test_retained_messages_end_with_their_subscription(self) -> None:
        client, first = self.first_of_three()
        client.unsubscribe(f"{self.topic}/#")
        client.subscribe(f"{self.topic}/#", 0x20)
        client.acknowledge(first)
        self.assertEqual(client.payloads(), [])

    def test_retained_messages_end_with_the_permission(self) -> None:
        self.use_own_nodes(1)
        client, first = self.first_of_three()
        self.nodes.apply(f'isolate path "{self.topic}"')
        client.acknowledge(first)
        self.assertEqual(client.payloads(), [])

    def test_values_that_are_published_during_a_subscription_come_once(self) -> None:
        sender = self.client()
        for turn in range(10):
            client, names = self.client(), [f"{self.topic}/{turn}/{number}" for number in range(8)]
            client.send(p.subscribe(*((name, 0) for name in names)))
            sender.send(*(p.publish(name, name, retain=True) for name in names))
            sender.drain()
            client.expect(p.SUBACK)
            self.assertCountEqual(client.payloads(), names)
