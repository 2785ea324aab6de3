//! Postings of a sealed segment: the commands for each key, packed into leaves.
//!
//! ```text
//! tree key = segment id u64 (big-endian) · leaf number u32 (big-endian)
//! leaf     = version u8 (2) · { key length u16 · key · count u32 · { posting }* }*
//! posting  = position (varint, less the one before in this group)
//! position = entry << 16 | number of the command in it
//! ```
//!
//! Leaves are in key order, and a key with more postings than fit continues in the next leaf. A
//! lookup is a binary search over the leaves, whose number is in the segment's row.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::store::VALUE_BYTES_LIMIT;

const LEAF_VERSION: u8 = 2;
/// Largest leaf, bytes: below the store's value limit.
const LEAF_BYTES: usize = VALUE_BYTES_LIMIT - 64;
/// Longest key of a posting, bytes: a topic path and a byte for the kind of key.
pub const POSTING_KEY_BYTES_MAX: usize = (1 << 10) + 1;

/// Collects the postings of one segment and packs them.
#[derive(Debug, Default)]
pub(super) struct PostingsBuilder {
    keys: Vec<u8>,
    found: Vec<Found>,
}

#[derive(Debug, Clone, Copy)]
struct Found {
    /// The first bytes of the key, big-endian, padded with zeros: it distinguishes most keys
    /// without reading their bytes, and all that are a topic's identifier.
    prefix: u128,
    key_start: u32,
    key_bytes: u32,
    position: u64,
}

/// Bytes of a key that [`Found::prefix`] holds.
const PREFIX_BYTES: usize = size_of::<u128>();

fn prefix_of(key: &[u8]) -> u128 {
    let mut prefix = [0; PREFIX_BYTES];
    for (to, from) in prefix.iter_mut().zip(key) {
        *to = *from;
    }
    u128::from_be_bytes(prefix)
}

impl PostingsBuilder {
    /// Adds a posting. Longer keys are cut at [`POSTING_KEY_BYTES_MAX`]: lookups cut the key as
    /// well, and readers check the records anyway.
    pub(super) fn add(&mut self, key: &[u8], position: u64) {
        let key = cut(key);
        let number = |bytes: usize| u32::try_from(bytes).expect("a segment is at most 1 GiB");
        let (key_start, key_bytes) = (number(self.keys.len()), number(key.len()));
        self.keys.extend_from_slice(key);
        let prefix = prefix_of(key);
        self.found.push(Found { prefix, key_start, key_bytes, position });
    }

    /// Number of postings.
    pub(super) fn len(&self) -> usize {
        self.found.len()
    }

    /// Packs everything into leaves, in order.
    pub(super) fn into_leaves(mut self) -> Vec<Bytes> {
        let keys = std::mem::take(&mut self.keys);
        let key_of = |found: &Found| {
            let start = found.key_start as usize;
            keys.get(start..start + found.key_bytes as usize).unwrap_or_default()
        };
        let by_key = |a: &Found, b: &Found| {
            // If neither key is longer than the prefix, the shorter one comes first.
            a.prefix.cmp(&b.prefix).then_with(|| {
                if a.key_bytes.max(b.key_bytes) as usize <= PREFIX_BYTES {
                    a.key_bytes.cmp(&b.key_bytes)
                } else {
                    key_of(a).cmp(key_of(b))
                }
            })
        };
        self.found.sort_unstable_by(|a, b| by_key(a, b).then(a.position.cmp(&b.position)));
        let mut leaves = Vec::new();
        let mut leaf = LeafBuilder::default();
        for group in self.found.chunk_by(|a, b| by_key(a, b).is_eq()) {
            let Some(first) = group.first() else { continue };
            let key = key_of(first);
            let mut open = false;
            for found in group {
                // A posting takes at most 10 bytes, a new group its key and another six bytes.
                let needed = if open { 10 } else { key.len() + 16 };
                if leaf.bytes.len() + needed > LEAF_BYTES {
                    leaves.extend(leaf.seal());
                    open = false;
                }
                if !open {
                    leaf.open_group(key);
                    open = true;
                }
                leaf.push(found.position);
            }
        }
        leaves.extend(leaf.seal());
        leaves
    }
}

#[derive(Debug, Default)]
struct LeafBuilder {
    bytes: BytesMut,
    count_at: usize,
    count: u32,
    last: u64,
}

impl LeafBuilder {
    fn open_group(&mut self, key: &[u8]) {
        self.close_group();
        if self.bytes.is_empty() {
            self.bytes.put_u8(LEAF_VERSION);
        }
        self.bytes.put_u16_le(u16::try_from(key.len()).expect("keys are cut at 1,025 bytes"));
        self.bytes.put_slice(key);
        self.count_at = self.bytes.len();
        self.bytes.put_u32_le(0);
        self.count = 0;
        self.last = 0;
    }

    fn push(&mut self, position: u64) {
        put_varint(&mut self.bytes, position - self.last);
        self.last = position;
        self.count += 1;
    }

    fn close_group(&mut self) {
        let count = self.count.to_le_bytes();
        if let (Some(location), true) =
            (self.bytes.get_mut(self.count_at..self.count_at + 4), self.count > 0)
        {
            location.copy_from_slice(&count);
        }
        self.count = 0;
    }

