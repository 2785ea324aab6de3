//! Credentials that this node's rules do not accept, and what is recorded of them.
//!
//! Users type tokens and passwords into the wrong field. So log lines and the audit trail get nothing that a client has
//! sent, unless it is verified: the name of a principal that exists, or the subject of a certificate or of a signed token.

use crate::context::GatewayContext;
use crate::session::open::ClientAddress;
use crate::session::refusal::OpenRefused;
use quorate_domain::security::store::SYSTEM_HANDLER;
use quorate_protocol::ErrorCode;
use quorate_runtime::telemetry::{event, metrics};

/// Why a client was not authenticated.
#[derive(Debug)]
pub(super) enum NotAuthenticated {
    /// Its credentials are wrong, unless the rules are outdated.
    Denied(Box<Denial>),
    /// Its credentials could not be checked.
    Undecided(OpenRefused),
}

/// The kind of credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shown {
    Nothing,
    Password,
    Token,
    Certificate,
}

/// A decision against a client.
#[derive(Debug)]
pub(super) struct Denial {
    pub(super) shown: Shown,
    /// Empty unless it is verified.
    pub(super) principal: String,
    /// The handler that has decided.
    pub(super) handler: String,
    /// The cause, or the reason that the handler has given.
    pub(super) reason: Option<String>,
    /// The answer to the client.
    pub(super) refusal: OpenRefused,
}

impl From<OpenRefused> for NotAuthenticated {
    fn from(refusal: OpenRefused) -> Self {
        Self::Undecided(refusal)
    }
}

impl From<Denial> for NotAuthenticated {
    fn from(denial: Denial) -> Self {
        Self::Denied(Box::new(denial))
    }
}

impl Denial {
    /// A decision of the security store that names no principal.
    pub(super) fn new(shown: Shown, refusal: OpenRefused) -> Self {
        let handler = SYSTEM_HANDLER.to_owned();
        Self { shown, principal: String::new(), handler, reason: None, refusal }
    }

    /// The same with a cause for both the client and the log. The cause must quote nothing that is unverified.
    pub(super) fn explained(shown: Shown, code: ErrorCode, cause: &str) -> Self {
        let refusal = match code == ErrorCode::BadCredentials {
            true => OpenRefused::bad_credentials(cause),
            false => OpenRefused::new(code, cause),
        };
        Self { reason: Some(cause.to_owned()), ..Self::new(shown, refusal) }
    }

    /// Writes the log line, and counts the refusal for the metrics and the audit trail.
    pub(super) fn record(&self, context: &GatewayContext, client: &ClientAddress) {
        let kind = match self.shown {
            Shown::Nothing => "anonymous",
            Shown::Password => "password",
            Shown::Token => "token",
            Shown::Certificate => "certificate",
        };
        let (principal, handler) = (self.principal.as_str(), self.handler.as_str());
        context.credentials.refusals.count(kind, principal, &client.remote.ip().to_string());
        metrics::authentication_failed(kind);
        tracing::warn!(
            event = event::AUTHENTICATION_FAILED,
            principal,
            remote = %client.remote,
            kind,
            handler,
            reason = self.reason,
            "credentials were refused"
        );
    }
}

/// A handler's reason as it is logged; `None` if it quotes one of the `unverified` texts.
pub(super) fn loggable_reason(reason: &str, unverified: [&str; 2]) -> Option<String> {
    let is_quoted = |text: &&str| !text.is_empty() && reason.contains(*text);
    (!unverified.iter().any(is_quoted)).then(|| reason.chars().take(256).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_that_quotes_the_client_is_not_logged() {
        assert_eq!(loggable_reason("locked", ["", "hunter2"]).as_deref(), Some("locked"));
        assert_eq!(loggable_reason("no user hunter2", ["hunter2", ""]), None);
        assert_eq!(loggable_reason("hunter2 has expired", ["ann", "hunter2"]), None);
    }
}
