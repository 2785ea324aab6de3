//! One job, and its item in a snapshot.

use std::sync::Arc;

use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Encode};
use smol_str::{SmolStr, format_smolstr};

use super::ERROR_BYTES_MAX;
use crate::hash::{ItemKind, digest, item};
use crate::id::{Index, Position, TopicId};
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::specification::TopicType;
use crate::topic::value::{TypedValue, own};

/// The estimated memory of a job with its places in the indexes, without its texts and its value.
pub(crate) const JOB_BYTES: u64 = 800;

/// The error that marks a job as a suspect. It is part of the state, so a change needs a feature level.
pub(super) const SUSPECT_ERROR: &str = "the lease expired, so this job may have crashed or blocked its worker. \
    Until a worker reports its result, the job is a suspect. The queue runs its suspects one at a time, and gives each a separate batch, \
    so that a job that crashes workers does not use up the attempts of the others";
// A worker's error is cut to a shorter length at every feature level, so no worker can set the mark.
const _: () = assert!(SUSPECT_ERROR.len() > ERROR_BYTES_MAX);

/// The part of a job that never changes.
#[derive(Debug, Clone)]
pub struct JobContent {
    /// The position of its event, which identifies the job in its queue.
    pub position: Position,
    pub path: TopicPath,
    pub value: TypedValue,
    pub is_removal: bool,
    pub headers: Headers,
    /// Who has published the value, or has set the will or the removal policy. It is empty for an anonymous client.
    pub principal: SmolStr,
    /// The wall time of its command.
    pub published_ms: u64,
    /// A digest of the cluster and the lineage in which it was published.
    pub(crate) origin: u64,
    /// Whether a will or a removal policy has made it, so that no client could be refused.
    pub(crate) is_by_cluster: bool,
    /// The topic whose policy the job counts for in place of its principal.
    pub(crate) policy: Option<TopicId>,
}

/// The state of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum JobState {
    #[n(0)]
    Delayed = 0,
    #[n(1)]
    Waiting = 1,
    #[n(2)]
    Leased = 2,
    #[n(3)]
    Backoff = 3,
    #[n(4)]
    Dead = 4,
}

/// A job with its state.
#[derive(Debug, Clone)]
pub struct Job {
    pub content: Arc<JobContent>,
    pub state: JobState,
    /// The attempts that have begun.
    pub attempts: u32,
    pub error: Option<Arc<str>>,
    /// Its place in the order of the queue. A delayed or dead job has none.
    pub(super) turn: Option<u64>,
    /// The wall time at which it got its turn, or will get it.
    pub(super) due_ms: u64,
    /// The log time at which its lease or its backoff ends, or at which it died.
    pub(super) until_ms: u64,
    /// The command and the principal of the last lease, whose receipt stays valid until the next lease.
    pub(super) lease: Option<(Index, SmolStr)>,
    content_digest: u64,
}

type StoredContent<'a> = (
    Position,
    TopicPath,
    u8,
    Option<&'a ByteSlice>,
    bool,
    &'a ByteSlice,
    &'a str,
    u64,
    u64,
    bool,
    Option<u64>,
);
type StoredStatus<'a> =
    (JobState, u32, Option<&'a str>, Option<u64>, u64, u64, Option<(Index, &'a str)>);

impl JobContent {
    /// Each queue counts the value, because queues no longer share it after a snapshot was loaded.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let texts = self.path.as_str().len() + self.principal.len() + self.headers.as_bytes().len();
        JOB_BYTES + (texts + self.value.len()) as u64
    }

    /// Whose share of the queue it uses. No principal has a name that begins with a zero byte.
    pub(super) fn holder(&self) -> SmolStr {
        self.policy.map_or_else(|| self.principal.clone(), |topic| format_smolstr!("\0{}", topic.0))
    }

    fn digest(&self) -> u64 {
        let flags =
            [self.value.value_type.code(), self.is_removal.into(), self.is_by_cluster.into(), 0];
        item(
            ItemKind::Job,
            [
                self.position.index.0,
                self.position.ordinal.into(),
                digest(self.path.as_str().as_bytes()),
                self.value.bytes.as_deref().map_or(0, digest),
                digest(self.headers.as_bytes()),
                digest(self.principal.as_bytes()),
                self.policy.map_or(u64::MAX, |topic| topic.0),
                self.published_ms,
                self.origin,
                u32::from_le_bytes(flags).into(),
            ],
        )
    }
}

