"""What the pages in docs/mqtt promise beyond the standard."""

import signal
import ssl
import time

from chapter_websocket import WebSocketClient
from mqtt_nodes import CLOSED, Case

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client

MALFORMED = b"\0\0"


class Operation(Case):
    def test_an_empty_will_removes_its_topic_after_the_death_of_its_node(self) -> None:
        self.use_own_nodes(3)
        self.client(will=p.will(self.topic, "", retain=True)).publish(self.topic, "online", retain=True)
        watcher = self.subscriber(options=0, node="n2")
        self.assertEqual(watcher.message().payload, b"online")
        self.assertIn(self.topic, self.nodes.run("topics", "list"))
        self.nodes.kill("n1")
        self.assertEqual(watcher.message().payload, b"")
        self.assertNotIn(self.topic, self.nodes.run("topics", "list"))

    def test_a_device_that_returns_before_the_will_of_its_dead_node_stays_online(self) -> None:
        self.use_own_nodes(3)
        will, watcher = p.will(self.topic, retain=True), self.subscriber(f"{self.topic}/other", node="n2")
        self.client(will=will).publish(self.topic, "first", retain=True)
        self.client(will=p.will(f"{self.topic}/other"))
        # The new connection comes first, so that it does not race with the detection of the failure.
        self.client(node="n2", will=will).publish(self.topic, "online", retain=True)
        self.nodes.kill("n1")
        self.assertEqual(watcher.message().payload, b"gone")
        # A new session waits for all wills that are due.
        self.assertEqual(self.client("reader", node="n2").drain(), [])
        self.assertEqual(self.subscriber(node="n2").payloads(), ["online"])

    def test_an_unanswered_empty_message_does_not_change_the_type_check_of_other_names(self) -> None:
        client = self.client()
        client.publish(self.topic, "binary", retain=True)
        message = p.publish(self.topic, "no JSON", 1, 1, content_type="application/json")
        for before in (b"", p.publish(f"{self.topic}/other", "", 0, retain=True)):
            client.send(before, message)
            self.assertEqual(client.expect(p.PUBACK).reason, 0)

    def test_the_count_of_added_topics_outlasts_the_death_of_the_node(self) -> None:
        self.use_own_nodes(1)
        for name in "ab":
            self.client().publish(name, retain=True)
        self.nodes.restart("n1", mqtt_topics_max="3")
        client = self.client()
        client.publish("c", retain=True)
        client.send(p.publish("d", "x", 1, 1, retain=True))
        self.assertEqual(client.expect(p.PUBACK).reason, 0x97)
        client.publish("a", "", retain=True)
        client.publish("d", retain=True)

    def test_a_client_with_tls_is_referred_to_a_port_with_tls(self) -> None:
        self.use_own_nodes(3)
        addresses = {node: self.nodes.address("mqtt_tls", node) for node in ("n1", "n2")}
        for node, address in addresses.items():
            self.nodes.restart(node, mqtt_tls_listen=address, mqtt_tls_advertise=address)
        tls = ssl.create_default_context(cafile=self.nodes.directory / "ca.pem")
        clients = [Client(self.nodes.port("mqtt_tls")) for _ in range(4)]
        for client in clients:
            client.socket = self.enterContext(tls.wrap_socket(client.socket, server_hostname="127.0.0.1"))
            self.assertEqual(client.connect().reason, 0)
        self.nodes.running["n1"].terminate()
        self.assertEqual({client.until_closed()[-1].properties.get("server") for client in clients}, {addresses["n2"]})


