//! The records of consecutive entries.

use std::ops::Range;

use bytes::Bytes;

use super::exception::{put_exception, put_losses};
use quorate_domain::command::entry::Proposal;
use quorate_domain::effect::Event;
use quorate_domain::id::Index;

/// A chunk to which apply appends.
#[derive(Debug)]
pub(super) struct OpenChunk {
    pub(super) entries: Range<u64>,
    /// See [`Chunk::oldest_lost`].
    pub(super) oldest_lost: u64,
    exceptions: Vec<u8>,
    losses: Vec<u8>,
}

/// A chunk that does not change any more.
#[derive(Debug, Clone)]
pub(super) struct Chunk {
    pub(super) entries: Range<u64>,
    /// No topic or branch mapping that the chunk's entries have removed is older than this entry.
    pub(super) oldest_lost: u64,
    /// Its length in memory or on disk.
    pub(super) bytes: u64,
    pub(super) place: Place,
}

/// Where the records of a chunk are.
#[derive(Debug, Clone)]
pub(super) enum Place {
    Memory(Content),
    File { is_flushed: bool },
}

/// The records of a chunk; [`exception`](super::exception) has their format.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    pub(super) exceptions: Bytes,
    pub(super) losses: Bytes,
}

/// The two parts of a chunk, which are read separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    /// For readers of the chunk's own entries.
    Exceptions,
    /// What the state has lost by these entries, for readers of earlier commands.
    Losses,
}

impl OpenChunk {
    /// An empty chunk that begins with `entry`.
    pub(super) fn at(entry: u64) -> Self {
        let (exceptions, losses) = Default::default();
        Self { entries: entry..entry, oldest_lost: u64::MAX, exceptions, losses }
    }

    /// Appends the records of the next entry.
    pub(super) fn push(&mut self, proposals: &[Proposal], events: &[Event]) {
        let entry = self.entries.end;
        self.entries.end += 1;
        let mut rest = events;
        for (offset, proposal) in (0..=u16::MAX).zip(proposals) {
            let index = Index::new(entry, offset);
            let count = rest.iter().take_while(|event| event.position.index == index).count();
            let (own, later) = rest.split_at(count);
            rest = later;
            if put_exception(&mut self.exceptions, index, &proposal.command, own) {
                let oldest = put_losses(&mut self.losses, index, &proposal.command, own);
                self.oldest_lost = self.oldest_lost.min(oldest);
            }
        }
    }

    /// The length of its records.
    pub(super) fn bytes(&self) -> usize {
        self.exceptions.len() + self.losses.len()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.exceptions.capacity() + self.losses.capacity()) as u64
    }

    pub(super) fn seal(self) -> Chunk {
        let (bytes, Self { entries, oldest_lost, exceptions, losses }) = (self.bytes(), self);
        let [exceptions, losses] =
            [exceptions, losses].map(|section| Bytes::from(section.into_boxed_slice()));
        let place = Place::Memory(Content { exceptions, losses });
        Chunk { entries, oldest_lost, bytes: bytes as u64, place }
    }

    /// A copy for a reader, with only this section.
    pub(super) fn copy(&self, section: Section) -> Chunk {
        let mut content = Content::default();
        match section {
            Section::Exceptions => content.exceptions = Bytes::copy_from_slice(&self.exceptions),
            Section::Losses => content.losses = Bytes::copy_from_slice(&self.losses),
        }
        Chunk {
            entries: self.entries.clone(),
            oldest_lost: self.oldest_lost,
            bytes: content.of(section).len() as u64,
            place: Place::Memory(content),
        }
    }
}

impl Chunk {
    pub(super) fn is_in_memory(&self) -> bool {
        matches!(self.place, Place::Memory(_))
    }
}

impl Content {
    pub(super) fn of(&self, section: Section) -> &Bytes {
        match section {
            Section::Exceptions => &self.exceptions,
            Section::Losses => &self.losses,
        }
    }
}
