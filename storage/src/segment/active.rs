//! The segment that is being written.

use super::header::{FOOTER_BYTES, Footer, SegmentHeader};
use super::name::{file_name, new_file_name};
use crate::disk::{DiskFault, Folder, NamedFile, OpenMode};
use crate::record::{NumberedState, Position, RecordKind, write_durable_mark, write_mark};

/// Groups up to this many bytes are written over zeros; for larger ones the zeros would cost more
/// than they save.
const SMALL_GROUP_BYTES: usize = 32 << 10;

/// Consecutive small groups after which zeros are written ahead: large groups in between would use
/// them up.
const SMALL_GROUPS_MIN: u32 = 8;

/// How many zeros are written behind a small group, once it reaches space that is only reserved.
/// The flush of a first write also has to record that the space is no longer empty; with three
/// writers on one ext4, groups of 9 kB took 0.37 ms so and 0.22 ms over zeros (medians).
const ZEROS_AHEAD_BYTES: u64 = 256 << 10;

/// Owns the write offset. Of the content it knows the head and the footer only.
#[derive(Debug)]
pub(crate) struct ActiveSegment {
    header: SegmentHeader,
    file: NamedFile,
    /// Where the next byte goes.
    end: u64,
    /// Records so far.
    records: u64,
    /// Over every byte before `end`.
    crc: crc32fast::Hasher,
    /// Space up to here has been reserved.
    allocated: u64,
    /// Bytes up to here, within what is reserved, have been written at least once.
    written: u64,
    /// Small groups since the last large one.
    small_groups: u32,
}

/// The records before the first group of a segment.
#[derive(Debug, Default)]
pub(crate) struct Head {
    bytes: Vec<u8>,
    records: u64,
}

impl Head {
    /// Header, newest hard state, records carried over, and a mark that all of it is durable: true
    /// since the file gets its name only once it is flushed.
    pub(crate) fn new(
        header: &SegmentHeader,
        hard_state: Option<&NumberedState>,
        carried: &CarriedTail,
    ) -> Self {
        let mut bytes = header.encode().to_vec();
        if let Some(NumberedState { number, state }) = hard_state {
            write_mark(&mut bytes, RecordKind::HardState, *number, 0, state);
        }
        let place = |bytes: &[u8]| Position { segment: header.segment, offset: bytes.len() as u64 };
        let start = place(&bytes);
        write_durable_mark(&mut bytes, header.first_index, start);
        let mut records = 1 + u64::from(hard_state.is_some());
        if carried.records > 0 {
            bytes.extend_from_slice(&carried.bytes);
            let end = place(&bytes);
            write_durable_mark(&mut bytes, carried.next_index, end);
            records += carried.records + 1;
        }
        Self { bytes, records }
    }

    /// Its bytes, and how many records are in them.
    pub(crate) fn into_parts(self) -> (Vec<u8>, u64) {
        (self.bytes, self.records)
    }
}

/// Records of an unproven tail, copied from the previous segment.
#[derive(Debug, Default)]
pub(crate) struct CarriedTail {
    pub(crate) bytes: Vec<u8>,
    pub(crate) records: u64,
    pub(crate) next_index: u64,
}

/// Creates the file of a future segment under its temporary name, with its space reserved.
pub(crate) fn make_file(
    folder: &Folder,
    id: u64,
    segment_bytes: u64,
) -> Result<NamedFile, DiskFault> {
    let made = folder.file(&new_file_name(id), OpenMode::Replace).and_then(|file| {
        file.allocate(segment_bytes)?;
        Ok(file)
    });
    made.inspect_err(|_| discard_file(folder, id))
}

/// Frees the space on a full disk; if even that fails, the next opening removes the file.
pub(crate) fn discard_file(folder: &Folder, id: u64) {
    let _ = folder.remove(&new_file_name(id));
}

