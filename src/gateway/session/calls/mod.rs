//! What nodes ask of clients, wherever those are connected: to decide on credentials, to answer requests, to take
//! notifications.

mod choice;
pub(crate) mod deliver;
pub(crate) mod missing_topics;
pub(crate) mod pending;
pub(crate) mod reminders;
pub(crate) mod request_job;
pub(crate) mod requests;

/// A session takes the calls or replies that wait for it in batches, which share one write. A batch ends when it has this
/// many bytes, so that the front can check its backlog before the next one.
pub(crate) const CALL_BATCH_BYTES_MAX: usize = 64 * 1024;
