//! Errors of the client library.

use std::fmt;
use std::sync::Arc;

use quorate_model::id::{ClusterId, Lineage};
use quorate_model::selector::SelectorError;
use quorate_model::topic::path::PathError;
use quorate_protocol::ErrorCode;
use quorate_transport::{BindError, TlsError};

/// Why no session was opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectFailed {
    /// The configuration names no address.
    #[error("no address to connect to")]
    NoAddress,
    /// The client's UDP socket could not be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The certificates are not usable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A node refused the session for a reason that a retry does not change, mostly wrong credentials.
    #[error("{address} refused the session: {code}{}{text}", if text.is_empty() { "" } else { ": " })]
    Refused {
        /// The node's address, as configured.
        address: String,
        /// The reason, as listed in `docs/errors.md`.
        code: ErrorCode,
        /// The node's explanation.
        text: String,
    },
    /// No node opened a session within `Patience::connect`.
    #[error("no session in time: {failures}")]
    TimedOut {
        /// The newest failure of each address.
        failures: Failures,
    },
    /// Retrying cannot help at any address, mostly because of untrusted certificates.
    #[error("no address can be connected to: {failures}")]
    Unreachable {
        /// The newest failure of each address.
        failures: Failures,
    },
}

/// Why one attempt at one address failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AttemptFailed {
    /// The address is not `host:port`, or its host has no address.
    #[error("{address}: no such host")]
    NoSuchHost {
        /// The address, as configured or learned from the cluster.
        address: String,
    },
    /// The connection could not be established.
    #[error("{address}: {reason}")]
    NoConnection {
        /// The address, as configured or learned from the cluster.
        address: String,
        /// The transport's explanation.
        reason: String,
        /// Whether a retry at this address would fail too, as after a TLS error.
        is_final: bool,
    },
    /// The connection was established, but the node sent no valid answer in time.
    #[error("{address}: connected, but no answer in time")]
    NoWelcome {
        /// The address, as configured or learned from the cluster.
        address: String,
    },
    /// The node refused the session.
    #[error("{address} refused: {code}{}{text}", if text.is_empty() { "" } else { ": " })]
    Refused {
        /// The address, as configured or learned from the cluster.
        address: String,
        /// The reason, as listed in `docs/errors.md`.
        code: ErrorCode,
        /// The node's explanation.
        text: String,
        /// The pause that the node asks for before a retry, in milliseconds; `None` if a retry will not
        /// help.
        retry_ms: Option<u32>,
        /// The node's cluster and lineage, if it sent them.
        origin: Option<(ClusterId, Lineage)>,
    },
}

/// The newest failure of each address.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Failures(Vec<AttemptFailed>);

impl Failures {
    /// The failure of each address.
    pub fn iter(&self) -> impl Iterator<Item = &AttemptFailed> {
        self.0.iter()
    }

    /// Whether no address has failed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn note(&mut self, failure: AttemptFailed) {
        match self.0.iter_mut().find(|known| known.address() == failure.address()) {
            Some(known) => *known = failure,
            None => self.0.push(failure),
        }
    }
}

