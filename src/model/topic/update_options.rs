//! Options that control how an update is published.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::headers::{Headers, HeadersError};

/// Options that control how an update is published.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UpdateOptions {
    /// Publishes the value even if it equals the topic's current value.
    pub always: bool,
    /// Sends the value to the subscribers without storing it. The topic keeps its current value.
    pub transient: bool,
    /// The headers that are sent and stored with the value.
    pub headers: Headers,
}

/// Headers in an update record that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// The record ends within them.
    #[error("the headers are cut short")]
    Short,
    /// They are not legal.
    #[error(transparent)]
    Headers(#[from] HeadersError),
}

impl UpdateOptions {
    const ALWAYS: u8 = 1 << 4;
    const TRANSIENT: u8 = 1 << 5;
    const HEADERS: u8 = 1 << 6;

    /// Returns the bits that represent these options in the flags of an update record.
    #[must_use]
    pub fn bits(&self) -> u8 {
        let bit = |bit: u8, is_set: bool| if is_set { bit } else { 0 };
        bit(Self::ALWAYS, self.always)
            | bit(Self::TRANSIENT, self.transient)
            | bit(Self::HEADERS, !self.headers.is_empty())
    }

    /// Appends the headers, if there are any. They belong between a record's fields and its value.
    pub fn put(&self, record: &mut BytesMut) {
        let headers = self.headers.as_bytes();
        if !headers.is_empty() {
            // They are far shorter by their type.
            record.put_u16_le(headers.len() as u16);
            record.put_slice(headers);
        }
    }

    /// Reads the options from a record's flags and from the start of its value. Returns the options and the remaining
    /// flags.
    ///
    /// # Errors
    /// Returns an [`OptionsError`] if the headers are truncated or invalid.
    pub fn take(flags: u8, value: &mut Bytes) -> Result<(Self, u8), OptionsError> {
        let (always, transient) = (flags & Self::ALWAYS != 0, flags & Self::TRANSIENT != 0);
        let mut options = Self { always, transient, headers: Headers::default() };
        if flags & Self::HEADERS != 0 {
            let length = usize::from(value.try_get_u16_le().map_err(|_| OptionsError::Short)?);
            if value.len() < length {
                return Err(OptionsError::Short);
            }
            options.headers = Headers::from_bytes(&value.split_to(length))?;
            if options.headers.is_empty() {
                return Err(HeadersError::Malformed.into());
            }
        }
        Ok((options, flags & !(Self::ALWAYS | Self::TRANSIENT | Self::HEADERS)))
    }
}