class Refusals(Case):
    def logged(self, last: str) -> list[str]:
        """The lines of Q-412, once the log has this text."""
        self.nodes.until(lambda: last in self.nodes.log("n1"))
        return [line for line in self.nodes.log("n1").splitlines() if "Q-412" in line]

    def test_the_first_refusal_of_each_kind_is_logged_with_its_reason(self) -> None:
        self.use_own_nodes(1)
        self.open().connect(self.name, user="admin", password="wrong")
        self.open().connect(self.name * 1000)
        client = self.client(self.name)
        for number in (1, 2):
            client.send(p.subscribe((f"{CLOSED}/filter{number}", 0)), p.publish(f"{CLOSED}/name{number}", "x", 1, 1))
            client.expect(p.PUBACK)
        client.send(p.connect())
        lines = self.logged("a second CONNECT")
        self.assertEqual([self.name in line for line in lines], [False, False, True, True, True])
        for line, reason in zip(lines, ("password", "256 bytes", "filter1", "name1", "CONNECT"), strict=True):
            self.assertIn(reason, line)
            self.assertLess(len(line), 1000)

    def test_the_first_granted_filter_that_delivers_nothing_is_logged(self) -> None:
        self.use_own_nodes(1)
        self.nodes.apply('add principal "pump" "pw-of-pump" ["CLIENT"]')
        self.nodes.apply('set "CLIENT" path "unread" permissions [SELECT_TOPIC]')
        client = self.client(self.name, user="pump", password="pw-of-pump")
        for name in ("readable/#", "unread/first/#", "unread/second"):
            client.send(p.subscribe((name, 0)))
            self.assertEqual(list(client.expect(p.SUBACK).reasons), [0])
        client.send(p.connect())
        first, _ = self.logged("a second CONNECT")
        self.assertIn("unread/first/# is granted", first)

    def test_a_secret_in_the_wrong_field_is_not_logged(self) -> None:
        self.use_own_nodes(1)
        self.nodes.apply('add principal "pump" "pw-of-pump" ["CLIENT"]')
        token = self.nodes.run("security", "add-token", "pump").strip()
        self.open().connect(self.name, user=token, password="")
        self.open().connect(self.name, user="pw-of-pump", password="pump")
        self.open().connect("pw-of-pump", user="pump", password="wrong")
        self.open().connect(token, user="pump", password="wrong")
        for client_id in (token, "pw-of-pump", "last-device"):
            client = self.client(client_id, user="pump", password="pw-of-pump")
            client.send(p.publish(CLOSED, "x", 1, 1))
            client.expect(p.PUBACK)
        lines = self.logged("last-device")
        self.assertEqual(['principal="pump"' in line for line in lines], [False] * 2 + [True] * 5)
        self.nodes.until(lambda: " pump from " in self.nodes.run("audit", "--act", "refusal"))
        recorded = self.nodes.log("n1") + self.nodes.run("audit")
        self.assertNotIn(token, recorded)
        self.assertNotIn("pw-of-pump", recorded)

    def test_a_connect_that_can_never_succeed_is_logged(self) -> None:
        self.use_own_nodes(1)
        cases = [
            (p.packet(0x10, p.text("MQIsdp") + bytes([2, 2, 0, 0]) + p.text("old")), "3.1.1 and 5"),
            (p.packet(0x10, p.text("MQTX")), "not an MQTT CONNECT"),
            (b"\x10\xff\xff\x7f", "131072 bytes"),
            (p.connect(packet_max=8), "Maximum Packet Size"),
            (p.connect(will=p.will("a/#")), "name"),
            (p.connect(version=4, will=p.will("a/#", version=4)), "name"),
            (p.connect(self.name, user="admin", password="wrong"), "password"),
        ]
        for packet, _ in cases:
            client = self.open()
            client.send(packet)
            client.receive()
        for line, (_, reason) in zip(self.logged("password is wrong"), cases, strict=True):
            self.assertIn(reason, line)
            self.assertIn("remote=127.", line)

    def test_one_address_does_not_crowd_the_refusals_of_others_out_of_the_log(self) -> None:
        self.use_own_nodes(1)
        source = self.client().source
        for _ in range(150):
            client = self.open(source=source)
            self.assertEqual(client.connect(version=4, clean=False).reason, 2)
            client.drop()
        self.open().connect(self.name, user="admin", password="wrong")
        self.assertIn(len(self.logged("password is wrong")), range(33, 100))

    def test_refusals_in_sessions_count_towards_the_lines_of_their_address(self) -> None:
        self.use_own_nodes(1)
        source, begin = self.client().source, time.monotonic()
        for _ in range(60):
            client = self.open(source=source)
            client.connect()
            client.send(p.subscribe((CLOSED, 0)), p.publish(CLOSED, "x", 1, 1))
            client.expect(p.PUBACK)
            client.leave()
        self.open().connect(self.name, user="admin", password="wrong")
        self.assertIn(len(self.logged("password is wrong")), range(33, 35 + int(time.monotonic() - begin)))

    def test_a_filter_that_is_too_long_is_refused_with_its_limit(self) -> None:
        client = self.client()
        for name, limit in (
            ("a" * 2000, "1024 bytes"),
            ("." * 5000 + "/+", "1024 bytes"),
            ("/" * 600, "empty level"),
            (f"$share/{'g' * 300}/a", "256 bytes"),
        ):
            client.send(p.subscribe((name, 0)))
            self.assertIn(limit, str(client.expect(p.SUBACK).properties))


