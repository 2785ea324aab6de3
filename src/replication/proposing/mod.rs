//! How commands enter the log: the route to the leader, the turns of principals, entries and their log time.

pub(super) mod fair_queue;
mod forwarded_queue;
pub(super) mod log_time;
pub(super) mod proposer;
mod window;
