//! Allow or forbid clients without credentials.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::change_security::ChangeSecurity;
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::script::{AnonymousPolicy, Statement};
use crate::topic::tree::TopicTree;

/// Allow or forbid clients without credentials.
#[derive(Debug, Clone, PartialEq)]
pub struct SetAnonymous {
    /// Whether they may connect.
    pub allowed: bool,
}

#[derive(Archive, Serialize)]
struct SetAnonymousV1 {
    allowed: bool,
}

impl StoredCommand for SetAnonymous {
    fn write(&self) -> Packed {
        pack(1, &SetAnonymousV1 { allowed: self.allowed })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedSetAnonymousV1 = access(bytes)?;
        Ok(Self { allowed: archive.allowed })
    }

    fn sample() -> Self {
        Self { allowed: true }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { allowed: choices.one_in(2) }
    }
}

impl InternalRules for SetAnonymous {
    fn describe(&self, _: &TopicTree) -> String {
        "change the configuration".to_owned()
    }
}

impl SetAnonymous {
    pub(crate) fn apply(
        &self,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if configuration.anonymous() == self.allowed {
            return Ok(Outcome::Unchanged);
        }
        let policy = if self.allowed { AnonymousPolicy::Allow } else { AnonymousPolicy::Deny };
        if configuration.rules().security_changes_are_revisions {
            // Proposed before all members could read scripts.
            let statement = Statement::Anonymous { policy, roles: Vec::new() };
            let change = ChangeSecurity {
                id: 0,
                expected: configuration.security().version(),
                replaces: false,
                principal: String::new(),
                address: String::new(),
                script: statement.to_string(),
                asked_by: None,
            };
            return change.change(configuration, context, effects);
        }
        configuration.change_unversioned(|store| store.set_anonymous(policy));
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
