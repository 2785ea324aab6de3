//! Errors of the client library.

use std::fmt;
use std::sync::Arc;

use quorate_model::id::{ClusterId, Lineage};
use quorate_model::selector::SelectorError;
use quorate_model::topic::path::PathError;
use quorate_protocol::ErrorCode;
use quorate_transport::{BindError, TlsError};

/// The reason why a session could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectFailed {
    /// The configuration contains no address.
    #[error("no address to connect to")]
    NoAddress,
    /// The client's UDP socket could not be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The certificates are not usable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A node refused the session for a reason that retrying cannot fix, usually wrong credentials.
    #[error("{address} refused the session: {}", code.explained(text))]
    Refused {
        /// The node's address, as configured.
        address: String,
        /// The reason, as listed in `docs/reference/errors.md`.
        code: ErrorCode,
        /// The node's explanation.
        text: String,
    },
    /// No node opened a session within `Patience::connect`.
    #[error("no session in time: {failures}")]
    TimedOut {
        /// The most recent failure for each address.
        failures: Failures,
    },
    /// Retrying cannot help for any of the addresses, usually because the certificates are not trusted.
    #[error("cannot connect to any address: {failures}")]
    Unreachable {
        /// The most recent failure for each address.
        failures: Failures,
    },
}

/// The reason why a connection attempt to one address failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AttemptFailed {
    /// The address is not of the form `host:port`, or its host name cannot be resolved.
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
        /// The error message from the transport.
        reason: String,
        /// Whether retrying this address would also fail, for example after a TLS error.
        is_final: bool,
    },
    /// The connection was established, but the node did not send a valid reply in time.
    #[error("{address}: connected, but no answer in time")]
    NoWelcome {
        /// The address, as configured or learned from the cluster.
        address: String,
    },
    /// The node refused the session.
    #[error("{address} refused: {}", code.explained(text))]
    Refused {
        /// The address, as configured or learned from the cluster.
        address: String,
        /// The reason, as listed in `docs/reference/errors.md`.
        code: ErrorCode,
        /// The node's explanation.
        text: String,
        /// The delay that the node requests before a retry, in milliseconds, or `None` if retrying will not help.
        retry_ms: Option<u32>,
        /// The node's cluster and lineage, if it sent them.
        origin: Option<(ClusterId, Lineage)>,
    },
    /// The name servers have not answered yet. The look-up continues, and a later attempt uses its answer.
    #[error("{address}: the DNS lookup has not finished")]
    LookUpPending {
        /// The address.
        address: String,
    },
}

/// The most recent failure for each address.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Failures(Vec<AttemptFailed>);

impl Failures {
    /// Returns an iterator over the failures, one per address.
    pub fn iter(&self) -> impl Iterator<Item = &AttemptFailed> {
        self.0.iter()
    }

    /// Returns `true` if no address has failed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a search for a node that has taken `elapsed` continues beyond its time limit, for a name that is still
    /// being looked up.
    pub(super) fn await_look_up(&self, elapsed: std::time::Duration) -> bool {
        let is_pending = |one: &AttemptFailed| matches!(one, AttemptFailed::LookUpPending { .. });
        elapsed < quorate_runtime::resolver::LOOK_UP_TIME_MAX && self.0.iter().any(is_pending)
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
    /// Returns the address, as configured or learned from the cluster.
    #[must_use]
    pub fn address(&self) -> &str {
        match self {
            Self::NoSuchHost { address }
            | Self::LookUpPending { address }
            | Self::NoConnection { address, .. }
            | Self::NoWelcome { address }
            | Self::Refused { address, .. } => address,
        }
    }

    /// Returns the error code, if a node refused the session.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    pub(super) fn is_final_refusal(&self) -> bool {
        self.code().is_some() && self.is_final()
    }

    pub(super) fn is_final(&self) -> bool {
        match self {
            Self::NoSuchHost { .. } | Self::LookUpPending { .. } | Self::NoWelcome { .. } => false,
            Self::NoConnection { is_final, .. } => *is_final,
            Self::Refused { code, .. } => !code.is_transient(),
        }
    }
}

/// The reason why a session ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SessionEnded {
    /// The client closed the session, or the last handle was dropped.
    #[error("the session was closed by its client")]
    Closed,
    /// The cluster closed the session, or no longer has a record of it.
    #[error("the session was ended: {}", code.explained(text))]
    ByCluster {
        /// The reason, as listed in `docs/reference/errors.md`.
        code: ErrorCode,
        /// The node's explanation.
        text: String,
    },
    /// Acknowledged commands of the session were lost, because the cluster was restored to an older state.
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
    #[error("could not resume the session on any node for {seconds} s: {failures}")]
    Unreachable {
        /// The timeout that elapsed, in seconds.
        seconds: u64,
        /// The most recent failure for each address.
        failures: Failures,
    },
    /// The library's background task exited unexpectedly. This is a bug in the library.
    #[error("the client's task ended unexpectedly")]
    Lost,
}

