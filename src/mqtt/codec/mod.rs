//! The packets of MQTT 3.1, 3.1.1 and 5 as a server reads and writes them. Pure: bytes in, bytes out.
//!
//! Numbers in brackets name statements of the OASIS standard of version 5.

mod client_packet;
mod properties;
mod reader;
mod server_packet;

pub(super) use self::client_packet::{
    ClientPacket, Connect, FilterOptions, Publish, RetainHandling, announced_bytes, is_connect,
    take_packet, version_of,
};
pub(super) use self::properties::{Properties, Property, PropertyValue, id};
pub(super) use self::server_packet::{OutgoingPublish, ServerPacket};

/// The version of the protocol that a connection speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    /// 3.1 and 3.1.1: they have no properties and few reason codes.
    Three,
    Five,
}

/// What the protocol name and level of CONNECT say beside the [`Version`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Dialect {
    /// Version 3.1: it has no flag Session Present, and no rules for unused flags.
    pub(super) is_legacy: bool,
    /// The client is another broker. Mosquitto says so in place of the options that version 5 has for a filter.
    pub(super) is_bridge: bool,
}

/// The quality of service of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::enum_variant_names, reason = "the names of the standard")]
pub(super) enum Qos {
    AtMostOnce = 0,
    AtLeastOnce = 1,
    ExactlyOnce = 2,
}

impl Qos {
    pub(super) fn of(number: u8) -> Option<Self> {
        [Self::AtMostOnce, Self::AtLeastOnce, Self::ExactlyOnce].get(usize::from(number)).copied()
    }
}

/// A reason code of version 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reason(pub(super) u8);

impl Reason {
    pub(super) const SUCCESS: Self = Self(0x00);
    pub(super) const NO_SUBSCRIPTION: Self = Self(0x11);
    pub(super) const UNSPECIFIED: Self = Self(0x80);
    pub(super) const MALFORMED: Self = Self(0x81);
    pub(super) const PROTOCOL_ERROR: Self = Self(0x82);
    pub(super) const IMPLEMENTATION_SPECIFIC: Self = Self(0x83);
    pub(super) const UNSUPPORTED_VERSION: Self = Self(0x84);
    pub(super) const INVALID_CLIENT_ID: Self = Self(0x85);
    pub(super) const BAD_CREDENTIALS: Self = Self(0x86);
    pub(super) const NOT_AUTHORIZED: Self = Self(0x87);
    pub(super) const UNAVAILABLE: Self = Self(0x88);
    pub(super) const BUSY: Self = Self(0x89);
    pub(super) const SHUTTING_DOWN: Self = Self(0x8b);
    pub(super) const USE_ANOTHER_SERVER: Self = Self(0x9c);
    pub(super) const BAD_AUTHENTICATION_METHOD: Self = Self(0x8c);
    pub(super) const KEEP_ALIVE_TIMEOUT: Self = Self(0x8d);
    pub(super) const TAKEN_OVER: Self = Self(0x8e);
    pub(super) const INVALID_FILTER: Self = Self(0x8f);
    pub(super) const INVALID_NAME: Self = Self(0x90);
    pub(super) const PACKET_ID_NOT_FOUND: Self = Self(0x92);
    pub(super) const RECEIVE_MAXIMUM_EXCEEDED: Self = Self(0x93);
    pub(super) const INVALID_ALIAS: Self = Self(0x94);
    pub(super) const PACKET_TOO_LARGE: Self = Self(0x95);
    pub(super) const QUOTA_EXCEEDED: Self = Self(0x97);
    pub(super) const ADMINISTRATIVE_ACTION: Self = Self(0x98);
    pub(super) const INVALID_PAYLOAD: Self = Self(0x99);

    pub(super) fn is_failure(self) -> bool {
        self.0 >= Self::UNSPECIFIED.0
    }
}

/// The four packets that acknowledge a message or a step of its delivery; the numbers are their packet types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// PUBACK
    Acknowledged = 4,
    /// PUBREC
    Received = 5,
    /// PUBREL
    Released = 6,
    /// PUBCOMP
    Completed = 7,
}

/// One of these packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Acknowledgement {
    pub(super) step: Step,
    pub(super) packet_id: u16,
    pub(super) reason: Reason,
}

/// What a client has done against the standard or a limit; its connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Violation {
    pub(super) reason: Reason,
    pub(super) text: &'static str,
}

impl Violation {
    pub(super) const fn new(reason: Reason, text: &'static str) -> Self {
        Self { reason, text }
    }

    const fn malformed(text: &'static str) -> Self {
        Self::new(Reason::MALFORMED, text)
    }

    pub(super) const fn of_protocol(text: &'static str) -> Self {
        Self::new(Reason::PROTOCOL_ERROR, text)
    }
}
