//! A member reports the largest state that it can hold. Idempotent by content.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::configuration::Configuration;
use crate::context::Decision;
use crate::id::{NodeId, SessionId};
use crate::outcome::{Outcome, Rejection};
use crate::topic::tree::TopicTree;

/// A member reports the largest state that it can hold. The smallest report of a voter is the cluster's limit, from the next
/// entry on. A state that is larger already loses nothing.
#[derive(Debug, Clone, PartialEq)]
pub struct SetCapacity {
    pub node: NodeId,
    pub state_bytes: u64,
}

#[derive(Archive, Serialize)]
struct SetCapacityV1 {
    node: u64,
    state_bytes: u64,
}

impl StoredCommand for SetCapacity {
    fn write(&self) -> Packed {
        pack(1, &SetCapacityV1 { node: self.node.0, state_bytes: self.state_bytes })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let ArchivedSetCapacityV1 { node, state_bytes } = access(bytes)?;
        Ok(Self { node: NodeId(node.to_native()), state_bytes: state_bytes.to_native() })
    }

    fn sample() -> Self {
        Self { node: samples::NODE, state_bytes: 1 << 30 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { node: choices.node(), state_bytes: 512 << choices.below(8) }
    }
}

impl InternalRules for SetCapacity {
    fn describe(&self, _: &TopicTree) -> String {
        format!("node {} can hold a state of {} bytes", self.node, self.state_bytes)
    }
}

impl SetCapacity {
    pub(crate) fn apply(&self, configuration: &mut Configuration) -> Decision {
        let &Self { node, state_bytes } = self;
        if configuration.members().get(node).is_none() {
            return Err(Rejection::NoSuchMember);
        }
        if configuration.capacities().of(node) == Some(state_bytes) {
            return Ok(Outcome::Unchanged);
        }
        configuration.capacities_mut().set(node, Some(state_bytes));
        Ok(Outcome::Done)
    }
}
