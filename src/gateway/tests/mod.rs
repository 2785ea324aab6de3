//! Models that hold delivery through the native encoding.

mod delivery_model;
mod resume_model;
mod tree_model;

use bytes::{Bytes, BytesMut};

use crate::delivery::write_buffer::WriteBuffer;
use quorate_protocol::frame::take_payload;

/// The kinds and bodies of all frames that were written.
fn frames(mut write_buffer: WriteBuffer) -> Vec<(u8, Bytes)> {
    let mut bytes = BytesMut::new();
    write_buffer.take().iter().for_each(|chunk| bytes.extend_from_slice(chunk));
    let mut frames = Vec::new();
    while let Some(payload) = take_payload(&mut bytes, 1 << 20).unwrap() {
        frames.push((payload[0], payload.slice(1..)));
    }
    frames
}
