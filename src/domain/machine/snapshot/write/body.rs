//! The body of each kind of item, in the order of a snapshot, and the texts and lists in them.

use bytes::{BufMut, BytesMut};

use crate::collectors::Collector;
use crate::configuration::NodeRun;
use crate::id::{Index, NodeId, SessionId, TopicId};
use crate::machine::Machine;
use crate::machine::snapshot::WITH_AUTHOR;
use crate::node::members::Member;
use crate::outcome::Outcome;
use crate::security::audit::AuditRecord;
use crate::security::logins::{KeySet, Revocation};
use crate::security::revisions::{Revision, VersionedStore};
use crate::security::script::Statement;
use crate::security::store::Token;
use crate::selector::Selection;
use crate::session::handlers::{Handler, HandlerPlace};
use crate::session::locks::{Holder, Lock};
use crate::session::messaging::remainders::Remainder;
use crate::session::messaging::{Messaging, Subscription};
use crate::session::record::Session;
use crate::session::table::EndedMember;
use crate::session::wills::PendingWill;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::series::events::SeriesEvent;
use crate::topic::tree::remotes::{Remote, RemoteDefinition};
use crate::topic::tree::removals::RemovalRecord;
use crate::trees::BranchMapping;
use crate::views::{
    Outputs, PassedValue, Passing, Postponed, Turn, View, ViewDefinition, Waiting, WaitingChange,
    Window,
};

pub(super) fn put_head(record: &mut BytesMut, machine: &Machine) {
    record.put_u64_le(machine.applied());
    record.put_u64_le(machine.log_time_ms());
    record.put_u64_le(machine.wall_time_ms());
    record.put_u64_le(machine.topics().next_id());
    record.put_u8(u8::from(machine.configuration().anonymous()));
    record.put_u64_le(machine.configuration().members().changed());
    record.put_u8(machine.configuration().feature_level().0);
}

pub(super) fn put_identity(record: &mut BytesMut, machine: &Machine) {
    if let Some(identity) = machine.configuration().identity() {
        record.put_u64_le(identity.cluster.0);
        record.put_u64_le(identity.lineage.0);
    }
}

pub(super) fn put_member(record: &mut BytesMut, node: NodeId, member: &Member) {
    record.put_u64_le(node.0);
    record.put_u64_le(member.nonce);
    record.put_u8(member.role as u8);
    put_text(record, &member.name);
}

pub(super) fn put_run(record: &mut BytesMut, node: NodeId, run: &NodeRun) {
    record.put_u64_le(node.0);
    record.put_u64_le(run.incarnation);
    record.put_u8(run.feature_level.0);
}

pub(super) fn put_principal(record: &mut BytesMut, principal: &str, password: &str) {
    put_text(record, principal);
    put_text(record, password);
}