/// The reason why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The request was refused for the reason given in `code`. A refused command changes nothing.
    #[error("{}", code.explained(text))]
    Refused {
        /// The reason, as listed in `docs/reference/errors.md`.
        code: ErrorCode,
        /// The node's explanation, which may be empty.
        text: Box<str>,
    },
    /// The call timed out. The library keeps resending the command with the same request number until it is answered or
    /// the session ends.
    #[error("request {request} timed out; its outcome is unknown{}", Why(*suspended))]
    OutcomeUnknown {
        /// The command's request number.
        request: u64,
        /// The reason why the node is not accepting commands, if it has reported one.
        suspended: Option<ErrorCode>,
    },
    /// The session ended before the reply arrived, so it is unknown whether the command was applied.
    #[error("request {request} was not answered, so its outcome is unknown: {reason}")]
    SessionEndedMeanwhile {
        /// The command's request number.
        request: u64,
        /// Why the session ended.
        reason: Arc<SessionEnded>,
    },
    /// The command was for a topic that is not replicated, and the session moved to another node before the reply
    /// arrived. It is unknown whether the previous node applied the command. The new node has not applied it.
    #[error(
        "the session moved to another node before request {request} was answered; its outcome is unknown"
    )]
    NodeLeft {
        /// The command's request number.
        request: u64,
    },
    /// The session has already ended. Nothing was sent.
    #[error(transparent)]
    SessionEnded(Arc<SessionEnded>),
    /// The read timed out. Security and membership changes are also sent as reads, and may have taken effect despite
    /// this error.
    #[error("the read timed out")]
    ReadTimedOut,
    /// The value exceeds the session's size limit. Nothing was sent.
    #[error("a value of {bytes} bytes is over the limit of {bytes_max}")]
    ValueTooLarge {
        /// The size of the value, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The command does not fit in a frame. Nothing was sent.
    #[error("a command of {bytes} bytes is over the limit of {bytes_max}")]
    CommandTooLarge {
        /// The size of the encoded command, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The selector is invalid. Nothing was sent.
    #[error(transparent)]
    Selector(#[from] SelectorError),
    /// The string is not a valid topic path. Nothing was sent.
    #[error(transparent)]
    Path(#[from] PathError),
    /// The value does not match the application's type.
    #[cfg(feature = "json")]
    #[error(transparent)]
    Json(#[from] super::value::json::JsonError),
    /// The window is full, so nothing was sent. Only calls that do not wait return this error.
    #[error("too many commands are in flight; wait for acknowledgements before sending more")]
    WindowFull,
    /// The node sent a kind of reply that does not match the request.
    #[error("the node's answer does not match the request")]
    Mismatched,
    /// A transaction was refused because of one of its steps. No step was applied.
    #[error("{}", code.explained(text))]
    #[non_exhaustive]
    StepRefused {
        /// The reason, as listed in `docs/reference/errors.md`.
        code: ErrorCode,
        /// The node's explanation, which names the step and its path.
        text: Box<str>,
        /// The number of the step, counted from 1.
        step: usize,
        /// The path of the step.
        path: Box<str>,
    },
    /// The call timed out while it waited for a connection or for room in the window. The command is never sent.
    #[error("the call timed out before its command was sent")]
    NotSent,
    /// The selector is written with the wildcards of MQTT or of a shell, and would select nothing. Nothing was sent.
    #[error(
        "selectors do not have the wildcards of {selector}; write '{meant}', or '>{selector}' for the topic with this path"
    )]
    #[non_exhaustive]
    Wildcards {
        /// The selector as it was given.
        selector: Box<str>,
        /// The selector that has the meaning of these wildcards.
        meant: Box<str>,
    },
}

impl RequestError {
    pub(super) fn refused(code: ErrorCode) -> Self {
        Self::Refused { code, text: "".into() }
    }

    /// Returns the error code, if the request was refused.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } | Self::StepRefused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns the number of the step that caused the refusal of a transaction, counted from 1.
    #[must_use]
    pub fn step(&self) -> Option<usize> {
        match self {
            Self::StepRefused { step, .. } => Some(*step),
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
