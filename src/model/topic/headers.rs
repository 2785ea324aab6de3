//! Headers of a value: named texts that a publisher sends with it, such as its content type.
//!
//! They are a CBOR map (RFC 8949) of texts, at most [`HEADERS_BYTES_MAX`] long, and stay the bytes that the client
//! wrote. The cluster gives them no meaning.

use std::fmt;
use std::sync::Arc;

use minicbor::data::Type;
use minicbor::{Decoder, Encoder};

use crate::limits::HEADERS_BYTES_MAX;

/// The headers of a value, which are named strings that the publisher sends with it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Headers {
    /// None without any; behind a thin pointer, since few values have some.
    map: Option<Arc<Box<[u8]>>>,
}

/// The reason why headers are invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HeadersError {
    /// The headers exceed the size limit.
    #[error("headers of {bytes} bytes: at most {HEADERS_BYTES_MAX} are allowed")]
    TooLong {
        /// The size of the headers when encoded as CBOR, in bytes.
        bytes: usize,
    },
    /// The headers are not a CBOR map of strings.
    #[error("the headers are not a CBOR map of strings")]
    Malformed,
    /// A name is empty or occurs twice.
    #[error("a header's name is empty, or two headers have the same name")]
    Name,
}

impl Headers {
    /// Returns an empty set of headers.
    #[must_use]
    pub const fn none() -> Self {
        Self { map: None }
    }

    /// Creates headers from pairs of names and values, and preserves their order.
    ///
    /// # Errors
    /// Returns a [`HeadersError`] if a name is empty or occurs twice, or if the headers exceed the size limit.
    pub fn new<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V), IntoIter: ExactSizeIterator>,
    ) -> Result<Self, HeadersError> {
        let pairs = pairs.into_iter();
        if pairs.len() == 0 {
            return Ok(Self::default());
        }
        let mut encoder = Encoder::new(Vec::new());
        let _infallible = encoder.map(pairs.len() as u64);
        for (name, text) in pairs {
            let _infallible = encoder.str(name.as_ref()).and_then(|more| more.str(text.as_ref()));
        }
        Self::from_bytes(&encoder.into_writer())
    }

    /// Parses headers from the CBOR bytes that a client wrote. An empty slice means no headers.
    ///
    /// # Errors
    /// Returns a [`HeadersError`] if the bytes are not valid headers.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HeadersError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        if bytes.len() > HEADERS_BYTES_MAX {
            return Err(HeadersError::TooLong { bytes: bytes.len() });
        }
        let mut names = std::collections::BTreeSet::new();
        let mut pairs = Pairs::of(bytes).ok_or(HeadersError::Malformed)?;
        for (name, _) in pairs.by_ref() {
            if name.is_empty() || !names.insert(name) {
                return Err(HeadersError::Name);
            }
        }
        if !pairs.is_complete() {
            return Err(HeadersError::Malformed);
        }
        Ok(Self { map: (!names.is_empty()).then(|| Arc::new(bytes.into())) })
    }

    /// Returns the encoded headers, or an empty slice if there are none.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.map.as_ref().map_or(&[], |map| map)
    }

    /// Returns `true` if there are no headers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.map.is_none()
    }

    /// Returns the names and values in the order in which they were written.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        Self::pairs_of(self.as_bytes())
    }

    /// The same of their [bytes](Self::as_bytes), without a copy.
    pub(crate) fn pairs_of(bytes: &[u8]) -> impl Iterator<Item = (&str, &str)> {
        Pairs::of(bytes).into_iter().flatten()
    }

    /// Returns the value of the header with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(other, _)| *other == name).map(|(_, text)| text)
    }
}

impl fmt::Debug for Headers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

/// Reads the pairs of a map of texts, up to the first that is not one.
struct Pairs<'a> {
    decoder: Decoder<'a>,
    /// How many follow; none: up to a break.
    left: Option<u64>,
    is_whole: bool,
}

impl<'a> Pairs<'a> {
    fn of(bytes: &'a [u8]) -> Option<Self> {
        let mut decoder = Decoder::new(bytes);
        let left = decoder.map().ok()?;
        Some(Self { decoder, left, is_whole: false })
    }

    /// Whether the map was read to its end, and nothing follows.
    fn is_complete(&self) -> bool {
        self.is_whole && self.decoder.position() == self.decoder.input().len()
    }
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a str, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        let is_end = match &mut self.left {
            Some(0) => true,
            Some(left) => {
                *left -= 1;
                false
            }
            None => self.decoder.datatype().ok()? == Type::Break && self.decoder.skip().is_ok(),
        };
        if is_end {
            self.is_whole = true;
            return None;
        }
        Some((self.decoder.str().ok()?, self.decoder.str().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_texts_come_back_in_order() {
        let pairs = [("content-type", "text/csv"), ("a", "")];
        let headers = Headers::new(pairs).unwrap();
        assert_eq!(headers.iter().collect::<Vec<_>>(), pairs);
        assert_eq!((headers.get("a"), headers.get("b")), (Some(""), None));
        assert_eq!(Headers::from_bytes(headers.as_bytes()), Ok(headers.clone()));
        assert_eq!(format!("{headers:?}"), r#"{"content-type": "text/csv", "a": ""}"#);
        let none: [(&str, &str); 0] = [];
        assert_eq!(Headers::new(none), Ok(Headers::default()));
        assert!(Headers::default().is_empty() && Headers::default().as_bytes().is_empty());
    }

    #[test]
    fn what_is_refused() {
        let malformed = Err(HeadersError::Malformed);
        assert_eq!(Headers::new([("a", "1"), ("a", "2")]), Err(HeadersError::Name));
        assert_eq!(Headers::new([("", "1")]), Err(HeadersError::Name));
        let cases: [&[u8]; 7] = [
            b"\x01",               // a number
            b"\xa1\x61a",          // cut short
            b"\xa1\x61a\x01",      // a number as the text
            b"\xa1\x61a\x61b\x00", // something after it
            b"\xbf\x61a\x61b",     // without its end
            b"\xa1\x61a\x61\xff",  // not UTF-8
            b"\xbb\xff\xff\xff\xff\xff\xff\xff\xff\x61a\x61b",
        ];
        for bytes in cases {
            assert_eq!(Headers::from_bytes(bytes), malformed, "{bytes:x?}");
        }
        let long = "x".repeat(HEADERS_BYTES_MAX);
        assert!(matches!(Headers::new([("a", long)]), Err(HeadersError::TooLong { .. })));
        // A map of indefinite length is one too.
        let headers = Headers::from_bytes(b"\xbf\x61a\x61b\xff").unwrap();
        assert_eq!(headers.get("a"), Some("b"));
        assert_eq!(Headers::from_bytes(b"\xa0"), Ok(Headers::default()));
    }
}
