//! The security store: scripts that change it, its rules and revisions, the audit trail, bearer tokens.

use std::time::Duration;

use super::pick;
use crate::Client;
use crate::error::RequestError;
use quorate_protocol::read::security::{
    AuditEvent, AuditPage, PermissionDecision, PermissionQuestion, RulesPage, SecurityChange,
    SecurityRevision, SecurityRules, TokenRequest,
};
use quorate_protocol::read::{Answer, Level, Query};
use quorate_runtime::clock::milliseconds;

/// How a script changes the security store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScriptOptions {
    /// Whether the script replaces the whole store; otherwise it changes parts of it.
    pub replaces: bool,
    /// The version that the store must have, or the change is refused; `None` accepts any version.
    pub expected: Option<u64>,
    /// Whether the script is only checked, and nothing is changed.
    pub check: bool,
}

/// A bearer token for a principal's sessions.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BearerToken {
    /// The token, in hexadecimal digits. Store it: the cluster does not show it again.
    pub token: String,
    /// The time at which the token expires, in milliseconds since 1970.
    pub until_ms: u64,
}

impl std::fmt::Debug for BearerToken {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "BearerToken(until {})", self.until_ms)
    }
}

impl Client {
    /// Changes principals, roles and permissions by a script, which is applied as a whole or not at
    /// all. Returns the new version of the security store. The language is in `docs/security.md`.
    ///
    /// # Errors
    /// [`RequestError`]; refused with [`ErrorCode::InvalidScript`](quorate_protocol::ErrorCode) and the line and column of
    /// the first error, or with `ConfigurationConflict` if the store has another version than expected.
    pub async fn change_security(
        &self,
        script: &str,
        options: ScriptOptions,
    ) -> Result<u64, RequestError> {
        let ScriptOptions { replaces, expected, check } = options;
        let mut id = [0; 8];
        // Without random bytes the change has no identifier, and may be refused when it is sent again.
        let _ = quorate_runtime::entropy::fill(&mut id);
        let (id, script) = (u64::from_le_bytes(id), script.to_owned());
        let change = SecurityChange { id, script, replaces, expected, check };
        let query = Query::ChangeSecurity(change);
        self.ask(query, Level::Local, pick!(Answer::SecurityChanged(version) => version)).await
    }

    /// The rules of a version of the security store, or with `None` of the newest version.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn security_rules(
        &self,
        version: Option<u64>,
    ) -> Result<SecurityRules, RequestError> {
        let mut page = RulesPage { version, from: 0 };
        let mut script = String::new();
        loop {
            let pick = pick!(Answer::SecurityRules(rules) => rules);
            let rules = self.ask(Query::SecurityRules(page), Level::Local, pick).await?;
            script.push_str(&rules.script);
            let Some(from) = rules.next else { return Ok(SecurityRules { script, ..rules }) };
            // All parts are of one version.
            page = RulesPage { version: Some(rules.version), from };
        }
    }

    /// The newest changes of the security store, oldest first.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn security_revisions(&self) -> Result<Vec<SecurityRevision>, RequestError> {
        let pick = pick!(Answer::SecurityRevisions { revisions } => revisions);
        self.ask(Query::SecurityRevisions, Level::Local, pick).await
    }

    /// Whether a principal may do something, and which rule decides that.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn decide(
        &self,
        question: PermissionQuestion,
    ) -> Result<PermissionDecision, RequestError> {
        let query = Query::Decide(question);
        self.ask(query, Level::Local, pick!(Answer::Decided(decision) => decision)).await
    }

    /// The records of the audit trail whose numbers are above `after`, in order. If there is none yet,
    /// the node waits for up to `wait_ms` milliseconds; the list is empty if none was added in that
    /// time.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn audit(&self, after: u64, wait_ms: u32) -> Result<Vec<AuditEvent>, RequestError> {
        let page = Query::Audit(AuditPage { after, wait_ms });
        self.ask(page, Level::Local, pick!(Answer::Audit { events } => events)).await
    }

    /// Makes a bearer token, with which a client opens sessions of a principal on any node.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn add_token(
        &self,
        principal: &str,
        valid: Duration,
    ) -> Result<BearerToken, RequestError> {
        let asked = TokenRequest { principal: principal.to_owned(), valid_ms: milliseconds(valid) };
        let pick = pick!(Answer::Token { token, until_ms } => BearerToken { token, until_ms });
        self.ask(Query::AddToken(asked), Level::Local, pick).await
    }
}
