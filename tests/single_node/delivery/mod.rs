//! How values reach a subscriber: its delivery settings, deltas and heartbeats.

mod deltas;
mod heartbeats;
mod settings;
