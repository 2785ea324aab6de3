//! The protocol between clients and nodes: frames, messages, error codes, and the order in which
//! messages may be sent.
//!
//! Owns the bytes between a client and a node and the meaning of every number in them;
//! `docs/reference/protocol.md` describes the same for other languages. No sockets, clock or tasks: everything
//! here is a function from bytes to a value or back.
//!
//! ```text
//! frame = length u32 · kind u8 · body        length counts kind and body; integers little-endian
//! ```
//!
//! Updates, events and acknowledgements have a fixed layout; every other body is CBOR (RFC 8949) with
//! numbered fields. Input is untrusted: every length is checked against the available bytes and against
//! a named limit before anything is allocated, and every failure is a [`DecodeError`]. The module `json` spells the same
//! messages for browsers.

#![warn(missing_docs)]

pub mod client_message;
mod codec;
pub mod command;
pub mod conversation;
pub mod delivery;
pub mod error_code;
pub mod frame;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
pub mod handshake;
#[cfg(feature = "server")]
pub mod json;
pub mod peer_message;
pub mod queues;
pub mod read;
pub mod server_message;
pub mod topic;

pub use command::transaction;

pub use client_message::ClientMessage;
pub use codec::{record, value_delta};
pub use error_code::ErrorCode;
pub use frame::kind;
pub use server_message::ServerMessage;

/// The client protocol's version, in the hello and in [`ALPN`].
pub const VERSION: u16 = 1;
/// The client protocol's name in the TLS handshake.
pub const ALPN: &[u8] = b"quorate/1";
/// The name of MQTT in the handshake of QUIC, on the port for clients.
#[cfg(feature = "server")]
pub const MQTT_ALPN: &[u8] = b"mqtt";
/// The peer protocol's name in the TLS handshake.
pub const PEER_ALPN: &[u8] = b"quorate-peer/1";

/// Why bytes are not a message of this protocol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A frame without a kind.
    #[error("a frame without a kind")]
    Empty,
    /// A kind that is not allowed on this stream, or that this version does not know.
    #[error("kind {kind} is not known on this stream")]
    UnknownKind {
        /// The kind byte of the frame.
        kind: u8,
    },
    /// A body longer than its kind allows.
    #[error("a body of {bytes} bytes is over the limit of {bytes_max} for kind {kind}")]
    TooLong {
        /// The kind of the frame.
        kind: u8,
        /// The length of the body, in bytes.
        bytes: usize,
        /// The limit for this kind, in bytes.
        bytes_max: usize,
    },
    /// A body of fixed layout that ends before the field at this offset.
    #[error("the body is cut short at byte {at}")]
    Short {
        /// The offset in the body, in bytes.
        at: usize,
    },
    /// A body of fixed layout with bytes after its last field, or a CBOR item with bytes after it.
    #[error("{bytes} bytes follow the message")]
    Trailing {
        /// The number of surplus bytes.
        bytes: usize,
    },
    /// A field with an illegal value.
    #[error("the field {field} has an invalid value")]
    Field {
        /// Its name on the protocol page.
        field: &'static str,
    },
    /// A body that is not the CBOR that its kind requires.
    #[error("the CBOR body is invalid at byte {at}: {fault}")]
    Cbor {
        /// The offset in the body, in bytes; 0 if the parser reports none.
        at: usize,
        /// The kind of mistake.
        fault: CborFault,
    },
    /// A line, or a part of it, that is not the JSON of a message.
    #[cfg(feature = "server")]
    #[error("{0}")]
    Json(json::JsonError),
}

/// The kind of mistake in a CBOR body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CborFault {
    /// It ends in the middle.
    #[error("it is cut short")]
    Short,
    /// An item of another type than the field's.
    #[error("an item of the wrong type")]
    Type,
    /// A variant that this version does not know.
    #[error("an unknown variant")]
    Variant,
    /// A field that must be there is not.
    #[error("a required field is missing")]
    Missing,
    /// A value over its limit, or not well-formed.
    #[error("an invalid value")]
    Value,
}

impl DecodeError {
    /// The error code that a node sends for it.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownKind { .. } => ErrorCode::UnknownKind,
            Self::TooLong { .. } => ErrorCode::FrameTooLong,
            Self::Empty
            | Self::Short { .. }
            | Self::Trailing { .. }
            | Self::Field { .. }
            | Self::Cbor { .. } => ErrorCode::Malformed,
            #[cfg(feature = "server")]
            Self::Json(_) => ErrorCode::Malformed,
        }
    }
}
