//! The native protocol's front: frames over QUIC to and from the session service.

pub(crate) mod bulk_stream;
pub(crate) mod connection;
pub mod encode;
pub(crate) mod event_writer;
pub(crate) mod handshake;
pub mod listener;
mod sessionless_read;
pub(crate) mod starting;
