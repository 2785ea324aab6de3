//! Events as bytes, and back.
//!
//! ```text
//! event   = kind u8 · body
//! body    = ADDED, REMOVED: topic
//!         | VALUE: topic · (NULL | LOGGED | COPIED bytes) · headers bytes · transient u8 · is_dealt u8 · [list of index u64]
//!         | SELECTIONS: session u64 · by_other u8 · (0 scope bytes | 1 listener u32) · is_appended u8
//!                       · list of (place u32 · select u8 · selector bytes)
//!         | SESSION: session u64 · epoch u32 · host u64 · profile · change u8 · [from u64 | profile | reason u8]
//!         | LOCK: session u64 · name bytes
//!         | CONFIGURATION:
//!         | MAPPINGS: kept u64
//! topic   = id u64 · added u64 · path bytes · derivation u8 · type u8 · list of (key bytes · value bytes)
//! profile = principal bytes · list of role bytes · list of (key bytes · value bytes) · timeout u64 · opened u64
//! mapping = branch bytes · list of (filter bytes · target bytes)
//! bytes   = length u32 · u8*          list of x = length u32 · x*
//! ```
//!
//! Integers are little-endian, and lengths are in bytes. A change of this format needs another magic number for the files.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use crate::log_state::replay::publication::LoggedValues;
use quorate_domain::effect::{ChangedSession, CloseReason, Effect, Event, SessionChange};
use quorate_domain::id::{Index, NodeId, SessionId, TopicId};
use quorate_domain::selector::{ScopeChange, Selection, Selector};
use quorate_domain::session::interests::{ChangedPart, InterestChange};
use quorate_domain::session::profile::Profile;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_domain::trees::{BranchMapping, SessionTrees};

/// Kinds of events.
mod kind {
    pub(super) const ADDED: u8 = 1;
    pub(super) const REMOVED: u8 = 2;
    pub(super) const VALUE: u8 = 3;
    pub(super) const SELECTIONS: u8 = 4;
    pub(super) const SESSION: u8 = 5;
    pub(super) const LOCK: u8 = 6;
    pub(super) const CONFIGURATION: u8 = 7;
    pub(super) const MAPPINGS: u8 = 8;
}

/// Where the value of an event is.
mod value {
    pub(super) const NULL: u8 = 0;
    pub(super) const LOGGED: u8 = 1;
    pub(super) const COPIED: u8 = 2;
}

/// What happened to a session.
mod change {
    pub(super) const OPENED: u8 = 1;
    pub(super) const MOVED: u8 = 2;
    pub(super) const DETACHED: u8 = 3;
    pub(super) const CHANGED: u8 = 4;
    pub(super) const CLOSED: u8 = 5;
}

/// Appends an event without its position, which follows from its place among those of its command. `logged`: the values that
/// the log has for that command.
pub(super) fn put_event(record: &mut Vec<u8>, event: &Event, logged: Option<&LoggedValues>) {
    match &event.effect {
        Effect::TopicAdded(topic) => {
            record.put_u8(kind::ADDED);
            put_topic(record, topic);
        }
        Effect::TopicRemoved(topic) => {
            record.put_u8(kind::REMOVED);
            put_topic(record, topic);
        }
        Effect::Value { topic, value, headers, transient, dealt } => {
            record.put_u8(kind::VALUE);
            put_topic(record, topic);
            let logged = logged.and_then(|logged| logged.at(&topic.path));
            put_value(record, value.as_deref(), logged.map(Bytes::as_ref));
            put_bytes(record, headers.as_bytes());
            record.put_u8(u8::from(*transient));
            record.put_u8(u8::from(dealt.is_some()));
            if let Some(dealt) = dealt {
                put_list(record, dealt.iter(), |record, index| record.put_u64_le(index.0));
            }
        }
        Effect::SelectionsChanged { session, change, by_other } => {
            record.put_u8(kind::SELECTIONS);
            record.put_u64_le(session.0);
            record.put_u8(u8::from(*by_other));
            put_interest_change(record, change);
        }
        Effect::Session(changed) => {
            record.put_u8(kind::SESSION);
            put_session(record, changed);
        }
        Effect::LockPassed { name, session } => {
            record.put_u8(kind::LOCK);
            record.put_u64_le(session.0);
            put_bytes(record, name.as_bytes());
        }
        Effect::Configuration => record.put_u8(kind::CONFIGURATION),
        Effect::BranchMappings { former: _, kept } => {
            record.put_u8(kind::MAPPINGS);
            record.put_u64_le(*kept as u64);
        }
    }
}

/// A flag in the byte of the derivation, which is at most 8.
const OWNER_NEEDS_PERMISSION: u8 = 128;

pub(super) fn put_topic(record: &mut Vec<u8>, topic: &TopicInfo) {
    let TopicInfo { id, path, specification, added, derivation, owner_needs_permission } = topic;
    record.put_u64_le(id.0);
    record.put_u64_le(added.0);
    put_bytes(record, path.as_str().as_bytes());
    record.put_u8(*derivation | if *owner_needs_permission { OWNER_NEEDS_PERMISSION } else { 0 });
    record.put_u8(specification.topic_type().code());
    put_list(record, specification.property_texts(), put_pair);
}

