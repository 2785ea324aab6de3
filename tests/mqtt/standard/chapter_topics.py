"""Sections 3.1.2.5 and 3.3.1.3 where topics matter: wills and retained messages while these are added and removed."""

from mqtt_nodes import Case

from testkit import mqtt_packets as p


class Topics(Case):
    def test_a_retained_will_outlasts_the_clearing_of_its_topic(self) -> None:
        watcher, client = self.subscriber(), self.client(will=p.will(self.topic, retain=True))
        client.publish(self.topic, "", retain=True)
        client.drop()
        self.assertEqual([watcher.message().payload for _ in range(2)], [b"", b"gone"])
        self.assertEqual(self.subscriber().payloads(), ["gone"])

    def test_a_retained_will_reaches_subscribers_after_the_removal_of_its_topic(self) -> None:
        watcher = self.subscriber()
        for is_taken_over in (False, True):
            client = self.lasting(present=is_taken_over, will=p.will(self.topic, retain=True))
            self.nodes.run("topics", "remove", self.topic)
            if is_taken_over:
                self.lasting(present=True)
            else:
                client.drop()
            self.assertEqual(watcher.message().payload, b"gone")

    def test_a_will_takes_the_type_that_its_topic_has_by_then(self) -> None:
        client = self.client(will=p.will(self.topic))
        client.publish(self.topic, "here", retain=True, format=1)
        watcher = self.subscriber()
        client.drop()
        self.assertEqual([watcher.message().payload for _ in range(2)], [b"here", b"gone"])

    def test_an_empty_will_passes_a_view_and_outlasts_the_permission_to_remove(self) -> None:
        self.use_own_nodes(1)
        self.nodes.run("views", "put", "v", "map ?source// to shown/<path(1)>")
        self.nodes.apply(
            'add principal "d" "secret" ["CLIENT" "D"]\nset "D" path "source" permissions [UPDATE_TOPIC MODIFY_TOPIC]'
        )
        watcher = self.subscriber("shown/#")
        client = self.client(user="d", password="secret", will=p.will("source/a", "", retain=True))
        for payload in (b"1", b"", b"2"):
            client.publish("source/a", payload, retain=True)
            self.assertEqual(watcher.message().payload, payload)
        self.nodes.apply('set "D" path "source" permissions [UPDATE_TOPIC]')
        client.drop()
        self.assertEqual(watcher.message().payload, b"")

    def test_a_takeover_publishes_an_empty_will_without_the_permission_to_remove(self) -> None:
        self.use_own_nodes(1)
        self.nodes.apply(
            'add principal "d" "secret" ["CLIENT" "D"]\nset "D" path "a" permissions [UPDATE_TOPIC MODIFY_TOPIC]'
        )
        self.lasting(user="d", password="secret", will=p.will("a", "", retain=True)).publish("a", "1", retain=True)
        watcher = self.subscriber("a")
        self.nodes.apply('set "D" path "a" permissions [UPDATE_TOPIC]')
        self.lasting(present=True, user="d", password="secret")
        self.assertEqual(watcher.payloads(), ["1", ""])
        self.assertEqual(self.subscriber("a").payloads(), [])

    def test_the_history_has_a_will_in_the_type_of_its_topic(self) -> None:
        client = self.client(will=p.will(self.topic, retain=True))
        self.nodes.run("topics", "remove", self.topic)
        self.nodes.run("topics", "add", self.topic, "string")
        watcher = self.subscriber()
        client.drop()
        self.assertEqual(watcher.message().payload, b"gone")
        self.assertIn("gone", self.nodes.run("topics", "history", self.topic))

    def test_the_history_has_wrapped_payloads(self) -> None:
        client = self.client()
        client.publish(self.topic, "{}", retain=True, content_type="application/json")
        client.publish(self.topic, "online", retain=True)
        self.assertIn('  "online"\n', self.nodes.run("topics", "history", self.topic))

    def test_an_empty_will_removes_the_topic_of_a_message(self) -> None:
        watcher = self.subscriber(options=p.AS_PUBLISHED)
        for content_type in ("a/b", "application/json"):
            client = self.client(will=p.will(self.topic, "", retain=True))
            client.publish(self.topic, "1", retain=True, content_type=content_type)
            self.assertIn(self.topic, self.nodes.run("topics", "list", self.topic))
            client.drop()
            messages = [watcher.message() for _ in range(2)]
            self.assertEqual([(it.payload, it.retain) for it in messages], [(b"1", True), (b"", True)])
            self.assertNotIn(self.topic, self.nodes.run("topics", "list", self.topic))

    def test_a_retained_message_follows_an_unanswered_empty_one(self) -> None:
        client = self.client()
        client.publish(self.topic, "old", retain=True)
        client.send(p.publish(self.topic, "", 1, 1, retain=True), p.publish(self.topic, "new", 1, 2, retain=True))
        self.assertEqual([client.expect(p.PUBACK).reason for _ in range(2)], [0, 0])
        self.assertEqual(self.subscriber().payloads(), ["new"])

    def test_an_empty_will_leaves_the_other_wills_to_its_name(self) -> None:
        self.client().publish(self.topic, "here", retain=True)
        watcher, payloads = self.subscriber(), ["", "gone"] * 8
        watcher.message()
        for client in [self.client(will=p.will(self.topic, it, retain=not it)) for it in payloads]:
            client.socket.close()
        self.assertCountEqual([watcher.message().payload.decode() for _ in payloads], payloads)

    def test_messages_of_two_types_may_add_one_topic_at_once(self) -> None:
        clients = [self.client(), self.client()]
        for number in range(20):
            for is_text, client in enumerate(clients):
                client.send(p.publish(f"{self.topic}/{number}", "x", 1, 1, retain=True, format=is_text))
            self.assertEqual([client.expect(p.PUBACK).reason for client in clients], [0, 0])

    def test_a_message_after_an_unanswered_empty_one_meets_the_type_of_then(self) -> None:
        client, added = self.client(), f"{self.topic}/added"
        self.nodes.run("topics", "add", added, "json")
        for name, reason, kept in ((self.topic, 0, "text"), (added, 0x99, "2")):
            client.publish(name, "1", retain=True, content_type="application/json")
            client.send(*(p.publish(name, it, 1, at + 1, retain=True) for at, it in enumerate(["", "", "2", "text"])))
            self.assertEqual([client.expect(p.PUBACK).reason for _ in range(4)], [0, 0, 0, reason])
            self.assertEqual(self.subscriber(name).payloads(), [kept])

    def test_an_empty_will_stays_empty_in_another_type(self) -> None:
        self.nodes.run("topics", "add", self.topic, "json")
        watcher, client = self.subscriber(), self.client(will=p.will(self.topic, "", retain=True))
        self.nodes.run("topics", "remove", self.topic)
        self.nodes.run("topics", "add", self.topic, "string")
        client.drop()
        self.assertEqual((watcher.message().payload, self.subscriber().payloads()), (b"", []))

    def test_a_will_to_a_reference_topic_is_refused(self) -> None:
        self.use_own_nodes(1)
        self.nodes.run("views", "put", "v", "map ?source// to shown/<path(1)>")
        watcher = self.subscriber("shown/a")
        watcher.publish("source/a", retain=True)
        watcher.message()
        self.assertEqual(self.open().connect(will=p.will("shown/a")).reason, p.NOT_AUTHORIZED)
