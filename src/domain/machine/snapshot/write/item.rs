//! One item of a snapshot: its kind, its length and its body.

use bytes::{BufMut, BytesMut};

use super::body;
use crate::collectors::Collector;
use crate::configuration::NodeRun;
use crate::id::{Index, NodeId, SessionId, TopicId};
use crate::machine::Machine;
use crate::machine::keys::KeyedAnswer;
use crate::machine::snapshot::kind;
use crate::node::backup::BackupRecord;
use crate::node::members::Member;
use crate::outcome::Outcome;
use crate::security::audit::AuditRecord;
use crate::security::logins::{KeySet, Revocation};
use crate::security::revisions::{Revision, VersionedStore};
use crate::security::script::Statement;
use crate::security::store::Token;
use crate::selector::Selection;
use crate::session::handlers::{Handler, HandlerPlace};
use crate::session::locks::Lock;
use crate::session::messaging::queue::{Queue, QueuedMessage};
use crate::session::messaging::remainders::Remainder;
use crate::session::messaging::{Messaging, Subscription};
use crate::session::record::Session;
use crate::session::table::EndedMember;
use crate::session::wills::{PendingWill, WillMark};
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::series::events::SeriesEvent;
use crate::topic::tree::remotes::Remote;
use crate::topic::tree::removals::RemovalRecord;
use crate::trees::BranchMapping;
use crate::views::{Outputs, Passing, Postponed, Turn, View, Waiting};
use crate::work_queue::{self, Job};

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
    Messaging(SessionId, &'a Messaging),
    Subscription(SessionId, &'a str, &'a Subscription),
    Remainder(&'a Remainder),
    MessageTopic(TopicId, &'a str),
    Capacity(NodeId, u64),
    Queue(&'a Queue),
    Queued(&'a QueuedMessage),
    WillMark(SessionId, WillMark),
    WillPrincipal(SessionId, &'a str),
    Overflow(SessionId, u64),
    EndedMember(EndedMember),
    KeySet(&'a str, &'a KeySet),
    Revocation(&'a str, Revocation),
    ConsoleToken(&'a str, &'a Token),
    Logout(u64),
    Backup(BackupRecord),
    LockLead(u64),
    Backlog(Vec<u8>),
    KeyedAnswer(&'a KeyedAnswer),
    WorkQueue(&'a work_queue::Queue),
    Job(&'a Job),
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
            Self::Messaging(..) => kind::MESSAGING,
            Self::Subscription(..) => kind::SUBSCRIPTION,
            Self::Remainder(_) => kind::REMAINDER,
            Self::MessageTopic(..) => kind::MESSAGE_TOPIC,
            Self::Capacity(..) => kind::CAPACITY,
            Self::Queue(_) => kind::QUEUE,
            Self::Queued(_) => kind::QUEUED,
            Self::WillMark(..) => kind::WILL_MARK,
            Self::Overflow(..) => kind::OVERFLOW,
            Self::WillPrincipal(..) => kind::WILL_PRINCIPAL,
            Self::EndedMember(_) => kind::ENDED_MEMBER,
            Self::KeySet(..) => kind::KEY_SET,
            Self::Revocation(..) => kind::REVOCATION,
            Self::ConsoleToken(..) => kind::CONSOLE_TOKEN,
            Self::Logout(_) => kind::LOGOUT,
            Self::Backup(_) => kind::BACKUP,
            Self::LockLead(_) => kind::LOCK_LEAD,
            Self::Backlog(_) => kind::BACKLOG,
            Self::KeyedAnswer(_) => kind::KEYED_ANSWER,
            Self::WorkQueue(_) => kind::WORK_QUEUE,
            Self::Job(_) => kind::JOB,
            Self::End(_) => kind::END,
        }
    }

    pub(super) fn put(&self, record: &mut BytesMut) {
        record.put_u8(self.kind());
        let at = record.len();
        record.put_u32_le(0);
        self.put_body(record);
        let length = (record.len() - at - 4) as u32;
        if let Some(mut place) = record.get_mut(at..at + 4) {
            place.put_u32_le(length);
        }
    }

    fn put_body(&self, record: &mut BytesMut) {
        match self {
            Self::Head(machine) => body::put_head(record, machine),
            Self::Identity(machine) => body::put_identity(record, machine),
            Self::Member(node, member) => body::put_member(record, *node, member),
            Self::Run(node, run) => body::put_run(record, *node, run),
            Self::Principal(name, password) => body::put_principal(record, name, password),
            Self::Topic(topic) => body::put_topic(record, topic),
            Self::Event(event) => body::put_event(record, event),
            Self::Session(session) => body::put_session(record, session),
            Self::Selection(scope, entry) => body::put_selection(record, scope, entry),
            Self::Listening(listener, entry) => body::put_listening(record, *listener, entry),
            Self::Answer(index, outcome) => body::put_answer(record, *index, outcome),
            Self::Lock(name, lock) => body::put_lock(record, name, lock),
            Self::Removal(topic, removal) => body::put_removal(record, *topic, removal),
            Self::Will(session, will) => body::put_will(record, *session, will),
            Self::Security(security) => body::put_security(record, security),
            Self::Rule(is_base, statement) => body::put_rule(record, *is_base, statement),
            Self::Revision(revision) => body::put_revision(record, revision),
            Self::Audit(audit) => body::put_audit(record, audit),
            Self::Handler(place, session, handler) => {
                body::put_handler(record, place, *session, handler)
            }
            Self::Views((view, waiting)) => body::put_views(record, *view, *waiting),
            Self::View(view) => body::put_view(record, view),
            Self::Outputs(view, source, outputs) => {
                body::put_outputs(record, *view, source, outputs)
            }
            Self::Postponed((depth, path), postponed) => {
                body::put_postponed(record, *depth, path, postponed)
            }
            Self::Waiting((due_ms, number), waiting) => {
                body::put_waiting(record, *due_ms, *number, waiting)
            }
            Self::Collector(collector) => body::put_collector(record, collector),
            Self::MappingChanges(changes) => record.put_u32_le(*changes),
            Self::Mapping(mapping) => body::put_mapping(record, mapping),
            Self::Remote(remote) => body::put_remote(record, remote),
            Self::Passing(turn, passing) => body::put_passing(record, turn, passing),
            Self::Unused((opened, session)) => body::put_unused(record, *opened, *session),
            Self::Messaging(session, one) => body::put_messaging(record, *session, one),
            Self::Subscription(session, name, one) => {
                body::put_subscription(record, *session, name, one)
            }
            Self::Queue(queue) => {
                for position in [queue.after(), queue.until()] {
                    record.put_u64_le(position.index.0);
                    record.put_u32_le(position.ordinal);
                }
            }
            Self::Queued(message) => record.put_slice(&message.to_bytes()),
            Self::Remainder(remainder) => body::put_remainder(record, remainder),
            Self::MessageTopic(topic, principal) => {
                body::put_message_topic(record, *topic, principal)
            }
            Self::Capacity(node, bytes) => {
                record.put_u64_le(node.0);
                record.put_u64_le(*bytes);
            }
            Self::WillMark(session, mark) => {
                record.put_u64_le(session.0);
                record.put_u64_le(mark.word());
            }
            Self::WillPrincipal(session, principal) => {
                body::put_will_principal(record, *session, principal)
            }
            Self::Overflow(session, entry) => {
                record.put_u64_le(session.0);
                record.put_u64_le(*entry);
            }
            Self::EndedMember(member) => body::put_ended_member(record, member),
            Self::KeySet(issuer, set) => body::put_key_set(record, issuer, set),
            Self::Revocation(principal, one) => body::put_revocation(record, principal, *one),
            Self::ConsoleToken(hash, token) => body::put_console_token(record, hash, token),
            Self::Logout(entry) => record.put_u64_le(*entry),
            Self::LockLead(entries) => record.put_u64_le(*entries),
            Self::Backup(backup) => {
                backup.words().into_iter().for_each(|word| record.put_u64_le(word))
            }
            Self::Backlog(body) => record.put_slice(body),
            Self::KeyedAnswer(answer) => record.put_slice(&answer.encode()),
            Self::WorkQueue(queue) => record.put_slice(&queue.encode()),
            Self::Job(job) => record.put_slice(&job.encode()),
            Self::End(machine) => body::put_end(record, machine),
        }
    }
}
