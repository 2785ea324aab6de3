//! The bodies of the fuzz targets, one for each direction.

use bytes::{Bytes, BytesMut};

use super::codec::{
    ClientPacket, OutgoingPublish, Properties, Qos, Version, take_packet, version_of,
};
use super::handshake::PACKET_BYTES_MAX;
use super::message::{self, Envelope};
use super::names;
use quorate_domain::topic::headers::Headers;

/// What a client sends, in both versions: packets, and what the node makes of their names, filters and properties.
pub fn client_packets(bytes: &[u8]) {
    for version in [Version::Three, Version::Five] {
        let mut input = BytesMut::from(bytes);
        while let Ok(Some((first, body))) = take_packet(&mut input, PACKET_BYTES_MAX) {
            let _any_version = version_of(first, &body);
            match ClientPacket::decode(version, first, body) {
                Ok(ClientPacket::Publish(publish)) => {
                    if let Some(path) =
                        names::path_of(&publish.name).filter(|_| !publish.name.is_empty())
                    {
                        assert_eq!(names::name_of(path.as_str()).as_deref(), Some(&*publish.name));
                    }
                    let topic_type = message::type_for(&publish);
                    assert!(message::value_of(topic_type, &publish.payload).is_some());
                    message::headers_of(&publish, topic_type, Some(0), None)
                        .iter()
                        .for_each(is_sent_legally);
                }
                Ok(ClientPacket::Subscribe { filters, .. }) => {
                    for (filter, _) in &filters {
                        let _any_selector =
                            names::without_share(filter).and_then(names::selector_of);
                    }
                }
                _ => {}
            }
        }
    }
}

/// What a node sends of a value whose headers another client has chosen: lines with a name, a space and a text.
pub fn server_packets(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    Headers::new(text.lines().filter_map(|line| line.split_once(' ')).collect::<Vec<_>>())
        .iter()
        .for_each(is_sent_legally);
}

/// A client could send the PUBLISH that the node makes of these headers.
fn is_sent_legally(headers: &Headers) {
    let (properties, mut encoded, mut output) =
        (Envelope::of(headers).properties, BytesMut::new(), BytesMut::new());
    if properties.0.len() > 64 {
        // The limit of user properties is one for clients.
        return;
    }
    properties.put_content(&mut encoded);
    let sent = OutgoingPublish {
        name: "a",
        qos: Qos::AtLeastOnce,
        retain: false,
        packet_id: 1,
        is_repeated: false,
        properties: Some((&encoded, Properties::default())),
        payload: b"x",
    };
    assert!(sent.put_head(&mut output, usize::MAX));
    output.extend_from_slice(sent.payload);
    let packet = take_packet(&mut output, usize::MAX).ok().flatten();
    let read = packet.map(|(first, body)| ClientPacket::decode(Version::Five, first, body));
    let expected = (&properties, &Bytes::from_static(b"x"));
    assert!(
        matches!(&read, Some(Ok(ClientPacket::Publish(it))) if (&it.properties, &it.payload) == expected),
        "{read:?}"
    );
}
