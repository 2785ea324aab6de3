//! One message of a stream; `mod.rs` has the grammar.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::connection::CloseCode;

/// The longest message.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024;
/// What the bytes before the data take at most.
pub(super) const HEAD_BYTES_MAX: usize = NUMBER_BYTES_MAX + 1;
/// A number has 63 bits.
const NUMBER_BYTES_MAX: usize = 9;

pub(super) const DATA: u8 = 0;
pub(super) const END: u8 = 1;
pub(super) const CREDIT: u8 = 2;
pub(super) const STOP: u8 = 3;

/// What is said of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    Data(Bytes),
    /// The end of what is sent; with a code it is a reset.
    End(Option<CloseCode>),
    Credit(u64),
    Stop(CloseCode),
}

impl Message {
    /// The stream and what is said of it; none: the bytes are no message.
    pub(super) fn decode(mut rest: Bytes) -> Option<(u64, Self)> {
        let stream = take_number(&mut rest)?;
        let message = match rest.try_get_u8().ok()? {
            DATA if !rest.is_empty() => Self::Data(std::mem::take(&mut rest)),
            END if rest.is_empty() => Self::End(None),
            END => Self::End(Some(take_code(&mut rest)?)),
            CREDIT => Self::Credit(take_number(&mut rest)?),
            STOP => Self::Stop(take_code(&mut rest)?),
            _ => return None,
        };
        rest.is_empty().then_some((stream, message))
    }
}

/// A message without data.
pub(super) fn signal(stream: u64, kind: u8, number: Option<u64>) -> Bytes {
    let mut buffer = BytesMut::with_capacity(HEAD_BYTES_MAX + NUMBER_BYTES_MAX);
    put_head(&mut buffer, stream, kind);
    number.into_iter().for_each(|number| put_number(&mut buffer, number));
    buffer.freeze()
}

/// Begins a message.
pub(super) fn put_head(buffer: &mut BytesMut, stream: u64, kind: u8) {
    put_number(buffer, stream);
    buffer.put_u8(kind);
}

fn put_number(buffer: &mut BytesMut, mut number: u64) {
    while number >= 0x80 {
        buffer.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    buffer.put_u8(number as u8);
}

fn take_number(bytes: &mut Bytes) -> Option<u64> {
    let mut number = 0;
    for place in 0..NUMBER_BYTES_MAX {
        let byte = bytes.try_get_u8().ok()?;
        number |= u64::from(byte & 0x7f) << (7 * place);
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take_code(bytes: &mut Bytes) -> Option<CloseCode> {
    u32::try_from(take_number(bytes)?).ok().map(CloseCode)
}
