//! Checks a whole history: it reads every object, replays from each snapshot to the next, and compares the state hashes.

use std::collections::BTreeSet;

use super::error::ReadError;
use super::point::{absent_after, missing_snapshot, newest, reach};
use super::replay::{Reader, apply};
use crate::archive::listing::History;
use crate::archive::name::{ObjectKind, ObjectName};
use quorate_replication::Backup;

/// The result for one history.
#[derive(Debug, Default)]
pub(crate) struct Verified {
    /// The objects that were read.
    pub(crate) objects: BTreeSet<ObjectName>,
    /// The number of entries that were replayed.
    pub(crate) entries: u64,
    /// The number of state hashes that were compared and are equal.
    pub(crate) hashes: u64,
    /// The state at the end of the last successful replay.
    pub(crate) newest: Option<Backup>,
    /// The checksum chain at that state.
    chain: u64,
    /// The cluster has reported an upload, which follows the first status.
    expects_status: bool,
    pub(crate) problems: Vec<ReadError>,
}

impl Reader<'_> {
    /// Checks what a restore to `since_ms` or later can need. Damage is a result; an error means that the store failed.
    pub(crate) fn verify(&self, history: &History, since_ms: u64) -> Result<Verified, ReadError> {
        let history = &since(history, since_ms);
        let bytes: u64 = history.snapshots.iter().chain(&history.entries).map(|it| it.bytes).sum();
        self.progress.set_length(self.progress.position() + bytes);
        let mut verified = Verified { problems: missing(history), ..Verified::default() };
        let ends = history.snapshots.iter().skip(1).map(|next| next.name.last).chain([u64::MAX]);
        for (snapshot, last) in history.snapshots.iter().zip(ends) {
            let replayed = self.replay_checked(history, snapshot.name, last, &mut verified);
            verified.note(replayed)?;
        }
        // These overlap with other objects, or follow a problem.
        let others: Vec<_> =
            history.entries.iter().filter(|it| verified.objects.insert(it.name)).collect();
        for (object, entries) in self.store.read_ahead(others.into_iter()) {
            self.progress.inc(object.bytes);
            verified.note(entries.map(drop).map_err(ReadError::from))?;
        }
        if history.has_damaged_status || verified.expects_status && history.status.is_none() {
            verified.problems.push(ReadError::Status { history: history.id });
        }
        if !verified.problems.is_empty() {
            // The leader may have deleted expired objects meanwhile.
            let oldest =
                self.store.status(history.id)?.and_then(Result::ok).map_or(0, |it| it.oldest);
            verified.problems.retain(|problem| {
                !problem.entries().is_some_and(|it| match problem.object() {
                    Some(name) if name.kind == ObjectKind::Entries => name.last <= oldest,
                    _ if matches!(problem, ReadError::MissingEntries { .. }) => *it.end() <= oldest,
                    _ => *it.end() < oldest,
                })
            });
        }
        Ok(verified)
    }

    fn replay_checked(
        &self,
        history: &History,
        name: ObjectName,
        last: u64,
        verified: &mut Verified,
    ) -> Result<(), ReadError> {
        verified.objects.insert(name);
        let mut state = self.snapshot(name)?;
        let (entry, recorded) = (name.last, state.machine.hash());
        match verified.newest.filter(|before| before.entry == entry) {
            Some(Backup { state_hash: replayed, .. }) if replayed != recorded => {
                return Err(ReadError::Hash { name, entry, recorded, replayed });
            }
            Some(_) if verified.chain != name.chain => {
                return Err(ReadError::Chain { name, entry });
            }
            _ => verified.hashes += 1,
        }
        for (object, entries) in self.entries(history, entry, last) {
            verified.objects.insert(object.name);
            for entry in entries? {
                let has_hash = entry.state_hash.is_some();
                apply(&mut state, object.name, entry, None)?;
                verified.entries += 1;
                verified.hashes += u64::from(has_hash);
            }
        }
        verified.expects_status |= state.machine.configuration().backup().is_some();
        (verified.newest, verified.chain) = (Some(state.describe()), state.head.chain);
        Ok(())
    }
}

impl Verified {
    /// Records the first problem of each object, and returns any other error.
    fn note(&mut self, result: Result<(), ReadError>) -> Result<(), ReadError> {
        match result {
            Err(error) if error.object().is_some() => {
                if self.problems.iter().all(|known| known.object() != error.object()) {
                    self.problems.push(error);
                }
                Ok(())
            }
            result => result,
        }
    }
}

/// A history without its expired objects, and without the objects before the newest snapshot that is older than `ms`.
pub(super) fn since(history: &History, ms: u64) -> History {
    let mut rest = history.clone();
    let first =
        history.snapshots.iter().rfind(|object| object.name.latest_ms < ms).map(|it| it.name.last);
    if let Some(first) = first.max(history.status.as_ref().map(|it| it.oldest)) {
        rest.snapshots.retain(|object| object.name.last >= first);
        rest.entries.retain(|object| object.name.last > first);
        rest.status.iter_mut().for_each(|it| it.snapshots.retain(|entry| *entry >= first));
    }
    rest
}

/// The objects that the status or the names of the other objects show to be missing.
fn missing(history: &History) -> Vec<ReadError> {
    let mut missing = Vec::from_iter(missing_snapshot(history));
    let mut lost = history.status.as_ref().map(|it| it.snapshots.clone()).unwrap_or_default();
    for entry in history
        .snapshots
        .iter()
        .map(|it| it.name.last)
        .chain(missing.iter().filter_map(ReadError::entries).flatten())
    {
        lost.remove(&entry);
    }
    missing.extend(
        lost.into_iter().map(|entry| ReadError::LostSnapshot { history: history.id, entry }),
    );
    let Some(oldest) = history.snapshots.first() else { return missing };
    let (mut reached, newest) = (reach(history, oldest.name.last), newest(history));
    while reached < newest {
        let (last, error) = absent_after(history, reached);
        missing.extend(error);
        reached = reach(history, last);
    }
    missing
}
