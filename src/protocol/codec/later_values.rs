//! Enum values that later versions may add to an answer. A client of this version still reads the rest
//! of the answer.
//!
//! Nodes send such a value only to clients that ask for it by [`LATER_VALUES`](crate::handshake::LATER_VALUES).
//! What a client sends is read strictly: a command that is not understood is refused.

use minicbor::decode::Error as ReadError;
use minicbor::{Decode, Decoder};

/// An enum to which later versions may add variants.
pub(crate) trait Growing: Sized {
    /// The value that replaces every variant that this version does not know.
    const LATER: Self;
}

/// Decodes a value; an unknown variant becomes [`Growing::LATER`].
pub(crate) fn growing<'b, Ctx, T: Decode<'b, Ctx> + Growing>(
    decoder: &mut Decoder<'b>,
    context: &mut Ctx,
) -> Result<T, ReadError> {
    Ok(known(decoder, context)?.unwrap_or(T::LATER))
}

/// Decodes an option; `None` if its value contains an unknown variant.
pub(crate) fn known_option<'b, Ctx, T: Decode<'b, Ctx>>(
    decoder: &mut Decoder<'b>,
    context: &mut Ctx,
) -> Result<Option<T>, ReadError> {
    Ok(known::<_, Option<T>>(decoder, context)?.flatten())
}

/// Decodes a list of at most `MAX` items, and skips those that contain an unknown variant.
pub(crate) fn known_items<'b, Ctx, T: Decode<'b, Ctx>, const MAX: usize>(
    decoder: &mut Decoder<'b>,
    context: &mut Ctx,
) -> Result<Vec<T>, ReadError> {
    let at = decoder.position();
    // Lists of indefinite length are made definite before they are read again.
    let count = decoder.array()?.filter(|count| *count <= MAX as u64);
    let count = count.ok_or_else(|| ReadError::message("a list is over its limit").at(at))?;
    let mut items = Vec::new();
    for _ in 0..count {
        items.extend(known::<_, T>(decoder, context)?);
    }
    Ok(items)
}

fn known<'b, Ctx, T: Decode<'b, Ctx>>(
    decoder: &mut Decoder<'b>,
    context: &mut Ctx,
) -> Result<Option<T>, ReadError> {
    let at = decoder.position();
    match T::decode(decoder, context) {
        Err(error) if error.is_unknown_variant() => {
            decoder.set_position(at);
            decoder.skip()?;
            Ok(None)
        }
        found => found.map(Some),
    }
}
