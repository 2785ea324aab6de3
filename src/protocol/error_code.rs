//! Wire errors, numbered by area. Numbers are never reused.
//!
//! Codes that are also stored in the log are those of the domain's `Rejection`,
//! with the same numbers; `tests/single_node/fronts/protocol.rs` checks that both lists match.
//! `docs/reference/errors.md` is generated from this table.

use std::fmt;

macro_rules! error_codes {
    ($(
        $(#[doc = $doc:literal])+
        $(#[remedy = $remedy:literal])?
        $name:ident = $number:literal, $text:literal;
    )+) => {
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

            /// What to do about the error, as Markdown for the manual.
            #[doc(hidden)]
            #[must_use]
            pub fn remedy(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($remedy)?),)+
                    Self::Unknown(_) => "",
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
    #[remedy = "Fix the client's implementation of the protocol."]
    FrameTooLong = 101, "a frame is too long";
    /// A kind that is not allowed on this stream.
    #[remedy = "Fix the client's implementation of the protocol."]
    UnknownKind = 102, "a frame kind is not known on this stream";
    /// A body that cannot be read.
    #[remedy = "Fix the format of the message that the client sends."]
    Malformed = 103, "a message could not be read";
    /// A message that is not legal in this state.
    #[remedy = "Fix the client's implementation of the protocol."]
    UnexpectedMessage = 104, "the message is not allowed in this state";
    /// A protocol version that this node does not support.
    #[remedy = "Upgrade the nodes."]
    Version = 105, "the protocol version is not supported";
    /// More streams or unanswered reads than allowed.
    #[remedy = "Retry after reading the responses to your earlier requests. After too many wrong passwords, wait for the \
        time that the error names."]
    TooManyRequests = 106, "too many requests are open at once";
    /// A numbered command's bytes could not be decoded.
    #[remedy = "Check the command against the [limits](docs/reference/limits.md). If the client is newer than the \
        nodes, upgrade the nodes."]
    Undecodable = 110, "the command could not be decoded";

    // 2xx: sessions.
    /// No such session, or it has ended.
    #[remedy = "Open a new session."]
    NoSuchSession = 201, "the session is unknown or has ended";
    /// The session has moved to another host.
    #[remedy = "Send commands to the node that now serves the session."]
    StaleEpoch = 202, "the session has moved to another node";
    /// The session's roles have changed since the command was checked.
    #[remedy = "The command was not applied. Send it again as a new command."]
    StaleRoles = 203, "the session's roles changed before the command was applied";
    /// A request number is missing before this one.
    #[remedy = "Fix how the client numbers its requests."]
    Gap = 204, "a request number is missing before this one";
    /// The answer to this request number is no longer kept.
    #[remedy = "The client has resent a command that the cluster had already processed. Read the topic to find out \
        whether the command succeeded."]
    Forgotten = 205, "the answer to this request is no longer kept";
    /// The secret does not open this session.
    #[remedy = "Open a new session."]
    WrongSecret = 206, "the session secret is wrong";
    /// The host refused the command permanently before it was proposed.
    #[remedy = "Follow the advice for the underlying error, which the error message gives. It is one of \
        `TooManyRequests` (106), `Undecodable` (110) or `FeatureLevel` (514)."]
    RefusedByHost = 207, "the node refused the command";
    /// A limit on the number of items is reached, such as a session's selections, locks or handlers.
    #[remedy = "The message names the [limit](docs/reference/limits.md) and the remedy."]
    TooMany = 208, "a limit on subscribed selectors, locks, members or other items has been reached";
    /// The host has restarted since it sent the command.
    #[remedy = "Reconnect, and resume the same session."]
    StaleHost = 209, "the node has restarted since it sent the command";
    /// The session's identifier is in use.
    #[remedy = "Connect again."]
    SessionExists = 210, "the session's identifier is in use";
    /// A scope name that is too long or begins with `$`.
    #[remedy = "A scope is a named group of a session's \
        [subscriptions](docs/guides/sessions.md#subscribe-on-behalf-of-other-sessions). Use a name of at most 256 \
        bytes that does not start with `$`."]
    InvalidScope = 211, "the scope name is invalid";
    /// The requested start position is beyond the end of the log.
    #[remedy = "Use a position that you received from this cluster, such as the position of an event."]
    BeyondEnd = 212, "the position is beyond the end of the log";
    /// A change of a session's roles or properties that is not legal.
    #[remedy = "Check the roles and properties in the change. A membership list must be the text of a JSON array."]
    InvalidSessionChange = 213, "the session change is invalid";
    /// A session filter that cannot be parsed.
    #[remedy = "See [session filters](docs/guides/sessions.md#filters)."]
    InvalidFilter = 214, "the session filter is invalid";
    /// A session of another principal has this client identifier.
    #[remedy = "A session with a client identifier cannot change its principal, so open a new session instead."]
    ClientIdTaken = 215, "a session of another principal has this client identifier";
    /// The client identifier was taken over less than a second ago.
    #[remedy = "Retry, and check whether two clients use the same identifier."]
    ClientIdBusy = 216, "another session took this client identifier less than a second ago";
    /// No hello in time.
    #[remedy = "Retry the connection. The *hello* is the first message that a client sends."]
    HelloTimeout = 220, "the client did not send a hello in time";
    /// The session has been ended by another session or an operator.
    #[remedy = "A *controller* is another client, such as an administrator. Run `quorate audit` to see who closed the \
        session."]
    ClosedByController = 221, "the session was closed by a controller";
    /// The session's reconnect timeout has run out.
    #[remedy = "Open a new session."]
    Expired = 222, "the session has expired";
    /// Another connection has taken the session over.
    #[remedy = "Use the newer connection."]
    TakenOver = 223, "another connection has taken over the session";
    /// A newer session has the session's client identifier.
    #[remedy = "Give each client a unique identifier."]
    Replaced = 224, "a newer session has the same client identifier";
    /// The credentials that opened the session have expired.
    #[remedy = "Get new credentials, and connect again."]
    CredentialsExpired = 225, "the session's credentials have expired";

    // 3xx: topics.
    /// No topic at that path or of that identifier.
    #[remedy = "Add the topic."]
    NoSuchTopic = 301, "no such topic";
    /// The topic exists with another type or other properties.
    #[remedy = "Use the existing type and properties, or remove the topic first. With `topics set`, omit `--add` to \
        set only the value."]
    ExistsMismatch = 302, "the topic exists with a different specification";
    /// Not a legal topic path.
    #[remedy = "Use a path of at most 1,024 bytes, without empty segments."]
    InvalidPath = 303, "the topic path is invalid";
    /// The specification has an illegal property or value.
    #[remedy = "See [topic properties](docs/guides/topics.md#properties)."]
    InvalidSpecification = 304, "the topic specification is invalid";
    /// The value is not one of the topic's type.
    #[remedy = "See [topic types](docs/guides/topics.md#types)."]
    IncompatibleValue = 305, "the value does not match the topic's type";
    /// The update's constraint does not hold.
    #[remedy = "A *constraint* is a condition on an update, such as an expected value. The topic did not meet this \
        condition. Read the topic again before you repeat the update."]
    UnsatisfiedConstraint = 306, "the constraint is not satisfied";
    /// The update stream has been superseded.
    #[remedy = "An [update stream](docs/clients/rust.md#pipeline-updates-for-throughput) sends a series of values to \
        one topic. It becomes invalid when another writer sets that topic or opens a stream for it. Open a new \
        stream."]
    InvalidStream = 307, "the update stream is no longer valid";
    /// The value is larger than the limit.
    #[remedy = "See the [limits](docs/reference/limits.md)."]
    ValueTooLarge = 308, "the value is too large";
    /// The selector cannot be parsed.
    #[remedy = "See [selectors](docs/guides/topics.md#selectors)."]
    InvalidSelector = 309, "the selector is not legal";
    /// A constraint that is malformed or can never hold.
    #[remedy = "See [constraints](docs/clients/rust.md#constraints)."]
    InvalidConstraint = 310, "the constraint is invalid";
    /// A fetch with options that contradict each other or are out of range.
    #[remedy = "Check the options of the request."]
    InvalidFetch = 311, "the request is invalid";
    /// Values from the start of the requested history have been purged from this node.
    #[remedy = "Start from a later position or time."]
    HistoryPurged = 312, "the requested history has been purged";
    /// Another session is the exclusive writer of the topic.
    #[remedy = "Wait until that session releases its [lock](docs/guides/locks.md#exclusive-writers)."]
    ExclusiveWriter = 313, "another session is the exclusive writer of this topic";
    /// A branch above or below has an exclusive writer.
    #[remedy = "For example, you cannot lock `prices/gold` while another session is the exclusive writer of `prices`. \
        Wait until that lock is released, or request the lock for `prices` itself, which puts your session in the \
        queue for that lock."]
    OverlappingWriter = 314, "the branch overlaps with one that has an exclusive writer";

    /// The command was sent to the cluster's log for a topic that is not replicated, or the reverse.
    #[remedy = "Check whether the topic is [replicated](docs/guides/local-topics.md) or stored on only one node. Some \
        features, such as transactions, wills and topic views, require replicated topics."]
    OtherLog = 315, "the operation does not match the topic's replication setting";
    /// A topic view makes the topic: clients cannot change it.
    #[remedy = "Run `quorate views explain` to find the view and the source topic."]
    ReferenceTopic = 316, "the topic is derived by a topic view; change its source or the view";
    /// The specification of a topic view cannot be parsed.
    #[remedy = "Correct the view at the position that the error message gives."]
    InvalidView = 317, "the topic view is invalid";

    /// The topic is no time series.
    #[remedy = "Add the topic with the property `TIME_SERIES=true`."]
    NotTimeSeries = 318, "the topic is not a time series";
    /// The time series does not have the event, or the event is an edit.
    #[remedy = "Specify the event that was originally appended, not one of its later edits."]
    NoSuchEvent = 319, "the time series has no such event, or the event is an edit";
    /// The event's time is before that of the newest event.
    #[remedy = "Events in a time series must be in time order. Omit the timestamp, so that the cluster sets it."]
    EventTooEarly = 320, "the timestamp is earlier than the latest event";
    /// The command would take more work than one command may: its selector, constraint or filter is too complex.
    #[remedy = "Use fewer regular expressions, steps or sessions in one request. \
        See [Work per command](docs/reference/limits.md#work-per-command)."]
    TooExpensive = 321, "the command is too expensive to run";
    /// No trusted issuer or authority has this name or prefix.
    #[remedy = "When you revoke or block a user such as `shop:ann`, the first part of the name, `shop`, must identify \
        the issuer of the user's credentials. Run `quorate security show` to list the trusted token issuers and CAs. \
        If the user logs in with a ticket, check instead that `shop` is a principal that is allowed to [issue \
        tickets](docs/secure/tickets.md)."]
    NoSuchIssuer = 322, "no such issuer or authority is trusted";
    /// A further principal cannot be revoked.
    #[remedy = "Run `quorate security unblock NAME --forget` to delete a \
        [revocation](docs/secure/revoke.md#revoke-users-of-an-issuer-an-authority-or-a-backend) that you no longer \
        need. A revocation is needed until the revoked credentials have expired."]
    TooManyRevocations = 323, "the cluster has reached its limit of revocations";
    /// The command would enlarge a branch beyond its quota.
    #[remedy = "Remove topics in the branch, or raise its [quota](docs/secure/limit-users.md#quotas)."]
    QuotaExceeded = 324, "the branch has reached its quota of topics or bytes; remove topics or shorten values";
    /// A transaction has no steps, or names a path twice.
    #[remedy = "Give the [transaction](docs/guides/transactions.md) at least one step, and name each path only once."]
    InvalidTransaction = 325, "the transaction is invalid";
    /// The principal has used the key for a different request.
    #[remedy = "Give each new write its own [key](docs/guides/idempotency.md), and repeat a write unchanged."]
    KeyReused = 326, "the idempotency key was used for a different request";
    /// The key is empty or too long, or the client or the command cannot have one.
    #[remedy = "Log in, and send a [key](docs/guides/idempotency.md) of 1 to 255 bytes with a write to replicated topics."]
    InvalidKey = 327, "the idempotency key is invalid";
    /// The keys of the last ten minutes take all the room for keys.
    #[remedy = "Wait until older keys have expired, combine writes into transactions, or give the nodes more memory."]
    TooManyKeys = 328, "there are too many recent idempotency keys";
    /// The text is no JSON patch.
    #[remedy = "Correct the operation that the error message names. See [patches](docs/guides/topics.md#partial-updates-with-json-patch)."]
    InvalidPatch = 329, "the JSON patch is invalid";
    /// The topic has no value, or its value lacks a part that an operation of the patch needs.
    #[remedy = "Nothing was changed. Read the value, and compare it with the operation that the error message names."]
    PatchFailed = 330, "the JSON patch cannot be applied to the value";

    // 4xx: security.
    /// The caller may not do this.
    #[remedy = "Run `quorate security may` to see which rule denies the permission."]
    PermissionDenied = 401, "permission denied";
    /// Wrong principal or password.
    #[remedy = "Check the credentials. If a token, a ticket or a malformed `Authorization` header was refused, the \
        error message gives the specific cause."]
    BadCredentials = 402, "the principal or the password is wrong";
    /// The cluster does not allow anonymous sessions.
    #[remedy = "Log in with credentials."]
    AnonymousRefused = 403, "anonymous sessions are not allowed";
    /// The configuration has another version than the change expects.
    #[remedy = "Read the rules again, and reapply your change."]
    ConfigurationConflict = 404, "the configuration has been changed by someone else";
    /// A script that cannot be parsed or applied.
    #[remedy = "Correct the script at the line and column that the error message gives."]
    InvalidScript = 405, "the script is invalid";
    /// No principal of that name.
    #[remedy = "Check the name. Create the principal only if it is not the user of an issuer, an authority or a backend."]
    NoSuchPrincipal = 406, "no such principal";
    /// No permission of that name.
    #[remedy = "See the list of [permissions](docs/reference/rules.md#permissions)."]
    NoSuchPermission = 407, "no such permission";
    /// A new token may be accepted.
    #[remedy = "Get a new token, and log in again."]
    TokenExpired = 408, "the token has expired";
    /// A token or a certificate that is older than the revocation of its principal, or a blocked name.
    #[remedy = "Get a new token or certificate. If the user or device is also blocked, new credentials are refused \
        too, and an operator has to [lift the \
        block](docs/secure/revoke.md#revoke-users-of-an-issuer-an-authority-or-a-backend)."]
    CredentialsRevoked = 409, "the credentials have been revoked";

    // 5xx: cluster.
    /// The cluster has been bootstrapped already.
    #[remedy = "No action is needed."]
    AlreadyBootstrapped = 501, "the cluster has already been bootstrapped";
    /// The node has no free permit; retry after the hint.
    #[remedy = "Retry, and reduce the load. If the message names the limit `view_queue_bytes`, your application must [send the value again](docs/reference/view-syntax.md#values-that-are-not-stored)."]
    Overloaded = 502, "the node is overloaded";
    /// The node does not see a quorum; retry after the hint.
    #[remedy = "Retry. The node cannot reach a majority of the voting nodes, so start any nodes that are down."]
    Inquorate = 503, "the node does not see a quorum";
    /// The node does not serve clients yet.
    #[remedy = "Retry. The node's `/ready` endpoint says what it is waiting for."]
    NotReady = 504, "the node is not ready";
    /// The node is stopping; use another one.
    #[remedy = "Retry on another node."]
    Draining = 505, "the node is stopping";
    /// The deadline passed before the answer was known.
    #[remedy = "Retry, but note that the command that timed out may already have been applied."]
    Deadline = 506, "the deadline has passed";
    /// The node's state differs from the majority's; use another one.
    #[remedy = "Retry on another node. This node has stopped serving clients because its data cannot be trusted."]
    Quarantined = 507, "the node is quarantined";
    /// The principal, the node or the cluster has reached a limit of sessions.
    #[remedy = "Retry on another node if the [limit](docs/reference/limits.md) in the message is per node."]
    TooManySessions = 508, "there are too many sessions";
    /// The node's disk is full: it answers reads, and accepts commands when there is space again.
    #[remedy = "Retry after freeing disk space."]
    DiskFull = 509, "the node's disk is full";
    /// Another member has the name of the node that is to join.
    #[remedy = "Rename the node, or [replace](docs/operate/members.md) the existing member."]
    NodeNameTaken = 511, "another member of the cluster has this name";
    /// No member of that name.
    #[remedy = "Run `quorate cluster status` to list the members."]
    NoSuchMember = 512, "no such member of the cluster";
    /// The last voter cannot leave, and the last node that serves clients cannot be drained.
    #[remedy = "You cannot remove the only voter or transfer leadership away from it, and you cannot drain the last \
        node that serves clients. Add another member first."]
    MemberNeeded = 513, "the cluster needs this member";
    /// Some members cannot read the command yet, as they run an older version.
    #[remedy = "Finish the [upgrade](docs/operate/upgrade.md#procedure)."]
    FeatureLevel = 514, "some cluster members run a version that does not support this yet";
    /// The cluster's state has reached its memory limit. Removals, and updates that do not enlarge it, still work.
    #[remedy = "The state limit caps the memory that topics and sessions can use. Remove topics, or give the nodes \
        more [memory](docs/operate/sizing.md#memory)."]
    StateLimit = 515, "the cluster has reached its state limit; remove topics or give the nodes more memory";
    /// The node failed in a way that is not the client's fault.
    #[remedy = "Retry, and report the error as a bug."]
    Internal = 599, "the node had an internal error";

    // 6xx: requests to other clients.
    /// The session has a handler of this kind at this path.
    #[remedy = "Use the existing handler."]
    HandlerExists = 601, "the session already has a handler at this path";
    /// No connected session has a handler at the path or above it.
    #[remedy = "Start a handler for the path."]
    NoHandler = 602, "no connected client handles requests to this path";
    /// A connection was lost on the way. The request may have been received, so it is not sent again.
    #[remedy = "Send the request again, if it is safe to process twice."]
    RequestLost = 603, "a connection was lost before the answer; the request may have been received";
    /// The handler has not answered within the request's time limit.
    #[remedy = "Send the request again, if it is safe to process twice."]
    RequestTimeout = 604, "the request was not answered in time";
    /// The handler has rejected the request.
    #[remedy = "Read the reason in the error message."]
    RequestRejected = 605, "the request was rejected by its handler";
    /// The session takes no requests at this path.
    #[remedy = "Check the path."]
    NoRequestStream = 606, "the session does not accept requests at this path";
    /// The limit of requests that wait for the handler is reached.
    #[remedy = "Add more handlers. At most 256 requests can wait for one handler."]
    HandlerBusy = 607, "too many requests are waiting for the handler";
    /// The handler, or the sender, takes values of another type.
    #[remedy = "Send the type that the receiver expects."]
    IncompatibleType = 608, "the receiver does not accept values of this type";
    /// The session exists, and its client is not connected.
    #[remedy = "Try again after that client has reconnected."]
    NotConnected = 609, "the session's client is not connected";

    // 7xx: metrics, session trees, remote servers.
    /// The definition of a metric collector is not legal.
    #[remedy = "See [metric collectors](docs/operate/observability.md#metric-collectors)."]
    InvalidCollector = 701, "the metric collector is invalid";
    /// The expression for names of metrics cannot be parsed.
    #[remedy = "Correct the filter expression."]
    InvalidMetricFilter = 702, "the metric filter is invalid";
    /// A member does not answer the node that was asked.
    #[remedy = "Check that node."]
    MemberUnreachable = 703, "the cluster member is unreachable";
    /// The rows of a branch mapping cannot be read.
    #[remedy = "The error message says which row of the [mapping table](docs/guides/session-trees.md) is invalid. \
        Correct that row."]
    InvalidBranchMapping = 711, "the branch mapping is invalid";
    /// The definition of a remote server is not legal.
    #[remedy = "See [remote servers](docs/guides/remotes.md)."]
    InvalidRemote = 721, "the remote server definition is invalid";
    /// The branch has topics or overlaps with that of another remote server, or this remote server has
    /// a different branch already.
    #[remedy = "Topics from a remote server are copied into a branch of this cluster. Choose an unused branch when you \
        add the server. You cannot change the branch later."]
    RemoteBranchTaken = 722, "the branch is already in use, or you tried to change the branch of an existing remote server";
    /// The topic is in the branch of a remote server.
    #[remedy = "Write to the topic in the remote cluster."]
    RemoteTopic = 723, "the branch belongs to a remote server: change the topic there";
    /// The step of a link does not follow the last one that was applied. Clients never receive it.
    #[remedy = "No action is needed. The cluster handles this error itself while it copies topics from a [remote \
        server](docs/guides/remotes.md)."]
    RemoteMoved = 724, "an update from the remote server was skipped because it is out of order";
    /// The name or the options of a work queue are invalid.
    #[remedy = "Correct the [definition](docs/guides/work-queues.md) as the message says."]
    InvalidQueue = 731, "the queue definition is invalid";
    /// No work queue has this name.
    #[remedy = "Look up the name with `quorate queues list`."]
    NoSuchQueue = 732, "no such queue";
    /// A work queue has no room for the job, so nothing was changed.
    #[remedy = "Publish again when the workers have caught up. See [full queues](docs/operate/queues.md#full-queues)."]
    QueueFull = 733, "a work queue is full";
    /// Only an empty queue can be removed or get another order.
    #[remedy = "Let the workers finish, and retry or drop the dead jobs."]
    QueueNotEmpty = 734, "the queue still has jobs; finish them before you remove the queue or change its order";
    /// A work queue and a group of shared subscriptions cannot have the same name.
    #[remedy = "Choose another name, or close the sessions of the group."]
    QueueNameTaken = 735, "a queue and a group of MQTT shared subscriptions cannot have the same name";
    /// The job is finished, or was given to another worker.
    #[remedy = "Give up the job. Extend the lease in time, or define a longer lease."]
    StaleReceipt = 736, "the receipt is no longer valid";
    /// The text is no receipt of this queue.
    #[remedy = "Pass the field `receipt` of a job unchanged."]
    InvalidReceipt = 737, "the receipt is invalid";
    /// The header that postpones a job is invalid.
    #[remedy = "Correct the [header](docs/guides/work-queues.md#delay-a-job)."]
    InvalidDelay = 738, "the delay is invalid; set either quorate-delay (such as 90s) or quorate-at (RFC 3339), at most 30 days ahead";
    /// The work queue has no job at this position.
    #[remedy = "Look up the position with `quorate queues jobs`. The job may be finished or deleted."]
    NoSuchJob = 739, "no such job";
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
