"""Section 4.8: shared subscriptions."""

from mqtt_nodes import Case

from testkit import mqtt_packets as p
from testkit.mqtt_client import Client


class Shared(Case):
    def setUp(self) -> None:
        super().setUp()
        self.share = f"$share/g/{self.topic}"

    def test_each_member_has_its_own_qos(self) -> None:
        members, sender = [self.subscriber(self.share, qos) for qos in range(3)], self.client()
        for number in range(60):
            sender.publish(self.topic, str(number), 2)
        found = [member.drain() for member in members]
        self.assertEqual([{it.qos for it in packets} for packets in found], [{0}, {1}, {2}])
        self.assertEqual(sorted(int(it.payload) for packets in found for it in packets), list(range(60)))

    def test_each_copy_has_the_identifier_of_its_subscription(self) -> None:
        client = self.client()
        for number, name in enumerate((self.topic, self.share, f"$share/h/{self.topic}"), 1):
            client.subscribe(name, 1, subscription_ids=[number])
        client.publish(self.topic)
        self.assertCountEqual([found.properties["subscription_ids"] for found in client.drain()], [[1], [2], [3]])

    def dealt(self, qos: int) -> tuple[Client, p.Packet, Client]:
        """A member with a lasting session, its message, and a member that has joined since."""
        member = self.lasting()
        member.subscribe(self.share, 2)
        member.publish(self.topic, qos=qos)
        return member, member.message(), self.subscriber(self.share)

    def test_a_member_completes_its_message_when_it_returns(self) -> None:
        member, message, other = self.dealt(2)
        member.drop()
        member = self.lasting(present=True)
        member.acknowledge(again := member.message())
        self.assertEqual((again.packet_id, again.dup, other.drain()), (message.packet_id, True, []))

    def test_a_message_ends_with_the_session_of_its_member(self) -> None:
        member, _, other = self.dealt(2)
        member.drop()
        self.assertEqual((self.lasting(clean=True).drain(), other.drain()), ([], []))

    def test_a_message_that_a_member_refuses_goes_to_no_other(self) -> None:
        member, message, other = self.dealt(1)
        member.send(p.ack(p.PUBACK, message.packet_id, 0x80))
        self.assertEqual((member.drain(), other.drain()), ([], []))

    def test_another_member_gets_what_an_ended_session_has_not_acknowledged(self) -> None:
        member, sender = self.subscriber(self.share, receive_max=2), self.client()
        for number, qos in enumerate((1, 1, 2, 1, 0, 1)):
            sender.publish(self.topic, str(number), qos)
        member.acknowledge(member.message())
        second, third = (self.subscriber(self.share, receive_max=1) for _ in range(2))
        member.unsubscribe(self.share)
        member.leave()
        self.assertEqual(second.message().payload, b"1")
        second.drop()
        for payload in (b"1", b"3", b"5"):
            third.acknowledge(found := third.message())
            self.assertEqual((found.payload, found.qos), (payload, 1))
        self.assertEqual(third.drain(), [])

    def test_no_message_is_lost_with_the_node_of_a_member(self) -> None:
        self.use_own_nodes(3)
        self.subscriber(self.share, node="n1")
        member, sender = self.subscriber(self.share, node="n2"), self.client(node="n3")
        self.nodes.kill("n1")
        for number in range(30):
            sender.publish(self.topic, str(number))
        member.socket.settimeout(60)
        self.assertCountEqual([int(member.message().payload) for _ in range(30)], range(30))

    def test_copies_for_many_groups_outlast_a_connection(self) -> None:
        client = self.lasting()
        client.send(p.subscribe(*((f"$share/{group}/{self.topic}", 2) for group in range(40))))
        client.expect(p.SUBACK)
        client.publish(self.topic, qos=2)
        first, *others = client.drain()
        self.assertEqual([it.qos for it in others], [2] * 31 + [1] * 8)
        client.acknowledge(first)
        client.drop()
        self.assertEqual([it.packet_id for it in self.lasting(present=True).drain()], [it.packet_id for it in others])

    def test_a_member_that_does_not_see_a_topic_takes_none_of_its_messages(self) -> None:
        self.use_own_nodes(1)
        self.nodes.apply(
            'add principal "blind" "long enough" ["BLIND"]\nadd principal "mapped" "long enough" ["CLIENT"]\n'
            'set roles for named sessions []\nset "BLIND" default path permissions [SELECT_TOPIC]'
        )
        self.nodes.run("session-trees", "put", self.topic, "--row", '$Principal is "mapped" => elsewhere')
        for user in ("blind", "mapped"):
            self.subscriber(f"{self.share}/x", user=user, password="long enough")
        member = self.subscriber(f"{self.share}/x")
        for number in range(10):
            member.publish(f"{self.topic}/x", str(number))
        other = self.subscriber(f"{self.share}/x")
        member.drop()
        self.assertEqual([int(other.message().payload) for _ in range(10)], list(range(10)))

    def test_each_member_continues_where_the_former_has_left(self) -> None:
        member, sender = self.subscriber(self.share), self.client()
        for number in range(3):
            sender.publish(self.topic, str(number))
        others = [self.subscriber(self.share, receive_max=1) for _ in range(3)]
        member.drop()
        for number, other in enumerate(others):
            other.acknowledge(found := other.message())
            self.assertEqual(int(found.payload), number)
            other.leave()
