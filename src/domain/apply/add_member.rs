//! Add a node to the cluster. Idempotent by content: a node that asks twice stays one member.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{NodeId, SessionId};
use crate::limits::Limit;
use crate::limits::NODE_NAME_BYTES_MAX;
use crate::node::members::{Member, MemberRole};
use crate::outcome::{Outcome, Rejection};
use crate::topic::tree::TopicTree;

/// Identifiers that the log assigns have this bit; those of founders do not.
const ASSIGNED: u64 = 1 << 63;

/// Add a node to the cluster: it receives the log from then on.
#[derive(Debug, Clone, PartialEq)]
pub struct AddMember {
    pub name: String,
    /// Identifies its data directory.
    pub nonce: u64,
    /// It serves clients and never votes.
    pub replica: bool,
}

#[derive(Archive, Serialize)]
struct AddMemberV1 {
    name: String,
    nonce: u64,
    replica: bool,
}

impl StoredCommand for AddMember {
    fn write(&self) -> Packed {
        let Self { name, nonce, replica } = self.clone();
        pack(1, &AddMemberV1 { name, nonce, replica })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedAddMemberV1 = access(bytes)?;
        let name = archive.name.to_string();
        Ok(Self { name, nonce: archive.nonce.to_native(), replica: archive.replica })
    }

    fn sample() -> Self {
        Self { name: "n4".to_owned(), nonce: 0x24, replica: true }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            name: choices.text(&["n1", "n2", "n3", "n4"]),
            nonce: u64::from(choices.below(3)),
            replica: choices.one_in(4),
        }
    }
}

impl InternalRules for AddMember {
    fn describe(&self, _: &TopicTree) -> String {
        format!("add the member {}", self.name)
    }
}

impl AddMember {
    pub(crate) fn apply(
        self,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let members = configuration.members_mut();
        if let Some((_, member)) = members.named(&self.name) {
            let is_same = member.nonce == self.nonce;
            return if is_same { Ok(Outcome::Unchanged) } else { Err(Rejection::NodeNameTaken) };
        }
        Limit::Members.check(members.len() + 1)?;
        if self.name.len() > NODE_NAME_BYTES_MAX {
            return Err(Rejection::TooMany);
        }
        let role = if self.replica { MemberRole::Replica } else { MemberRole::Joining };
        let member = Member { name: self.name, nonce: self.nonce, role };
        members.set(NodeId(context.index.0 | ASSIGNED), member);
        members.set_changed(context.index.entry());
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
