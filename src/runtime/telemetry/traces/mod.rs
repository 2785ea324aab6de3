//! Traces for OpenTelemetry. Nothing is recorded before [`start`], which only `quorate run` calls.
//!
//! Spans are made when they have ended, and wait in a bounded queue: a slow receiver never delays the node.

mod commands;
mod export;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper::Uri;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::commands::Appends;
pub use self::commands::{AppliedCommand, EntryTrace, appending, flushed};

/// Spans that wait for the receiver; further ones are dropped.
const QUEUED_SPANS_MAX: usize = 4_096;

static TRACER: OnceLock<Tracer> = OnceLock::new();

#[derive(Debug)]
struct Tracer {
    queue: mpsc::Sender<Span>,
    /// Spans that were dropped and not yet reported.
    lost: AtomicU64,
    source: Source,
    appends: Appends,
}

/// The node that is traced.
#[derive(Debug)]
pub struct Source {
    pub node: String,
    /// One in so many commands without a `traceparent` is traced; with 0 none.
    pub one_in: u32,
    /// The clock: a moment, and its wall time in nanoseconds.
    pub now: fn() -> (Instant, u128),
}

#[derive(Debug)]
struct Span {
    name: &'static str,
    trace: u128,
    id: u64,
    parent: Option<u64>,
    during: (Instant, Instant),
    attributes: Vec<(&'static str, String)>,
    has_failed: bool,
}

/// Rare work of a node, which is a trace from its beginning until it is dropped.
#[derive(Debug)]
pub struct Operation {
    name: &'static str,
    began: Instant,
    tracer: &'static Tracer,
}

/// Records spans from now on; works once per process. The future sends them to the `receiver`.
pub fn start(receiver: Uri, source: Source) -> impl Future<Output = ()> + Send {
    let (queue, spans) = mpsc::channel(QUEUED_SPANS_MAX);
    let tracer = Tracer { queue, lost: AtomicU64::new(0), source, appends: Appends::default() };
    export::run(TRACER.get_or_init(|| tracer), receiver, spans)
}

pub fn operation(name: &'static str) -> Option<Operation> {
    TRACER.get().map(|tracer| Operation { name, began: tracer.now(), tracer })
}

impl Drop for Operation {
    fn drop(&mut self) {
        let (name, Source { node, now, .. }) = (self.name, &self.tracer.source);
        let (ended, wall_ns) = now();
        let trace = xxhash_rust::xxh3::xxh3_128(format!("{node} {name} {wall_ns}").as_bytes());
        self.tracer.record(Span::new(name, trace, trace as u64, None, (self.began, ended)));
    }
}

impl Tracer {
    fn now(&self) -> Instant {
        (self.source.now)().0
    }

    fn record(&self, span: Span) {
        if self.queue.try_send(span).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Span {
    fn new(
        name: &'static str,
        trace: u128,
        id: u64,
        parent: Option<u64>,
        during: (Instant, Instant),
    ) -> Self {
        Self { name, trace, id, parent, during, attributes: Vec::new(), has_failed: false }
    }
}
