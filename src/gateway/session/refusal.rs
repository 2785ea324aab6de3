//! Refusals of the layers below as error codes and retry hints: the one mapping.

use std::time::Duration;

use quorate_domain::effect::CloseReason;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_protocol::ErrorCode;
use quorate_protocol::server_message::{Acknowledged, Reply};
use quorate_replication::log_state::{ProposeError, Refusal};
use quorate_replication::{NodeState, ReadError, Replication};
use quorate_runtime::telemetry::metrics;

/// When a client may send again what there was no permit for, in milliseconds.
pub(crate) const RETRY_MS: u32 = 50;
/// When a client of an inquorate node may try another one, in milliseconds. Short: the node has been without
/// a quorum for longer than an election takes, so the others may have one.
pub(crate) const SUSPENDED_RETRY_MS: u32 = 200;

/// Why no session was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenRefused {
    pub code: ErrorCode,
    /// For the client. It may quote what the client has sent, so it is not logged.
    pub text: String,
    /// When the client may try again, in milliseconds; none: not without a change.
    pub retry_ms: Option<u32>,
}

/// The outcome of a command as a client receives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// No more than a code.
    Plain(Acknowledged),
    Detailed(Reply),
}

impl OpenRefused {
    /// A refusal whose retry hint follows from its code.
    #[must_use]
    pub fn new(code: ErrorCode, text: impl ToString) -> Self {
        let retry_ms = code.is_transient().then_some(match code {
            ErrorCode::Inquorate
            | ErrorCode::DiskFull
            | ErrorCode::NotReady
            | ErrorCode::ClientIdBusy
            | ErrorCode::TooManySessions => SUSPENDED_RETRY_MS,
            _ => RETRY_MS,
        });
        Self { code, text: text.to_string(), retry_ms }
    }

    /// The refusal of a wrong password.
    #[must_use]
    pub(crate) fn wrong_password(principal: &str) -> Self {
        Self::new(ErrorCode::BadCredentials, format!("for {principal:?}"))
    }

    /// The refusal of other credentials than a password, with a message that mentions none. The cause may be logged,
    /// so it must quote nothing that is unverified.
    #[must_use]
    pub fn bad_credentials(cause: &str) -> Self {
        let code = ErrorCode::BadCredentials;
        Self::new(code, format!("{cause} ({})", code.number()))
    }

    /// A refusal that says when to try again, in milliseconds.
    #[must_use]
    pub(crate) fn passing(code: ErrorCode, text: impl ToString, retry_ms: u32) -> Self {
        Self { retry_ms: Some(retry_ms), ..Self::new(code, text) }
    }

    /// Whether the client has shown credentials that are not valid.
    #[must_use]
    pub fn is_for_credentials(code: ErrorCode) -> bool {
        use ErrorCode::{BadCredentials, CredentialsRevoked, TokenExpired};
        matches!(code, BadCredentials | TokenExpired | CredentialsRevoked)
    }

    /// A refusal that says how long to wait.
    #[must_use]
    pub(crate) fn later(code: ErrorCode, text: impl ToString, wait: Duration) -> Self {
        Self::passing(code, text, u32::try_from(wait.as_millis()).unwrap_or(u32::MAX))
    }
}

/// The outcome of a session's command.
#[must_use]
pub(crate) fn answer(outcome: &Outcome) -> Answer {
    match outcome {
        Outcome::Done | Outcome::Session { .. } => Answer::Plain(Acknowledged::Done),
        Outcome::Sessions { count, .. } => Answer::Detailed(Reply::Sessions { count: *count }),
        &Outcome::Jobs { count, stale } => Answer::Detailed(Reply::Jobs { count, stale }),
        Outcome::Lock { sequence } => Answer::Detailed(Reply::Lock { sequence: *sequence }),
        &Outcome::Event { sequence, timestamp_ms } => {
            Answer::Detailed(Reply::Event { sequence, timestamp_ms })
        }
        Outcome::Unchanged => Answer::Plain(Acknowledged::Unchanged),
        Outcome::Rejected(reason) | Outcome::StepRejected { reason, .. } => {
            count(*reason);
            match reason.exceeded() {
                Some(exceeded) => Answer::Detailed(Reply::Refused {
                    code: reason.code(),
                    text: exceeded.to_string(),
                }),
                None => Answer::Plain(Acknowledged::Refused(code(*reason))),
            }
        }
        Outcome::Topic { id, created } => {
            Answer::Detailed(Reply::Topic { topic: *id, created: *created })
        }
        Outcome::Stream { id, topic, created } => {
            Answer::Detailed(Reply::Stream { stream: *id, topic: *topic, created: *created })
        }
        Outcome::Removed { count, next } => Answer::Detailed(Reply::Removed {
            count: *count,
            next: next.as_ref().map(ToString::to_string),
        }),
    }
}

/// Counts a rejection for the limit that it names.
pub(crate) fn count(reason: Rejection) {
    if let Some(exceeded) = reason.exceeded() {
        metrics::limit_exceeded(exceeded.limit);
    }
}

