//! A crate without code: its manifest says why it exists.
