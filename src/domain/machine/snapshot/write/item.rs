//! One item of a snapshot: its kind, its length and its body.

use bytes::{BufMut, BytesMut};

use super::body::{
    put_event, put_holder, put_mapping, put_outputs, put_passing, put_remote, put_session,
    put_text, put_texts, put_topic, put_view,
};
use crate::domain::collectors::Collector;
use crate::domain::configuration::NodeRun;
use crate::domain::id::{Index, NodeId, SessionId, TopicId};
use crate::domain::machine::Machine;
use crate::domain::machine::snapshot::{VERSION_WITHOUT_LEVELS, WITH_AUTHOR, kind};
use crate::domain::node::members::Member;
use crate::domain::outcome::Outcome;
use crate::domain::security::audit::AuditRecord;
use crate::domain::security::revisions::{Revision, VersionedStore};
use crate::domain::security::script::Statement;
use crate::domain::selector::Selection;
use crate::domain::session::handlers::{Handler, HandlerPlace};
use crate::domain::session::locks::Lock;
use crate::domain::session::record::Session;
use crate::domain::session::trees::BranchMapping;
use crate::domain::session::wills::PendingWill;
use crate::domain::topic::path::TopicPath;
use crate::domain::topic::record::Topic;
use crate::domain::topic::series::events::SeriesEvent;
use crate::domain::topic::tree::remotes::Remote;
use crate::domain::topic::tree::removals::RemovalRecord;
use crate::domain::views::{Outputs, Passing, Postponed, Turn, View, Waiting, WaitingChange};

