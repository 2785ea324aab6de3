//! How values reach a subscriber: its delivery settings, deltas, heartbeats, transactions, unread streams and conversions.

mod deltas;
mod heartbeats;
mod settings;
mod transactions;
pub(crate) mod unread_streams;
mod values;