impl ActiveSegment {
    /// Writes and flushes a segment under its temporary name, which is durable only after a flush
    /// of the folder. It becomes part of the log with [`Self::publish`].
    ///
    /// Only the head takes space: a log is opened or reset before anything of it can be purged. The
    /// first append [reserves](Self::reserve) the rest.
    pub(crate) fn prepare(
        folder: &Folder,
        header: SegmentHeader,
        head: &Head,
    ) -> Result<Self, DiskFault> {
        let file = folder.file(&new_file_name(header.segment), OpenMode::Replace)?;
        let mut prepared = Self::begin(header, file, 0);
        match prepared.append(&head.bytes, head.records) {
            Ok(()) => Ok(prepared),
            Err(fault) => {
                discard_file(folder, header.segment);
                Err(fault)
            }
        }
    }

    /// An empty segment, in a new file with `allocated` bytes reserved. The first append must begin
    /// with the head.
    pub(crate) fn begin(header: SegmentHeader, file: NamedFile, allocated: u64) -> Self {
        let crc = crc32fast::Hasher::new();
        Self { header, file, end: 0, records: 0, crc, allocated, written: 0, small_groups: 0 }
    }

    /// Gives a prepared segment its final name; durable when this returns.
    pub(crate) fn publish(&mut self, folder: &Folder) -> Result<(), DiskFault> {
        let name = file_name(self.header.segment);
        folder.rename(&new_file_name(self.header.segment), &name)?;
        folder.sync()?;
        // The handle stays valid; only its path changes.
        self.file = folder.file(&name, OpenMode::Write)?;
        Ok(())
    }

    /// Continues a segment that recovery has read.
    pub(crate) fn resume(
        header: SegmentHeader,
        file: NamedFile,
        end: u64,
        records: u64,
        crc: crc32fast::Hasher,
    ) -> Self {
        Self { header, file, end, records, crc, allocated: end, written: end, small_groups: 0 }
    }

    pub(crate) fn header(&self) -> &SegmentHeader {
        &self.header
    }

    pub(crate) fn file(&self) -> &NamedFile {
        &self.file
    }

    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// The offset up to which space is reserved.
    pub(crate) fn allocated(&self) -> u64 {
        self.allocated
    }

    /// The position `ahead` bytes after the end.
    pub(crate) fn place(&self, ahead: usize) -> Position {
        Position { segment: self.header.segment, offset: self.end + ahead as u64 }
    }

    /// Whether nothing but header and first mark has been written.
    pub(crate) fn is_fresh(&self) -> bool {
        self.records <= 2
    }

    /// Writes and flushes at the end. On an error the end does not change, and the bytes behind it
    /// are undefined: see [`Self::withdraw`].
    pub(crate) fn append(&mut self, bytes: &[u8], records: u64) -> Result<(), DiskFault> {
        let end = self.end + bytes.len() as u64;
        self.file.write(bytes, self.end)?;
        let zeros = self.zeros_after(bytes.len());
        if zeros > 0 {
            self.file.write(&vec![0; zeros], end)?;
        }
        self.file.sync_named()?;
        self.end = end;
        self.written = self.written.max(end + zeros as u64);
        let small = bytes.len() <= SMALL_GROUP_BYTES;
        self.small_groups = if small { self.small_groups.saturating_add(1) } else { 0 };
        self.records += records;
        self.crc.update(bytes);
        Ok(())
    }

    /// How many zeros are to follow a group that is written at the end.
    fn zeros_after(&self, bytes: usize) -> usize {
        let end = self.end + bytes as u64;
        let few = self.small_groups < SMALL_GROUPS_MIN;
        if few || bytes > SMALL_GROUP_BYTES || end <= self.written {
            return 0;
        }
        let ahead = (end + ZEROS_AHEAD_BYTES).min(self.allocated);
        usize::try_from(ahead.saturating_sub(end)).unwrap_or(0)
    }

    /// Removes what a failed write may have left behind the end.
    pub(crate) fn withdraw(&mut self) -> Result<(), DiskFault> {
        self.allocated = self.end;
        self.written = self.end;
        self.file.truncate(self.end)
    }

    /// Reserves the space that is not reserved yet, as at the start and after [`Self::withdraw`]. A
    /// full disk is detected here, before anything is written.
    pub(crate) fn reserve(&mut self, segment_bytes: u64) -> Result<(), DiskFault> {
        if self.allocated >= segment_bytes {
            return Ok(());
        }
        if let Err(fault) = self.file.allocate(segment_bytes) {
            // Some file systems keep the part that they have reserved: the last bytes of the disk.
            self.withdraw()?;
            return Err(fault);
        }
        self.allocated = segment_bytes;
        Ok(())
    }

