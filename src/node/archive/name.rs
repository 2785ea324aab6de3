//! The names of the objects in a store. A listing alone shows what can be restored.
//!
//! ```text
//! CLUSTER-LINEAGE/ENTRY-TIME-CHAIN[.start].backup
//! CLUSTER-LINEAGE/FIRST-LAST-EARLIEST-LATEST-CHAIN[.start].entries
//! ```

use std::fmt;

use quorate_domain::id::{ClusterId, Lineage};

/// One unbroken history of a cluster, which has a separate folder in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HistoryId {
    pub(crate) cluster: ClusterId,
    pub(crate) lineage: Lineage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ObjectKind {
    /// Consecutive entries of the log.
    Entries,
    /// A backup file with the state after one entry.
    Snapshot,
}

/// The name of an object. In a snapshot's name, the two entries are equal, and so are the two times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectName {
    pub(crate) history: HistoryId,
    pub(crate) kind: ObjectKind,
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The lowest wall time of its entries. Times can fall when the leader changes.
    pub(crate) earliest_ms: u64,
    /// The highest wall time of its entries.
    pub(crate) latest_ms: u64,
    /// The log's checksum chain after the last entry.
    pub(crate) chain: u64,
    /// Marks a snapshot that the leader uploaded because its log did not continue the store. A gap before any other
    /// snapshot means that an object was lost. The first entries that are uploaded during such a snapshot have the mark
    /// too, because the snapshot may never be completed.
    pub(crate) begins_period: bool,
}

impl HistoryId {
    /// Returns `None` for a folder that is not part of a backup.
    pub(super) fn parse(folder: &str) -> Option<Self> {
        let (cluster, lineage) = folder.split_once('-')?;
        let id = Self { cluster: cluster.parse().ok()?, lineage: lineage.parse().ok()? };
        (id.to_string() == folder).then_some(id)
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.cluster, self.lineage)
    }
}

impl ObjectName {
    pub(crate) fn snapshot(history: HistoryId, entry: u64, wall_time_ms: u64, chain: u64) -> Self {
        let (kind, earliest_ms, latest_ms) = (ObjectKind::Snapshot, wall_time_ms, wall_time_ms);
        Self {
            history,
            kind,
            first: entry,
            last: entry,
            earliest_ms,
            latest_ms,
            chain,
            begins_period: false,
        }
    }

    /// Returns `None` for any file name that a node would not write.
    pub(super) fn parse(history: HistoryId, file: &str) -> Option<Self> {
        let (stem, extension) = file.split_once('.')?;
        let (numbers, chain) = stem.rsplit_once('-')?;
        let chain = u64::from_str_radix(chain, 16).ok()?;
        let numbers: Option<Vec<u64>> = numbers.split('-').map(|text| text.parse().ok()).collect();
        let name = match (extension, numbers?.as_slice()) {
            ("backup", &[entry, time]) => Self::snapshot(history, entry, time, chain),
            ("start.backup", &[entry, time]) => {
                Self { begins_period: true, ..Self::snapshot(history, entry, time, chain) }
            }
            ("entries" | "start.entries", &[first, last, earliest_ms, latest_ms]) => {
                let kind = ObjectKind::Entries;
                Self {
                    history,
                    kind,
                    first,
                    last,
                    earliest_ms,
                    latest_ms,
                    chain,
                    begins_period: extension != "entries",
                }
            }
            _ => return None,
        };
        // The entry after the last one must have a number too.
        (name.first <= name.last && name.last < u64::MAX && name.file() == file).then_some(name)
    }

    /// The name within the folder of its history.
    pub(super) fn file(&self) -> String {
        let Self { first, last, earliest_ms, latest_ms, chain, .. } = self;
        let start = if self.begins_period { ".start" } else { "" };
        match self.kind {
            ObjectKind::Snapshot => format!("{last:020}-{latest_ms}-{chain:016x}{start}.backup"),
            ObjectKind::Entries => {
                format!(
                    "{first:020}-{last:020}-{earliest_ms}-{latest_ms}-{chain:016x}{start}.entries"
                )
            }
        }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.history, self.file())
    }
}
