//! Begin or end a login to the console. Idempotent by content.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::follow_rules::{begin_following, check_backlog};
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::limits::Limit;
use crate::limits::{CONSOLE_LOGINS_MAX, ClientClass, Demand, FairShare};
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::store::Token;
use crate::session::table::backlog::consequences::Consequences;
use crate::session::table::{PENDING_CHANGES_MAX, SessionTable};
use crate::topic::tree::TopicTree;

/// Expired tokens that are removed with each new one.
const EXPIRED_MAX: usize = 100;
/// Hexadecimal digits of a token's hash.
const HASH_BYTES: usize = 64;

/// Add or remove the token in a cookie of the console. This makes no version of the rules.
#[derive(Debug, Clone, PartialEq)]
pub struct SetConsoleToken {
    /// In hexadecimal digits.
    pub hash: String,
    pub principal: String,
    /// The client's address.
    pub address: String,
    /// The end of the login, in milliseconds since 1970; none: the token is removed.
    pub until_ms: Option<u64>,
    /// The newest entry that the node had applied when it checked the password.
    pub seen: u64,
}

#[derive(Archive, Serialize)]
struct SetConsoleTokenV1 {
    hash: String,
    principal: String,
    address: String,
    until_ms: Option<u64>,
    seen: u64,
}

impl StoredCommand for SetConsoleToken {
    fn write(&self) -> Packed {
        let Self { hash, principal, address, until_ms, seen } = self.clone();
        pack(1, &SetConsoleTokenV1 { hash, principal, address, until_ms, seen })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedSetConsoleTokenV1 = access(bytes)?;
        Ok(Self {
            hash: archive.hash.to_string(),
            principal: archive.principal.to_string(),
            address: archive.address.to_string(),
            until_ms: archive.until_ms.as_ref().map(|until_ms| until_ms.to_native()),
            seen: archive.seen.to_native(),
        })
    }

    fn sample() -> Self {
        let [hash, principal, address] = ["0a", "ann", "10.0.0.1"].map(str::to_owned);
        Self { hash, principal, address, until_ms: Some(0x31), seen: 0x32 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            hash: choices.text(&["0a", "0b"]),
            principal: choices.text(&["admin", "ann", "bob"]),
            until_ms: (!choices.one_in(3)).then_some(1_002_000),
            ..Self::sample()
        }
    }
}

impl InternalRules for SetConsoleToken {
    fn audit_note(&self, _: &SessionTable) -> Option<AuditNote> {
        self.until_ms.is_some().then(|| AuditNote {
            act: AuditAct::LogIn,
            principal: self.principal.clone(),
            address: self.address.clone(),
            text: "console".to_owned(),
            count: 1,
        })
    }

    fn describe(&self, _: &TopicTree) -> String {
        match self.until_ms {
            Some(_) => "log in to the console".to_owned(),
            None => "log out of the console".to_owned(),
        }
    }
}

impl SetConsoleToken {
    pub(crate) fn apply(
        self,
        topics: &TopicTree,
        sessions: &mut SessionTable,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { hash, principal, until_ms, seen, .. } = self;
        let security = configuration.security();
        if security.store().is_console_token(&hash) == until_ms.is_some() {
            return Ok(Outcome::Unchanged);
        }
        let Some(until_ms) = until_ms else {
            let token = security.store().token(&hash).map(|token| (hash.as_str(), token));
            let token = token.filter(|_| context.rules.withdrawals_end_sessions);
            let mut consequences = Consequences::default();
            let candidates = consequences.withdraw_tokens(security.store(), token, sessions);
            // Any user of the console can log out, and must leave room for the changes of administrators.
            check_backlog(&consequences, PENDING_CHANGES_MAX / 2, sessions)?;
            configuration.console_tokens_mut().remove(&hash);
            configuration.logins_mut().set_last_logout(context.index.entry());
            return begin_following(
                consequences,
                &candidates,
                topics,
                sessions,
                configuration,
                context,
                effects,
            );
        };
        // The token would outlive a password that was revoked while it was checked.
        if security.store().principal(&principal).is_none()
            || security.have_rules_changed_since(seen, &principal)
        {
            return Err(Rejection::ConfigurationConflict);
        }
        let mut tokens = security.store().console_tokens().clone();
        tokens.remove_expired(context.wall_time_ms, EXPIRED_MAX);
        if let Err(exceeded) = Limit::ConsoleLogins.check(tokens.count() + 1) {
            let own = tokens.hashes_of(&principal).count() as u64 + 1;
            let demand = Demand { total: tokens.count() as u64 + 1, own };
            let pool = FairShare::above(CONSOLE_LOGINS_MAX as u64);
            if !context.rules.console_logins_have_reserve
                || !pool.admits(ClientClass::Backend, demand)
            {
                return Err(exceeded.into());
            }
        }
        if hash.len() > HASH_BYTES {
            return Err(Rejection::TooMany);
        }
        tokens.insert(hash, Token { principal, until_ms });
        *configuration.console_tokens_mut() = tokens;
        Ok(Outcome::Done)
    }
}
