//! The messages on their way to one client: its Receive Maximum, packet identifiers, and the steps of QoS 1 and 2. Pure.

use std::collections::BTreeMap;

use bytes::BytesMut;

use super::subscriptions::Wanted;
use crate::gateway::mqtt::codec::{
    Acknowledgement, OutgoingPublish, PropertyValue, Qos, Reason, Step, Version, id,
};
use crate::gateway::mqtt::message::Envelope;

/// Messages with QoS 1 or 2 that a client has not acknowledged, whatever it allows.
pub(in crate::gateway::mqtt) const IN_FLIGHT_MAX: usize = 1_024;

/// A message before it has the form for one client.
#[derive(Debug)]
pub(in crate::gateway::mqtt) struct Message<'a> {
    pub(in crate::gateway::mqtt) name: &'a str,
    pub(in crate::gateway::mqtt) retain: bool,
    pub(in crate::gateway::mqtt) envelope: Envelope,
    pub(in crate::gateway::mqtt) payload: &'a [u8],
}

#[derive(Debug)]
pub(in crate::gateway::mqtt) struct Window {
    version: Version,
    in_flight_max: usize,
    packet_bytes_max: usize,
    /// The step that is expected of the client for each packet identifier.
    in_flight: BTreeMap<u16, Step>,
    last_id: u16,
}

impl Window {
    /// For a client with this Receive Maximum and Maximum Packet Size.
    pub(in crate::gateway::mqtt) fn new(
        version: Version,
        receive_maximum: Option<u32>,
        packet_bytes_max: usize,
    ) -> Self {
        let allowed = receive_maximum.map_or(usize::MAX, |most| most as usize);
        let in_flight_max = allowed.min(IN_FLIGHT_MAX);
        Self { version, in_flight_max, packet_bytes_max, in_flight: BTreeMap::new(), last_id: 0 }
    }

    pub(in crate::gateway::mqtt) fn is_full(&self) -> bool {
        self.in_flight.len() >= self.in_flight_max
    }

    /// Appends the PUBLISH of a message, unless that is too large for the client \[MQTT-3.1.2-25\].
    pub(in crate::gateway::mqtt) fn send(
        &mut self,
        output: &mut BytesMut,
        message: Message<'_>,
        wanted: Wanted,
    ) {
        let Message { name, retain, envelope: Envelope { qos, mut properties }, payload } = message;
        let qos = qos.min(wanted.qos);
        let properties = (self.version == Version::Five).then(|| {
            let ids = wanted.subscription_ids.into_iter().map(PropertyValue::Number);
            properties.0.extend(ids.map(|number| (id::SUBSCRIPTION_ID, number)));
            properties
        });
        let expected = match qos {
            Qos::AtMostOnce => None,
            Qos::AtLeastOnce => Some(Step::Acknowledged),
            Qos::ExactlyOnce => Some(Step::Received),
        };
        let packet_id = expected.map_or(0, |_| self.free_id());
        let packet = OutgoingPublish { name, qos, retain, packet_id, properties, payload };
        if packet.put(output, self.packet_bytes_max) {
            self.in_flight.extend(expected.map(|step| (packet_id, step)));
        }
    }

    fn free_id(&mut self) -> u16 {
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            if !self.in_flight.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }

    /// Takes the client's PUBACK, PUBREC or PUBCOMP; gives the PUBREL that follows.
    pub(in crate::gateway::mqtt) fn acknowledged(
        &mut self,
        answer: Acknowledgement,
    ) -> Option<Acknowledgement> {
        let Acknowledgement { step, packet_id, reason } = answer;
        let expected = self.in_flight.get(&packet_id).copied();
        if step != Step::Received || reason.is_failure() {
            if expected == Some(step) {
                self.in_flight.remove(&packet_id);
            }
            return None;
        }
        let reason = match expected {
            Some(Step::Received | Step::Completed) => {
                self.in_flight.insert(packet_id, Step::Completed);
                Reason::SUCCESS
            }
            _ => Reason::PACKET_ID_NOT_FOUND,
        };
        Some(Acknowledgement { step: Step::Released, packet_id, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::mqtt::codec::Properties;

    /// The packet identifier of the next message; `None` if it is not sent.
    fn send(window: &mut Window, qos: Qos, payload: &[u8]) -> Option<u16> {
        let envelope = Envelope { qos, properties: Properties::default() };
        let wanted = Wanted { qos, retain_as_published: false, subscription_ids: Vec::new() };
        let mut output = BytesMut::new();
        window.send(&mut output, Message { name: "a", retain: false, envelope, payload }, wanted);
        Some(u16::from_be_bytes(output.get(5..7)?.try_into().unwrap()))
    }

    fn answer(step: Step, packet_id: u16, reason: Reason) -> Acknowledgement {
        Acknowledgement { step, packet_id, reason }
    }

    #[test]
    fn a_packet_identifier_in_flight_names_one_message() {
        let mut window = Window::new(Version::Three, None, 10);
        assert_eq!(send(&mut window, Qos::AtLeastOnce, b""), Some(1));
        for _ in 0..70_000 {
            let packet_id = send(&mut window, Qos::AtLeastOnce, b"").unwrap();
            assert!(packet_id > 1);
            window.acknowledged(answer(Step::Acknowledged, packet_id, Reason::SUCCESS));
        }
        assert_eq!(send(&mut window, Qos::AtLeastOnce, b"too long"), None);
        for _ in 1..IN_FLIGHT_MAX {
            assert!(!window.is_full() && send(&mut window, Qos::AtLeastOnce, b"").is_some());
        }
        assert!(window.is_full());
    }

    #[test]
    fn qos_2_keeps_its_place_until_it_is_complete_or_refused() {
        let mut window = Window::new(Version::Five, Some(1), 100);
        let packet_id = send(&mut window, Qos::ExactlyOnce, b"").unwrap();
        let success = |step| answer(step, packet_id, Reason::SUCCESS);
        assert_eq!(window.acknowledged(success(Step::Acknowledged)), None);
        assert_eq!(window.acknowledged(success(Step::Received)), Some(success(Step::Released)));
        assert!(window.is_full());
        assert_eq!(
            (window.acknowledged(success(Step::Completed)), window.is_full()),
            (None, false)
        );
        let packet_id = send(&mut window, Qos::ExactlyOnce, b"").unwrap();
        let refusal = answer(Step::Received, packet_id, Reason::UNSPECIFIED);
        assert_eq!((window.acknowledged(refusal), window.is_full()), (None, false));
    }
}
