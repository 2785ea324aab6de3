//! How values reach a subscriber: its delivery settings, deltas, heartbeats, transactions and unread streams.

mod deltas;
mod heartbeats;
mod settings;
mod transactions;
pub(crate) mod unread_streams;
