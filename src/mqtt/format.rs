//! What the CONNECT of a client says of the packets that it sends and takes.

use bytes::{Bytes, BytesMut};

use super::codec::{ClientPacket, Connect, Dialect, Reason, ServerPacket, Version, Violation, id};
use super::reasons::Refusal;
use quorate_protocol::ErrorCode;
use quorate_runtime::telemetry::metrics;

/// Characters of an explanation that a client is sent.
const EXPLANATION_LETTERS_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy)]
pub(super) struct Format {
    pub(super) version: Version,
    pub(super) dialect: Dialect,
    pub(super) packet_bytes_max: usize,
    /// Other packets than CONNACK and DISCONNECT may explain a failure.
    wants_problems: bool,
    /// The setting `mqtt.hide_refusals`.
    pub(super) hides_refusals: bool,
}

impl Format {
    pub(super) fn of(version: Version, connect: &Connect, hides_refusals: bool) -> Self {
        let packet_bytes = connect.properties.number(id::MAXIMUM_PACKET_SIZE);
        Self {
            version,
            dialect: connect.dialect,
            packet_bytes_max: packet_bytes.map_or(usize::MAX, |bytes| bytes as usize),
            wants_problems: connect.properties.number(id::REQUEST_PROBLEM_INFORMATION) != Some(0),
            hides_refusals,
        }
    }

    /// A packet of the client after its CONNECT.
    pub(super) fn decode(self, first: u8, body: Bytes) -> Result<ClientPacket, Violation> {
        let first = match first & 0xf0 {
            // In version 3.1, a repeated PUBREL, SUBSCRIBE or UNSUBSCRIBE has the flag DUP.
            kind @ (0x60 | 0x80 | 0xa0) if self.dialect.is_legacy => kind | 2,
            _ => first,
        };
        ClientPacket::decode(self.version, first, body)
    }

    pub(super) fn put(self, output: &mut BytesMut, packet: &ServerPacket, explanation: &str) {
        let is_explained = self.wants_problems
            || matches!(
                packet,
                ServerPacket::Refused(_)
                    | ServerPacket::Disconnect(_)
                    | ServerPacket::UseAnother { .. }
            );
        let letters = explanation.chars().filter(|letter| is_explained && !letter.is_control());
        let explanation: String = letters.take(EXPLANATION_LETTERS_MAX).collect();
        packet.put(output, self.version, &explanation, self.packet_bytes_max);
    }

    /// The reason code and the explanation of a refused message or filter, which is counted.
    pub(super) fn explain(
        self,
        refusal: Refusal,
        reason_of: fn(ErrorCode) -> Reason,
    ) -> (Reason, String) {
        let reason = reason_of(refusal.code);
        metrics::mqtt_refused(reason.0);
        match self.hides_refusals && reason == Reason::NOT_AUTHORIZED {
            true => (Reason::UNSPECIFIED, String::new()),
            false => (reason, refusal.text),
        }
    }
}
