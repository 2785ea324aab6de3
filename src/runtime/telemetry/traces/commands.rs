//! The trace of a command. Whether there is one, and its identifiers, follow from the log entry alone: all nodes add
//! their spans to the same trace, and their messages carry nothing for it.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_seed};

use super::{Span, TRACER, Tracer};
use quorate_model::id::{Index, SessionId};

/// Appends whose times are kept until their entries are applied. Older entries are not traced.
const TIMED_APPENDS_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Appends(Mutex<VecDeque<Append>>);

#[derive(Debug, Clone)]
struct Append {
    entries: RangeInclusive<u64>,
    began: Instant,
    flushed: Option<Instant>,
}

/// The times of an entry that is being applied.
#[derive(Debug)]
pub struct EntryTrace {
    tracer: &'static Tracer,
    append: Append,
    applying: Instant,
}

#[derive(Debug)]
pub struct AppliedCommand<'a> {
    pub index: Index,
    pub session: SessionId,
    /// The header of that name of the value that it has published.
    pub traceparent: Option<&'a str>,
    pub is_rejected: bool,
    pub applied: Instant,
}

/// These entries are passed to the replicated log.
pub fn appending(mut entries: impl DoubleEndedIterator<Item = u64>, began: Instant) {
    let (Some(tracer), Some(first)) = (TRACER.get(), entries.next()) else { return };
    let entries = first..=entries.next_back().unwrap_or(first);
    let mut appends = tracer.appends.lock();
    if appends.len() == TIMED_APPENDS_MAX {
        appends.pop_front();
    }
    appends.push_back(Append { entries, began, flushed: None });
}

/// The append that began at this time is flushed.
pub fn flushed(began: Instant) {
    let Some(tracer) = TRACER.get() else { return };
    if let Some(append) = tracer.appends.lock().iter_mut().rfind(|one| one.began == began) {
        append.flushed = Some(tracer.now());
    }
}

impl Appends {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Append>> {
        self.0.lock()
    }
}

impl EntryTrace {
    /// `None` also for an entry that this process has not appended: it was traced before the restart.
    pub fn begin(entry: u64) -> Option<Self> {
        let tracer = TRACER.get().filter(|_| !Index::new(entry, 0).is_local())?;
        let append =
            tracer.appends.lock().iter().rfind(|one| one.entries.contains(&entry))?.clone();
        Some(Self { tracer, append, applying: tracer.now() })
    }

    /// Records a command if it is sampled. `accepted` says when this node accepted it, if it has.
    pub fn command(
        &self,
        command: &AppliedCommand<'_>,
        accepted: impl FnOnce() -> Option<Instant>,
    ) {
        let Self { tracer, append, applying } = self;
        let hash = xxh3_128_with_seed(&command.index.0.to_le_bytes(), command.session.0);
        let root = (hash >> 64) as u64;
        let (trace, caller) = match command.traceparent.and_then(trace_context) {
            Some((trace, caller, true)) => (trace, Some(caller)),
            None if root.checked_rem(tracer.source.one_in.into()) == Some(0) => (hash, None),
            _ => return,
        };
        let step = |name, during| {
            let id = xxh3_64_with_seed(format!("{} {name}", tracer.source.node).as_bytes(), root);
            tracer.record(Span::new(name, trace, id, Some(root), during));
        };
        if let Some(accepted) = accepted() {
            let mut span = Span::new("command", trace, root, caller, (accepted, tracer.now()));
            span.has_failed = command.is_rejected;
            span.attributes = vec![
                ("quorate.session", command.session.to_string()),
                ("quorate.index", command.index.to_string()),
            ];
            tracer.record(span);
            step("propose", (accepted, append.began.max(accepted)));
        }
        if let Some(flushed) = append.flushed {
            step("flush", (append.began, flushed));
        }
        step("apply", (*applying, command.applied));
    }
}

/// Trace, span and whether they are sampled, of a `traceparent` of W3C Trace Context, version 00.
fn trace_context(header: &str) -> Option<(u128, u64, bool)> {
    let mut parts = header.strip_prefix("00-")?.splitn(3, '-');
    let mut number = |digits: usize| {
        let part = parts.next().filter(|part| part.len() == digits && !part.starts_with('+'))?;
        u128::from_str_radix(part, 16).ok()
    };
    let (trace, span, flags) = (number(32)?, number(16)?, number(2)?);
    (trace != 0 && span != 0).then_some((trace, span as u64, flags & 1 == 1))
}
