//! The outcome of a command: its replicated answer.

use bytes::{Buf, BufMut};

use super::id::{Index, StreamId, TopicId};
use super::topic::path::TopicPath;
use crate::limits::{Exceeded, Limit};

/// The outcome of one command. The same on every node; kept in the session's answer ring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Done; there are no further details.
    Done,
    /// The value equals the topic's value: acknowledged, not published.
    Unchanged,
    /// The topic that was added, opened or set by path.
    Topic {
        /// Its cluster-wide identifier.
        id: TopicId,
        /// False: it was there before.
        created: bool,
    },
    /// The update stream that was opened.
    Stream {
        /// Names the stream in update records.
        id: StreamId,
        /// The topic that it writes.
        topic: TopicId,
        /// False: the topic was there before.
        created: bool,
    },
    /// One page of a removal.
    Removed {
        /// Topics removed by this page.
        count: u32,
        /// Where the next page starts; none when the removal is complete.
        next: Option<TopicPath>,
    },
    /// The session was opened or moved: its epoch now.
    Session {
        /// Raised by every open and move.
        epoch: u32,
    },
    /// One page of sessions that were detached or ended.
    Sessions {
        /// How many by this page.
        count: u32,
        /// The same command has more to do: propose it again.
        more: bool,
    },
    /// A lock was asked for.
    Lock {
        /// The command that gave it to the session; none: another session holds it.
        sequence: Option<Index>,
    },
    /// An event was appended to a time series.
    Event {
        /// Its number in the series.
        sequence: u64,
        /// Its time, in milliseconds since 1970.
        timestamp_ms: u64,
    },
    /// Jobs were leased, retried or dropped.
    Jobs {
        /// The number of these jobs.
        count: u32,
        /// The number of receipts that were no longer valid.
        stale: u32,
    },
    /// Nothing was changed, for this reason.
    Rejected(Rejection),
    /// A transaction or a patch changed nothing, because one of its steps or operations failed.
    StepRejected {
        /// The number of the step, counted from 1.
        step: u16,
        /// Why it failed.
        reason: Rejection,
    },
}

/// Bytes that are not an outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are not a stored outcome")]
pub struct OutcomeError;

/// Tags of stored outcomes: never reused, never changed.
mod tag {
    pub(super) const DONE: u8 = 0;
    pub(super) const UNCHANGED: u8 = 1;
    pub(super) const REJECTED: u8 = 2;
    pub(super) const TOPIC: u8 = 3;
    pub(super) const STREAM: u8 = 4;
    pub(super) const REMOVED: u8 = 5;
    pub(super) const SESSION: u8 = 6;
    pub(super) const SESSIONS: u8 = 7;
    pub(super) const LOCK: u8 = 8;
    pub(super) const EVENT: u8 = 20;
    pub(super) const STEP_REJECTED: u8 = 21;
    pub(super) const JOBS: u8 = 22;
}

impl Outcome {
    /// Whether the command was refused, as a whole or for one of its steps.
    #[must_use]
    pub fn is_rejected(&self) -> bool {
        matches!(self, Self::Rejected(_) | Self::StepRejected { .. })
    }

    /// Its bytes: `tag u8 · fields`, little-endian, booleans as bytes, the path to the end. One
    /// sequence per outcome.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(24);
        match self {
            Self::Done => bytes.put_u8(tag::DONE),
            Self::Unchanged => bytes.put_u8(tag::UNCHANGED),
            Self::Rejected(reason) => {
                bytes.put_u8(tag::REJECTED);
                bytes.put_u16_le(reason.code());
            }
            Self::StepRejected { step, reason } => {
                bytes.put_u8(tag::STEP_REJECTED);
                bytes.put_u16_le(*step);
                bytes.put_u16_le(reason.code());
            }
            Self::Topic { id, created } => {
                bytes.put_u8(tag::TOPIC);
                bytes.put_u64_le(id.0);
                bytes.put_u8(u8::from(*created));
            }
            Self::Stream { id, topic, created } => {
                bytes.put_u8(tag::STREAM);
                bytes.put_u64_le(id.0);
                bytes.put_u64_le(topic.0);
                bytes.put_u8(u8::from(*created));
            }
            Self::Removed { count, next } => {
                bytes.put_u8(tag::REMOVED);
                bytes.put_u32_le(*count);
                // No path is empty, so nothing means none.
                let next = next.as_ref().map_or("", TopicPath::as_str);
                bytes.put_slice(next.as_bytes());
            }
            Self::Session { epoch } => {
                bytes.put_u8(tag::SESSION);
                bytes.put_u32_le(*epoch);
            }
            Self::Sessions { count, more } => {
                bytes.put_u8(tag::SESSIONS);
                bytes.put_u32_le(*count);
                bytes.put_u8(u8::from(*more));
            }
            Self::Jobs { count, stale } => {
                bytes.put_u8(tag::JOBS);
                bytes.put_u32_le(*count);
                bytes.put_u32_le(*stale);
            }
            Self::Lock { sequence } => {
                bytes.put_u8(tag::LOCK);
                // No command has index zero.
                bytes.put_u64_le(sequence.unwrap_or_default().0);
            }
            Self::Event { sequence, timestamp_ms } => {
                bytes.put_u8(tag::EVENT);
                bytes.put_u64_le(*sequence);
                bytes.put_u64_le(*timestamp_ms);
            }
        }
        bytes
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// [`OutcomeError`] for anything else; never panics.
    pub fn decode(bytes: &[u8]) -> Result<Self, OutcomeError> {
        Self::read(bytes).ok_or(OutcomeError)
    }