/// A branch without a mapping has no rows.
pub(super) fn put_mapping(
    record: &mut Vec<u8>,
    branch: &TopicPath,
    mapping: Option<&BranchMapping>,
) {
    put_bytes(record, branch.as_str().as_bytes());
    let mapping = mapping.map(BranchMapping::as_applied);
    let rows = mapping.iter().flat_map(|it| it.rows());
    put_list(record, rows.map(|row| (row.filter(), row.target().as_str())), put_pair);
}

fn put_value(record: &mut Vec<u8>, value: Option<&[u8]>, logged: Option<&[u8]>) {
    match (value, logged) {
        (None, _) => record.put_u8(value::NULL),
        // Views share the bytes of their source, so most values need no comparison.
        (Some(value), Some(logged)) if std::ptr::eq(value, logged) || value == logged => {
            record.put_u8(value::LOGGED);
        }
        (Some(value), _) => {
            record.put_u8(value::COPIED);
            put_bytes(record, value);
        }
    }
}

fn put_interest_change(record: &mut Vec<u8>, change: &InterestChange) {
    match change.part() {
        ChangedPart::Scope(scope) => {
            record.put_u8(0);
            put_bytes(record, scope.as_bytes());
        }
        ChangedPart::Listener(listener) => {
            record.put_u8(1);
            record.put_u32_le(*listener);
        }
    }
    let (dropped, is_appended) = change.scope_change().parts();
    record.put_u8(u8::from(is_appended));
    put_list(record, dropped, |record, (place, Selection { select, selector })| {
        record.put_u32_le(*place);
        record.put_u8(u8::from(*select));
        put_bytes(record, selector.as_str().as_bytes());
    });
}

fn put_session(record: &mut Vec<u8>, changed: &ChangedSession) {
    let ChangedSession { session, epoch, host, profile, change } = changed;
    record.put_u64_le(session.0);
    record.put_u32_le(*epoch);
    record.put_u64_le(host.0);
    put_profile(record, profile);
    match change {
        SessionChange::Opened => record.put_u8(change::OPENED),
        SessionChange::Moved { from } => {
            record.put_u8(change::MOVED);
            record.put_u64_le(from.0);
        }
        SessionChange::Detached => record.put_u8(change::DETACHED),
        SessionChange::Changed { before } => {
            record.put_u8(change::CHANGED);
            put_profile(record, before);
        }
        SessionChange::Closed(reason) => record.put_slice(&[change::CLOSED, reason.code()]),
    }
}

fn put_profile(record: &mut Vec<u8>, profile: &Profile) {
    put_bytes(record, profile.principal.as_bytes());
    put_list(record, profile.roles.iter(), |record, role| put_bytes(record, role.as_bytes()));
    let properties = profile.properties.iter();
    put_list(record, properties, put_pair);
    record.put_u64_le(profile.reconnect_timeout_ms);
    record.put_u64_le(profile.opened.0);
}

fn put_pair(record: &mut Vec<u8>, (key, value): (&str, &str)) {
    put_bytes(record, key.as_bytes());
    put_bytes(record, value.as_bytes());
}

fn put_list<T>(
    record: &mut Vec<u8>,
    items: impl IntoIterator<Item = T>,
    put: impl Fn(&mut Vec<u8>, T),
) {
    put_with_length(record, |record| items.into_iter().for_each(|item| put(record, item)));
}

fn put_bytes(record: &mut Vec<u8>, bytes: &[u8]) {
    put_with_length(record, |record| record.put_slice(bytes));
}

/// Appends what `put` writes, after its length. No reader accepts the length of a part that exceeds 32 bits.
pub(super) fn put_with_length(record: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    let at = record.len();
    record.put_u32_le(0);
    put(record);
    let length = u32::try_from(record.len() - at - size_of::<u32>()).unwrap_or(u32::MAX);
    if let Some(field) = record.get_mut(at..).and_then(<[u8]>::first_chunk_mut) {
        *field = length.to_le_bytes();
    }
}

/// Bytes that are read field by field. Each method returns `None` for malformed bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

/// What the events of a command need besides their record.
pub(super) trait Omitted {
    /// The value that the log has for the command and this topic.
    fn value(&mut self, topic: &TopicInfo) -> Option<Bytes>;
    /// The branch mappings before the command.
    fn mappings(&mut self) -> Option<Arc<SessionTrees>>;
}

