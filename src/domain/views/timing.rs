//! Changes that reference topics follow later: those of a view with a delay, and those that a throttle holds back.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use super::map::Mapped;
use crate::id::Index;
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::specification::{Specification, TopicType};
use crate::topic::value::own;

/// Estimated memory of a waiting change without its values, in bytes.
const WAITING_BYTES: usize = 200;

/// What a view makes of a source at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reading {
    /// Views between the reference topics and a topic that clients write.
    pub(super) depth: u8,
    /// The specification of the source.
    pub(super) source: Arc<Specification>,
    pub(super) headers: Headers,
    pub(super) topics: Vec<Mapped>,
}

/// How many changes of a source have passed in the present period of a throttle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Window {
    /// Log time at which the period began.
    pub(crate) since_ms: u64,
    pub(crate) passed: u32,
    /// There was another one: the newest value follows at the end of the period.
    pub(crate) is_held: bool,
}

/// A change that is due at a log time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) view: u64,
    /// The command that had put the view then: another specification has other changes.
    pub(crate) put: Index,
    pub(crate) source: TopicPath,
    pub(crate) change: WaitingChange,
}

/// What is to be done then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WaitingChange {
    /// The reference topics get the value that the source has then.
    Newest,
    /// They become what the view had made of the source; none: nothing.
    Delayed(Option<Arc<Reading>>),
}

impl Reading {
    /// Its bytes: `depth u8 · type u8 · pairs · headers · count u32 · (path · value)*`; texts and bytes after their length,
    /// a missing value as the length `u32::MAX`.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.depth, self.source.topic_type().code()];
        let mut put = |part: Option<&[u8]>| {
            bytes.put_u32_le(part.map_or(u32::MAX, |part| part.len() as u32));
            bytes.extend_from_slice(part.unwrap_or_default());
        };
        let properties = self.source.properties();
        put(Some(&vec![0; properties.len()]));
        for (key, value) in &properties {
            put(Some(key.as_bytes()));
            put(Some(value.as_bytes()));
        }
        put(Some(self.headers.as_bytes()));
        for mapped in &self.topics {
            put(Some(mapped.path.as_str().as_bytes()));
            put(mapped.value.as_deref());
        }
        bytes
    }

    /// Reads what [`Self::encode`] wrote.
    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        let bytes = &mut bytes;
        let (depth, code) = (bytes.try_get_u8().ok()?, bytes.try_get_u8().ok()?);
        let topic_type = TopicType::from_code(code)?;
        let count = part(bytes)??.len();
        let text = |bytes: &mut Bytes| -> Option<String> {
            Some(std::str::from_utf8(&part(bytes)??).ok()?.to_owned())
        };
        let pairs = (0..count).map(|_| Some((text(bytes)?, text(bytes)?)));
        let pairs = pairs.collect::<Option<Vec<_>>>()?;
        let source = Arc::new(Specification::new(topic_type, pairs).ok()?);
        let headers = Headers::from_bytes(&part(bytes)??).ok()?;
        let mut topics = Vec::new();
        while bytes.has_remaining() {
            let path = TopicPath::parse(&text(bytes)?).ok()?;
            topics.push(Mapped { path, value: part(bytes)?.map(|value| own(&value)) });
        }
        Some(Self { depth, source, headers, topics })
    }

    /// Estimated memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let values = self.topics.iter().filter_map(|mapped| mapped.value.as_ref());
        let paths = self.topics.iter().map(|mapped| WAITING_BYTES + mapped.path.as_str().len());
        let headers = self.headers.as_bytes().len();
        values.map(Bytes::len).sum::<usize>() + paths.sum::<usize>() + headers
    }
}

/// The next part; the inner none is a missing value.
fn part(bytes: &mut Bytes) -> Option<Option<Bytes>> {
    let length = bytes.try_get_u32_le().ok()?;
    if length == u32::MAX {
        return Some(None);
    }
    let is_there = length as usize <= bytes.len();
    is_there.then(|| Some(bytes.split_to(length as usize)))
}

impl Waiting {
    /// Estimated memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        WAITING_BYTES
            + self.source.as_str().len()
            + match &self.change {
                WaitingChange::Delayed(Some(reading)) => reading.bytes(),
                _ => 0,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_comes_back() {
        let path = |text| TopicPath::parse(text).unwrap();
        let reading = Reading {
            depth: 3,
            source: Arc::new(Specification::new(TopicType::Json, [("PRIORITY", "low")]).unwrap()),
            headers: Headers::new([("unit", "m")]).unwrap(),
            topics: vec![
                Mapped { path: path("a"), value: None },
                Mapped { path: path("b/c"), value: Some(Bytes::from_static(b"{}")) },
            ],
        };
        let bytes = reading.encode();
        assert_eq!(Reading::decode(bytes.clone().into()), Some(reading.clone()));
        for cut in 0..bytes.len() {
            assert_ne!(Reading::decode(bytes[..cut].to_vec().into()).as_ref(), Some(&reading));
        }
    }
}
