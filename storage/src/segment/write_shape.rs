//! Tells a torn write from damage to a complete one, by its shape.
//!
//! Each write to a segment begins with a durable mark, goes over zeros, and is flushed before the next one begins. A power
//! failure therefore leaves any subset of the sectors of one write, with zeros or the end of the file in place of the others.
//! Such a write was never acknowledged. Any other damage may have hit a write that was. A disk that replaces the last flushed
//! sectors by zeros leaves the same shape as a power failure, and only evidence outside the log can show that.
//!
//! Zeros alone do not show a missing sector, because a value may consist of zeros. So the mark of a group that spans sectors
//! states the group's [`WriteShape`].

use crate::disk::{DiskFault, NamedFile};
use crate::record::{DURABLE_MARK_BYTES, Position, write_durable_mark};

/// The smallest unit that a disk writes completely or not at all. Larger units are multiples of it.
const SECTOR_BYTES: u64 = 512;
/// The most that a sector adds to a [`weight`].
const SECTOR_WEIGHT: u32 = 2;

/// What the records after a durable mark look like when all of their sectors are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WriteShape {
    /// Length of the records.
    bytes: u32,
    /// Their [`weight`].
    weight: u32,
}

impl WriteShape {
    /// The shape of the `records` that follow a mark at `mark_offset`. `None` if the write is within one sector.
    pub(crate) fn of(mark_offset: u64, records: &[u8]) -> Option<Self> {
        if DURABLE_MARK_BYTES + records.len() <= rest_of_sector(mark_offset) {
            return None;
        }
        let bytes = u32::try_from(records.len()).ok()?;
        Some(Self { bytes, weight: weight(mark_offset + DURABLE_MARK_BYTES as u64, records) })
    }

    /// The number that a mark stores.
    pub(crate) fn encode(self) -> u64 {
        u64::from(self.bytes) << 32 | u64::from(self.weight)
    }

    /// `None` for a mark that states no shape.
    pub(crate) fn decode(number: u64) -> Option<Self> {
        (number != 0).then_some(Self { bytes: (number >> 32) as u32, weight: number as u32 })
    }
}

/// The end of a last segment that has unreadable bytes after its last durable mark.
#[derive(Debug)]
pub(crate) struct UnreadableEnd<'a> {
    pub(crate) file: &'a NamedFile,
    /// Where that mark ends.
    pub(crate) mark_end: u64,
    /// What that mark states.
    pub(crate) shape: Option<WriteShape>,
    /// Where the readable records end.
    pub(crate) place: Position,
    /// The log's next index there.
    pub(crate) next_index: u64,
    /// One past the last byte that is not zero.
    pub(crate) written_end: u64,
}

impl UnreadableEnd<'_> {
    /// Whether a sector of the last write has not reached the disk.
    pub(crate) fn is_torn(&self) -> Result<bool, DiskFault> {
        let end = self.mark_end + self.shape.map_or(0, |shape| u64::from(shape.bytes));
        let Some(shape) = self.shape.filter(|_| self.place.offset < end) else {
            return self.lacks_next_mark();
        };
        if self.written_end > end {
            // A later write has begun, so this one had been flushed.
            return Ok(false);
        }
        if self.file.size()? < end {
            return Ok(true);
        }
        let records = self.read(self.mark_end, shape.bytes as usize)?;
        Ok(weight(self.mark_end, &records) + SECTOR_WEIGHT <= shape.weight)
    }

    /// Whether the readable records are followed by a durable mark of which a sector is missing.
    fn lacks_next_mark(&self) -> Result<bool, DiskFault> {
        let offset = self.place.offset;
        let mut expected = Vec::new();
        write_durable_mark(&mut expected, self.next_index, self.place);
        let sectors_end = (offset + DURABLE_MARK_BYTES as u64).next_multiple_of(SECTOR_BYTES);
        let found = self.read(offset, (sectors_end - offset) as usize)?;
        // The checksum and the shape depend on the group that followed.
        let is_known = |at: &usize| !matches!(at, 4..8 | 17..25);
        let (mut start, mut lacks_sector) = (0, false);
        for piece in pieces(offset, &found) {
            let mut known = (start..DURABLE_MARK_BYTES.min(start + piece.len())).filter(is_known);
            if piece.iter().all(|byte| *byte == 0) {
                lacks_sector = true;
            } else if known.any(|at| found.get(at) != expected.get(at)) {
                return Ok(false);
            }
            start += piece.len();
        }
        Ok(lacks_sector)
    }

    /// So many bytes, with zeros for those after the end of the file.
    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, DiskFault> {
        let mut bytes = vec![0; length];
        self.file.read(&mut bytes, offset)?;
        Ok(bytes)
    }
}

/// The set bits of bytes that begin at `offset` in a file, of which at most two count in each sector. A missing sector lowers
/// the weight by two, and a flipped bit by one at most.
fn weight(offset: u64, bytes: &[u8]) -> u32 {
    let of_piece = |piece: &[u8]| {
        let set = piece.iter().filter(|byte| **byte != 0).take(SECTOR_WEIGHT as usize);
        set.map(|byte| byte.count_ones()).sum::<u32>().min(SECTOR_WEIGHT)
    };
    pieces(offset, bytes).map(of_piece).sum()
}

fn rest_of_sector(offset: u64) -> usize {
    (SECTOR_BYTES - offset % SECTOR_BYTES) as usize
}

/// Splits bytes that begin at `offset` in a file where its sectors end.
fn pieces(offset: u64, bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (first, rest) = bytes.split_at(rest_of_sector(offset).min(bytes.len()));
    std::iter::once(first).chain(rest.chunks(SECTOR_BYTES as usize))
}
