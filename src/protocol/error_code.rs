//! Wire errors, numbered by area. Numbers are never reused.
//!
//! Codes that are also stored in the log are those of the domain's `Rejection`,
//! with the same numbers; `tests/single_node/fronts/protocol.rs` checks that both lists match.

use std::fmt;

macro_rules! error_codes {
    ($($(#[doc = $doc:literal])+ $name:ident = $number:literal, $text:literal;)+) => {
        /// An error as a number that means the same in every version.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum ErrorCode {
            $($(#[doc = $doc])+ $name,)+
            /// A code that this version does not know.
            Unknown(u16),
        }

        impl ErrorCode {
            /// All codes that this version knows, in the order of their numbers.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// The number on the wire.
            #[must_use]
            pub fn number(self) -> u16 {
                match self {
                    $(Self::$name => $number,)+
                    Self::Unknown(number) => number,
                }
            }

            fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                    Self::Unknown(_) => "an error that this version does not know",
                }
            }
        }

        impl From<u16> for ErrorCode {
            fn from(number: u16) -> Self {
                match number {
                    $($number => Self::$name,)+
                    other => Self::Unknown(other),
                }
            }
        }
    };
}

error_codes! {
    /// No error: the close was requested.
    None = 0, "no error";

    // 1xx: frames and messages.
    /// A frame over the limit of its stream or kind.
    FrameTooLong = 101, "a frame is too long";
    /// A kind that is not allowed on this stream.
    UnknownKind = 102, "a frame kind is not known on this stream";
    /// A body that cannot be read.
    Malformed = 103, "a message could not be read";
    /// A message that is not legal in this state.
    UnexpectedMessage = 104, "the message is not allowed in this state";
    /// A protocol version that this node does not support.
    Version = 105, "the protocol version is not supported";
    /// More streams or unanswered reads than allowed.
    TooManyRequests = 106, "too many requests are open at once";
    /// A numbered command's bytes could not be decoded.
    Undecodable = 110, "the command could not be decoded";

    // 2xx: sessions.
    /// No such session, or it has ended.
    NoSuchSession = 201, "the session is unknown or has ended";
    /// The session has moved to another host.
    StaleEpoch = 202, "the session has moved to another node";
    /// The session's roles have changed since the command was checked.
    StaleRoles = 203, "the session's roles changed before the command was applied";
    /// A request number is missing before this one.
    Gap = 204, "a request number is missing before this one";
    /// The answer to this request number is no longer kept.
    Forgotten = 205, "the answer to this request is no longer kept";
    /// The secret does not open this session.
    WrongSecret = 206, "the session secret is wrong";
    /// The host refused the command permanently before it was proposed.
    RefusedByHost = 207, "the node refused the command";
    /// A limit on the number of items is reached, such as a session's selections, locks or handlers.
    TooMany = 208, "a limit on subscribed selectors, locks, members or other items has been reached";
    /// The host has restarted since it sent the command.
    StaleHost = 209, "the node has restarted since it sent the command";
    /// The session's identifier is in use.
    SessionExists = 210, "the session's identifier is in use";
    /// A scope name that is too long or begins with `$`.
    InvalidScope = 211, "the scope name is invalid";
    /// The requested start position is beyond the end of the log.
    BeyondEnd = 212, "the position is beyond the end of the log";
    /// A change of a session's roles or properties that is not legal.
    InvalidSessionChange = 213, "the session change is invalid";
    /// A session filter that cannot be parsed.
    InvalidFilter = 214, "the session filter is invalid";
    /// A session of another principal has this client identifier.
    ClientIdTaken = 215, "a session of another principal has this client identifier";
    /// The client identifier was taken over less than a second ago.
    ClientIdBusy = 216, "another session took this client identifier less than a second ago";
    /// No hello in time.
    HelloTimeout = 220, "the client did not send a hello in time";
    /// The session has been ended by another session or an operator.
    ClosedByController = 221, "the session was closed by a controller";
    /// The session's reconnect timeout has run out.
    Expired = 222, "the session has expired";
    /// Another connection has taken the session over.
    TakenOver = 223, "another connection has taken over the session";
    /// A newer session has the session's client identifier.
    Replaced = 224, "a newer session has the same client identifier";
    /// The credentials that opened the session have expired.
    CredentialsExpired = 225, "the session's credentials have expired";

    // 3xx: topics.
    /// No topic at that path or of that identifier.
    NoSuchTopic = 301, "no such topic";
    /// The topic exists with another type or other properties.
    ExistsMismatch = 302, "the topic exists with a different specification";
    /// Not a legal topic path.
    InvalidPath = 303, "the topic path is invalid";
    /// The specification has an illegal property or value.
    InvalidSpecification = 304, "the topic specification is invalid";
    /// The value is not one of the topic's type.
    IncompatibleValue = 305, "the value does not match the topic's type";
    /// The update's constraint does not hold.
    UnsatisfiedConstraint = 306, "the constraint is not satisfied";
    /// The update stream has been superseded.
    InvalidStream = 307, "the update stream is no longer valid";
    /// The value is larger than the limit.
    ValueTooLarge = 308, "the value is too large";
    /// The selector cannot be parsed.
    InvalidSelector = 309, "the selector is not legal";
    /// A constraint that is malformed or can never hold.
    InvalidConstraint = 310, "the constraint is invalid";
    /// A fetch with options that contradict each other or are out of range.
    InvalidFetch = 311, "the request is invalid";
    /// Values from the start of the requested history have been purged from this node.
    HistoryPurged = 312, "the requested history has been purged";
    /// Another session is the exclusive writer of the topic.
    ExclusiveWriter = 313, "another session is the exclusive writer of this topic";
    /// A branch above or below has an exclusive writer.
    OverlappingWriter = 314, "the branch overlaps with one that has an exclusive writer";

    /// The command was sent to the cluster's log for a topic that is not replicated, or the reverse.
    OtherLog = 315, "the operation does not match the topic's replication setting";
    /// A topic view makes the topic: clients cannot change it.
    ReferenceTopic = 316, "the topic is derived by a topic view; change its source or the view";
    /// The specification of a topic view cannot be parsed.
    InvalidView = 317, "the topic view is invalid";

    /// The topic is no time series.
    NotTimeSeries = 318, "the topic is not a time series";
    /// The time series does not have the event, or the event is an edit.
    NoSuchEvent = 319, "the time series has no such event, or the event is an edit";
    /// The event's time is before that of the newest event.
    EventTooEarly = 320, "the timestamp is earlier than the latest event";
    /// The command would take more work than one command may: its selector, constraint or filter is too complex.
    TooExpensive = 321, "the command is too expensive to run";
    /// No trusted issuer or authority has this name or prefix.
    NoSuchIssuer = 322, "no such issuer or authority is trusted";
    /// A further principal cannot be revoked.
    TooManyRevocations = 323, "the cluster has reached its limit of revocations";
    /// The command would enlarge a branch beyond its quota.
    QuotaExceeded = 324, "the branch has reached its quota of topics or bytes; remove topics or shorten values";
    /// A transaction has no steps, or names a path twice.
    InvalidTransaction = 325, "the transaction is invalid";

    // 4xx: security.
    /// The caller may not do this.
    PermissionDenied = 401, "permission denied";
    /// Wrong principal or password.
    BadCredentials = 402, "the principal or the password is wrong";
    /// The cluster does not allow anonymous sessions.
    AnonymousRefused = 403, "anonymous sessions are not allowed";
    /// The configuration has another version than the change expects.
    ConfigurationConflict = 404, "the configuration has been changed by someone else";
    /// A script that cannot be parsed or applied.
    InvalidScript = 405, "the script is invalid";
    /// No principal of that name.
    NoSuchPrincipal = 406, "no such principal";
    /// No permission of that name.
    NoSuchPermission = 407, "no such permission";
    /// A new token may be accepted.
    TokenExpired = 408, "the token has expired";
    /// A token or a certificate that is older than the revocation of its principal, or a blocked name.
    CredentialsRevoked = 409, "the credentials have been revoked";

    // 5xx: cluster.
    /// The cluster has been bootstrapped already.
    AlreadyBootstrapped = 501, "the cluster has already been bootstrapped";
    /// The node has no free permit; retry after the hint.
    Overloaded = 502, "the node is overloaded";
    /// The node does not see a quorum; retry after the hint.
    Inquorate = 503, "the node does not see a quorum";
    /// The node does not serve clients yet.
    NotReady = 504, "the node is not ready";
    /// The node is stopping; use another one.
    Draining = 505, "the node is stopping";
    /// The deadline passed before the answer was known.
    Deadline = 506, "the deadline has passed";
    /// The node's state differs from the majority's; use another one.
    Quarantined = 507, "the node is quarantined";
    /// The node has reached its limit of sessions.
    TooManySessions = 508, "the node has too many sessions";
    /// The node's disk is full: it answers reads, and accepts commands when there is space again.
    DiskFull = 509, "the node's disk is full";
    /// Another member has the name of the node that is to join.
    NodeNameTaken = 511, "another member of the cluster has this name";
    /// No member of that name.
    NoSuchMember = 512, "no such member of the cluster";
    /// The last voter cannot leave, and the last node that serves clients cannot be drained.
    MemberNeeded = 513, "the cluster needs this member";
    /// Some members cannot read the command yet, as they run an older version.
    FeatureLevel = 514, "some cluster members run a version that does not support this yet";
    /// The cluster's state has reached its memory limit. Removals, and updates that do not enlarge it, still work.
    StateLimit = 515, "the cluster has reached its state limit; remove topics or give the nodes more memory";
    /// The node failed in a way that is not the client's fault.
    Internal = 599, "the node had an internal error";

    // 6xx: requests to other clients.
    /// The session has a handler of this kind at this path.
    HandlerExists = 601, "the session already has a handler at this path";
    /// No connected session has a handler at the path or above it.
    NoHandler = 602, "no connected client handles requests to this path";
    /// A connection was lost on the way. The request may have been received, so it is not sent again.
    RequestLost = 603, "a connection was lost before the answer; the request may have been received";
    /// The handler has not answered within the request's time limit.
    RequestTimeout = 604, "the request was not answered in time";
    /// The handler has rejected the request.
    RequestRejected = 605, "the request was rejected by its handler";
    /// The session takes no requests at this path.
    NoRequestStream = 606, "the session does not accept requests at this path";
    /// The limit of requests that wait for the handler is reached.
    HandlerBusy = 607, "too many requests are waiting for the handler";
    /// The handler, or the sender, takes values of another type.
    IncompatibleType = 608, "the receiver does not accept values of this type";
    /// The session exists, and its client is not connected.
    NotConnected = 609, "the session's client is not connected";

    // 7xx: metrics, session trees, remote servers.
    /// The definition of a metric collector is not legal.
    InvalidCollector = 701, "the metric collector is invalid";
    /// The expression for names of metrics cannot be parsed.
    InvalidMetricFilter = 702, "the metric filter is invalid";
    /// A member does not answer the node that was asked.
    MemberUnreachable = 703, "the cluster member is unreachable";
    /// The rows of a branch mapping cannot be read.
    InvalidBranchMapping = 711, "the branch mapping is invalid";
    /// The definition of a remote server is not legal.
    InvalidRemote = 721, "the remote server definition is invalid";
    /// The branch has topics or overlaps with that of another remote server, or this remote server has
    /// a different branch already.
    RemoteBranchTaken = 722, "the branch is already in use, or you tried to change the branch of an existing remote server";
    /// The topic is in the branch of a remote server.
    RemoteTopic = 723, "the branch belongs to a remote server: change the topic there";
    /// The step of a link does not follow the last one that was applied. Clients never receive it.
    RemoteMoved = 724, "an update from the remote server was skipped because it is out of order";
}

impl ErrorCode {
    /// Whether another node, or the same one later, may accept what this one refused.
    #[must_use]
    pub fn is_transient(self) -> bool {
        matches!(
            self,
            Self::HelloTimeout
                | Self::ClientIdBusy
                | Self::TooManyRequests
                | Self::Overloaded
                | Self::Inquorate
                | Self::NotReady
                | Self::Draining
                | Self::Deadline
                | Self::Quarantined
                | Self::TooManySessions
                | Self::DiskFull
                | Self::Internal
        )
    }
}

impl ErrorCode {
    /// A message for people: the code's text, and the node's explanation if that adds anything.
    #[must_use]
    pub fn explained(self, text: &str) -> String {
        let known = self.to_string();
        if text.is_empty() || known.starts_with(text) {
            known
        } else if text.ends_with(&known) || self.is_replaced_by(text) {
            text.to_owned()
        } else {
            format!("{known}: {text}")
        }
    }

    /// Whether the node's explanation is shown in place of the code's text. The text of `BadCredentials` is about
    /// passwords, so a node explains other credentials with a whole message, which ends with the number.
    #[must_use]
    pub fn is_replaced_by(self, text: &str) -> bool {
        self == Self::BadCredentials && text.ends_with(" (402)")
    }

    /// Whether the code reports the fate of a request to another client, and not a mistake of its
    /// sender.
    #[must_use]
    pub fn is_of_request(self) -> bool {
        matches!(self.number(), 602..=609)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({})", self.text(), self.number())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_is_added_to_what_the_code_says() {
        let explained = |text| ErrorCode::NoSuchTopic.explained(text);
        for (text, shown) in [
            ("", "no such topic (301)"),
            ("no such topic", "no such topic (301)"),
            ("a/b", "no such topic (301): a/b"),
            ("a/b: no such topic (301)", "a/b: no such topic (301)"),
        ] {
            assert_eq!(explained(text), shown);
        }
    }

    #[test]
    fn numbers_are_unique_rising_and_come_back() {
        for pair in ErrorCode::ALL.windows(2) {
            assert!(pair[0].number() < pair[1].number(), "{:?} {:?}", pair[0], pair[1]);
        }
        for code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from(code.number()), *code);
        }
        assert_eq!(ErrorCode::from(65_000), ErrorCode::Unknown(65_000));
    }
}