    /// Ends a segment that has a successor: writes the footer and frees the reserved space. Nothing
    /// is flushed: opening can rebuild the footer.
    pub(crate) fn seal(&mut self, next_index: u64, last_term: u64) -> Result<(), DiskFault> {
        let footer = Footer {
            first_index: self.header.first_index,
            next_index,
            last_term,
            records: self.records,
            offset: self.end,
            crc: self.crc.clone().finalize(),
        };
        let mut bytes = Vec::with_capacity(FOOTER_BYTES);
        footer.write(&mut bytes);
        self.file.write(&bytes, self.end)?;
        self.file.truncate(self.end + bytes.len() as u64)?;
        self.end += bytes.len() as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::disk::{DiskOperation, FaultyDisk, SimulatedDisk};

    const SEGMENT_BYTES: u64 = 1 << 20;

    fn segment() -> (ActiveSegment, FaultyDisk) {
        let disk = FaultyDisk::new(Arc::new(SimulatedDisk::new()));
        let folder = Folder::open(Arc::new(disk.clone()), Path::new("log")).unwrap();
        let header = SegmentHeader {
            segment: 1,
            cluster_id: 2,
            lineage: 3,
            first_index: 0,
            previous_term: 0,
            chain: 0,
            previous_end: 0,
        };
        let file = make_file(&folder, 1, SEGMENT_BYTES).unwrap();
        (ActiveSegment::begin(header, file, SEGMENT_BYTES), disk)
    }

    /// How many writes an append takes.
    fn writes(segment: &mut ActiveSegment, disk: &FaultyDisk, bytes: usize) -> u64 {
        let before = disk.calls(DiskOperation::Write);
        segment.append(&vec![7; bytes], 1).unwrap();
        disk.calls(DiskOperation::Write) - before
    }

    #[test]
    fn small_groups_are_written_over_zeros_and_large_ones_are_not() {
        let (mut segment, disk) = segment();
        for number in 0..SMALL_GROUPS_MIN {
            assert_eq!(writes(&mut segment, &disk, 300), 1, "number {number}");
        }
        assert_eq!(writes(&mut segment, &disk, 300), 2, "this one also writes zeros ahead");
        let over_them = ZEROS_AHEAD_BYTES as usize / 1_000;
        for number in 0..over_them {
            assert_eq!(writes(&mut segment, &disk, 1_000), 1, "number {number}");
        }
        assert_eq!(writes(&mut segment, &disk, 1_000), 2, "the zeros are used up");
        let past_the_zeros = ZEROS_AHEAD_BYTES as usize;
        assert_eq!(writes(&mut segment, &disk, past_the_zeros), 1);
        assert_eq!(writes(&mut segment, &disk, 1_000), 1, "larger ones may follow");
        let end = usize::try_from(segment.end()).unwrap();
        let mut content = vec![1; SEGMENT_BYTES as usize + 1];
        let size = segment.file().read(&mut content, 0).unwrap();
        assert_eq!(size as u64, SEGMENT_BYTES);
        assert!(content[..end].iter().all(|byte| *byte == 7));
        assert!(content[end..size].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn zeros_stay_within_what_is_reserved() {
        let (mut segment, disk) = segment();
        segment.append(&vec![7; SEGMENT_BYTES as usize - 6_000], 1).unwrap();
        for _ in 0..SMALL_GROUPS_MIN {
            segment.append(&[7; 125], 1).unwrap();
        }
        assert_eq!(writes(&mut segment, &disk, 1_000), 2);
        assert_eq!(writes(&mut segment, &disk, 4_000), 1, "up to the last byte");
        assert_eq!(segment.file().size().unwrap(), SEGMENT_BYTES);
        // On a full disk the reserved space is freed, and zeros would take space.
        segment.withdraw().unwrap();
        assert_eq!(writes(&mut segment, &disk, 100), 1);
        segment.reserve(2 * SEGMENT_BYTES).unwrap();
        assert_eq!(writes(&mut segment, &disk, 100), 2);
    }
}
