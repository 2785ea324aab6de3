//! How an update is published, beside its value.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::headers::{Headers, HeadersError};

/// How an update is published, beside its value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UpdateOptions {
    /// Publish the value even if it equals the topic's.
    pub always: bool,
    /// Send the value to the subscribers only: the topic keeps the value that it has.
    pub transient: bool,
    /// What is sent and kept with the value.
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

    /// The bits of an update record's flags that hold them.
    #[must_use]
    pub fn bits(&self) -> u8 {
        let bit = |bit: u8, is_set: bool| if is_set { bit } else { 0 };
        bit(Self::ALWAYS, self.always)
            | bit(Self::TRANSIENT, self.transient)
            | bit(Self::HEADERS, !self.headers.is_empty())
    }

    /// Appends what comes between a record's fields and its value.
    pub fn put(&self, record: &mut BytesMut) {
        let headers = self.headers.as_bytes();
        if !headers.is_empty() {
            // They are far shorter by their type.
            record.put_u16_le(headers.len() as u16);
            record.put_slice(headers);
        }
    }

    /// Takes the options from a record's flags and the front of its value. Returns them and the other
    /// flags.
    ///
    /// # Errors
    /// [`OptionsError`].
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
