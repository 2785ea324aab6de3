//! Change what a member does in the cluster, or remove it. Idempotent by content.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{NodeId, SessionId};
use crate::legacy::Rules;
use crate::node::members::{Member, MemberRole};
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::GlobalPermission;
use crate::topic::tree::TopicTree;

/// Change what a member does. The last voter keeps its role: without it nothing can be decided.
#[derive(Debug, Clone, PartialEq)]
pub struct SetMemberRole {
    pub node: NodeId,
    /// Its role from now on; `None` removes it. Only a leaving member can be removed.
    pub role: Option<MemberRole>,
    /// See [`Command::asked_by`](crate::command::Command::asked_by).
    pub asked_by: Option<SessionId>,
}

#[derive(Archive, Serialize)]
struct SetMemberRoleV1 {
    node: u64,
    /// Zero for none.
    role: u8,
}

#[derive(Archive, Serialize)]
struct SetMemberRoleV2 {
    node: u64,
    /// Zero for none.
    role: u8,
    asked_by: u64,
}

impl StoredCommand for SetMemberRole {
    const VERSION: u16 = 2;

    fn write(&self) -> Packed {
        let (node, role) = (self.node.0, self.role.map_or(0, |role| role as u8));
        match self.asked_by {
            None => pack(1, &SetMemberRoleV1 { node, role }),
            Some(asked_by) => pack(2, &SetMemberRoleV2 { node, role, asked_by: asked_by.0 }),
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let (node, role, asked_by) = if version == 1 {
            let archive: &ArchivedSetMemberRoleV1 = access(bytes)?;
            (archive.node, archive.role, None)
        } else {
            let archive: &ArchivedSetMemberRoleV2 = access(bytes)?;
            (archive.node, archive.role, Some(SessionId(archive.asked_by.to_native())))
        };
        let role = match role {
            0 => None,
            code => Some(MemberRole::from_code(code).ok_or(CommandError::Malformed)?),
        };
        Ok(Self { node: NodeId(node.to_native()), role, asked_by })
    }

    fn sample() -> Self {
        Self { node: samples::NODE, role: Some(MemberRole::Leaving), asked_by: None }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let (node, role) = (choices.node(), MemberRole::from_code(choices.below(5)));
        Self { node, role, asked_by: None }
    }
}

impl CommandRules for SetMemberRole {
    const SENDER: Sender = Sender::Cluster;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn asked_by(&self) -> Option<SessionId> {
        self.asked_by
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ControlServer)
    }

    fn describe(&self, _: &TopicTree) -> String {
        match self.role {
            Some(role) => format!("member {} is {}", self.node, role.as_str()),
            None => format!("remove member {}", self.node),
        }
    }
}

impl SetMemberRole {
    /// Whether it is known to begin a removal that no operator has asked for.
    #[must_use]
    pub fn is_unasked_removal(&self, rules: &Rules) -> bool {
        rules.member_changes_name_operator
            && self.asked_by.is_none()
            && self.role == Some(MemberRole::Leaving)
    }

    pub(crate) fn apply(
        &self,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let node = self.node;
        let members = configuration.members();
        let Some(member) = members.get(node).cloned() else {
            return if self.role.is_none() {
                Ok(Outcome::Unchanged)
            } else {
                Err(Rejection::NoSuchMember)
            };
        };
        // A removal is not taken back, least of all by a promotion that was proposed before it.
        let is_leaving = member.role == MemberRole::Leaving && self.role.is_some();
        if self.role == Some(member.role) || is_leaving {
            return Ok(Outcome::Unchanged);
        }
        let is_last = member.role == MemberRole::Voter && !members.has_other_voter(node);
        if is_last || (self.role.is_none() && member.role != MemberRole::Leaving) {
            return Err(Rejection::MemberNeeded);
        }
        let members = configuration.members_mut();
        members.set_changed(context.index.entry());
        match self.role {
            Some(role) => members.set(node, Member { role, ..member }),
            None => {
                members.remove(node);
                configuration.capacities_mut().set(node, None);
                if configuration.rules().former_runs_are_forgotten {
                    configuration.forget_former_runs(node);
                }
                configuration.raise_feature_level();
            }
        }
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::Fixture;
    use crate::command::{AddMember, Command, NodeStarted};
    use crate::node::feature_level::FeatureLevel;

    fn set(node: NodeId, role: Option<MemberRole>) -> Command {
        Command::SetMemberRole(SetMemberRole { node, role, asked_by: None })
    }

    #[test]
    fn the_starts_of_former_members_are_forgotten_in_the_end() {
        for (level, expected) in [(FeatureLevel(5), 41), (FeatureLevel(6), 18)] {
            let mut fixture = Fixture::of_level(level);
            for number in 0..40 {
                let add = AddMember { name: format!("m{number}"), nonce: 7, replica: true };
                fixture.cluster(Command::AddMember(add));
                let members = fixture.machine.configuration().members();
                let node = members.named(&format!("m{number}")).unwrap().0;
                let incarnation = u64::MAX;
                let last = NodeStarted { node, incarnation, feature_level: level };
                fixture.cluster(Command::NodeStarted(last));
                fixture.cluster(set(node, Some(MemberRole::Leaving)));
                assert_eq!(fixture.cluster(set(node, None)).0, Outcome::Done);
                let configuration = fixture.machine.configuration();
                assert_eq!(configuration.run(node).incarnation, u64::MAX, "the newest is kept");
                assert_eq!(configuration.hash(), configuration.recomputed_hash());
            }
            assert_eq!(fixture.machine.configuration().runs().count(), expected, "level {level}");
        }
    }
}
