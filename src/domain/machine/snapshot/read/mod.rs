//! From records to a machine. Everything is checked: the bytes may come from anywhere.

mod body;
mod configuration;
mod error;
mod security;
mod sessions;
mod specifications;
mod subscriptions;
mod topics;
mod views;

pub use self::error::RestoreError;

use bytes::{Buf, Bytes};

use self::body::Body;
use self::security::UnfinishedSecurity;
use self::sessions::{Precedent, Unfinished};
use self::specifications::RecentSpecifications;
use self::subscriptions::UnfinishedMessaging;
use super::{VERSION, VERSION_OLDEST, kind};
use crate::id::TopicId;
use crate::machine::Machine;
use crate::machine::keys::KeyedAnswer;
use crate::node::feature_level::FeatureLevel;
use crate::security::script::AnonymousPolicy;
use crate::session::table::RestoredKeys;

/// The first version with all that is known of the members.
const WITH_MEMBERS: u8 = 3;
/// The first version with locks.
const WITH_LOCKS: u8 = 4;
/// The first version with removal policies and wills.
const WITH_REMOVALS: u8 = 5;
/// The first version with feature levels and headers.
const WITH_LEVELS: u8 = 6;
/// The first version with selections by others.
const WITH_CONTROL: u8 = 7;
/// The first version with the revisions of the security store.
const WITH_SECURITY: u8 = 8;
/// The first version with handlers and topic views.
const WITH_VIEWS: u8 = 9;
/// The offset of the feature level in the body of the head, in every version that has levels.
const LEVEL_OFFSET: usize = 41;

/// Builds the machine from records.
#[derive(Debug, Default)]
pub(super) struct Reader {
    machine: Machine,
    /// Of the first record, and so of all; zero before it.
    version: u8,
    /// The kind of the item before; zero at the beginning.
    after: u8,
    /// The topic before.
    topic: TopicId,
    specifications: RecentSpecifications,
    /// The session whose items are being read.
    session: Option<Unfinished>,
    precedent: Precedent,
    session_keys: RestoredKeys,
    messaging: UnfinishedMessaging,
    security: UnfinishedSecurity,
    end: Option<End>,
}

#[derive(Debug, Clone, Copy)]
struct End {
    topics: u64,
    sessions: u64,
    hash: u64,
    applied: u64,
}

