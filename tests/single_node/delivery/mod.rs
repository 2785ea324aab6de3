//! How values reach a subscriber: its delivery settings, deltas, heartbeats and transactions.

mod deltas;
mod heartbeats;
mod settings;
mod transactions;
