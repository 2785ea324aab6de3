//! Change who may connect and who may do what, by a script.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::authors::Authors;
use super::follow_rules::{begin_following, check_backlog};
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::legacy::follow_at_once;
use crate::limits;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::logins::Revocation;
use crate::security::permission::GlobalPermission;
use crate::security::revisions::Revision;
use crate::security::script::{Script, Statement};
use crate::security::store::SecurityStore;
use crate::session::table::SessionTable;
use crate::session::table::backlog::consequences::Consequences;
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;

/// Change who may connect and who may do what, by a script that its host has checked against the expected version.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangeSecurity {
    /// Chosen by who asks for it, not zero: a change that is sent again is made once.
    pub id: u64,
    /// The version that the store must have.
    pub expected: u64,
    /// The script makes the whole store; otherwise it changes parts of it.
    pub replaces: bool,
    pub principal: String,
    /// From which address; empty if it is not known.
    pub address: String,
    /// In [the language of scripts](crate::security::script), passwords as hashes.
    pub script: String,
    /// See [`Command::asked_by`](crate::command::Command::asked_by).
    pub asked_by: Option<SessionId>,
}

#[derive(Archive, Serialize)]
struct ChangeSecurityV1 {
    id: u64,
    expected: u64,
    replaces: bool,
    principal: String,
    address: String,
    script: String,
}

#[derive(Archive, Serialize)]
struct ChangeSecurityV2 {
    change: ChangeSecurityV1,
    asked_by: u64,
}

impl StoredCommand for ChangeSecurity {
    const VERSION: u16 = 2;

    fn write(&self) -> Packed {
        let Self { id, expected, replaces, principal, address, script, asked_by } = self.clone();
        let change = ChangeSecurityV1 { id, expected, replaces, principal, address, script };
        match asked_by {
            None => pack(1, &change),
            Some(asked_by) => pack(2, &ChangeSecurityV2 { change, asked_by: asked_by.0 }),
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let (archive, asked_by) = if version == 1 {
            (access::<ArchivedChangeSecurityV1>(bytes)?, None)
        } else {
            let archive: &ArchivedChangeSecurityV2 = access(bytes)?;
            (&archive.change, Some(SessionId(archive.asked_by.to_native())))
        };
        Ok(Self {
            id: archive.id.to_native(),
            expected: archive.expected.to_native(),
            replaces: archive.replaces,
            principal: archive.principal.to_string(),
            address: archive.address.to_string(),
            script: archive.script.to_string(),
            asked_by,
        })
    }

    fn sample() -> Self {
        Self {
            id: 0x32,
            expected: 0x31,
            replaces: true,
            principal: "ann".to_owned(),
            address: "10.0.0.1".to_owned(),
            script: "isolate path \"a\"".to_owned(),
            asked_by: None,
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let script = choices.text(&[
            "isolate path \"a\"",
            "set \"CLIENT\" path \"a\" permissions [READ_TOPIC]",
            "add principal \"bob\" hash \"$argon2id$x\" [\"OPERATOR\"]",
            "remove principal \"ann\"",
            "set \"A\" includes [\"A\"]",
            "limit each branch below \"a\" to 1 topics 1 KiB",
            "trust issuer \"corp\" url \"http://a\" audience \"q\" roles [\"CLIENT\"]",
            "remove issuer \"corp\"",
        ]);
        Self {
            id: u64::from(choices.below(9)),
            expected: u64::from(choices.below(3)),
            replaces: choices.one_in(8),
            principal: choices.text(&["admin", "ann"]),
            address: String::new(),
            script,
            asked_by: None,
        }
    }
}

impl CommandRules for ChangeSecurity {
    const SENDER: Sender = Sender::Cluster;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn asked_by(&self) -> Option<SessionId> {
        self.asked_by
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ModifySecurity)
    }

    fn audit_note(&self, _: SessionId, _: &SessionTable) -> Option<AuditNote> {
        let (principal, address) = (self.principal.clone(), self.address.clone());
        let text = format!("version {}", self.expected + 1);
        Some(AuditNote { act: AuditAct::Rules, principal, address, text, count: 1 })
    }

    fn describe(&self, _: &TopicTree) -> String {
        "change the configuration".to_owned()
    }
}

impl ChangeSecurity {
    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &mut SessionTable,
        views: &mut ViewTable,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let before = configuration.security().clone();
        let outcome = self.change(configuration, context, effects)?;
        if outcome != Outcome::Done {
            return Ok(outcome);
        }
        let now = configuration.security().clone();
        let removed = now.revisions().next_back().map(|it| removed_by(&it.script));
        let removed = removed.unwrap_or_default();
        if !context.rules.sessions_follow_in_pages {
            follow_at_once(&before, &removed, topics, sessions, configuration, effects);
            return Ok(outcome);
        }
        let mut consequences =
            Consequences::of_rules(before.store(), now.store(), &removed, sessions);
        consequences.changes_permissions = before.rights_version() != now.rights_version();
        // The sessions of an expired token end with the reason of their expiry.
        let withdrawn = before.store().all_tokens().filter(|(hash, token)| {
            token.until_ms > context.wall_time_ms && now.store().token(hash).is_none()
        });
        let candidates = consequences.withdraw_tokens(before.store(), withdrawn, sessions);
        if let Err(reason) = check_backlog(&consequences, 0, sessions) {
            configuration.restore_security(before);
            effects.discard();
            return Err(reason);
        }
        if let Some(effect) =
            (Authors { topics, views, configuration }).follow(before.store(), &removed)
        {
            effects.push(effect);
        }
        begin_following(
            consequences,
            &candidates,
            topics,
            sessions,
            configuration,
            context,
            effects,
        )
    }

