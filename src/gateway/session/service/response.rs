//! What a front does for a session: messages to its client, and tasks.

use crate::delivery::event_source::EventSource;
use crate::session::calls::request_job::RequestJob;
use crate::session::request::reads::ReadJob;
use quorate_domain::id::Index;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::ReadReply;
use quorate_protocol::read::requests::SessionCall;
use quorate_protocol::server_message::{Acknowledged, Reply};

/// What a front does for the session.
#[derive(Debug)]
pub enum Response {
    /// Send the outcome of a command that has no detail.
    Acknowledged {
        request: u64,
        /// Where it is in the log.
        index: Index,
        result: Acknowledged,
    },
    /// Send the outcome of a command.
    Reply {
        request: u64,
        /// Where it is in the log.
        index: Index,
        reply: Box<Reply>,
    },
    /// Send the answer of a read.
    ReadReply {
        /// Of the read.
        correlation: u64,
        reply: Box<ReadReply>,
    },
    /// Say that this command and all after it were not taken and must be sent again.
    Throttled {
        /// The first of them.
        first: u64,
        code: ErrorCode,
        /// When to send them again, in milliseconds.
        retry_ms: u32,
    },
    /// Say that the node takes no commands for now.
    Suspended {
        code: ErrorCode,
        /// When another node may be tried, in milliseconds.
        retry_ms: u32,
    },
    /// Say that the node takes commands again.
    Resumed,
    /// Send a sign of life: everything up to this index has been applied here.
    Heartbeat {
        /// That index.
        applied: Index,
    },
    /// Send a sign of life to an idle session, with the longest time until the next one.
    IdleHeartbeat { applied: Index, next_ms: u32 },
    /// Have the client answer something.
    Call { call: u64, asked: Box<SessionCall> },
    /// Answer a read in a separate task.
    Read(Box<ReadJob>),
    /// Send a request to another client, with [`Inbox::start_requests`](crate::session::inbox::Inbox::start_requests).
    Request(Box<RequestJob>),
    /// Begin to send the events of one log, in a separate task; comes once for each.
    Events(Box<EventSource>),
}