impl<'a> Fields<'a> {
    pub(super) fn effect(&mut self, omitted: &mut impl Omitted) -> Option<Effect> {
        Some(match self.u8()? {
            kind::ADDED => Effect::TopicAdded(self.topic()?),
            kind::REMOVED => Effect::TopicRemoved(self.topic()?),
            kind::VALUE => {
                let topic = self.topic()?;
                Effect::Value {
                    value: match self.u8()? {
                        value::NULL => None,
                        value::LOGGED => Some(omitted.value(&topic)?),
                        value::COPIED => Some(Bytes::copy_from_slice(self.bytes()?)),
                        _ => return None,
                    },
                    headers: match self.bytes()? {
                        [] => Headers::none(),
                        bytes => Headers::from_bytes(bytes).ok()?,
                    },
                    transient: self.flag()?,
                    dealt: match self.flag()? {
                        true => Some(Arc::new(self.list(|it| it.u64().map(Index))?)),
                        false => None,
                    },
                    topic,
                }
            }
            kind::SELECTIONS => Effect::SelectionsChanged {
                session: SessionId(self.u64()?),
                by_other: self.flag()?,
                change: Arc::new(self.interest_change()?),
            },
            kind::SESSION => Effect::Session(Arc::new(self.session()?)),
            kind::LOCK => {
                Effect::LockPassed { session: SessionId(self.u64()?), name: self.text()?.into() }
            }
            kind::CONFIGURATION => Effect::Configuration,
            kind::MAPPINGS => Effect::BranchMappings {
                kept: usize::try_from(self.u64()?).ok()?,
                former: omitted.mappings()?,
            },
            _ => return None,
        })
    }

    /// The first fields of a topic: its identifier, the command that added it, and its path.
    pub(super) fn topic_head(&mut self) -> Option<(TopicId, Index, &'a str)> {
        Some((TopicId(self.u64()?), Index(self.u64()?), self.text()?))
    }

    pub(super) fn topic(&mut self) -> Option<Arc<TopicInfo>> {
        let (id, added, path) = self.topic_head()?;
        let (path, derivation) = (TopicPath::parse(path).ok()?, self.u8()?);
        let topic_type = TopicType::from_code(self.u8()?)?;
        let specification = Arc::new(Specification::new(topic_type, self.list(Self::pair)?).ok()?);
        let owner_needs_permission = derivation & OWNER_NEEDS_PERMISSION != 0;
        let derivation = derivation & !OWNER_NEEDS_PERMISSION;
        Some(Arc::new(TopicInfo {
            id,
            path,
            specification,
            added,
            derivation,
            owner_needs_permission,
        }))
    }

    pub(super) fn mapping(&mut self) -> Option<BranchMapping> {
        let branch = TopicPath::parse(self.text()?).ok()?;
        let rows =
            self.list(|it| Some((it.text()?.to_owned(), TopicPath::parse(it.text()?).ok()?)));
        BranchMapping::new(branch, &rows?).ok()
    }

    fn interest_change(&mut self) -> Option<InterestChange> {
        let part = match self.flag()? {
            false => ChangedPart::Scope(self.text()?.to_owned()),
            true => ChangedPart::Listener(self.u32()?),
        };
        let is_appended = self.flag()?;
        let dropped = self.list(|it| {
            let (place, select) = (it.u32()?, it.flag()?);
            Some((place, Selection { select, selector: Selector::parse(it.text()?).ok()? }))
        })?;
        Some(InterestChange::new(part, ScopeChange::of_parts(dropped, is_appended)))
    }

    fn session(&mut self) -> Option<ChangedSession> {
        Some(ChangedSession {
            session: SessionId(self.u64()?),
            epoch: self.u32()?,
            host: NodeId(self.u64()?),
            profile: self.profile()?,
            change: match self.u8()? {
                change::OPENED => SessionChange::Opened,
                change::MOVED => SessionChange::Moved { from: NodeId(self.u64()?) },
                change::DETACHED => SessionChange::Detached,
                change::CHANGED => SessionChange::Changed { before: self.profile()? },
                change::CLOSED => SessionChange::Closed(CloseReason::from_code(self.u8()?)?),
                _ => return None,
            },
        })
    }

    fn profile(&mut self) -> Option<Arc<Profile>> {
        let principal = self.text()?.to_owned();
        let roles = self.list(|it| it.text().map(str::to_owned))?;
        let properties = self.list(Self::pair)?.into_iter();
        let properties =
            properties.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Some(Arc::new(Profile::new(principal, roles, properties, self.u64()?, Index(self.u64()?))))
    }

    /// Reads items until no byte is left.
    pub(super) fn until_end<T>(
        mut self,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.0.is_empty() {
            items.push(item(&mut self)?);
        }
        Some(items)
    }

    fn list<T>(&mut self, item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        Self(self.bytes()?).until_end(item)
    }

    fn pair(&mut self) -> Option<(&'a str, &'a str)> {
        Some((self.text()?, self.text()?))
    }

    fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u32().filter(|length| *length < u32::MAX)?;
        let (bytes, rest) = self.0.split_at_checked(length as usize)?;
        self.0 = rest;
        Some(bytes)
    }

    fn flag(&mut self) -> Option<bool> {
        self.u8().map(|flag| flag != 0)
    }

    pub(super) fn u8(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.0.try_get_u32_le().ok()
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.0.try_get_u64_le().ok()
    }
}
