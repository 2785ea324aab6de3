//! What the names of a history's objects say: the periods that can be restored, and the gaps.

use super::name::{HistoryId, ObjectKind, ObjectName};
use super::status::{DEFAULT_NAME, Origin, Status};

/// An object in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) name: ObjectName,
    pub(crate) bytes: u64,
}

/// The objects of one history, ordered by their first entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct History {
    pub(crate) id: HistoryId,
    pub(crate) snapshots: Vec<Object>,
    /// Objects of different leaders may overlap.
    pub(crate) entries: Vec<Object>,
    /// When the newest object was written, by the store's clock.
    pub(super) written_ms: u64,
    /// It was read before the listing, so all that it names had been uploaded by then.
    pub(crate) status: Option<Status>,
    pub(super) has_damaged_status: bool,
}

/// The entries from `first` to `last` inclusive, and their wall times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) from_ms: u64,
    pub(crate) until_ms: u64,
}

impl History {
    pub(super) fn new(id: HistoryId, mut objects: Vec<Object>, written_ms: u64) -> Self {
        objects.sort_by_key(|object| object.name);
        let (snapshots, entries) =
            objects.into_iter().partition(|object| object.name.kind == ObjectKind::Snapshot);
        Self { id, snapshots, entries, written_ms, status: None, has_damaged_status: false }
    }

    pub(crate) fn name(&self) -> &str {
        self.status.as_ref().map_or(DEFAULT_NAME, |it| &it.name)
    }

    pub(crate) fn origin(&self) -> Option<&Origin> {
        self.status.as_ref()?.origin.as_ref()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = ObjectName> {
        self.snapshots.iter().chain(&self.entries).map(|it| it.name)
    }

    /// The first time at which its cluster is known to have run.
    pub(crate) fn began_ms(&self) -> u64 {
        let of_objects = || Some(self.names().min_by_key(|it| it.first)?.earliest_ms);
        self.status.as_ref().map(|it| it.began_ms).or_else(of_objects).unwrap_or(0)
    }

    /// The newest entry that was uploaded, and the last time at which its cluster is known to have run.
    pub(crate) fn end(&self) -> (u64, u64) {
        let (entry, time_ms) =
            self.names().map(|it| (it.last, it.latest_ms)).max().unwrap_or_default();
        self.status
            .as_ref()
            .map_or((entry, time_ms), |it| (entry.max(it.entry), time_ms.max(it.complete_ms)))
    }

    /// The objects that continue the log after `entry`, up to the first missing entry. Each one may begin with entries
    /// that the reader already has.
    pub(crate) fn entries_after(&self, mut entry: u64) -> impl Iterator<Item = &Object> {
        self.entries.iter().filter(move |Object { name, .. }| {
            let continues = entry < name.last && name.first <= entry + 1;
            if continues {
                entry = name.last;
            }
            continues
        })
    }

    /// The periods in which the state after every entry can be restored, oldest first. Each begins with a snapshot.
    pub(crate) fn periods(&self) -> Vec<Period> {
        let mut periods: Vec<Period> = Vec::new();
        for Object { name, .. } in &self.snapshots {
            if periods.last().is_some_and(|period| name.last <= period.last) {
                continue;
            }
            let (first, from_ms) = (name.last, name.latest_ms);
            let mut period = Period { first, last: first, from_ms, until_ms: from_ms };
            for Object { name, .. } in self.entries_after(first) {
                period.last = name.last;
                period.until_ms = period.until_ms.max(name.latest_ms);
            }
            periods.push(period);
        }
        periods
    }

    /// The entries that cannot be restored: those between two periods, and those that the store has after the last period.
    /// A gap's times are those of its neighbors.
    pub(crate) fn gaps(&self) -> Vec<Period> {
        let periods = self.periods();
        let newest = self.entries.iter().map(|object| object.name).max_by_key(|name| name.last);
        let ends = periods.iter().skip(1).map(|next| (next.first - 1, next.from_ms));
        let ends = ends.chain(newest.map(|name| (name.last, name.latest_ms)));
        let gap = |(before, (last, until_ms)): (&Period, (u64, u64))| Period {
            first: before.last + 1,
            last,
            from_ms: before.until_ms,
            until_ms,
        };
        periods.iter().zip(ends).map(gap).filter(|gap| gap.first <= gap.last).collect()
    }
}
