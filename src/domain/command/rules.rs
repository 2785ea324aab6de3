//! The rules that each command declares in its file: sender, target, permissions, audit note and description.
//! Its feature level is in `legacy/levels.rs`.

use super::target::Target;
use crate::id::SessionId;
use crate::security::audit::AuditNote;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Who may send a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// Sessions, under their request numbers.
    Session,
    /// The cluster itself, under [`SessionId::CLUSTER`].
    Cluster,
    /// Both.
    Either,
}

/// The questions that every command answers. [`Command`](super::Command) passes each on to its variant.
pub(crate) trait CommandRules {
    /// Who may send it.
    const SENDER: Sender;
    /// Whether it is an update of a topic's value. The host does not call [`authorize`](Self::authorize) for an update
    /// of a session that may update every topic.
    const IS_UPDATE: bool = false;
    /// Whether it counts towards the publish rate. A session must be able to subscribe, acknowledge, wait for its turn and
    /// leave at any rate of writes.
    const IS_RATE_LIMITED: bool = true;

    /// The topics that it names, to look them up, write or remove them.
    fn target(&self) -> Target<'_>;

    /// The session for which the cluster sends it.
    fn asked_by(&self) -> Option<SessionId> {
        None
    }

    /// Checks the permissions of the session that sends it or has asked for it.
    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied>;

    /// The record for the audit trail, made before the command is applied and kept if it changes something.
    fn audit_note(&self, _sender: SessionId, _: &SessionTable) -> Option<AuditNote> {
        None
    }

    /// A phrase for `quorate log explain`, without values and secrets.
    fn describe(&self, topics: &TopicTree) -> String;
}

/// The remaining [`CommandRules`] of a command that only the cluster sends, for no session and without a target.
pub(crate) trait InternalRules {
    fn audit_note(&self, _: &SessionTable) -> Option<AuditNote> {
        None
    }

    fn describe(&self, topics: &TopicTree) -> String;
}

impl<C: InternalRules> CommandRules for C {
    const SENDER: Sender = Sender::Cluster;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        // The machine refuses it from a session by its sender.
        Ok(())
    }

    fn audit_note(&self, _: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        InternalRules::audit_note(self, sessions)
    }

    fn describe(&self, topics: &TopicTree) -> String {
        InternalRules::describe(self, topics)
    }
}
