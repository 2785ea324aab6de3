//! The bytes of the calls that nodes pass on to each other for clients, and of their answers.

use bytes::Bytes;

use super::authentication::{CredentialsVerdict, HandlerCall};
use super::metrics::{MetricsCall, NodeMetrics};
use super::requests::{CallOutcome, ForwardedCall};
use super::snapshots::{MemberSnapshot, SnapshotCall};
use crate::DecodeError;
use crate::codec::cbor;

macro_rules! as_cbor {
    ($($name:ident),+) => {
        $(
            impl $name {
                /// As CBOR.
                #[must_use]
                pub fn encode(&self) -> Bytes {
                    cbor::encode(self)
                }

                /// Reads it.
                ///
                /// # Errors
                /// [`DecodeError`].
                pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
                    cbor::take(bytes)
                }
            }
        )+
    };
}

as_cbor!(HandlerCall, CredentialsVerdict, MetricsCall, NodeMetrics, ForwardedCall, CallOutcome);
as_cbor!(SnapshotCall, MemberSnapshot);