/// One item of a snapshot.
pub(super) enum Item<'a> {
    Head(&'a Machine),
    Identity(&'a Machine),
    Member(NodeId, &'a Member),
    Run(NodeId, NodeRun),
    Principal(&'a str, &'a str),
    Topic(&'a Topic),
    Event(&'a SeriesEvent),
    Session(&'a Session),
    Selection(&'a str, &'a Selection),
    Listening(u32, &'a Selection),
    Answer(Index, Outcome),
    Lock(&'a str, &'a Lock),
    Removal(TopicId, &'a RemovalRecord),
    Will(SessionId, &'a PendingWill),
    Security(&'a VersionedStore),
    Rule(bool, Statement),
    Revision(&'a Revision),
    Audit(&'a AuditRecord),
    Handler(&'a HandlerPlace, SessionId, &'a Handler),
    Views((u64, u64)),
    View(&'a View),
    Outputs(u64, &'a TopicPath, &'a Outputs),
    Postponed(&'a (u8, TopicPath), Postponed),
    Waiting((u64, u64), &'a Waiting),
    Collector(&'a Collector),
    MappingChanges(u32),
    Mapping(&'a BranchMapping),
    Remote(&'a Remote),
    Passing(&'a Turn, &'a Passing),
    Unused((u64, SessionId)),
    End(&'a Machine),
}

impl Item<'_> {
    fn kind(&self) -> u8 {
        match self {
            Self::Head(_) => kind::HEAD,
            Self::Identity(_) => kind::IDENTITY,
            Self::Member(..) => kind::MEMBER,
            Self::Run(..) => kind::RUN,
            Self::Principal(..) => kind::PRINCIPAL,
            Self::Topic(_) => kind::TOPIC,
            Self::Event(_) => kind::EVENT,
            Self::Session(_) => kind::SESSION,
            Self::Selection(..) => kind::SELECTION,
            Self::Listening(..) => kind::LISTENING,
            Self::Answer(..) => kind::ANSWER,
            Self::Lock(..) => kind::LOCK,
            Self::Removal(..) => kind::REMOVAL,
            Self::Will(..) => kind::WILL,
            Self::Security(_) => kind::SECURITY,
            Self::Rule(..) => kind::RULE,
            Self::Revision(_) => kind::REVISION,
            Self::Audit(_) => kind::AUDIT,
            Self::Handler(..) => kind::HANDLER,
            Self::Views(_) => kind::VIEWS,
            Self::View(_) => kind::VIEW,
            Self::Outputs(..) => kind::OUTPUTS,
            Self::Postponed(..) => kind::POSTPONED,
            Self::Waiting(..) => kind::WAITING,
            Self::Collector(_) => kind::COLLECTOR,
            Self::MappingChanges(_) | Self::Mapping(_) => kind::MAPPING,
            Self::Remote(_) => kind::REMOTE,
            Self::Passing(..) => kind::PASSING,
            Self::Unused(_) => kind::UNUSED,
            Self::End(_) => kind::END,
        }
    }

    pub(super) fn put(&self, record: &mut BytesMut, version: u8) {
        record.put_u8(self.kind());
        let at = record.len();
        record.put_u32_le(0);
        self.put_body(record, version);
        let length = (record.len() - at - 4) as u32;
        if let Some(mut place) = record.get_mut(at..at + 4) {
            place.put_u32_le(length);
        }
    }

    fn put_body(&self, record: &mut BytesMut, version: u8) {
        let has_levels = version > VERSION_WITHOUT_LEVELS;
        match self {
            Self::Head(machine) => {
                record.put_u64_le(machine.applied());
                record.put_u64_le(machine.log_time_ms());
                record.put_u64_le(machine.wall_time_ms());
                record.put_u64_le(machine.topics().next_id());
                record.put_u8(u8::from(machine.configuration().anonymous()));
                record.put_u64_le(machine.configuration().members().changed());
                if has_levels {
                    record.put_u8(machine.configuration().feature_level().0);
                }
            }
            Self::Identity(machine) => {
                if let Some(identity) = machine.configuration().identity() {
                    record.put_u64_le(identity.cluster.0);
                    record.put_u64_le(identity.lineage.0);
                }
            }
            Self::Member(node, member) => {
                record.put_u64_le(node.0);
                record.put_u64_le(member.nonce);
                record.put_u8(member.role as u8);
                put_text(record, &member.name);
            }
            Self::Run(node, run) => {
                record.put_u64_le(node.0);
                record.put_u64_le(run.incarnation);
                if has_levels {
                    record.put_u8(run.feature_level.0);
                }
            }
            Self::Principal(principal, password) => {
                put_text(record, principal);
                put_text(record, password);
            }
            Self::Topic(topic) => put_topic(record, topic),
            Self::Event(event) => put_event(record, event),
            Self::Session(session) => put_session(record, session),
            Self::Selection(scope, entry) => {
                record.put_u8(u8::from(entry.select));
                put_text(record, scope);
                put_text(record, entry.selector.as_str());
            }
            Self::Listening(listener, entry) => {
                record.put_u32_le(*listener);
                record.put_u8(u8::from(entry.select));
                put_text(record, entry.selector.as_str());
            }
            Self::Answer(index, outcome) => {
                record.put_u64_le(index.0);
                record.put_slice(&outcome.encode());
            }
            Self::Lock(name, lock) => {
                put_text(record, name);
                record.put_u64_le(lock.sequence.0);
                put_holder(record, &lock.holder);
                for (asked, waits) in &lock.waiting {
                    record.put_u64_le(asked.0);
                    put_holder(record, waits);
                }
            }
            Self::Removal(topic, removal) => {
                record.put_u64_le(topic.0);
                record.put_u64_le(removal.added_ms);
                record.put_u64_le(removal.version.0);
                let has_author = if removal.author.is_some() { WITH_AUTHOR } else { 0 };
                record.put_u8(removal.since_ms.len() as u8 | has_author);
                for since in &removal.since_ms {
                    record.put_u64_le(since.map_or(0, |since| since.saturating_add(1)));
                }
                if let Some(author) = &removal.author {
                    put_text(record, &author.principal);
                    put_texts(record, &author.roles);
                }
                removal.sessions.iter().for_each(|session| record.put_u64_le(session.0));
            }
            Self::Will(session, PendingWill { will, due_ms }) => {
                record.put_u64_le(session.0);
                record.put_u64_le(due_ms.map_or(0, |due| due.saturating_add(1)));
                record.put_u64_le(will.delay_ms);
                record.put_u8(will.value.flags());
                put_text(record, will.path.as_str());
                record.put_slice(will.value.bytes.as_deref().unwrap_or_default());
            }
            Self::Security(security) => {
                record.put_u64_le(security.version());
                record.put_u32_le(security.rights_version());
            }
            Self::Rule(is_base, statement) => {
                record.put_u8(u8::from(*is_base));
                put_text(record, &statement.to_string());
            }
            Self::Revision(revision) => {
                record.put_u64_le(revision.id);
                record.put_u64_le(revision.version);
                record.put_u64_le(revision.at.0);
                record.put_u64_le(revision.wall_time_ms);
                record.put_u8(u8::from(revision.replaces));
                put_text(record, &revision.principal);
                put_text(record, &revision.script);
            }
            Self::Audit(AuditRecord { number, at, wall_time_ms, note }) => {
                record.put_u64_le(*number);
                record.put_u64_le(at.0);
                record.put_u64_le(*wall_time_ms);
                record.put_u8(note.act as u8);
                record.put_u32_le(note.count);
                put_text(record, &note.principal);
                put_text(record, &note.address);
                put_text(record, &note.text);
            }
            Self::Handler((kind, path), session, handler) => {
                record.put_u64_le(session.0);
                record.put_u8(kind.code());
                record.put_u64_le(handler.since.0);
                put_text(record, path);
                put_texts(record, &handler.properties);
            }
            Self::Views((newest, newest_waiting)) => {
                record.put_u64_le(*newest);
                record.put_u64_le(*newest_waiting);
            }
            Self::View(view) => put_view(record, view),
            Self::Outputs(view, source, outputs) => put_outputs(record, *view, source, outputs),
            Self::Waiting((due_ms, number), waiting) => {
                let Waiting { view, put, source, change } = waiting;
                for word in [*due_ms, *number, *view, put.0] {
                    record.put_u64_le(word);
                }
                put_text(record, source.as_str());
                match change {
                    WaitingChange::Newest => record.put_u8(0),
                    WaitingChange::Delayed(None) => record.put_u8(1),
                    WaitingChange::Delayed(Some(reading)) => {
                        record.put_u8(2);
                        record.put_slice(&reading.encode());
                    }
                }
            }
            Self::MappingChanges(changes) => record.put_u32_le(*changes),
            Self::Mapping(mapping) => put_mapping(record, mapping),
            Self::Postponed((depth, path), postponed) => {
                record.put_u8(*depth);
                put_text(record, path.as_str());
                record.put_u64_le(postponed.next);
                record.put_u8(postponed.flags());
            }
            Self::Collector(collector) => {
                record.put_u64_le(collector.put().0);
                put_text(record, collector.name());
                record.put_slice(&collector.definition().encode());
            }
            Self::Remote(remote) => put_remote(record, remote),
            Self::Passing(turn, passing) => put_passing(record, turn, passing),
            Self::Unused((opened, session)) => {
                record.put_u64_le(*opened);
                record.put_u64_le(session.0);
            }
            Self::End(machine) => {
                record.put_u64_le(machine.topics().len() as u64);
                record.put_u64_le(machine.sessions().len() as u64);
                record.put_u64_le(machine.hash());
                record.put_u64_le(machine.applied());
            }
        }
    }
}
