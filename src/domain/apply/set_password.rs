//! Set the password of a principal, or remove the principal.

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
use crate::limits;
use crate::limits::Limit;
use crate::outcome::{Outcome, Rejection};
use crate::security::script::{Password, Statement};
use crate::security::store::ROLE_TOPIC_CONTROL;
use crate::topic::tree::TopicTree;

/// Set the password of a principal, or remove the principal.
#[derive(Debug, Clone, PartialEq)]
pub struct SetPassword {
    pub principal: String,
    /// As an argon2id PHC string; none removes the principal.
    pub password: Option<String>,
}

#[derive(Archive, Serialize)]
struct SetPasswordV1 {
    principal: String,
    password: Option<String>,
}

impl StoredCommand for SetPassword {
    fn write(&self) -> Packed {
        let Self { principal, password } = self.clone();
        pack(1, &SetPasswordV1 { principal, password })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedSetPasswordV1 = access(bytes)?;
        let password = archive.password.as_ref().map(ToString::to_string);
        Ok(Self { principal: archive.principal.to_string(), password })
    }

    fn sample() -> Self {
        Self { principal: "ann".to_owned(), password: Some("$argon2id$v=19$y".to_owned()) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            principal: choices.text(&["ann", "bob"]),
            password: choices.one_in(2).then(|| choices.text(&["$argon2id$one", "$argon2id$two"])),
        }
    }
}

impl InternalRules for SetPassword {
    fn describe(&self, _: &TopicTree) -> String {
        "change the configuration".to_owned()
    }
}

impl SetPassword {
    pub(crate) fn apply(
        self,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { principal, password } = self;
        if principal.is_empty() {
            // The empty principal is the anonymous one: it has a policy, not a password.
            return Err(Rejection::PermissionDenied);
        }
        let is_new = password.is_some() && configuration.password(&principal).is_none();
        Limit::PrincipalNameBytes.check(principal.len())?;
        if is_new {
            Limit::Principals.check(configuration.security().store().principals_len() + 1)?;
        }
        if password.as_ref().is_some_and(|hash| hash.len() > limits::PASSWORD_HASH_BYTES_MAX) {
            return Err(Rejection::TooMany);
        }
        if configuration.password(&principal) == password.as_deref() {
            return Ok(Outcome::Unchanged);
        }
        if configuration.rules().security_changes_are_revisions {
            // Proposed before all members could read scripts.
            let statement = match password {
                None => Statement::RemovePrincipal(principal),
                Some(hash) if is_new => Statement::AddPrincipal {
                    roles: vec![ROLE_TOPIC_CONTROL.to_owned()],
                    name: principal,
                    password: Password::Hash(hash),
                    locked_by: None,
                },
                Some(hash) => {
                    Statement::SetPassword { name: principal, password: Password::Hash(hash) }
                }
            };
            let expected = configuration.security().version();
            let change = ChangeSecurity {
                id: 0,
                expected,
                replaces: false,
                principal: String::new(),
                address: String::new(),
                script: statement.to_string(),
                asked_by: None,
            };
            return change.change(configuration, context, effects);
        }
        configuration.change_unversioned(|store| store.set_password(principal, password));
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
