//! The security store: scripts that change it, its rules and revisions, the audit trail, bearer tokens.

use std::time::Duration;

use super::pick;
use crate::Client;
use crate::error::RequestError;
use quorate_protocol::read::security::{
    AuditEvent, AuditPage, ListedRevocation, PermissionDecision, PermissionQuestion, Revocation,
    RevocationAction, RulesPage, SecurityChange, SecurityRevision, SecurityRules, TokenRequest,
};
use quorate_protocol::read::{Answer, Level, Query};
use quorate_runtime::clock::milliseconds;

/// Options that control how a script changes the security store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScriptOptions {
    /// Whether the script replaces the whole store instead of changing parts of it.
    pub replaces: bool,
    /// The version that the store must have for the change to be accepted. `None` accepts any version.
    pub expected: Option<u64>,
    /// Whether to only validate the script, without changing anything.
    pub check: bool,
}

/// A bearer token for a principal's sessions.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BearerToken {
    /// The token as a hexadecimal string. Store it, because the cluster does not show it again.
    pub token: String,
    /// The time at which the token expires, in milliseconds since the Unix epoch.
    pub until_ms: u64,
}

impl std::fmt::Debug for BearerToken {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "BearerToken(until {})", self.until_ms)
    }
}

impl Client {
    /// Runs a script that changes principals, roles and permissions. The script is applied atomically. Returns the new
    /// version of the security store. `docs/reference/rules.md` describes the language.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. An invalid script fails with
    /// [`ErrorCode::InvalidScript`](quorate_protocol::ErrorCode), and the message gives the line and column of the
    /// first error. The code is `ConfigurationConflict` (404) if the store does not have the expected version.
    pub async fn change_security(
        &self,
        script: &str,
        options: ScriptOptions,
    ) -> Result<u64, RequestError> {
        Ok(self.change_security_with_warnings(script, options).await?.0)
    }

    /// Like [`change_security`](Self::change_security), but also returns the node's warnings about rules that probably do
    /// not work as intended.
    ///
    /// # Errors
    /// The same as for [`change_security`](Self::change_security).
    pub async fn change_security_with_warnings(
        &self,
        script: &str,
        options: ScriptOptions,
    ) -> Result<(u64, Vec<String>), RequestError> {
        let ScriptOptions { replaces, expected, check } = options;
        let mut id = [0; 8];
        // Without random bytes the change has no identifier, and may be refused when it is sent again.
        let _ = quorate_runtime::entropy::fill(&mut id);
        let (id, script) = (u64::from_le_bytes(id), script.to_owned());
        let change = SecurityChange { id, script, replaces, expected, check, warns: Some(true) };
        let query = Query::ChangeSecurity(change);
        let pick = |answer: Answer| {
            if let Answer::SecurityWarned { version, warnings } = answer {
                return Some((version, warnings));
            }
            let Answer::SecurityChanged(version) = answer else { return None };
            Some((version, Vec::new()))
        };
        self.ask(query, Level::Local, pick).await
    }

    /// Returns the rules in the given version of the security store, or in the latest version if `version` is `None`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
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

    /// Returns the most recent changes to the security store, oldest first.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn security_revisions(&self) -> Result<Vec<SecurityRevision>, RequestError> {
        let pick = pick!(Answer::SecurityRevisions { revisions } => revisions);
        self.ask(Query::SecurityRevisions, Level::Local, pick).await
    }

    /// Checks whether a principal has a permission, and reports which rule determines the result.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn decide(
        &self,
        question: PermissionQuestion,
    ) -> Result<PermissionDecision, RequestError> {
        let query = Query::Decide(question);
        self.ask(query, Level::Local, pick!(Answer::Decided(decision) => decision)).await
    }

    /// Returns the audit records whose numbers are greater than `after`, in order. If there are none yet, the node
    /// waits up to `wait_ms` milliseconds. The list is empty if no record was added in that time.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn audit(&self, after: u64, wait_ms: u32) -> Result<Vec<AuditEvent>, RequestError> {
        let page = Query::Audit(AuditPage { after, wait_ms });
        self.ask(page, Level::Local, pick!(Answer::Audit { events } => events)).await
    }

    /// Revokes the tokens, certificates and tickets of a principal such as `ann` or `corp:ann` and closes its sessions, or
    /// undoes a revocation. `docs/secure/revoke.md` describes the actions.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The code is `NoSuchIssuer` (322) if the name does not belong to a
    /// trusted issuer or authority, or to a backend with ticket roles. A stored principal can be revoked, but not blocked.
    pub async fn revoke_logins(
        &self,
        principal: &str,
        action: RevocationAction,
    ) -> Result<(), RequestError> {
        let query = Query::RevokeLogins(Revocation { principal: principal.to_owned(), action });
        self.ask(query, Level::Local, pick!(Answer::Configured => ())).await
    }

    /// Returns the stored revocations, ordered by principal.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn revocations(&self) -> Result<Vec<ListedRevocation>, RequestError> {
        let pick = pick!(Answer::Revocations { revocations, next } => (revocations, next));
        self.all_pages(Query::Revocations, pick).await
    }

    /// The object that `quorate security explain-token --json` prints.
    #[cfg(feature = "server")]
    #[doc(hidden)]
    pub async fn explain_token(&self, token: &str) -> Result<bytes::Bytes, RequestError> {
        let query = Query::ExplainToken(crate::Credentials::Token(token.to_owned()));
        self.ask(query, Level::Local, pick!(Answer::TokenExplained { json } => json)).await
    }

    /// Creates a bearer token, which a client can use to log in as `principal` on any node.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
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
