//! Finds the entry and the snapshot for the point that a user asks for.

use std::fmt;

use super::error::ReadError;
use crate::archive::entries::wall_time;
use crate::archive::listing::{History, Object};
use crate::archive::store::Store;
use quorate_domain::id::Index;
use quorate_replication::ClockCheck;
use quorate_runtime::clock::wall_time_text;

/// A place in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Point {
    Newest,
    /// After this entry.
    Entry(u64),
    /// After the last entry before the first one with a later wall time.
    Time(u64),
    /// Before this command, and after the commands that precede it in its entry.
    Before(Index),
}

impl fmt::Display for Point {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newest => formatter.write_str("the newest state"),
            Self::Entry(entry) => write!(formatter, "entry {entry}"),
            Self::Time(ms) => formatter.write_str(&wall_time_text(*ms)),
            Self::Before(index) => write!(formatter, "position {index}"),
        }
    }
}

/// The snapshot from which `point` is reached, and the last entry that is needed.
pub(super) fn route(
    store: &Store,
    history: &History,
    point: Point,
) -> Result<(Object, u64), ReadError> {
    let last = match point {
        Point::Newest => newest(history),
        Point::Entry(entry) => entry,
        Point::Time(ms) => {
            let entry = entry_at(store, history, ms);
            check_clock(store, history, ms, entry.as_ref().ok().copied())?;
            entry?
        }
        Point::Before(index) => index.entry(),
    };
    if last > newest(history) {
        return Err(after_end(history, point));
    }
    let is_usable = |snapshot: &&Object| match point {
        Point::Before(_) => snapshot.name.last < last,
        _ => snapshot.name.last <= last,
    };
    let Some(snapshot) = history.snapshots.iter().rfind(is_usable) else {
        let is_stored = history.entries.first().is_some_and(|object| object.name.first <= last);
        return Err(before_start(history, point, is_stored));
    };
    match reach(history, snapshot.name.last) {
        reached if reached < last => Err(in_gap(history, point, reached)),
        _ => Ok((*snapshot, last)),
    }
}

/// The names give the times of most objects. Only objects around the wanted time or the `found` entry are read.
fn check_clock(
    store: &Store,
    history: &History,
    ms: u64,
    found: Option<u64>,
) -> Result<(), ReadError> {
    let mut names: Vec<_> = history.names().collect();
    names.sort_by_key(|name| name.first);
    let (mut clock, mut next) = (ClockCheck::new(ms), 0);
    for name in names {
        let has_found = found.is_some_and(|entry| (name.first..=name.last).contains(&entry));
        if name.last < next {
            continue;
        } else if (name.earliest_ms..name.latest_ms).contains(&ms)
            || has_found && name.first < name.last
        {
            // The replay reports a damaged object, or avoids it.
            let entries = store.read_entries(&name).unwrap_or_default();
            for record in entries.iter().map(|it| &it.record).filter(|it| it.index >= next) {
                wall_time(record).into_iter().for_each(|time| clock.note(record.index, time));
            }
        } else {
            clock.note(name.last, name.latest_ms);
        }
        next = name.last + 1;
    }
    Ok(clock.finish()?)
}

fn entry_at(store: &Store, history: &History, ms: u64) -> Result<u64, ReadError> {
    let mut reached = None;
    for period in history.periods() {
        if ms < period.from_ms {
            break;
        }
        let mut entry = period.first;
        for Object { name, .. } in history.entries_after(period.first) {
            if name.earliest_ms > ms {
                return Ok(entry);
            }
            if name.latest_ms > ms {
                let mut records = store.read_entries(name)?.into_iter().map(|it| it.record);
                if let Some(later) = records.find(|it| it.index > entry && wall_time(it) > Some(ms))
                {
                    return Ok(later.index - 1);
                }
            }
            entry = name.last;
        }
        if ms <= period.until_ms {
            return Ok(entry);
        }
        reached = Some(entry);
    }
    let is_stored = history.entries.first().is_some_and(|object| object.name.earliest_ms <= ms);
    match reached {
        None => Err(before_start(history, Point::Time(ms), is_stored)),
        // The next entry is known from a snapshot, and is later.
        Some(entry) if history.snapshots.iter().any(|it| it.name.last == entry + 1) => Ok(entry),
        Some(entry) if entry < newest(history) => Err(in_gap(history, Point::Time(ms), entry)),
        Some(entry) if history.status.as_ref().is_some_and(|it| ms <= it.complete_ms) => Ok(entry),
        Some(_) => Err(after_end(history, Point::Time(ms))),
    }
}

/// The last entry that a replay from `entry` can reach.
pub(super) fn reach(history: &History, entry: u64) -> u64 {
    history.entries_after(entry).last().map_or(entry, |object| object.name.last)
}

/// The newest entry that was uploaded.
pub(super) fn newest(history: &History) -> u64 {
    history.end().0
}

/// The last of the absent entries after `reached`. They are an error, unless the leader began a new period after them
/// because its log had purged them.
pub(super) fn absent_after(history: &History, reached: u64) -> (u64, Option<ReadError>) {
    let entries = history.entries.iter().map(|object| object.name.first.saturating_sub(1));
    let ends = entries.chain(history.snapshots.iter().map(|object| object.name.last));
    let last =
        ends.filter(|end| *end > reached).min().unwrap_or_else(|| newest(history).max(reached + 1));
    let next = history.snapshots.iter().find(|it| it.name.last > reached);
    // If the upload of a period's first snapshot was interrupted, only the entries after it remain.
    let was_begun =
        history.entries.iter().any(|it| it.name.first == last + 1 && it.name.begins_period);
    let is_purged =
        next.is_some_and(|it| it.name.begins_period && (it.name.last == last || was_begun));
    let missing = ReadError::MissingEntries { history: history.id, first: reached + 1, last };
    (last, (!is_purged).then_some(missing))
}

fn in_gap(history: &History, point: Point, reached: u64) -> ReadError {
    let (_, missing) = absent_after(history, reached);
    missing.unwrap_or_else(|| ReadError::Outside { point, histories: vec![history.clone()] })
}

/// The error for a history whose oldest entries no snapshot precedes.
pub(super) fn missing_snapshot(history: &History) -> Option<ReadError> {
    let oldest = history.entries.first()?.name;
    // Retention keeps an object that spans the oldest snapshot. Entries before the beginning of a period are left from a
    // snapshot whose upload was interrupted.
    let is_missing = history
        .snapshots
        .first()
        .is_none_or(|it| oldest.last <= it.name.last && !it.name.begins_period);
    let entry = oldest.first.saturating_sub(1);
    is_missing.then_some(ReadError::MissingSnapshot { history: history.id, entry })
}

/// `is_stored`: the store has the entry of `point`, though no snapshot before it.
fn before_start(history: &History, point: Point, is_stored: bool) -> ReadError {
    let missing = missing_snapshot(history).filter(|_| is_stored || history.snapshots.is_empty());
    missing.unwrap_or_else(|| ReadError::Outside { point, histories: vec![history.clone()] })
}

fn after_end(history: &History, point: Point) -> ReadError {
    let (entry, until_ms) = history.end();
    ReadError::AfterEnd { point, entry, until_ms }
}
