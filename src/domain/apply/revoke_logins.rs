//! Revoke the tokens or certificates of an external user, or the certificates and tickets of a stored principal.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::follow_rules::{begin_following, check_backlog};
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::limits::{PRINCIPAL_BYTES_MAX, REVOCATIONS_MAX};
use crate::outcome::Rejection;
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::logins::Revocation;
use crate::security::permission::GlobalPermission;
use crate::security::script::{Script, Statement};
use crate::security::store::SecurityStore;
use crate::session::table::SessionTable;
use crate::session::table::backlog::consequences::Consequences;
use crate::topic::tree::TopicTree;

/// Change which credentials of a principal are refused. This makes no version of the rules.
#[derive(Debug, Clone, PartialEq)]
pub struct RevokeLogins {
    /// An external user has the prefix of its issuer, authority or backend.
    pub principal: String,
    pub change: RevocationChange,
    /// Who has asked for it.
    pub by: String,
    /// From which address; empty if it is not known.
    pub address: String,
    /// See [`Command::asked_by`](crate::command::Command::asked_by).
    pub asked_by: Option<SessionId>,
}

/// What happens to the record of a principal. Numbers are stored, never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum RevocationChange {
    /// Credentials that were issued until now are refused.
    Revoke = 1,
    /// The same, and so are all later ones.
    Block = 2,
    /// Credentials that were issued after the last revocation are accepted again.
    Unblock = 3,
    /// The record is deleted.
    Forget = 4,
}

impl RevocationChange {
    const ALL: [Self; 4] = [Self::Revoke, Self::Block, Self::Unblock, Self::Forget];

    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|change| *change as u8 == code)
    }
}

#[derive(Archive, Serialize)]
struct RevokeLoginsV1 {
    principal: String,
    change: u8,
    by: String,
    address: String,
    asked_by: Option<u64>,
}

impl StoredCommand for RevokeLogins {
    fn write(&self) -> Packed {
        let Self { principal, change, by, address, asked_by } = self.clone();
        let (change, asked_by) = (change as u8, asked_by.map(|session| session.0));
        pack(1, &RevokeLoginsV1 { principal, change, by, address, asked_by })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRevokeLoginsV1 = access(bytes)?;
        Ok(Self {
            principal: archive.principal.to_string(),
            change: RevocationChange::from_code(archive.change).ok_or(CommandError::Malformed)?,
            by: archive.by.to_string(),
            address: archive.address.to_string(),
            asked_by: archive.asked_by.as_ref().map(|session| SessionId(session.to_native())),
        })
    }

    fn sample() -> Self {
        let [principal, by, address] = ["corp:ann", "admin", "10.0.0.1"].map(str::to_owned);
        let (change, asked_by) = (RevocationChange::Block, Some(SessionId(7)));
        Self { principal, change, by, address, asked_by }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let principal = choices.text(&["corp:ann", "corp:bob", "ann"]);
        let change = RevocationChange::from_code(choices.below(5));
        let change = change.unwrap_or(RevocationChange::Revoke);
        Self { principal, change, asked_by: None, ..Self::sample() }
    }
}

impl CommandRules for RevokeLogins {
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
        let (principal, address) = (self.by.clone(), self.address.clone());
        Some(AuditNote { act: AuditAct::Rules, principal, address, text: self.text(), count: 1 })
    }

    fn describe(&self, _: &TopicTree) -> String {
        self.text()
    }
}

impl RevokeLogins {
    fn text(&self) -> String {
        let verb = match self.change {
            RevocationChange::Revoke => "revoke the credentials of",
            RevocationChange::Block => "block",
            RevocationChange::Unblock => "unblock",
            RevocationChange::Forget => "forget the revocation of",
        };
        format!("{verb} {:?}", self.principal)
    }

    /// A lock protects the certificates of a stored principal as it protects its tokens.
    fn check_lock(&self, store: &SecurityStore) -> Result<(), Rejection> {
        let script = Script::parse(&Statement::RemoveTokensOf(self.principal.clone()).to_string());
        let changed = script.and_then(|script| store.changed(&script, &self.by));
        changed.map(drop).map_err(|_| Rejection::PermissionDenied)
    }

    /// A handler may know any name that the rules do not have.
    fn blocks_user_of_handler(&self, store: &SecurityStore, context: &Context) -> bool {
        self.change == RevocationChange::Block
            && context.rules.withdrawals_end_sessions
            && store.has_control_handlers()
            && !(self.principal.is_empty() || store.knows(&self.principal))
    }

    pub(crate) fn apply(
        &self,
        topics: &TopicTree,
        sessions: &mut SessionTable,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if self.principal.len() > PRINCIPAL_BYTES_MAX || self.by.len() > PRINCIPAL_BYTES_MAX {
            return Err(Rejection::TooMany);
        }
        let (logins, entry) = (configuration.logins(), context.index.entry());
        let known = logins.revocation(&self.principal);
        let record = match self.change {
            RevocationChange::Forget => None,
            RevocationChange::Unblock => {
                known.map(|it| Revocation { is_blocked: false, entry, ..it })
            }
            RevocationChange::Revoke | RevocationChange::Block => {
                let store = configuration.security().store();
                // A stored principal is removed instead of being blocked.
                if self.change == RevocationChange::Revoke
                    && context.rules.certificates_end_with_principal
                    && store.principal(&self.principal).is_some()
                {
                    self.check_lock(store)?;
                } else if store.split_external(&self.principal).is_none()
                    && !store.is_ticket_user(&self.principal)
                    && !self.blocks_user_of_handler(store, context)
                {
                    return Err(Rejection::NoSuchIssuer);
                }
                if known.is_none() && logins.revocations_len() >= REVOCATIONS_MAX {
                    return Err(Rejection::TooManyRevocations);
                }
                let known = known.unwrap_or_default();
                Some(Revocation {
                    // The clock of a new leader may be behind.
                    before_ms: known.before_ms.max(context.wall_time_ms),
                    is_blocked: known.is_blocked || self.change == RevocationChange::Block,
                    entry,
                })
            }
        };
        let consequences = self.consequences(configuration.security().store(), sessions, context);
        check_backlog(&consequences, 0, sessions)?;
        configuration.logins_mut().set_revocation(&self.principal, record);
        begin_following(consequences, &[], topics, sessions, configuration, context, effects)
    }

    fn consequences(
        &self,
        store: &SecurityStore,
        sessions: &SessionTable,
        context: &Context,
    ) -> Consequences {
        let refuses = matches!(self.change, RevocationChange::Revoke | RevocationChange::Block);
        if !refuses || !context.rules.sessions_follow_in_pages {
            return Consequences::default();
        }
        // The session that revokes a stored principal has yet to remove its tokens.
        let spared = self.asked_by.filter(|_| store.principal(&self.principal).is_some());
        Consequences::of_revocation(store, &self.principal, spared, sessions)
    }
}