class RepeatedViolations(Case):
    def violate(self, source: str, count: int) -> None:
        """The connections stay open, except for the first 16, which do not wait."""
        for number in range(count):
            client = self.open(source=source)
            client.send(MALFORMED)
            if number < 16:
                client.drop()
            time.sleep(0.02)

    def test_earlier_acknowledgements_do_not_wait(self) -> None:
        client = self.client()
        self.violate(client.source, 30)
        client.send(p.publish(self.topic, "x", 1, 1), MALFORMED)
        client.expect(p.PUBACK)
        begin = time.monotonic()
        client.dismissal()
        self.assertGreater(time.monotonic() - begin, 1)

    def test_the_wait_leaves_time_to_resume_the_session(self) -> None:
        watcher = self.subscriber()
        for number, (expiry_s, delay_s) in enumerate(((4, 300), (300, 4))):
            client = self.lasting(number > 0, session_expiry=expiry_s, will=p.will(self.topic, delay=delay_s))
            self.violate(client.source, 30)
            client.send(MALFORMED)
            client.dismissal()
            self.lasting(present=True).leave()
        self.assertEqual(watcher.payloads(), [])

    def test_waiting_connections_do_not_count_against_their_address_again(self) -> None:
        source = self.client().source
        self.violate(source, 52)
        for client in [self.open(source=source) for _ in range(6)]:
            self.assertEqual(client.connect().reason, 0)

    def test_the_answer_waits_on_a_websocket_too(self) -> None:
        client = WebSocketClient(self.nodes.port("web"))
        self.addCleanup(client.socket.close)
        client.upgrade("mqtt")
        self.addCleanup(client.frames.close)
        client.connect()
        self.violate(client.source, 30)
        begin = time.monotonic()
        client.send(MALFORMED)
        self.assertEqual(client.dismissal(), p.MALFORMED)
        self.assertGreater(time.monotonic() - begin, 1)

    def end_node_during_the_wait(self, how: signal.Signals) -> list[int]:
        """The session continues, and its will comes once. Returns the reasons of the last packets."""
        self.use_own_nodes(3)
        watcher, client = self.subscriber(options=0, node="n2"), self.lasting(will=p.will(self.topic, "gone"))
        self.violate(client.source, 30)
        client.send(MALFORMED)
        self.assertEqual(watcher.message().payload, b"gone")
        self.nodes.running["n1"].send_signal(how)
        last = client.until_closed()
        watcher.publish(self.name)
        self.lasting(present=True, node="n3").leave()
        self.assertEqual(watcher.payloads(), [])
        return [found.reason for found in last]

    def test_a_node_that_stops_sends_the_answers_that_wait(self) -> None:
        self.assertEqual(self.end_node_during_the_wait(signal.SIGTERM), [p.MALFORMED])

    def test_a_node_that_dies_during_the_wait_costs_no_session(self) -> None:
        self.assertEqual(self.end_node_during_the_wait(signal.SIGKILL), [])