    fn seal(&mut self) -> Option<Bytes> {
        self.close_group();
        let bytes = self.bytes.split().freeze();
        (!bytes.is_empty()).then_some(bytes)
    }
}

/// Whether a leaf begins with a key below this one. `None` means damage.
pub(super) fn begins_below(leaf: &[u8], key: &[u8]) -> Option<bool> {
    Some(take_key(&mut leaf.strip_prefix(&[LEAF_VERSION])?)? < cut(key))
}

/// Appends the positions that a leaf has for a key, and returns whether the next leaf may have more. `None` means damage.
pub(super) fn read_leaf(leaf: &[u8], key: &[u8], positions: &mut Vec<u64>) -> Option<bool> {
    let (mut rest, key) = (leaf.strip_prefix(&[LEAF_VERSION])?, cut(key));
    let mut before = None;
    while !rest.is_empty() {
        let group = take_key(&mut rest)?;
        if before.replace(group) >= Some(group) {
            return None;
        }
        if group > key {
            return Some(false);
        }
        let (is_wanted, mut last) = (group == key, 0_u64);
        for _ in 0..rest.try_get_u32_le().ok()? {
            last = last.checked_add(take_varint(&mut rest)?)?;
            if is_wanted {
                positions.push(last);
            }
        }
    }
    before.map(|_| true)
}

fn take_key<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let key_bytes = usize::from(rest.try_get_u16_le().ok()?);
    rest.split_off(..key_bytes)
}

/// The tree key of a leaf.
pub(super) fn leaf_key(segment: u64, leaf: u32) -> Bytes {
    let mut key = BytesMut::with_capacity(12);
    key.put_u64(segment);
    key.put_u32(leaf);
    key.freeze()
}

fn cut(key: &[u8]) -> &[u8] {
    key.get(..POSTING_KEY_BYTES_MAX).unwrap_or(key)
}

pub(super) fn put_varint(out: &mut impl BufMut, mut number: u64) {
    while number >= 0x80 {
        out.put_u8((number as u8) | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

pub(super) fn take_varint(bytes: &mut impl Buf) -> Option<u64> {
    let mut number = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = bytes.try_get_u8().ok()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn packed(items: &[(&[u8], u64)]) -> Vec<Bytes> {
        let mut builder = PostingsBuilder::default();
        for (key, position) in items {
            builder.add(key, *position);
        }
        let leaves = builder.into_leaves();
        assert!(leaves.iter().all(|leaf| leaf.len() < VALUE_BYTES_LIMIT));
        leaves
    }

    fn positions(leaves: &[Bytes], key: &[u8]) -> Vec<u64> {
        let mut positions = Vec::new();
        for leaf in leaves {
            read_leaf(leaf, key, &mut positions).unwrap();
        }
        positions
    }

    #[test]
    fn positions_come_back_in_order() {
        let leaves = packed(&[(b"b", 5 << 16), (b"a", 1 << 16), (b"b", 3 << 16 | 2)]);
        assert_eq!(leaves.len(), 1);
        assert_eq!(positions(&leaves, b"a"), [1 << 16]);
        assert_eq!(positions(&leaves, b"b"), [3 << 16 | 2, 5 << 16]);
        assert!(positions(&leaves, b"c").is_empty());
        let keys = [b"a", b"b", b"c"];
        assert_eq!(keys.map(|key| begins_below(&leaves[0], key).unwrap()), [false, true, true]);
        let may_continue = |key: &[u8; 1]| read_leaf(&leaves[0], key, &mut Vec::new()).unwrap();
        assert_eq!(keys.map(may_continue), [false, true, true]);
    }

    #[test]
    fn a_key_with_many_postings_takes_several_leaves() {
        let items: Vec<(&[u8], u64)> = (0..100_000_u64).map(|n| (&b"busy"[..], n << 16)).collect();
        let leaves = packed(&items);
        assert!(leaves.len() > 2);
        let back = positions(&leaves, b"busy").into_iter();
        assert!(back.eq(items.iter().map(|(_, position)| *position)));
    }

    #[test]
    fn no_postings_no_leaves() {
        assert!(packed(&[]).is_empty());
    }

    proptest! {
        #[test]
        fn any_postings_come_back(items in proptest::collection::vec(
            (proptest::collection::vec(any::<u8>(), 0..4), any::<u64>()), 0..200)
        ) {
            let refs: Vec<(&[u8], u64)> = items.iter().map(|(key, at)| (&key[..], *at)).collect();
            let leaves = packed(&refs);
            for (key, _) in &items {
                let mut expected: Vec<u64> =
                    items.iter().filter(|(other, _)| other == key).map(|(_, at)| *at).collect();
                expected.sort_unstable();
                prop_assert_eq!(positions(&leaves, key), expected);
            }
        }

        #[test]
        fn any_bytes_decode_or_do_not(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let leaf = [&[LEAF_VERSION], &bytes[..]].concat();
            let _ = (begins_below(&leaf, b"key"), read_leaf(&leaf, b"key", &mut Vec::new()));
        }
    }
}