    fn read(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let outcome = match bytes.try_get_u8().ok()? {
            tag::DONE => Self::Done,
            tag::UNCHANGED => Self::Unchanged,
            tag::REJECTED => Self::Rejected(Rejection::from_code(bytes.try_get_u16_le().ok()?)?),
            tag::STEP_REJECTED => Self::StepRejected {
                step: bytes.try_get_u16_le().ok()?,
                reason: Rejection::from_code(bytes.try_get_u16_le().ok()?)?,
            },
            tag::TOPIC => Self::Topic {
                id: TopicId(bytes.try_get_u64_le().ok()?),
                created: read_bool(bytes)?,
            },
            tag::STREAM => Self::Stream {
                id: StreamId(bytes.try_get_u64_le().ok()?),
                topic: TopicId(bytes.try_get_u64_le().ok()?),
                created: read_bool(bytes)?,
            },
            tag::REMOVED => {
                let count = bytes.try_get_u32_le().ok()?;
                let path = std::str::from_utf8(std::mem::take(bytes)).ok()?;
                let next = if path.is_empty() { None } else { Some(TopicPath::parse(path).ok()?) };
                Self::Removed { count, next }
            }
            tag::SESSION => Self::Session { epoch: bytes.try_get_u32_le().ok()? },
            tag::SESSIONS => {
                Self::Sessions { count: bytes.try_get_u32_le().ok()?, more: read_bool(bytes)? }
            }
            tag::JOBS => Self::Jobs {
                count: bytes.try_get_u32_le().ok()?,
                stale: bytes.try_get_u32_le().ok()?,
            },
            tag::LOCK => {
                let sequence = Some(Index(bytes.try_get_u64_le().ok()?));
                Self::Lock { sequence: sequence.filter(|index| *index != Index::default()) }
            }
            tag::EVENT => Self::Event {
                sequence: bytes.try_get_u64_le().ok()?,
                timestamp_ms: bytes.try_get_u64_le().ok()?,
            },
            _ => return None,
        };
        bytes.is_empty().then_some(outcome)
    }
}

