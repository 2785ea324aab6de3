//! The manifest: the start of the log, and the doubts that recovery could not resolve. It is stored in
//! two flushed copies ([`MirroredFile`]).
//!
//! ```text
//! content = first segment u64
//!         · purged? u8 · index u64 · term u64 · chain u64
//!         · cut? u8 · from index u64 · segment u64 · offset u64
//!         · hard state unproven? u8
//! ```
//!
//! `cut?` is 2 instead of 1 if an operator has accepted the loss.
//!
//! The purge point is stored here and not in the identity, so that a purge never rewrites the
//! identity. Doubts are stored here because opening repairs their cause: a second start after a
//! crash would find a sound log, and the node would vote too early.

use crate::damage::Cut;
use crate::disk::{DiskFault, Folder};
use crate::error::OpenError;
use crate::format::{read_u8, read_u64};
use crate::log::mirrored_file::MirroredFile;

/// Name of the two files, which end with `.a` and `.b`. It dates from the first version.
pub(crate) const NAME: &str = "standing";
/// The value of `cut?` for a loss that an operator has accepted.
const ACCEPTED: u8 = 2;

/// The last entry before the part of the log that can be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bound {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) chain: u64,
}

/// The content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// Segments with a lower id are leftovers of a purge.
    pub(crate) first_segment: u64,
    pub(crate) purged: Option<Bound>,
    pub(crate) cut: Option<Cut>,
    pub(crate) hard_state_unproven: bool,
}

impl Manifest {
    /// The same with another purge point.
    pub(crate) fn with_purged(self, first_segment: u64, bound: Bound) -> Self {
        Self { first_segment, purged: Some(bound), ..self }
    }

    /// The same without doubts.
    pub(crate) fn without_doubts(self) -> Self {
        Self { cut: None, hard_state_unproven: false, ..self }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = self.first_segment.to_le_bytes().to_vec();
        let purged = self.purged.map(|bound| [bound.index, bound.term, bound.chain]);
        let cut = self.cut.map(|cut| [cut.from_index, cut.segment, cut.offset]);
        let is_accepted = self.cut.is_some_and(|cut| cut.is_accepted);
        for (numbers, present) in [(purged, 1), (cut, if is_accepted { ACCEPTED } else { 1 })] {
            bytes.push(if numbers.is_some() { present } else { 0 });
            for number in numbers.unwrap_or_default() {
                bytes.extend_from_slice(&number.to_le_bytes());
            }
        }
        bytes.push(u8::from(self.hard_state_unproven));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let triple = |at: usize| {
            let numbers =
                [read_u64(bytes, at + 1)?, read_u64(bytes, at + 9)?, read_u64(bytes, at + 17)?];
            Some((read_u8(bytes, at)? != 0).then_some(numbers))
        };
        Some(Self {
            first_segment: read_u64(bytes, 0)?,
            purged: triple(8)?.map(|[index, term, chain]| Bound { index, term, chain }),
            cut: triple(33)?.map(|[from_index, segment, offset]| Cut {
                from_index,
                segment,
                offset,
                is_accepted: read_u8(bytes, 33) == Some(ACCEPTED),
            }),
            hard_state_unproven: read_u8(bytes, 58)? != 0,
        })
    }
}

/// The files, and what they hold.
#[derive(Debug)]
pub(crate) struct ManifestFile {
    mirrored: MirroredFile,
    current: Option<Manifest>,
}

impl ManifestFile {
    pub(crate) fn open(folder: &Folder) -> Result<Self, OpenError> {
        let (mirrored, content) = MirroredFile::open_in(folder.clone(), NAME)?;
        let damaged = || OpenError::CopiesDamaged { path: folder.path_of(NAME) };
        let current =
            content.map(|content| Manifest::decode(&content).ok_or_else(damaged)).transpose()?;
        Ok(Self { mirrored, current })
    }

    /// `None` before the first save: the log was never created.
    pub(crate) fn current(&self) -> Option<Manifest> {
        self.current
    }

    pub(crate) fn save(&mut self, manifest: Manifest) -> Result<(), DiskFault> {
        if self.current != Some(manifest) {
            self.mirrored.save(&manifest.encode())?;
            self.current = Some(manifest);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_round_trips() {
        let bound = Bound { index: 1, term: 2, chain: 3 };
        let cut = Cut { from_index: 4, segment: 5, offset: 6, is_accepted: false };
        for purged in [None, Some(bound)] {
            for cut in [None, Some(cut), Some(Cut { is_accepted: true, ..cut })] {
                let manifest =
                    Manifest { first_segment: 7, purged, cut, hard_state_unproven: true };
                assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest));
            }
        }
        assert_eq!(Manifest::decode(&[0; 58]), None);
    }
}
