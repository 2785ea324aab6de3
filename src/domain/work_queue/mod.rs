//! Work queues: published values that wait in the state until a worker has finished them.
//!
//! ```text
//! delayed ──► waiting ──► leased ──► done (deleted)
//!              ▲  ▲        │  │
//!              │  backoff ◄┘  ▼
//!              └──────────── dead
//! ```
//!
//! Leases and backoffs use log time, so an outage expires none. Delays use wall time, so an outage moves no appointment.

mod definition;
mod delay;
mod indexes;
mod intake;
mod job;
mod leases;
mod management;
mod pattern;
mod pool;
mod queue;
mod table;

pub use self::definition::Definition;
pub use self::delay::{AT_HEADER, DELAY_HEADER, due_ms, is_cancellation};
pub(crate) use self::intake::Publisher;
pub(crate) use self::job::JOB_BYTES;
pub use self::job::{Job, JobContent, JobState};
pub use self::queue::{Counts, Queue, Totals};
pub use self::table::QueueTable;
pub use quorate_model::work_queue::*;