fn read_bool(bytes: &mut &[u8]) -> Option<bool> {
    match bytes.try_get_u8().ok()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

macro_rules! rejections {
    ($($(#[$attribute:meta])* $name:ident = $code:literal,)+) => {
        /// Why a command changed nothing. Numbers are wire error codes: by area, never reused.
        ///
        /// Only the number is part of the state, so reasons are compared by it. A snapshot does not keep the name of a limit.
        #[derive(Debug, Clone, Copy, Eq, thiserror::Error)]
        pub enum Rejection {
            $($(#[$attribute])* $name,)+
            /// [`Self::TooMany`] with its limit.
            #[error("{0}")]
            Exceeds(#[from] Exceeded),
            /// [`Self::TooManySessions`] with its limit.
            #[error("{0}")]
            NewSessionExceeds(Exceeded),
        }

        impl Rejection {
            /// One reason for each number.
            pub const ALL: [Self; [$($code),+].len()] = [$(Self::$name),+];

            /// The stable number of this reason on the wire and in the log.
            #[must_use]
            pub fn code(self) -> u16 {
                match self {
                    $(Self::$name => $code,)+
                    // This limit is a part of the state limit.
                    Self::Exceeds(it) | Self::NewSessionExceeds(it) if it.limit == Limit::SessionBytes => {
                        Self::StateLimit.code()
                    }
                    Self::Exceeds(it) if it.limit == Limit::IdempotencyKeys => Self::TooManyKeys.code(),
                    Self::Exceeds(Exceeded { limit: Limit::QueueJobs | Limit::QueueBytes | Limit::JobBytes, .. }) => {
                        Self::QueueFull.code()
                    }
                    Self::Exceeds(it) if it.limit == Limit::ViewQueueBytes => Self::Overloaded.code(),
                    Self::Exceeds(_) => Self::TooMany.code(),
                    Self::NewSessionExceeds(_) => Self::TooManySessions.code(),
                }
            }
        }
    };
}

rejections! {
    /// The command's bytes could not be decoded.
    #[error("the command could not be decoded")]
    Undecodable = 110,
    /// No such session, or it has ended.
    #[error("the session is unknown or has ended")]
    NoSuchSession = 201,
    /// The session has moved: the command of its former host is void.
    #[error("the session has moved to another node")]
    StaleEpoch = 202,
    /// The session's roles have changed since its host checked the command.
    #[error("the session's roles changed before the command was applied")]
    StaleRoles = 203,
    /// A request number is missing before this one; the host sends again from the first unanswered.
    #[error("a request number is missing before this one")]
    Gap = 204,
    /// The client has acknowledged the answer to this request number, so it is no longer kept.
    #[error("the answer to this request is no longer kept")]
    Forgotten = 205,
    /// The secret does not open this session.
    #[error("the session secret is wrong")]
    WrongSecret = 206,
    /// The host refused the command for good before it was proposed.
    #[error("the node refused the command")]
    RefusedByHost = 207,
    /// More of these than one session, one command or the cluster may hold, or a longer one.
    #[error("the number or size of the items exceeds the limit")]
    TooMany = 208,
    /// A claim for a node that has started again since.
    #[error("the node has restarted since it claimed the session")]
    StaleHost = 209,
    /// Another session has this identifier already.
    #[error("another session has this identifier")]
    SessionExists = 210,
    /// Not a legal scope name: too long, or it begins with `$`.
    #[error("the selection scope is invalid")]
    InvalidScope = 211,
    /// Not a legal change of a session's roles or properties.
    #[error("the session change is invalid")]
    InvalidSessionChange = 213,
    /// A session of another principal has this client identifier.
    #[error("a session of another principal has this client identifier")]
    ClientIdTaken = 215,
    /// The client identifier was taken over less than a second ago.
    #[error("another session took this client identifier less than a second ago")]
    ClientIdBusy = 216,
    /// No topic at that path or of that identifier.
    #[error("no such topic")]
    NoSuchTopic = 301,
    /// The topic exists with another type or other properties.
    #[error("the topic exists with a different specification")]
    ExistsMismatch = 302,
    /// The path is not a legal topic path.
    #[error("the topic path is invalid")]
    InvalidPath = 303,
    /// The specification has an illegal property or value.
    #[error("the topic specification is invalid")]
    InvalidSpecification = 304,
    /// The value is not one of the topic's type.
    #[error("the value does not match the topic's type")]
    IncompatibleValue = 305,
    /// The update's constraint does not hold.
    #[error("the constraint is not satisfied")]
    UnsatisfiedConstraint = 306,
    /// The update stream has been superseded.
    #[error("the update stream is no longer valid")]
    InvalidStream = 307,
    /// The value is larger than the limit.
    #[error("the value is too large")]
    ValueTooLarge = 308,
    /// The selector cannot be parsed.
    #[error("the selector is not legal")]
    InvalidSelector = 309,
    /// The update constraint is not legal.
    #[error("the constraint is invalid")]
    InvalidConstraint = 310,
    /// Another session is the exclusive writer of the topic.
    #[error("another session is the exclusive writer of this topic")]
    ExclusiveWriter = 313,
    /// Another branch with an exclusive writer is above or below this one.
    #[error("the branch overlaps with one that has an exclusive writer")]
    OverlappingWriter = 314,
    /// A topic view makes the topic: clients cannot change it.
    #[error("the topic is derived by a topic view; change its source or the view")]
    ReferenceTopic = 316,
    /// The specification of a topic view cannot be parsed.
    #[error("the topic view is invalid")]
    InvalidView = 317,
    /// The topic is no time series.
    #[error("the topic is not a time series")]
    NotTimeSeries = 318,
    /// The time series does not have the event, or the event is an edit.
    #[error("the time series has no such event, or the event is an edit")]
    NoSuchEvent = 319,
    /// The event's time is before that of the newest event.
    #[error("the timestamp is earlier than the latest event")]
    EventTooEarly = 320,
    /// The command would take more work than one command may.
    #[error("the command is too expensive to run")]
    TooExpensive = 321,
    /// No trusted issuer or authority has this name or prefix.
    #[error("no such issuer or authority is trusted")]
    NoSuchIssuer = 322,
    /// A further principal cannot be revoked.
    #[error("the cluster has reached its limit of revocations")]
    TooManyRevocations = 323,
    /// The command would enlarge a branch beyond its quota.
    #[error("the branch has reached its quota of topics or bytes; remove topics or shorten values")]
    QuotaExceeded = 324,
    /// The principal has used the key for a different request.
    #[error("the idempotency key was used for a different request")]
    KeyReused = 326,
    /// The keys of the last minutes take all the room for keys.
    #[error("there are too many recent idempotency keys")]
    TooManyKeys = 328,
    /// The text is no JSON patch.
    #[error("the JSON patch is invalid")]
    InvalidPatch = 329,
    /// The topic has no value, or its value lacks a part that an operation of the patch needs.
    #[error("the JSON patch cannot be applied to the value")]
    PatchFailed = 330,
    /// The caller may not do this.
    #[error("permission denied")]
    PermissionDenied = 401,
    /// The configuration has another version than the change expects.
    #[error("the configuration has been changed by someone else")]
    ConfigurationConflict = 404,
    /// The script cannot be applied.
    #[error("the script is invalid")]
    InvalidScript = 405,
    /// The cluster has been bootstrapped already.
    #[error("the cluster has already been bootstrapped")]
    AlreadyBootstrapped = 501,
    /// Too many values wait for the topic views. The same write can succeed when they have caught up.
    #[error("too many values wait for topic views")]
    Overloaded = 502,
    /// Another member has this name.
    #[error("another member of the cluster has this name")]
    NodeNameTaken = 511,
    /// No member of that name or identifier.
    #[error("no such member of the cluster")]
    NoSuchMember = 512,
    /// The last voter cannot leave, and a member that has not left cannot be removed.
    #[error("the cluster needs this member")]
    MemberNeeded = 513,
    /// The detached sessions, or what sessions take in memory, are as many as the principal or the
    /// cluster may have.
    #[error("the principal or the cluster has reached its session limit")]
    TooManySessions = 508,
    /// The command would enlarge the state beyond the cluster's limit.
    #[error("the cluster has reached its state limit; remove topics or give the nodes more memory")]
    StateLimit = 515,
    /// The session has a handler of this kind at this path.
    #[error("the session already has a handler at this path")]
    HandlerExists = 601,
    /// The definition of a metric collector is not legal.
    #[error("the metric collector is invalid")]
    InvalidCollector = 701,
    /// The rows of a branch mapping are not legal.
    #[error("the branch mapping is invalid")]
    InvalidBranchMapping = 711,
    /// The definition of a remote server is not legal.
    #[error("the remote server definition is invalid")]
    InvalidRemote = 721,
    /// There are topics in the branch, it overlaps with that of another remote server, or the remote server has another.
    #[error(
        "the branch is already in use, or you tried to change the branch of an existing remote server"
    )]
    RemoteBranchTaken = 722,
    /// The topic is in the branch of a remote server.
    #[error("the branch belongs to a remote server: change the topic there")]
    RemoteTopic = 723,
    /// The step of a link does not follow the last one that was applied.
    #[error("an update from the remote server was skipped because it is out of order")]
    RemoteMoved = 724,
    /// The name or the options of a work queue are invalid.
    #[error("the queue definition is invalid")]
    InvalidQueue = 731,
    /// No work queue has this name.
    #[error("no such queue")]
    NoSuchQueue = 732,
    /// A work queue has no room for the job, so nothing was changed.
    #[error("a work queue is full")]
    QueueFull = 733,
    /// Only an empty queue can be removed or get another order.
    #[error("the queue still has jobs; finish them before you remove the queue or change its order")]
    QueueNotEmpty = 734,
    /// A work queue and a group of shared subscriptions cannot have the same name.
    #[error("a queue and a group of MQTT shared subscriptions cannot have the same name")]
    QueueNameTaken = 735,
    /// The job is finished, or was given to another worker.
    #[error("the receipt is no longer valid")]
    StaleReceipt = 736,
    /// The text is no receipt of this queue.
    #[error("the receipt is invalid")]
    InvalidReceipt = 737,
    /// The header that postpones a job is invalid.
    #[error("the delay is invalid; set either quorate-delay (such as 90s) or quorate-at (RFC 3339), at most 30 days ahead")]
    InvalidDelay = 738,
}

impl PartialEq for Rejection {
    fn eq(&self, other: &Self) -> bool {
        self.code() == other.code()
    }
}

impl Rejection {
    /// The limit that has caused it, if that is known.
    #[must_use]
    pub fn exceeded(self) -> Option<Exceeded> {
        match self {
            Self::Exceeds(exceeded) | Self::NewSessionExceeds(exceeded) => Some(exceeded),
            _ => None,
        }
    }

    /// The reason of a number.
    #[must_use]
    pub fn from_code(code: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.code() == code)
    }
}
