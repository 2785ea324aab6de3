//! End the leases, backoffs and delays of jobs whose time has come.

use bytes::Bytes;

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, pack_cbor, read_cbor};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::topic::tree::TopicTree;
use crate::work_queue::QueueTable;

/// Move one page of jobs on whose lease, backoff or delay has ended by the time of this entry.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AdvanceQueues;

impl StoredCommand for AdvanceQueues {
    fn write(&self) -> Packed {
        pack_cbor(&())
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        read_cbor(bytes).map(|()| Self)
    }

    fn sample() -> Self {
        Self
    }

    fn draw(_: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self
    }
}

impl InternalRules for AdvanceQueues {
    fn describe(&self, _: &TopicTree) -> String {
        "end the leases, backoffs and delays of jobs".to_owned()
    }
}

impl AdvanceQueues {
    pub(crate) fn apply(self, queues: &mut QueueTable, context: &Context) -> Decision {
        Ok(if queues.advance(context) { Outcome::Done } else { Outcome::Unchanged })
    }
}