    /// Changes the rules alone.
    pub(super) fn change(
        self,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { id, expected, replaces, principal, script, .. } = self;
        if script.len() > limits::SCRIPT_BYTES_MAX || principal.len() > limits::PRINCIPAL_BYTES_MAX
        {
            return Err(Rejection::TooMany);
        }
        if id != 0 && configuration.security().revisions().any(|revision| revision.id == id) {
            return Ok(Outcome::Unchanged);
        }
        if configuration.security().version() != expected {
            return Err(Rejection::ConfigurationConflict);
        }
        let before = configuration.security().clone();
        configuration.change_security(Revision {
            id,
            version: expected + 1,
            at: context.index,
            wall_time_ms: context.wall_time_ms,
            principal,
            replaces,
            script: Arc::from(script),
        })?;
        if context.rules.certificates_end_with_principal
            && let Err(reason) = revoke_removed(before.store(), configuration, context)
        {
            configuration.restore_security(before);
            return Err(reason);
        }
        if context.rules.new_password_ends_console_logins {
            end_console_logins(before.store(), configuration);
        }
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}

/// Refuses the certificates and tickets of the principals that the newest revision has removed, in case their names return.
fn revoke_removed(
    before: &SecurityStore,
    configuration: &mut Configuration,
    context: &Context,
) -> Result<(), Rejection> {
    let now = configuration.security().clone();
    let named = now.revisions().next_back().map(|it| removed_by(&it.script)).unwrap_or_default();
    let is_removed = |name: &&str| now.store().principal(name).is_none() || named.contains(*name);
    for name in before.principals().map(|(name, _)| name).filter(is_removed) {
        let known = now.logins().revocation(name);
        if known.is_none() && configuration.logins().revocations_len() >= limits::REVOCATIONS_MAX {
            return Err(Rejection::TooManyRevocations);
        }
        // The clock of a new leader may be behind.
        let before_ms = known.unwrap_or_default().before_ms.max(context.wall_time_ms);
        let record = Revocation { before_ms, is_blocked: false, entry: context.index.entry() };
        configuration.logins_mut().set_revocation(name, Some(record));
    }
    Ok(())
}

/// The principals that a script removes, even if it adds them again. A long one is only read if it may have such a statement.
fn removed_by(script: &str) -> BTreeSet<String> {
    let read = script.contains("remove principal").then(|| Script::parse(script).ok()).flatten();
    (read.unwrap_or_default().statements.into_iter())
        .filter_map(|line| match line.statement {
            Statement::RemovePrincipal(name) => Some(name),
            _ => None,
        })
        .collect()
}

/// Ends the console logins of principals whose password has changed. Whoever knew the former one may have made them.
fn end_console_logins(before: &SecurityStore, configuration: &mut Configuration) {
    let logins = before.console_tokens().iter();
    let principals: BTreeSet<&str> = logins.map(|(_, token)| token.principal.as_str()).collect();
    for name in principals {
        if before.principal(name).map(|it| it.password.as_str()) != configuration.password(name) {
            configuration.console_tokens_mut().remove_of(name);
        }
    }
}
