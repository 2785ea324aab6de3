//! The form of identifiers, paths and addresses in the messages of the protocols.

mod cbor;
#[cfg(feature = "server")]
pub mod json;
