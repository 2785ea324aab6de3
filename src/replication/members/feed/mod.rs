//! Feeds: a replica gets committed entries from the member that its `cluster.upstream` names, not from the leader.
//!
//! | node | file | task |
//! |---|---|---|
//! | the replica | `downstream.rs` | passes the entries to its engine, and says in its hello that it is fed |
//! | its upstream | `upstream.rs` | sends each entry that it has applied |
//! | the leader | `leader.rs` | waits until the replica has the entries of a request, and sends that without them |
//!
//! To consensus the replica is a learner like any other, so the leader can send the entries again at any time.
//!
//! ```text
//! replica    1 · first entry u64
//! upstream   the frames of an append lane, not answered; a request without entries is a heartbeat
//! ```

pub(crate) mod downstream;
pub(crate) mod leader;
pub(crate) mod upstream;

const FRAME_FIRST: u8 = 1;
/// How long after the leader a feed may bring an entry, without the way. With more, clients of the replica would time out.
const LAG_MAX: std::time::Duration = std::time::Duration::from_secs(2);
