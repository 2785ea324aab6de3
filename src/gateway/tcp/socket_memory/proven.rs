//! Remembers the digests of credentials that the node has accepted lately, so that a flood is not blamed on their users. Pure.

use std::collections::HashSet;

/// The older half is forgotten when the newer one is full.
const HALF_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Proven {
    newer: HashSet<u64>,
    older: HashSet<u64>,
}

impl Proven {
    pub(super) fn insert(&mut self, digest: u64) {
        if self.newer.insert(digest) && self.newer.len() >= HALF_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
    }

    pub(super) fn contains(&self, digest: u64) -> bool {
        self.newer.contains(&digest) || self.older.contains(&digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_credentials_that_return_stay_known() {
        let mut proven = Proven::default();
        for digest in 1..100_000 {
            proven.insert(if digest % 1_000 == 0 { 0 } else { digest });
        }
        assert_eq!([0, 1, 99_999].map(|it| proven.contains(it)), [true, false, true]);
    }
}
