//! How values reach a subscriber: its delivery settings, and deltas.

mod deltas;
mod settings;
