//! The codec against two published ones: what one of them writes is read here, and what is written here is read by both.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a packet that cannot be read ends the test"
)]

// The codec is private to its crate, so it is compiled here a second time.
#[expect(dead_code, unused_imports, reason = "the comparison uses a part of the codec")]
#[path = "../../../src/mqtt/codec/mod.rs"]
mod codec;

use bytes::BytesMut;
use mqtt_protocol_core::mqtt::packet::{v3_1_1, v5_0};
use mqtt5_protocol::QoS;
use mqtt5_protocol::packet::connect::ConnectPacket;
use mqtt5_protocol::packet::publish::PublishPacket;
use mqtt5_protocol::packet::subscribe::SubscribePacket;
use mqtt5_protocol::packet::unsubscribe::UnsubscribePacket;
use mqtt5_protocol::packet::{FixedHeader, MqttPacket, Packet};
use mqtt5_protocol::types::ConnectOptions;
use proptest::prelude::*;

use self::codec::*;

const TEXT: &str = "[a-c/ü $]{1,200}";

fn read(version: Version, packet: &impl MqttPacket) -> ClientPacket {
    let mut bytes = BytesMut::new();
    packet.encode(&mut bytes).unwrap();
    let (first, body) = take_packet(&mut bytes, usize::MAX).unwrap().unwrap();
    ClientPacket::decode(version, first, body).unwrap()
}

/// Both read the packet, and the second writes the same bytes again.
fn is_read_by_both(version: Version, bytes: &[u8]) {
    let mut body = bytes;
    let head = FixedHeader::decode(&mut body).unwrap();
    assert_eq!(head.remaining_length as usize, body.len());
    macro_rules! again {
        ($packet:ty, $($part:expr),*) => {
            <$packet>::parse($($part),*).unwrap().0.to_continuous_buffer()
        };
    }
    let again = match (version, bytes[0] >> 4) {
        (Version::Three, 2) => again!(v3_1_1::Connack, body),
        (Version::Three, 3) => again!(v3_1_1::Publish, head.flags, body.into()),
        (Version::Three, 4) => again!(v3_1_1::Puback, body),
        (Version::Three, 6) => again!(v3_1_1::Pubrel, body),
        (Version::Three, 9) => again!(v3_1_1::Suback, body),
        (Version::Three, _) => again!(v3_1_1::Unsuback, body),
        (Version::Five, 2) => again!(v5_0::Connack, body),
        (Version::Five, 3) => again!(v5_0::Publish, head.flags, body.into()),
        (Version::Five, 4) => again!(v5_0::Puback, body),
        (Version::Five, 6) => again!(v5_0::Pubrel, body),
        (Version::Five, 9) => again!(v5_0::Suback, body),
        (Version::Five, 11) => again!(v5_0::Unsuback, body),
        (Version::Five, _) => again!(v5_0::Disconnect, body),
    };
    assert_eq!(again, bytes);
    if version == Version::Five {
        Packet::decode_from_body(head.packet_type, &head, &mut body).unwrap();
    }
}

fn versions() -> impl Strategy<Value = Version> {
    prop_oneof![Just(Version::Three), Just(Version::Five)]
}