impl Job {
    pub(super) fn delayed(content: JobContent, due_ms: u64) -> Self {
        Self {
            content_digest: content.digest(),
            content: Arc::new(content),
            state: JobState::Delayed,
            attempts: 0,
            error: None,
            turn: None,
            due_ms,
            until_ms: 0,
            lease: None,
        }
    }

    /// An identifier that is the same in all attempts and after a restore, and that no job of another queue or cluster has.
    #[must_use]
    pub fn id(&self, queue: &str) -> String {
        let Position { index, ordinal } = self.content.position;
        let origin = self.content.origin ^ digest(queue.as_bytes());
        format!("{origin:016x}-{}-{}-{ordinal}", index.entry(), index.offset())
    }

    /// The principal that holds the lease now. It is empty for a webhook and for an anonymous worker.
    #[must_use]
    pub fn worker(&self) -> Option<&str> {
        self.lease.as_ref().filter(|_| self.state == JobState::Leased).map(|it| it.1.as_str())
    }

    /// The time until the end of its delay, backoff or lease. It is 0 for a suspect that only waits for other suspects.
    #[must_use]
    pub fn remaining_ms(&self, log_time_ms: u64, wall_time_ms: u64) -> Option<u64> {
        match self.state {
            JobState::Delayed => Some(self.due_ms.saturating_sub(wall_time_ms)),
            JobState::Leased | JobState::Backoff => Some(self.until_ms.saturating_sub(log_time_ms)),
            JobState::Waiting | JobState::Dead => None,
        }
    }

    /// Whether the job may have crashed its worker, and therefore runs apart from other such jobs.
    pub(super) fn is_suspect(&self) -> bool {
        self.error.as_deref() == Some(SUSPECT_ERROR)
    }

    pub(super) fn error_bytes(&self) -> u64 {
        self.error.as_ref().map_or(0, |it| it.len() as u64)
    }

    pub(super) fn item(&self) -> u64 {
        let (lease, worker) = self
            .lease
            .as_ref()
            .map_or((0, 0), |(index, worker)| (index.0, digest(worker.as_bytes())));
        item(
            ItemKind::Job,
            [
                self.content_digest,
                self.state as u64,
                self.attempts.into(),
                self.error.as_ref().map_or(0, |it| digest(it.as_bytes())),
                self.turn.unwrap_or(u64::MAX),
                self.due_ms,
                self.until_ms,
                lease,
                worker,
            ],
        )
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let it = &*self.content;
        let content: StoredContent<'_> = (
            it.position,
            it.path.clone(),
            it.value.value_type.code(),
            it.value.bytes.as_deref().map(Into::into),
            it.is_removal,
            it.headers.as_bytes().into(),
            &it.principal,
            it.published_ms,
            it.origin,
            it.is_by_cluster,
            it.policy.map(|topic| topic.0),
        );
        let lease = self.lease.as_ref().map(|(index, worker)| (*index, worker.as_str()));
        let status: StoredStatus<'_> = (
            self.state,
            self.attempts,
            self.error.as_deref(),
            self.turn,
            self.due_ms,
            self.until_ms,
            lease,
        );
        minicbor::to_vec((content, status)).unwrap_or_default()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, status): (StoredContent<'_>, StoredStatus<'_>) =
            minicbor::decode(bytes).ok()?;
        let (
            position,
            path,
            code,
            value,
            is_removal,
            headers,
            principal,
            published_ms,
            origin,
            is_by_cluster,
            policy,
        ) = content;
        let content = JobContent {
            position,
            path,
            value: TypedValue {
                value_type: TopicType::from_code(code)?,
                bytes: value.map(|it| own(it)),
            },
            is_removal,
            headers: if headers.is_empty() {
                Headers::none()
            } else {
                Headers::from_bytes(headers).ok()?
            },
            principal: principal.into(),
            published_ms,
            origin,
            is_by_cluster,
            policy: policy.map(TopicId),
        };
        let (state, attempts, error, turn, due_ms, until_ms, lease) = status;
        let lease = lease.map(|(index, worker)| (index, worker.into()));
        let job = Self {
            state,
            attempts,
            error: error.map(Into::into),
            turn,
            until_ms,
            lease,
            ..Self::delayed(content, due_ms)
        };
        (turn.is_none() == matches!(state, JobState::Delayed | JobState::Dead)).then_some(job)
    }
}
