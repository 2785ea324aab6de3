//! Specifications, each shared by all topics that have it.

use std::borrow::Borrow;
use std::sync::Arc;

use bytes::BufMut;
use imbl::OrdMap;

use crate::topic::specification::Specification;

/// The specifications in use, by their canonical bytes.
#[derive(Debug, Clone, Default)]
pub(super) struct Specifications {
    shared: OrdMap<Box<[u8]>, Shared>,
    /// Estimated memory.
    bytes: usize,
}

/// A specification and how many topics have it.
#[derive(Debug, Clone)]
struct Shared {
    specification: Arc<Specification>,
    topics: u64,
}

impl Specifications {
    /// The specification for one more topic.
    pub(super) fn share<S>(&mut self, specification: S) -> Arc<Specification>
    where
        S: Borrow<Specification> + Into<Arc<Specification>>,
    {
        let key = canonical(specification.borrow());
        if let Some(shared) = self.shared.get_mut(key.as_slice()) {
            shared.topics += 1;
            return Arc::clone(&shared.specification);
        }
        let specification: Arc<Specification> = specification.into();
        let shared = Shared { specification: Arc::clone(&specification), topics: 1 };
        self.bytes += bytes_of(&key);
        self.shared.insert(key.into_boxed_slice(), shared);
        specification
    }

    /// A topic that had a specification is gone.
    pub(super) fn unshare(&mut self, specification: &Specification) {
        let key = canonical(specification);
        if let Some(shared) = self.shared.get_mut(key.as_slice()) {
            shared.topics -= 1;
            if shared.topics == 0 {
                self.shared.remove(key.as_slice());
                self.bytes -= bytes_of(&key);
            }
        }
    }

    /// Estimated memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Checks them against those of all topics.
    pub(super) fn check<'a>(
        &self,
        used: impl Iterator<Item = &'a Arc<Specification>>,
    ) -> Result<(), &'static str> {
        let mut uses: OrdMap<Box<[u8]>, u64> = OrdMap::new();
        for specification in used {
            let key = canonical(specification).into_boxed_slice();
            let shared = self.shared.get(&key).map(|shared| &shared.specification);
            if !shared.is_some_and(|shared| Arc::ptr_eq(shared, specification)) {
                return Err("a specification is not shared");
            }
            *uses.entry(key).or_default() += 1;
        }
        let counted = self.shared.iter().map(|(key, shared)| (key, &shared.topics));
        if !counted.eq(uses.iter()) {
            return Err("the uses of specifications are miscounted");
        }
        if uses.keys().map(|key| bytes_of(key)).sum::<usize>() != self.bytes {
            return Err("the bytes of specifications are miscounted");
        }
        Ok(())
    }
}

/// Estimated memory of a specification with these canonical bytes: its texts are in the key and in a map of properties.
fn bytes_of(canonical: &[u8]) -> usize {
    const SPECIFICATION_BYTES: usize = 640;
    SPECIFICATION_BYTES + 2 * canonical.len()
}

/// One byte sequence per specification, for sharing and for the state hash.
pub(in crate::topic) fn canonical(specification: &Specification) -> Vec<u8> {
    /// Room for a few properties, so that the vector seldom grows: it is made twice for each topic that is added or loaded.
    const BYTES: usize = 128;
    let mut bytes = Vec::with_capacity(BYTES);
    bytes.push(specification.topic_type().code());
    for (key, value) in specification.property_texts() {
        for text in [key, value] {
            bytes.put_u32_le(text.len() as u32);
            bytes.extend_from_slice(text.as_bytes());
        }
    }
    bytes
}