proptest! {
    #[test]
    fn packets_of_a_client_are_read_as_they_were_meant(
        version in versions(),
        (name, text) in (TEXT, TEXT),
        payload in proptest::collection::vec(any::<u8>(), 0..300),
        (qos, flag, packet_id, seconds) in (1..3_u8, any::<bool>(), 1..=u16::MAX, any::<u32>()),
    ) {
        let (is_five, their_qos) = (version == Version::Five, QoS::from(qos));
        let sent = match is_five {
            true => PublishPacket::new(&name, payload.clone(), their_qos)
                .with_message_expiry_interval(seconds)
                .with_user_property(name.clone(), text.clone()),
            false => PublishPacket::new_v311(&name, payload.clone(), their_qos),
        };
        let expiry = (id::MESSAGE_EXPIRY, PropertyValue::Number(seconds));
        let pair = (id::USER_PROPERTY, PropertyValue::Pair(name.clone(), text.clone()));
        let properties = Properties(if is_five { vec![expiry, pair] } else { Vec::new() });
        let (qos, payload) = (Qos::of(qos).unwrap(), payload.into());
        let meant = Publish { name: name.clone(), qos, retain: flag, packet_id, properties, payload };
        let sent = sent.with_packet_id(packet_id).with_retain(flag);
        let ClientPacket::Publish(mut message) = read(version, &sent) else { panic!() };
        // That codec writes them in any order.
        message.properties.0.sort_by_key(|(property, _)| *property);
        prop_assert_eq!(message, meant);

        let sent = if is_five { SubscribePacket::new(packet_id) } else { SubscribePacket::new_v311(packet_id) };
        let (retain_handling, subscription_id) = (RetainHandling::Always, None);
        let options = FilterOptions { qos, no_local: false, retain_as_published: false, retain_handling, subscription_id };
        let meant = ClientPacket::Subscribe { packet_id, filters: vec![(name.clone(), options)] };
        prop_assert_eq!(read(version, &sent.add_filter(&name, their_qos)), meant);

        let sent = if is_five { UnsubscribePacket::new(packet_id) } else { UnsubscribePacket::new_v311(packet_id) };
        let meant = ClientPacket::Unsubscribe { packet_id, filters: vec![name.clone()] };
        prop_assert_eq!(read(version, &sent.add_filter(&name)), meant);

        let options = ConnectOptions::new(&name).with_clean_start(flag).with_credentials(&text, &name);
        let sent = if is_five { ConnectPacket::new(options) } else { ConnectPacket::new_v311(options) };
        let ClientPacket::Connect(connect) = read(version, &sent) else { panic!() };
        let meant = (name.clone(), flag, Some(text), Some(name.into()));
        prop_assert_eq!((connect.client_id, connect.is_clean, connect.user, connect.password), meant);
    }

    #[test]
    fn packets_of_the_node_are_read_by_both(
        version in versions(),
        (name, text) in (TEXT, TEXT),
        payload in proptest::collection::vec(any::<u8>(), 0..300),
        (qos, flag, packet_id, number) in (0..3_u8, any::<bool>(), 1..=u16::MAX, 1..1_u32 << 28),
    ) {
        let mut all = BytesMut::new();
        Properties(vec![(id::USER_PROPERTY, PropertyValue::Pair(name.clone(), text.clone()))]).put_content(&mut all);
        let own = [id::MESSAGE_EXPIRY, id::SUBSCRIPTION_ID].map(|id| (id, PropertyValue::Number(number)));
        let properties = (version == Version::Five).then(|| (&all[..], Properties(own.into())));
        let (qos, is_repeated, payload) = (Qos::of(qos).unwrap(), flag && qos > 0, &payload[..]);
        let mut bytes = BytesMut::new();
        OutgoingPublish { name: &name, qos, retain: flag, packet_id, is_repeated, properties, payload }.put_head(&mut bytes, usize::MAX);
        bytes.extend_from_slice(payload);
        is_read_by_both(version, &bytes);

        let assigned = Properties(vec![(id::ASSIGNED_CLIENT_ID, PropertyValue::Text(name))]);
        let answer = |step, reason| ServerPacket::Acknowledgement(Acknowledgement { step, packet_id, reason });
        for packet in [
            ServerPacket::Connected { is_present: flag, properties: assigned },
            ServerPacket::Refused(Reason::NOT_AUTHORIZED),
            answer(Step::Acknowledged, Reason::QUOTA_EXCEEDED),
            answer(Step::Released, Reason::SUCCESS),
            ServerPacket::Subscribed { packet_id, reasons: vec![Reason(qos as u8), Reason::INVALID_FILTER] },
            ServerPacket::Unsubscribed { packet_id, reasons: vec![Reason::NO_SUBSCRIPTION] },
            ServerPacket::Disconnect(Reason::TAKEN_OVER),
ServerPacket::UseAnother { server: "n2:1883".to_owned(), is_accepted: false },
ServerPacket::UseAnother { server: "n2:1883".to_owned(), is_accepted: true },
        ] {
            bytes.clear();
            packet.put(&mut bytes, version, &text, usize::MAX);
            if !bytes.is_empty() {
                is_read_by_both(version, &bytes);
            }
        }
    }
}