impl FromIterator<AttemptFailed> for Failures {
    fn from_iter<I: IntoIterator<Item = AttemptFailed>>(failures: I) -> Self {
        let mut found = Self::default();
        failures.into_iter().for_each(|failure| found.note(failure));
        found
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, failure) in self.0.iter().enumerate() {
            write!(formatter, "{}{failure}", if place == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

impl AttemptFailed {
    /// The address, as configured or learned.
    #[must_use]
    pub fn address(&self) -> &str {
        match self {
            Self::NoSuchHost { address }
            | Self::NoConnection { address, .. }
            | Self::NoWelcome { address }
            | Self::Refused { address, .. } => address,
        }
    }

    /// The error code, if a node refused the session.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    pub(super) fn is_final(&self) -> bool {
        match self {
            Self::NoSuchHost { .. } | Self::NoWelcome { .. } => false,
            Self::NoConnection { is_final, .. } => *is_final,
            Self::Refused { code, .. } => !code.is_transient(),
        }
    }
}

/// Why a session is over.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SessionEnded {
    /// The client closed it, or the last handle was dropped.
    #[error("the session was closed by its client")]
    Closed,
    /// The cluster ended it, or no longer knows it.
    #[error("the session was ended: {}", code.explained(text))]
    ByCluster {
        /// The reason, as listed in `docs/errors.md`.
        code: ErrorCode,
        /// The node's explanation.
        text: String,
    },
    /// Acknowledged commands of the session are lost: the cluster was restored to an older state.
    #[error(
        "the cluster has lost requests {first} to {last} of this session, which it had acknowledged"
    )]
    AnswersLost {
        /// The request number of the first lost command.
        first: u64,
        /// The request number of the last command that was acknowledged.
        last: u64,
    },
    /// No node resumed the session within `Patience::reconnect`, or `Patience::outage` if that is
    /// longer.
    #[error("no node took the session for {seconds} s: {failures}")]
    Unreachable {
        /// The time limit that has passed, in seconds.
        seconds: u64,
        /// The newest failure of each address.
        failures: Failures,
    },
    /// The library's background task ended unexpectedly, which is a bug in the library.
    #[error("the client's task ended unexpectedly")]
    Lost,
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The request was refused; `code` gives the reason. A refused command has changed nothing.
    #[error("{}", code.explained(text))]
    Refused {
        /// The reason, as listed in `docs/errors.md`.
        code: ErrorCode,
        /// The node's explanation; may be empty.
        text: Box<str>,
    },
    /// The caller's time limit has passed. The library keeps sending the command under its number until
    /// it is answered or the session ends.
    #[error("no answer to request {request} in time; its outcome is unknown{}", Why(*suspended))]
    OutcomeUnknown {
        /// The command's request number.
        request: u64,
        /// The reason why the node accepts no commands, if it has reported one.
        suspended: Option<ErrorCode>,
    },
    /// The session ended before the answer arrived; it is not known whether the command was applied.
    #[error("request {request} was not answered, its outcome is unknown: {reason}")]
    SessionEndedMeanwhile {
        /// The command's request number.
        request: u64,
        /// Why the session ended.
        reason: Arc<SessionEnded>,
    },
    /// The command was for a topic that is not replicated, and the session moved to another node before
    /// the answer arrived. It is not known whether the former node has applied the command; the new
    /// node has not.
    #[error("the session has left the node that request {request} was for; its outcome is unknown")]
    NodeLeft {
        /// The command's request number.
        request: u64,
    },
    /// The session is over; nothing was sent.
    #[error(transparent)]
    SessionEnded(Arc<SessionEnded>),
    /// The read was not answered in time. Changes of security and of members are sent as reads too, and
    /// may have taken effect.
    #[error("no answer to the read in time")]
    ReadTimedOut,
    /// The value is longer than the session's limit; nothing was sent.
    #[error("a value of {bytes} bytes is over the limit of {bytes_max}")]
    ValueTooLarge {
        /// The size of the value, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The command is longer than a frame; nothing was sent.
    #[error("a command of {bytes} bytes is over the limit of {bytes_max}")]
    CommandTooLarge {
        /// The size of the encoded command, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The selector is not legal; nothing was sent.
    #[error(transparent)]
    Selector(#[from] SelectorError),
    /// The text is not a topic path; nothing was sent.
    #[error(transparent)]
    Path(#[from] PathError),
    /// The value does not fit the application's type.
    #[cfg(feature = "json")]
    #[error(transparent)]
    Json(#[from] super::value::json::JsonError),
    /// The window is full; nothing was sent. Only calls that do not wait return this.
    #[error("the window of unanswered commands is full")]
    WindowFull,
    /// The node's answer is of another kind than the request.
    #[error("the node's answer does not match the request")]
    Mismatched,
}

impl RequestError {
    pub(super) fn refused(code: ErrorCode) -> Self {
        Self::Refused { code, text: "".into() }
    }

    /// The error code, if the request was refused.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }
}

/// Formats a reason, if there is one.
struct Why(Option<ErrorCode>);

impl fmt::Display for Why {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |code| write!(formatter, ": {code}"))
    }
}
