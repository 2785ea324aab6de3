//! Error codes as reason codes. The standard allows other ones in each kind of packet.

use super::codec::Reason;
use quorate_protocol::ErrorCode;

/// Why a command was not carried out, for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) code: ErrorCode,
    /// For people.
    pub(super) text: String,
}

impl Refusal {
    /// Adds the topic or filter to the text of a limit.
    pub(super) fn of_limit_at(self, name: &str) -> Self {
        match self.code {
            ErrorCode::TooMany => Self { text: format!("{name:.256}: {}", self.text), ..self },
            _ => self,
        }
    }

    pub(super) fn new(code: ErrorCode, text: impl ToString) -> Self {
        Self { code, text: text.to_string() }
    }
}

/// In CONNACK.
pub(super) fn of_connect(code: ErrorCode) -> Reason {
    match code {
        ErrorCode::BadCredentials | ErrorCode::TokenExpired => Reason::BAD_CREDENTIALS,
        ErrorCode::CredentialsRevoked => Reason::NOT_AUTHORIZED,
        ErrorCode::AnonymousRefused | ErrorCode::ClientIdTaken => Reason::NOT_AUTHORIZED,
        ErrorCode::InvalidSessionChange => Reason::INVALID_CLIENT_ID,
        ErrorCode::Overloaded | ErrorCode::ClientIdBusy => Reason::BUSY,
        ErrorCode::TooManySessions | ErrorCode::DiskFull => Reason::QUOTA_EXCEEDED,
        code if code.is_transient() => Reason::UNAVAILABLE,
        // The will is refused.
        code => of_publish(code),
    }
}

/// In PUBACK and PUBREC.
pub(super) fn of_publish(code: ErrorCode) -> Reason {
    match code {
        ErrorCode::PermissionDenied
        | ErrorCode::StaleRoles
        | ErrorCode::ExclusiveWriter
        | ErrorCode::ReferenceTopic
        | ErrorCode::RemoteTopic => Reason::NOT_AUTHORIZED,
        ErrorCode::InvalidPath | ErrorCode::OtherLog => Reason::INVALID_NAME,
        ErrorCode::IncompatibleValue => Reason::INVALID_PAYLOAD,
        ErrorCode::ValueTooLarge | ErrorCode::TooMany | ErrorCode::StateLimit => {
            Reason::QUOTA_EXCEEDED
        }
        ErrorCode::QuotaExceeded | ErrorCode::QueueFull | ErrorCode::Overloaded => {
            Reason::QUOTA_EXCEEDED
        }
        _ => Reason::IMPLEMENTATION_SPECIFIC,
    }
}

/// In SUBACK and UNSUBACK.
pub(super) fn of_filter(code: ErrorCode) -> Reason {
    match code {
        ErrorCode::PermissionDenied | ErrorCode::StaleRoles => Reason::NOT_AUTHORIZED,
        ErrorCode::InvalidSelector => Reason::INVALID_FILTER,
        ErrorCode::TooMany | ErrorCode::StateLimit | ErrorCode::TooExpensive => {
            Reason::QUOTA_EXCEEDED
        }
        _ => Reason::IMPLEMENTATION_SPECIFIC,
    }
}

/// In DISCONNECT.
pub(super) fn of_end(code: ErrorCode) -> Reason {
    match code {
        ErrorCode::Replaced | ErrorCode::TakenOver => Reason::TAKEN_OVER,
        ErrorCode::Draining => Reason::SHUTTING_DOWN,
        ErrorCode::ClosedByController => Reason::ADMINISTRATIVE_ACTION,
        ErrorCode::CredentialsExpired => Reason::NOT_AUTHORIZED,
        ErrorCode::DiskFull => Reason::QUOTA_EXCEEDED,
        code if code.is_transient() => Reason::BUSY,
        _ => Reason::UNSPECIFIED,
    }
}
