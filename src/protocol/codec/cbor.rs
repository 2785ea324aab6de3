//! Encoding and decoding of CBOR bodies.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::{BufMut, Bytes, BytesMut};
use minicbor::decode::Error as ReadError;
use minicbor::encode::{Error as WriteError, Write};
use minicbor::{Decode, Decoder, Encode, Encoder};

use crate::codec::definite::definite;
use crate::{CborFault, DecodeError};

/// Appends the CBOR of `value`.
pub(crate) fn put<T: Encode<()>>(buffer: &mut BytesMut, value: &T) {
    struct Sink<'a>(&'a mut BytesMut);

    impl Write for Sink<'_> {
        type Error = Infallible;

        fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
            self.0.put_slice(bytes);
            Ok(())
        }
    }

    let written = minicbor::encode(value, Sink(buffer));
    debug_assert!(written.is_ok(), "memory takes every byte and our types encode");
}

/// The CBOR of `value`.
pub(crate) fn encode(value: &impl Encode<()>) -> Bytes {
    let mut buffer = BytesMut::new();
    put(&mut buffer, value);
    buffer.freeze()
}

/// The length of the encoding, which is not kept.
pub(crate) fn length(value: &impl Encode<()>) -> usize {
    struct Count(usize);

    impl Write for Count {
        type Error = Infallible;

        fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
            self.0 += bytes.len();
            Ok(())
        }
    }

    let mut count = Count(0);
    let _infallible = minicbor::encode(value, &mut count);
    count.0
}

/// Reads one CBOR item that must fill `bytes`, in any form that RFC 8949 allows.
pub(crate) fn take<T: for<'b> Decode<'b, ()>>(bytes: &[u8]) -> Result<T, DecodeError> {
    match take_definite(bytes) {
        // The library reads lists and texts of indefinite length in some places only.
        Err(error) => definite(bytes).and_then(|bytes| take_definite(&bytes).ok()).ok_or(error),
        found => found,
    }
}

fn take_definite<'b, T: Decode<'b, ()>>(bytes: &'b [u8]) -> Result<T, DecodeError> {
    let mut decoder = Decoder::new(bytes);
    let value = decoder.decode().map_err(|error| fault(&error))?;
    match bytes.len() - decoder.position() {
        0 => Ok(value),
        rest => Err(DecodeError::Trailing { bytes: rest }),
    }
}

fn fault(error: &ReadError) -> DecodeError {
    let fault = if error.is_end_of_input() {
        CborFault::Short
    } else if error.is_type_mismatch() || error.is_tag_mismatch() {
        CborFault::Type
    } else if error.is_unknown_variant() {
        CborFault::Variant
    } else if error.is_missing_value() {
        CborFault::Missing
    } else {
        CborFault::Value
    };
    DecodeError::Cbor { at: error.position().unwrap_or(0), fault }
}

/// A list of at most `MAX` items; a longer one is refused before its items are read.
pub(crate) fn list<'b, Ctx, T: Decode<'b, Ctx>, const MAX: usize>(
    decoder: &mut Decoder<'b>,
    context: &mut Ctx,
) -> Result<Vec<T>, ReadError> {
    let at = decoder.position();
    let mut items = Vec::new();
    for item in decoder.array_iter_with(context)? {
        if items.len() == MAX {
            return Err(ReadError::message("a list is over its limit").at(at));
        }
        items.push(item?);
    }
    Ok(items)
}

/// A map of texts with at most `MAX` entries.
pub(crate) fn texts<Ctx, const MAX: usize>(
    decoder: &mut Decoder<'_>,
    _: &mut Ctx,
) -> Result<BTreeMap<String, String>, ReadError> {
    let at = decoder.position();
    let mut entries = BTreeMap::new();
    for entry in decoder.map_iter::<&str, &str>()? {
        let (key, value) = entry?;
        if entries.len() == MAX {
            return Err(ReadError::message("a map is over its limit").at(at));
        }
        entries.insert(key.to_owned(), value.to_owned());
    }
    Ok(entries)
}

/// A byte string as `Bytes`, in its own allocation.
pub(crate) mod blob {
    use super::{Bytes, Decoder, Encoder, ReadError, Write, WriteError};

    pub(crate) fn encode<Ctx, W: Write>(
        bytes: &Bytes,
        encoder: &mut Encoder<W>,
        _: &mut Ctx,
    ) -> Result<(), WriteError<W::Error>> {
        encoder.bytes(bytes)?.ok()
    }

    pub(crate) fn decode<Ctx>(decoder: &mut Decoder<'_>, _: &mut Ctx) -> Result<Bytes, ReadError> {
        Ok(Bytes::copy_from_slice(decoder.bytes()?))
    }
}

/// A byte string or nothing: absent, or CBOR null.
pub(crate) mod blob_option {
    use super::{Bytes, Decoder, Encoder, ReadError, Write, WriteError};

    pub(crate) fn encode<Ctx, W: Write>(
        bytes: &Option<Bytes>,
        encoder: &mut Encoder<W>,
        _: &mut Ctx,
    ) -> Result<(), WriteError<W::Error>> {
        match bytes {
            Some(bytes) => encoder.bytes(bytes)?.ok(),
            None => encoder.null()?.ok(),
        }
    }

    pub(crate) fn decode<Ctx>(
        decoder: &mut Decoder<'_>,
        _: &mut Ctx,
    ) -> Result<Option<Bytes>, ReadError> {
        if decoder.datatype()? == minicbor::data::Type::Null {
            decoder.null()?;
            return Ok(None);
        }
        Ok(Some(Bytes::copy_from_slice(decoder.bytes()?)))
    }

    #[expect(clippy::option_option, reason = "the shape that the derive asks for: a nil option")]
    pub(crate) fn nil() -> Option<Option<Bytes>> {
        Some(None)
    }

    pub(crate) fn is_nil(bytes: &Option<Bytes>) -> bool {
        bytes.is_none()
    }
}
