//! Makes the end of the log durable before the log opens.

use std::path::PathBuf;

use super::examine::{Checkpoint, Examined, footer_at};
use super::opening::{LastSegment, Opening};
use super::repair::keep;
use super::replay::Replay;
use crate::damage::{Cut, TornWrite};
use crate::disk::{DiskFault, NamedFile, OpenMode, QUARANTINE};
use crate::error::OpenError;
use crate::log::hard_state::FoundState;
use crate::log::log_state::{Segment, SegmentSummary};
use crate::log::manifest::Manifest;
use crate::record::{Damage, NumberedState, Position};
use crate::segment::{
    ActiveSegment, CarriedTail, FOOTER_BYTES, Head, Scanner, SegmentHeader, UnreadableEnd,
    file_name,
};

/// The folder with the bytes of torn writes. They are not quarantined, because they show no fault of the disk.
const TORN: &str = "torn";

impl Opening {
    /// Recovers the end of the last segment. Returns the segment to which the log is appended, and the
    /// torn write that was cut off.
    pub(super) fn recover_tail(
        &mut self,
        last: LastSegment,
        replay: &mut Replay,
        in_file: &FoundState,
    ) -> Result<(ActiveSegment, Option<TornWrite>), OpenError> {
        let (last, examined) = self.examine_newest(last, replay)?;
        self.walk_proven(&last, &examined, replay)?;
        let Examined { mark_end, shape, readable, damaged, .. } = &examined;
        // Nothing is appended to a mark whose records are missing: its shape would be taken for that of the next write.
        if damaged.is_none() && readable.offset == *mark_end && shape.is_none() {
            return Ok((Self::resume(&last, &examined)?, None));
        }
        self.carry_over(&last, &examined, replay, in_file)
    }

    /// Examines the last segment. It must not have a footer: that is written only when the
    /// successor and its name are durable. If it has one, the successor is missing.
    fn examine_newest(
        &mut self,
        mut last: LastSegment,
        replay: &mut Replay,
    ) -> Result<(LastSegment, Examined), OpenError> {
        loop {
            let examined = self.examine(&last)?;
            if !examined.is_sealed {
                return Ok((last, examined));
            }
            let next = last.id + 1;
            if self.folder.file_if_there(&file_name(next), OpenMode::Read)?.is_none() {
                let index = examined.readable.end.next_index;
                return Err(self.hole(next, 0, index, Damage::Missing));
            }
            // It was created after the folder was listed: the folder of a running node is being
            // inspected.
            let sealed = self.walk_one(last.id, Some(next), replay)?;
            self.segments.push(sealed);
            let header = self.header(next, replay.index_or_start())?;
            self.check_follows(&header, replay)?;
            last = LastSegment { id: next, header };
        }
    }

    /// Nothing follows the last mark. The mark proves only what precedes it, so it is written
    /// again: that makes its page dirty, so that the flush really writes it.
    fn resume(last: &LastSegment, examined: &Examined) -> Result<ActiveSegment, OpenError> {
        let Examined { file, proven, readable, .. } = examined;
        let bytes = raw(file, last.id, proven.offset, readable.offset)?;
        file.write(&bytes, proven.offset)?;
        file.sync()?;
        let Checkpoint { offset, records, crc, .. } = readable.clone();
        Ok(ActiveSegment::resume(last.header, file.clone(), offset, records, crc))
    }

    /// Adds the last segment, which now has a successor, to the sealed ones.
    fn keep_sealed(&mut self, last: &LastSegment, examined: &Examined, end: &Checkpoint) {
        let file = &examined.file;
        let summary = SegmentSummary {
            id: last.id,
            path: file.path().to_owned(),
            first_index: last.header.first_index,
            next_index: end.end.next_index,
            bytes: end.offset + FOOTER_BYTES as u64,
            sealed: true,
        };
        self.segments.push(Segment { file: None, summary, footer_durable: true });
    }

