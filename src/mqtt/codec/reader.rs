//! The data types of the standard, read from the body of a packet and written to a buffer.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::Violation;

const SHORT: Violation = Violation::malformed("a packet ends within a field");
/// Bytes of a variable byte integer at most.
const VARIABLE_BYTES_MAX: usize = 4;

/// What is left of a body.
#[derive(Debug)]
pub(super) struct Reader(pub(super) Bytes);

impl Reader {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn byte(&mut self) -> Result<u8, Violation> {
        self.0.try_get_u8().map_err(|_| SHORT)
    }

    pub(super) fn two_bytes(&mut self) -> Result<u16, Violation> {
        self.0.try_get_u16().map_err(|_| SHORT)
    }

    pub(super) fn four_bytes(&mut self) -> Result<u32, Violation> {
        self.0.try_get_u32().map_err(|_| SHORT)
    }

    pub(super) fn variable(&mut self) -> Result<u32, Violation> {
        let (number, bytes) = variable_at(&self.0)?.ok_or(SHORT)?;
        self.0.advance(bytes);
        Ok(number)
    }

    pub(super) fn take(&mut self, bytes: usize) -> Result<Bytes, Violation> {
        (bytes <= self.0.len()).then(|| self.0.split_to(bytes)).ok_or(SHORT)
    }

    pub(super) fn data(&mut self) -> Result<Bytes, Violation> {
        let bytes = self.two_bytes()?;
        self.take(bytes.into())
    }

    /// UTF-8 without U+0000 \[MQTT-1.5.4-1, -2\].
    pub(super) fn text(&mut self) -> Result<String, Violation> {
        let text = String::from_utf8(self.data()?.to_vec()).ok();
        let text = text.filter(|text| !text.contains('\0'));
        text.ok_or(Violation::malformed("a string is not UTF-8, or has the character U+0000"))
    }

    pub(super) fn packet_id(&mut self) -> Result<u16, Violation> {
        match self.two_bytes()? {
            0 => Err(Violation::of_protocol("a packet identifier is 0")),
            packet_id => Ok(packet_id),
        }
    }
}

/// The variable byte integer at the beginning of `bytes`, and its length; `None`: its end has not come.
pub(super) fn variable_at(bytes: &[u8]) -> Result<Option<(u32, usize)>, Violation> {
    let mut number = 0;
    for (place, byte) in bytes.iter().take(VARIABLE_BYTES_MAX).enumerate() {
        number |= u32::from(byte & 0x7f) << (7 * place);
        if *byte == 0 && place > 0 {
            return Err(Violation::malformed("a length is not encoded in its shortest form"));
        }
        if byte & 0x80 == 0 {
            return Ok(Some((number, place + 1)));
        }
    }
    match bytes.len() < VARIABLE_BYTES_MAX {
        true => Ok(None),
        false => Err(Violation::malformed("a length has more than four bytes")),
    }
}

pub(super) fn put_variable(buffer: &mut BytesMut, mut number: usize) {
    while number >= 0x80 {
        buffer.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    buffer.put_u8(number as u8);
}

/// Bytes that [`put_variable`] writes.
pub(super) fn variable_bytes(number: usize) -> usize {
    (number.max(1).ilog2() / 7) as usize + 1
}

/// Writes a string or binary data. Names and headers of topics are far shorter than its limit.
pub(super) fn put_data(buffer: &mut BytesMut, bytes: &[u8]) {
    buffer.put_u16(bytes.len() as u16);
    buffer.put_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variable_byte_integers_have_the_forms_of_the_standard() {
        for (number, bytes) in [
            (0, &[0x00][..]),
            (127, &[0x7f]),
            (128, &[0x80, 0x01]),
            (16_383, &[0xff, 0x7f]),
            (16_384, &[0x80, 0x80, 0x01]),
            (268_435_455, &[0xff, 0xff, 0xff, 0x7f]),
        ] {
            let mut written = BytesMut::new();
            put_variable(&mut written, number);
            assert_eq!((&written[..], variable_bytes(number)), (bytes, bytes.len()));
            assert_eq!(variable_at(bytes), Ok(Some((number as u32, bytes.len()))));
            assert_eq!(variable_at(&bytes[..bytes.len() - 1]), Ok(None));
        }
        assert!(variable_at(&[0x80, 0x00]).is_err() && variable_at(&[0xff; 4]).is_err());
    }

    #[test]
    fn strings_are_utf_8_without_a_null_character() {
        let text = |bytes: &'static [u8]| Reader(Bytes::from_static(bytes)).text().ok();
        assert_eq!(text(b"\0\x04\xef\xbb\xbfa").as_deref(), Some("\u{feff}a"));
        for illegal in [&b"\0\x01\0"[..], b"\0\x03\xed\xa0\x80", b"\0\x02a"] {
            assert_eq!(text(illegal), None);
        }
    }
}
