//! Reads bodies of fixed layout: little-endian fields, each checked before it is taken.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::DecodeError;
use quorate_model::id::{Index, Position};

/// Reads a body from its front; returned slices share the frame's memory.
#[derive(Debug)]
pub(crate) struct FixedReader {
    bytes: Bytes,
    whole: usize,
}

impl FixedReader {
    pub(crate) fn new(bytes: Bytes) -> Self {
        let whole = bytes.len();
        Self { bytes, whole }
    }

    fn need(&self, count: usize) -> Result<(), DecodeError> {
        if self.bytes.len() < count {
            return Err(DecodeError::Short { at: self.whole - self.bytes.len() });
        }
        Ok(())
    }

    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        self.need(1)?;
        Ok(self.bytes.get_u8())
    }

    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        self.need(2)?;
        Ok(self.bytes.get_u16_le())
    }

    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        self.need(4)?;
        Ok(self.bytes.get_u32_le())
    }

    pub(crate) fn u64(&mut self) -> Result<u64, DecodeError> {
        self.need(8)?;
        Ok(self.bytes.get_u64_le())
    }

    pub(crate) fn position(&mut self) -> Result<Position, DecodeError> {
        Ok(Position { index: Index(self.u64()?), ordinal: self.u32()? })
    }

    /// The next `count` bytes.
    pub(crate) fn slice(&mut self, count: usize) -> Result<Bytes, DecodeError> {
        self.need(count)?;
        Ok(self.bytes.split_to(count))
    }

    /// UTF-8 text behind a 16-bit length.
    pub(crate) fn text(&mut self, field: &'static str) -> Result<String, DecodeError> {
        let count = usize::from(self.u16()?);
        let bytes = self.slice(count)?;
        match std::str::from_utf8(&bytes) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => Err(DecodeError::Field { field }),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// All remaining bytes.
    pub(crate) fn rest(self) -> Bytes {
        self.bytes
    }

    /// Checks that no bytes remain.
    pub(crate) fn end(self) -> Result<(), DecodeError> {
        match self.bytes.len() {
            0 => Ok(()),
            bytes => Err(DecodeError::Trailing { bytes }),
        }
    }
}

/// Writes a position as [`FixedReader::position`] reads it.
pub(crate) fn put_position(buffer: &mut BytesMut, position: Position) {
    buffer.put_u64_le(position.index.0);
    buffer.put_u32_le(position.ordinal);
}

/// Writes text behind a 16-bit length. Text over 65,535 bytes is cut at a character boundary; no legal
/// path, key or value is that long.
pub(crate) fn put_text(buffer: &mut BytesMut, text: &str) {
    let mut end = text.len().min(usize::from(u16::MAX));
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    let (kept, _) = text.split_at(end);
    buffer.put_u16_le(end as u16);
    buffer.put_slice(kept.as_bytes());
}