/// The code of a rejection: the same number.
#[must_use]
pub fn code(reason: Rejection) -> ErrorCode {
    ErrorCode::from(reason.code())
}

/// The code and retry hint of a refusal before the log.
#[must_use]
pub(crate) fn refusal(refusal: Refusal) -> (ErrorCode, u32) {
    match refusal {
        Refusal::Overloaded { retry_ms } => (ErrorCode::Overloaded, retry_ms),
        Refusal::Inquorate => (ErrorCode::Inquorate, SUSPENDED_RETRY_MS),
        Refusal::DiskFull => (ErrorCode::DiskFull, SUSPENDED_RETRY_MS),
        Refusal::Quarantined => (ErrorCode::Quarantined, RETRY_MS),
        Refusal::Stopped => (ErrorCode::Draining, RETRY_MS),
    }
}

/// The code and retry hint of a proposal of the node's own on behalf of a client.
#[must_use]
pub(crate) fn propose_error(error: ProposeError) -> (ErrorCode, u32) {
    match error {
        ProposeError::Refused(reason) => refusal(reason),
        ProposeError::OutcomeUnknown => (ErrorCode::Deadline, RETRY_MS),
    }
}

/// The code and retry hint of a read that could not be placed.
#[must_use]
pub fn read_error(error: ReadError) -> (ErrorCode, u32) {
    match error {
        ReadError::Deadline { .. } => (ErrorCode::Deadline, RETRY_MS),
        ReadError::Inquorate => (ErrorCode::Inquorate, SUSPENDED_RETRY_MS),
    }
}

/// Why a node in this state takes no sessions; none if it does.
#[must_use]
pub(crate) fn state(state: NodeState) -> Option<ErrorCode> {
    match state {
        NodeState::Ready => None,
        NodeState::ReadOnly => Some(ErrorCode::DiskFull),
        NodeState::Inquorate => Some(ErrorCode::Inquorate),
        NodeState::Quarantined => Some(ErrorCode::Quarantined),
        NodeState::Drained | NodeState::Draining | NodeState::Stopped => Some(ErrorCode::Draining),
        NodeState::Starting
        | NodeState::Replaying
        | NodeState::Joining
        | NodeState::CatchingUp
        | NodeState::Poisoned => Some(ErrorCode::NotReady),
    }
}

/// The text of that refusal. It names the remedy if the cluster waits for an operator.
#[must_use]
pub(crate) fn state_text(replication: &Replication, state: NodeState) -> String {
    match replication.awaited_level() {
        Some(awaited) => format!("the node is {state}, and waits for {awaited}"),
        None => format!("the node is {state}"),
    }
}

/// Why the clients of a node should use another one, though it keeps them; none if they need not. A node that
/// is about to stop still answers them.
#[must_use]
pub(crate) fn suspended(state: NodeState, quorate: bool, is_leaving: bool) -> Option<ErrorCode> {
    match state {
        NodeState::ReadOnly => Some(ErrorCode::DiskFull),
        _ if !quorate => Some(ErrorCode::Inquorate),
        _ if is_leaving => Some(ErrorCode::Draining),
        _ => None,
    }
}

/// The code under which a connection ends when its session has.
#[must_use]
pub(crate) fn close_reason(reason: CloseReason) -> ErrorCode {
    match reason {
        CloseReason::ByClient => ErrorCode::None,
        CloseReason::Expired => ErrorCode::Expired,
        CloseReason::ByController => ErrorCode::ClosedByController,
        CloseReason::ProtocolError => ErrorCode::Malformed,
        CloseReason::Replaced => ErrorCode::Replaced,
        CloseReason::CredentialsExpired => ErrorCode::CredentialsExpired,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::TopicId;

    #[test]
    fn rejections_keep_their_numbers() {
        for reason in Rejection::ALL {
            let answered = answer(&Outcome::Rejected(reason));
            let expected = Acknowledged::Refused(ErrorCode::from(reason.code()));
            assert_eq!(answered, Answer::Plain(expected));
            assert!(!matches!(code(reason), ErrorCode::Unknown(_)), "{reason:?}");
        }
        let topic = Outcome::Topic { id: TopicId(3), created: true };
        let reply = Reply::Topic { topic: TopicId(3), created: true };
        assert_eq!(answer(&topic), Answer::Detailed(reply));
    }

    #[test]
    fn what_passes_by_itself_is_transient() {
        for refused in [
            Refusal::Inquorate,
            Refusal::DiskFull,
            Refusal::Quarantined,
            Refusal::Stopped,
            Refusal::Overloaded { retry_ms: 3 },
        ] {
            assert!(refusal(refused).0.is_transient(), "{refused:?}");
        }
        assert!(propose_error(ProposeError::OutcomeUnknown).0.is_transient());
        assert!(state(NodeState::CatchingUp).is_some_and(ErrorCode::is_transient));
        assert_eq!(state(NodeState::Ready), None);
    }
}