pub(super) fn put_topic(record: &mut BytesMut, topic: &Topic) {
    let info = topic.info();
    record.put_u64_le(info.id.0);
    record.put_u64_le(info.added.0);
    record.put_u64_le(topic.version().0);
    let has_value = u8::from(topic.value().is_some());
    let has_stream = u8::from(topic.stream().is_some()) << 1;
    let has_headers = u8::from(!topic.headers().is_empty()) << 2;
    let ownership = u8::from(info.owner_needs_permission) << 4;
    record.put_u8(
        has_value | has_stream | has_headers | ownership | u8::from(info.is_reference()) << 3,
    );
    if info.is_reference() {
        record.put_u8(info.derivation);
    }
    record.put_u8(info.specification.topic_type().code());
    let properties = info.specification.properties();
    put_pairs(record, properties.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    put_text(record, info.path.as_str());
    if let Some(hold) = topic.stream() {
        record.put_u64_le(hold.id.0);
        record.put_u64_le(hold.session.0);
        record.put_u32_le(hold.epoch);
    }
    if !topic.headers().is_empty() {
        let headers = topic.headers().as_bytes();
        record.put_u32_le(headers.len() as u32);
        record.put_slice(headers);
    }
    record.put_slice(topic.value().map_or(&[], |value| &value[..]));
}

pub(super) fn put_event(record: &mut BytesMut, event: &SeriesEvent) {
    record.put_u64_le(event.sequence);
    record.put_u64_le(event.timestamp_ms);
    record.put_u64_le(event.accepted_ms);
    record.put_u64_le(event.original.map_or(0, |original| original + 1));
    record.put_u8(u8::from(event.value.is_some()));
    put_text(record, &event.author);
    record.put_slice(event.value.as_deref().unwrap_or_default());
}

pub(super) fn put_session(record: &mut BytesMut, session: &Session) {
    let secrets = session.secrets();
    record.put_u64_le(session.id().0);
    record.put_u32_le(session.epoch());
    record.put_u32_le(session.role_version());
    record.put_slice(&secrets.current);
    let detached_at_ms = session.detached_at_ms();
    let has_previous = u8::from(secrets.previous.is_some());
    let has_earlier = u8::from(!secrets.earlier().is_empty());
    let is_detached = u8::from(detached_at_ms.is_some());
    let selected_by_others = session.selected_by_others();
    let has_selected = u8::from(selected_by_others != 0);
    let has_rights = u8::from(session.rights_since() != 0);
    record.put_u8(
        has_previous | is_detached << 1 | has_earlier << 2 | has_selected << 3 | has_rights << 4,
    );
    if let Some(previous) = &secrets.previous {
        record.put_slice(previous);
    }
    if !secrets.earlier().is_empty() {
        record.put_u8(secrets.earlier().len() as u8);
        record.put_slice(secrets.earlier().as_flattened());
    }
    if let Some(at_ms) = detached_at_ms {
        record.put_u64_le(at_ms);
    }
    if selected_by_others != 0 {
        record.put_u32_le(selected_by_others);
    }
    if session.rights_since() != 0 {
        record.put_u32_le(session.rights_since());
    }
    record.put_u64_le(session.host().0);
    record.put_u64_le(session.incarnation());
    record.put_u64_le(session.opened_at().0);
    record.put_u64_le(session.reconnect_timeout_ms());
    record.put_u64_le(session.answered().last());
    put_text(record, session.principal());
    put_texts(record, session.roles());
    put_pairs(record, session.properties().iter());
}

pub(super) fn put_selection(record: &mut BytesMut, scope: &str, entry: &Selection) {
    record.put_u8(u8::from(entry.select));
    put_text(record, scope);
    put_text(record, entry.selector.as_str());
}

pub(super) fn put_listening(record: &mut BytesMut, listener: u32, entry: &Selection) {
    record.put_u32_le(listener);
    record.put_u8(u8::from(entry.select));
    put_text(record, entry.selector.as_str());
}

pub(super) fn put_answer(record: &mut BytesMut, index: Index, outcome: &Outcome) {
    record.put_u64_le(index.0);
    record.put_slice(&outcome.encode());
}

pub(super) fn put_lock(record: &mut BytesMut, name: &str, lock: &Lock) {
    put_text(record, name);
    record.put_u64_le(lock.sequence.0);
    put_holder(record, &lock.holder);
    for (asked, waits) in &lock.waiting {
        record.put_u64_le(asked.0);
        put_holder(record, waits);
    }
}

pub(super) fn put_removal(record: &mut BytesMut, topic: TopicId, removal: &RemovalRecord) {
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

pub(super) fn put_will(record: &mut BytesMut, session: SessionId, pending: &PendingWill) {
    let PendingWill { will, due_ms } = pending;
    record.put_u64_le(session.0);
    record.put_u64_le(due_ms.map_or(0, |due| due.saturating_add(1)));
    record.put_u64_le(will.delay_ms);
    record.put_u8(will.value.flags() | will.bits());
    put_text(record, will.path.as_str());
    will.options.put(record);
    record.put_slice(will.value.bytes.as_deref().unwrap_or_default());
}

pub(super) fn put_will_principal(record: &mut BytesMut, session: SessionId, principal: &str) {
    record.put_u64_le(session.0);
    put_text(record, principal);
}

pub(super) fn put_messaging(record: &mut BytesMut, session: SessionId, messaging: &Messaging) {
    record.put_u64_le(session.0);
    record.put_slice(&messaging.receipts().to_bytes());
    messaging.unreleased().for_each(|number| record.put_u16_le(number));
}

pub(super) fn put_subscription(
    record: &mut BytesMut,
    session: SessionId,
    name: &str,
    subscription: &Subscription,
) {
    let Subscription { since, renewed, selector, options, is_ended: _ } = subscription;
    record.put_u64_le(session.0);
    record.put_u64_le(since.0);
    record.put_u64_le(renewed.0);
    record.put_u8(subscription.flags());
    record.put_u64_le(options.of_front);
    put_text(record, name);
    put_text(record, selector.as_str());
}

pub(super) fn put_ended_member(record: &mut BytesMut, member: &EndedMember) {
    put_text(record, &member.principal);
    put_subscription(record, member.session, &member.name, &member.subscription);
}

pub(super) fn put_remainder(record: &mut BytesMut, remainder: &Remainder) {
    let Remainder { name, since, after, of_front, principal, passes } = remainder;
    record.put_u64_le(since.0);
    record.put_u64_le(after.index.0);
    record.put_u32_le(after.ordinal);
    record.put_u64_le(*of_front);
    record.put_u32_le(*passes);
    put_text(record, name);
    put_text(record, principal);
}

pub(super) fn put_message_topic(record: &mut BytesMut, topic: TopicId, principal: &str) {
    record.put_u64_le(topic.0);
    put_text(record, principal);
}

pub(super) fn put_security(record: &mut BytesMut, security: &VersionedStore) {
    record.put_u64_le(security.version());
    record.put_u32_le(security.rights_version());
}

pub(super) fn put_rule(record: &mut BytesMut, is_base: bool, statement: &Statement) {
    record.put_u8(u8::from(is_base));
    put_text(record, &statement.to_string());
}

pub(super) fn put_revision(record: &mut BytesMut, revision: &Revision) {
    record.put_u64_le(revision.id);
    record.put_u64_le(revision.version);
    record.put_u64_le(revision.at.0);
    record.put_u64_le(revision.wall_time_ms);
    record.put_u8(u8::from(revision.replaces));
    put_text(record, &revision.principal);
    put_text(record, &revision.script);
}

pub(super) fn put_audit(record: &mut BytesMut, audit: &AuditRecord) {
    let AuditRecord { number, at, wall_time_ms, note } = audit;
    record.put_u64_le(*number);
    record.put_u64_le(at.0);
    record.put_u64_le(*wall_time_ms);
    record.put_u8(note.act as u8);
    record.put_u32_le(note.count);
    put_text(record, &note.principal);
    put_text(record, &note.address);
    put_text(record, &note.text);
}

pub(super) fn put_handler(
    record: &mut BytesMut,
    place: &HandlerPlace,
    session: SessionId,
    handler: &Handler,
) {
    let (kind, path) = place;
    record.put_u64_le(session.0);
    record.put_u8(kind.code());
    record.put_u64_le(handler.since.0);
    put_text(record, path);
    put_texts(record, &handler.properties);
}

pub(super) fn put_views(record: &mut BytesMut, newest: u64, newest_waiting: u64) {
    record.put_u64_le(newest);
    record.put_u64_le(newest_waiting);
}

pub(super) fn put_view(record: &mut BytesMut, view: &View) {
    let ViewDefinition { number, name, specification, principal, roles, put } =
        &**view.definition();
    let (progress, path) = view.progress().parts();
    record.put_u64_le(*number);
    record.put_u64_le(put.0);
    record.put_u8(u8::from(view.is_full()));
    record.put_u8(progress);
    for text in [path.map_or("", TopicPath::as_str), name, specification.as_str(), principal] {
        put_text(record, text);
    }
    record.put_u32_le(roles.len() as u32);
    roles.iter().for_each(|role| put_text(record, role));
}

pub(super) fn put_outputs(record: &mut BytesMut, view: u64, source: &TopicPath, outputs: &Outputs) {
    let Outputs { depth, put, paths, window, shown } = outputs;
    record.put_u64_le(view);
    record.put_u64_le(put.0);
    record.put_u8(*depth);
    record.put_u8(u8::from(window.is_some()) | u8::from(shown.is_some()) << 1);
    put_text(record, source.as_str());
    record.put_u32_le(paths.len() as u32);
    paths.iter().for_each(|path| put_text(record, path.as_str()));
    if let Some(Window { since_ms, passed, is_held }) = window {
        record.put_u64_le(*since_ms);
        record.put_u32_le(*passed);
        record.put_u8(u8::from(*is_held));
    }
    if let Some((put, reading)) = shown {
        record.put_u64_le(put.0);
        record.put_slice(&reading.encode());
    }
}

pub(super) fn put_postponed(
    record: &mut BytesMut,
    depth: u8,
    path: &TopicPath,
    postponed: &Postponed,
) {
    record.put_u8(depth);
    put_text(record, path.as_str());
    record.put_u64_le(postponed.next);
    record.put_u8(postponed.flags());
}

pub(super) fn put_waiting(record: &mut BytesMut, due_ms: u64, number: u64, waiting: &Waiting) {
    let Waiting { view, put, source, change } = waiting;
    for word in [due_ms, number, *view, put.0] {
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

pub(super) fn put_collector(record: &mut BytesMut, collector: &Collector) {
    record.put_u64_le(collector.put().0);
    put_text(record, collector.name());
    record.put_slice(&collector.definition().encode());
}

pub(super) fn put_mapping(record: &mut BytesMut, mapping: &BranchMapping) {
    put_text(record, mapping.branch().as_str());
    record.put_u32_le(mapping.rows().len() as u32);
    for row in mapping.rows() {
        put_text(record, row.filter());
        put_text(record, row.target().as_str());
    }
    if let Some(author) = mapping.author() {
        record.put_u8(u8::from(author.is_suspended));
        put_text(record, &author.principal);
        put_texts(record, &author.roles);
    }
}

pub(super) fn put_remote(record: &mut BytesMut, remote: &Remote) {
    let definition = &remote.definition;
    for word in [remote.put.0, remote.steps, remote.resets] {
        record.put_u64_le(word);
    }
    record.put_u8(u8::from(remote.position.is_some()) | u8::from(remote.is_leaving) << 1);
    let RemoteDefinition { name, selector, branch, principal, credentials, .. } = &**definition;
    let texts: [&str; 5] = [name, selector, branch.as_str(), principal, credentials];
    texts.into_iter().for_each(|text| put_text(record, text));
    let addresses: Vec<String> = definition.addresses.iter().map(ToString::to_string).collect();
    put_texts(record, &addresses);
    if let Some(at) = remote.position {
        record.put_u64_le(at.lineage.0);
        record.put_u64_le(at.position.index.0);
        record.put_u32_le(at.position.ordinal);
    }
}

pub(super) fn put_passing(record: &mut BytesMut, turn: &Turn, passing: &Passing) {
    let PassedValue { at, value, headers, is_transient, .. } = &*passing.value;
    record.put_u64_le(turn.number);
    record.put_u8(turn.depth.0);
    put_text(record, turn.topic.as_str());
    record.put_u64_le(passing.next);
    record.put_u64_le(at.0);
    let has_headers = u8::from(!headers.is_empty()) << 2;
    record.put_u8(u8::from(value.is_some()) | u8::from(*is_transient) << 1 | has_headers);
    if !headers.is_empty() {
        record.put_u32_le(headers.as_bytes().len() as u32);
        record.put_slice(headers.as_bytes());
    }
    record.put_slice(value.as_deref().unwrap_or_default());
}

pub(super) fn put_unused(record: &mut BytesMut, opened: u64, session: SessionId) {
    record.put_u64_le(opened);
    record.put_u64_le(session.0);
}

pub(super) fn put_key_set(record: &mut BytesMut, issuer: &str, set: &KeySet) {
    record.put_u64_le(set.changed_ms);
    put_text(record, issuer);
    put_text(record, &set.url);
    put_text(record, &set.keys);
}

pub(super) fn put_revocation(record: &mut BytesMut, principal: &str, revocation: Revocation) {
    record.put_u64_le(revocation.before_ms);
    record.put_u64_le(revocation.entry);
    record.put_u8(u8::from(revocation.is_blocked));
    put_text(record, principal);
}

pub(super) fn put_console_token(record: &mut BytesMut, hash: &str, token: &Token) {
    record.put_u64_le(token.until_ms);
    put_text(record, hash);
    put_text(record, &token.principal);
}

pub(super) fn put_end(record: &mut BytesMut, machine: &Machine) {
    record.put_u64_le(machine.topics().len() as u64);
    record.put_u64_le(machine.sessions().len() as u64);
    record.put_u64_le(machine.hash());
    record.put_u64_le(machine.applied());
}

fn put_holder(record: &mut BytesMut, holder: &Holder) {
    record.put_u64_le(holder.session.0);
    record.put_u8(holder.scope.code());
    record.put_u64_le(holder.request);
}

fn put_text(record: &mut BytesMut, text: &str) {
    record.put_u32_le(text.len() as u32);
    record.put_slice(text.as_bytes());
}

fn put_texts(record: &mut BytesMut, texts: &[String]) {
    record.put_u32_le(texts.len() as u32);
    texts.iter().for_each(|text| put_text(record, text));
}

fn put_pairs<'a>(record: &mut BytesMut, pairs: impl Iterator<Item = (&'a str, &'a str)> + Clone) {
    record.put_u32_le(pairs.clone().count() as u32);
    for (key, value) in pairs {
        put_text(record, key);
        put_text(record, value);
    }
}