    /// Copies the readable records after the last mark into a new segment.
    fn carry_over(
        &mut self,
        last: &LastSegment,
        examined: &Examined,
        replay: &mut Replay,
        in_file: &FoundState,
    ) -> Result<(ActiveSegment, Option<TornWrite>), OpenError> {
        let Examined { file, proven, mark_end, readable, damaged, .. } = examined;
        let carried = CarriedTail {
            bytes: raw(file, last.id, *mark_end, readable.offset)?,
            records: readable.records - proven.records - 1,
            next_index: readable.end.next_index,
        };
        let header = self.header_after(last, proven);
        let hard_state = NumberedState::newer(proven.hard_state.as_ref(), in_file.newest.as_ref());
        let head = Head::new(&header, hard_state, &carried);
        let mut active = ActiveSegment::prepare(&self.folder, header, &head)?;
        let torn = match *damaged {
            Some(written_end) => self.set_aside(last, examined, written_end, in_file.sound)?,
            None => None,
        };
        active.publish(&self.folder)?;
        Self::seal_again(last.header, file, proven)?;
        self.keep_sealed(last, examined, proven);
        // Read back to get the new positions of the entries.
        let fresh = LastSegment { id: header.segment, header };
        let read_back = self.examine(&fresh)?;
        self.walk_proven(&fresh, &read_back, replay)?;
        Ok((active, torn))
    }

    /// Keeps a copy of the unreadable bytes. Unless they are a torn write, the doubt is recorded before the cut.
    fn set_aside(
        &mut self,
        last: &LastSegment,
        examined: &Examined,
        written_end: u64,
        is_hard_state_sound: bool,
    ) -> Result<Option<TornWrite>, OpenError> {
        let &Examined { ref file, mark_end, shape, ref readable, .. } = examined;
        let (segment, offset, from_index) = (last.id, readable.offset, readable.end.next_index);
        let place = Position { segment, offset };
        let end =
            UnreadableEnd { file, mark_end, shape, place, next_index: from_index, written_end };
        let lacks_flushed = self.options.known_flushed.is_some_and(|index| index >= from_index);
        // A vote counts once it is in its own file. If that is damaged, the only other copy may have been in this write.
        if is_hard_state_sound && !lacks_flushed && end.is_torn()? {
            self.keep_copy(TORN, &end)?;
            return Ok(Some(TornWrite { from_index, segment, offset }));
        }
        let copy = self.keep_copy(QUARANTINE, &end)?;
        self.quarantined.push(copy);
        let manifest = self.current_manifest()?;
        let cut = Cut { from_index, segment, offset, is_accepted: false };
        // An earlier cut whose doubt is not cleared may begin at a lower index.
        let earlier = manifest.cut.filter(|old| old.from_index <= from_index);
        let cut = Cut { is_accepted: false, ..earlier.unwrap_or(cut) };
        self.manifest.save(Manifest { cut: Some(cut), ..manifest })?;
        Ok(None)
    }

    /// Copies the unreadable bytes to a folder inside the log's, durably.
    fn keep_copy(&self, folder: &str, end: &UnreadableEnd<'_>) -> Result<PathBuf, DiskFault> {
        let Position { segment, offset } = end.place;
        let bytes = raw(end.file, segment, offset, end.written_end)?;
        keep(&self.folder, folder, &file_name(segment), offset, &bytes)
    }

    /// Seals a segment at a checkpoint: the records behind it were copied to the successor.
    pub(super) fn seal_again(
        header: SegmentHeader,
        file: &NamedFile,
        checkpoint: &Checkpoint,
    ) -> Result<(), DiskFault> {
        let mut bytes = Vec::new();
        footer_at(&header, checkpoint).write(&mut bytes);
        file.truncate(checkpoint.offset)?;
        file.write(&bytes, checkpoint.offset)?;
        file.sync()
    }

    fn header_after(&self, last: &LastSegment, checkpoint: &Checkpoint) -> SegmentHeader {
        SegmentHeader {
            segment: last.id + 1,
            cluster_id: self.options.cluster_id,
            lineage: self.options.lineage,
            first_index: checkpoint.end.next_index,
            previous_term: checkpoint.end.last_term,
            chain: checkpoint.end.chain,
            previous_end: checkpoint.offset,
        }
    }
}

fn raw(file: &NamedFile, segment: u64, from: u64, to: u64) -> Result<Vec<u8>, DiskFault> {
    Scanner::new(file.clone(), segment, from, to).raw(from, to)
}
