"""What docs/mqtt.md promises beyond the standard."""

import time

import mqtt_packets as p
from mqtt_client import PATIENCE_S
from mqtt_nodes import CLOSED, Case


class Operation(Case):
    def test_an_empty_will_removes_its_topic_after_the_death_of_its_node(self) -> None:
        self.use_own_nodes(3)
        self.client(will=p.will(self.topic, "", retain=True)).publish(self.topic, "online", retain=True)
        watcher = self.subscriber(options=0, node=1)
        self.assertEqual(watcher.message().payload, b"online")
        self.assertIn(self.topic, self.nodes.run("topics", "list"))
        self.nodes.kill(0)
        self.assertEqual(watcher.message().payload, b"")
        self.assertNotIn(self.topic, self.nodes.run("topics", "list"))

    def test_an_unanswered_empty_message_does_not_change_the_type_check_of_other_names(self) -> None:
        client = self.client()
        client.publish(self.topic, "binary", retain=True)
        message = p.publish(self.topic, "no JSON", 1, 1, content_type="application/json")
        for before in (b"", p.publish(f"{self.topic}/other", "", 0, retain=True)):
            client.send(before, message)
            self.assertEqual(client.expect(p.PUBACK).reason, 0)

    def test_the_first_refused_filter_and_the_first_refused_message_are_logged(self) -> None:
        self.use_own_nodes(1)
        client = self.client(self.name)
        for number in (1, 2):
            client.send(p.subscribe((f"{CLOSED}/filter{number}", 0)), p.publish(f"{CLOSED}/name{number}", "x", 1, 1))
            client.expect(p.PUBACK)
        client.send(p.connect())
        log, deadline = self.nodes.directory / "n1" / "node.log", time.monotonic() + PATIENCE_S
        while "a second CONNECT" not in log.read_text():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.05)
        lines = [line for line in log.read_text().splitlines() if "Q-412" in line and self.name in line]
        self.assertEqual(len(lines), 3, lines)
        self.assertIn("name1", lines[1])