impl Reader {
    pub(super) fn record(&mut self, mut record: Bytes) -> Result<(), RestoreError> {
        let version = record.try_get_u8().unwrap_or(0);
        if self.version == 0 && (VERSION_OLDEST..=VERSION).contains(&version) {
            self.version = version;
        }
        if version == 0 || version != self.version {
            return Err(RestoreError::Version { version });
        }
        while record.has_remaining() {
            let kind = record.get_u8();
            let length = record.try_get_u32_le().map_err(|_| RestoreError::Length { kind })?;
            if (length as usize) > record.len() {
                return Err(RestoreError::Length { kind });
            }
            let mut body = Body { kind, bytes: record.split_to(length as usize) };
            self.item(&mut body)?;
            if body.bytes.has_remaining() {
                return Err(RestoreError::Length { kind });
            }
            // What follows the events of a topic is what follows the topic.
            if kind != kind::EVENT {
                self.after = kind;
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Machine, RestoreError> {
        let end = self.end.ok_or(RestoreError::NoEnd)?;
        let mut machine = self.machine;
        machine.sessions.restore_keys(self.session_keys);
        machine.configuration.restore_security(self.security.finish()?);
        machine.views.restore_rights(machine.configuration.security());
        machine.views.set_reference_bytes(machine.topics.reference_bytes());
        machine.note_room_for_views(machine.configuration.state_limit());
        let topics = machine.topics().len() as u64;
        let sessions = machine.sessions().len() as u64;
        for (what, expected, found) in [
            ("topics", end.topics, topics),
            ("sessions", end.sessions, sessions),
            // The state hash is of the state alone, so this number is written twice.
            ("applied entries", end.applied, machine.applied()),
        ] {
            if expected != found {
                return Err(RestoreError::Count { what, expected, found });
            }
        }
        let found = if self.version == 1 { machine.former_hash() } else { machine.hash() };
        let expected = end.hash;
        if expected != found {
            return Err(RestoreError::Hash { expected, found });
        }
        Ok(machine)
    }

    fn item(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (kind, after) = (body.kind, self.after);
        let of_session = matches!(kind, kind::SELECTION | kind::LISTENING | kind::ANSWER);
        if !may_follow(kind, after, self.version) {
            return Err(RestoreError::Kind { kind, after });
        }
        if !of_session {
            self.finish_session()?;
        }
        if !matches!(kind, kind::MESSAGING | kind::SUBSCRIPTION) {
            self.finish_messaging();
        }
        match kind {
            kind::HEAD => self.head(body),
            kind::IDENTITY..=kind::PRINCIPAL => self.configuration(body),
            kind::TOPIC => self.topic(body),
            kind::EVENT => self.event(body),
            kind::SESSION => self.session(body),
            kind::SELECTION | kind::LISTENING | kind::ANSWER => self.of_session(body),
            kind::LOCK => self.lock(body),
            kind::LOCK_LEAD => self.lock_lead(body),
            kind::REMOVAL => self.removal(body),
            kind::WILL => self.will(body),
            kind::WILL_MARK => self.will_mark(body),
            kind::SECURITY | kind::RULE | kind::REVISION => self.security.item(body),
            kind::KEY_SET..=kind::LOGOUT => self.security.login_item(body),
            kind::AUDIT => self.audit(body),
            kind::HANDLER => self.handler(body),
            kind::VIEWS..=kind::WAITING => self.views(body),
            kind::COLLECTOR => self.collector(body),
            kind::MAPPING => self.mapping(body),
            kind::REMOTE => self.remote(body),
            kind::PASSING => self.passing(body),
            kind::UNUSED => self.unused(body),
            kind::OVERFLOW => self.overflow(body),
            kind::WILL_PRINCIPAL => self.will_principal(body),
            kind::MESSAGING => self.messaging(body),
            kind::SUBSCRIPTION => self.subscription(body),
            kind::ENDED_MEMBER => self.ended_member(body),
            kind::REMAINDER => self.remainder(body),
            kind::QUEUE => self.queue(body),
            kind::QUEUED => self.queued(body),
            kind::MESSAGE_TOPIC => self.message_topic(body),
            kind::BACKUP => self.backup(body),
            kind::CAPACITY => self.capacity(body),
            kind::BACKLOG => {
                let restored = self.machine.sessions.restore_backlog(&body.rest());
                restored.ok_or_else(|| body.illegal("backlog"))
            }
            kind::KEYED_ANSWER => {
                let is_new = KeyedAnswer::decode(&body.rest())
                    .is_some_and(|it| self.machine.keys.insert(it));
                is_new.then_some(()).ok_or_else(|| body.illegal("keyed answer"))
            }
            kind::WORK_QUEUE => self
                .machine
                .queues
                .restore_queue(&body.rest())
                .ok_or_else(|| body.illegal("work queue")),
            kind::JOB => {
                self.machine.queues.restore_job(&body.rest()).ok_or_else(|| body.illegal("job"))
            }
            kind::END => {
                let (topics, sessions) = (body.u64()?, body.u64()?);
                let (hash, applied) = (body.u64()?, body.u64()?);
                self.end = Some(End { topics, sessions, hash, applied });
                Ok(())
            }
            _ => Err(RestoreError::Kind { kind, after }),
        }
    }

    fn head(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let level = body.bytes.get(LEVEL_OFFSET).copied().map(FeatureLevel).unwrap_or_default();
        if self.version >= WITH_LEVELS && level > FeatureLevel::NEWEST {
            return Err(RestoreError::Level { level });
        }
        self.machine.clock.applied = body.u64()?;
        self.machine.clock.log_time_ms = body.u64()?;
        self.machine.clock.wall_time_ms = body.u64()?;
        self.machine.topics.restore_next_id(body.u64()?);
        let anonymous = body.flags(1, "anonymous")? == 1;
        let policy = if anonymous { AnonymousPolicy::Allow } else { AnonymousPolicy::Deny };
        self.security.unversioned.set_anonymous(policy);
        if self.version >= WITH_MEMBERS {
            self.machine.configuration.members_mut().set_changed(body.u64()?);
        }
        if self.version >= WITH_LEVELS {
            self.machine.configuration.restore_feature_level(body.feature_level()?);
        }
        Ok(())
    }
}

/// Whether an item may follow one of the kind `after`, which is zero at the beginning.
fn may_follow(kind: u8, after: u8, version: u8) -> bool {
    // The first version with the kind, and the kinds that may precede it.
    let (since, predecessors) = match kind {
        kind::HEAD => (VERSION_OLDEST, 0..=0),
        kind::IDENTITY..=kind::TOPIC => (VERSION_OLDEST, kind::HEAD..=kind),
        kind::EVENT => (WITH_VIEWS, kind::TOPIC..=kind::TOPIC),
        kind::SESSION => (VERSION_OLDEST, kind::HEAD..=kind::ANSWER),
        kind::SELECTION..=kind::ANSWER => (VERSION_OLDEST, kind::SESSION..=kind),
        kind::LOCK => (WITH_LOCKS, kind::HEAD..=kind),
        kind::REMOVAL | kind::WILL => (WITH_REMOVALS, kind::HEAD..=kind),
        kind::SECURITY => (WITH_SECURITY, kind::HEAD..=kind::WILL),
        kind::RULE | kind::REVISION => (WITH_SECURITY, kind::SECURITY..=kind),
        // A security store ends with a revision.
        kind::AUDIT | kind::END if matches!(after, kind::SECURITY | kind::RULE) => return false,
        kind::AUDIT => (WITH_SECURITY, kind::HEAD..=kind),
        kind::WILL_MARK..=kind::WILL_PRINCIPAL => (WITH_VIEWS, kind::HEAD..=kind),
        kind::KEY_SET..=kind::LOGOUT => (WITH_VIEWS, kind::HEAD..=kind),
        kind::HANDLER
        | kind::VIEWS
        | kind::COLLECTOR..=kind::REMOTE
        | kind::UNUSED..=kind::MESSAGE_TOPIC => (WITH_VIEWS, kind::HEAD..=kind),
        kind::BACKUP => (WITH_VIEWS, kind::HEAD..=kind::LOGOUT),
        kind::LOCK_LEAD => (WITH_VIEWS, kind::HEAD..=kind::BACKUP),
        kind::QUEUE => (WITH_VIEWS, kind::HEAD..=kind::CAPACITY),
        kind::QUEUED => (WITH_VIEWS, kind::QUEUE..=kind),
        // A local log has it at a lower feature level.
        kind::CAPACITY => (WITH_CONTROL, kind::HEAD..=kind),
        kind::VIEW..=kind::WAITING | kind::PASSING => (WITH_VIEWS, kind::VIEWS..=kind),
        kind::BACKLOG | kind::KEYED_ANSWER => (WITH_VIEWS, kind::HEAD..=kind),
        kind::WORK_QUEUE | kind::JOB => (WITH_VIEWS, kind::HEAD..=kind::JOB),
        kind::END => (VERSION_OLDEST, kind::HEAD..=u8::MAX),
        _ => return false,
    };
    version >= since && after != kind::END && predecessors.contains(&after)
}
