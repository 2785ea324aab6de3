//! From a machine to records.

mod body;
mod item;

use bytes::{BufMut, Bytes, BytesMut};

use self::item::Item;
use super::VERSION;
use crate::id::Position;
use crate::machine::Machine;
use crate::security::revisions::VersionedStore;
use crate::security::store::SecurityStore;
use crate::session::record::Session;
use crate::topic::record::Topic;
use crate::topic::series::events::Series;
use crate::trees::SessionTrees;
use crate::views::ViewTable;

/// Packs items into records.
pub(super) struct Records<'a> {
    items: Box<dyn Iterator<Item = Item<'a>> + 'a>,
    record_bytes: usize,
    /// The first item of the next record, which did not fit into the last.
    carried: BytesMut,
}

impl<'a> Records<'a> {
    pub(super) fn new(machine: &'a Machine, record_bytes: usize) -> Self {
        let configuration = machine.configuration();
        let items = std::iter::once(Item::Head(machine))
            .chain(configuration.identity().map(|_| Item::Identity(machine)))
            .chain(configuration.members().iter().map(|(node, one)| Item::Member(node, one)))
            .chain(configuration.runs().map(|(node, run)| Item::Run(node, run)))
            .chain(principal_items(configuration.security()))
            .chain(machine.topics().iter().flat_map(topic_items))
            .chain(machine.sessions().iter().flat_map(session_items))
            .chain(
                machine.sessions().locks().after(None).map(|(name, lock)| Item::Lock(name, lock)),
            )
            .chain(machine.topics().removals().after(None).map(|(id, one)| Item::Removal(id, one)))
            .chain(machine.sessions().wills().iter().map(|(id, will)| Item::Will(id, will)))
            .chain(security_items(configuration.security()))
            .chain(configuration.audit().iter().map(Item::Audit))
            .chain(handler_items(machine))
            .chain(view_items(machine.views()))
            .chain(configuration.collectors().iter().map(|one| Item::Collector(one)))
            .chain(mapping_items(configuration.trees()))
            .chain(machine.topics().remotes().iter().map(Item::Remote))
            .chain(machine.views().passing().map(|(turn, passing)| Item::Passing(turn, passing)))
            .chain(machine.sessions().unused().map(Item::Unused))
            .chain(messaging_items(machine))
            .chain(machine.sessions().remainders().iter().map(Item::Remainder))
            .chain(machine.topics().message_topics().map(|(id, by)| Item::MessageTopic(id, by)))
            .chain(
                configuration.capacities().iter().map(|(node, bytes)| Item::Capacity(node, bytes)),
            )
            .chain(queue_items(machine))
            .chain(machine.sessions().wills().marks().map(|(id, mark)| Item::WillMark(id, mark)))
            .chain(machine.sessions().ended_members().map(Item::EndedMember))
            .chain(overflow_items(machine))
            .chain(
                machine.sessions().wills().principals().map(|(id, it)| Item::WillPrincipal(id, it)),
            )
            .chain(login_items(configuration.security()))
            .chain(configuration.backup().map(Item::Backup))
            .chain(Some(machine.sessions().locks().lead()).filter(|it| *it > 0).map(Item::LockLead))
            .chain(machine.sessions().stored_backlog().map(Item::Backlog))
            .chain(machine.keys.iter().map(Item::KeyedAnswer))
            .chain(machine.queues.iter().flat_map(|it| {
                std::iter::once(Item::WorkQueue(it)).chain(it.jobs().map(Item::Job))
            }))
            .chain(std::iter::once(Item::End(machine)));
        Self { items: Box::new(items), record_bytes, carried: BytesMut::new() }
    }
}

impl Iterator for Records<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut record = BytesMut::new();
        record.put_u8(VERSION);
        record.unsplit(std::mem::take(&mut self.carried));
        let mut is_empty = record.len() == 1;
        for item in self.items.by_ref() {
            let start = record.len();
            item.put(&mut record);
            if record.len() > self.record_bytes && !is_empty {
                self.carried = record.split_off(start);
                return Some(record.freeze());
            }
            is_empty = false;
            if record.len() >= self.record_bytes {
                return Some(record.freeze());
            }
        }
        (!is_empty).then(|| record.freeze())
    }
}

/// Before the first revision, what earlier versions know of the security store.
fn principal_items(security: &VersionedStore) -> impl Iterator<Item = Item<'_>> {
    let principals = security.store().principals().filter(|_| security.version() == 0);
    principals.map(|(name, principal)| Item::Principal(name, &principal.password))
}

fn security_items(security: &VersionedStore) -> impl Iterator<Item = Item<'_>> {
    let rules = |is_base, store: &SecurityStore| {
        let lines = store.to_script().statements.into_iter();
        lines.map(move |line| Item::Rule(is_base, line.statement))
    };
    let has_revisions = security.version() != 0;
    let all = has_revisions.then(move || {
        std::iter::once(Item::Security(security))
            .chain(rules(false, security.store()))
            .chain(rules(true, security.base()))
            .chain(security.revisions().map(Item::Revision))
    });
    all.into_iter().flatten()
}

fn login_items(security: &VersionedStore) -> impl Iterator<Item = Item<'_>> {
    let (logins, tokens) = (security.logins(), security.store().console_tokens());
    (logins.key_sets().map(|(issuer, set)| Item::KeySet(issuer, set)))
        .chain(logins.revocations().map(|(principal, one)| Item::Revocation(principal, one)))
        .chain(tokens.iter().map(|(hash, token)| Item::ConsoleToken(hash, token)))
        .chain(Some(logins.last_logout()).filter(|entry| *entry > 0).map(Item::Logout))
}

fn topic_items(topic: &Topic) -> impl Iterator<Item = Item<'_>> {
    let events = topic.series().into_iter().flat_map(Series::iter);
    std::iter::once(Item::Topic(topic)).chain(events.map(|event| Item::Event(event)))
}

fn handler_items(machine: &Machine) -> impl Iterator<Item = Item<'_>> {
    let handlers = machine.sessions().handlers().after(None);
    handlers.map(|(place, session, handler)| Item::Handler(place, session, handler))
}

fn messaging_items(machine: &Machine) -> impl Iterator<Item = Item<'_>> {
    let all = || machine.sessions().all_messaging();
    let subscriptions = all().flat_map(|(session, messaging)| {
        messaging.subscriptions().map(move |(name, one)| Item::Subscription(session, name, one))
    });
    all().map(|(session, messaging)| Item::Messaging(session, messaging)).chain(subscriptions)
}

fn overflow_items(machine: &Machine) -> impl Iterator<Item = Item<'_>> {
    let all = machine.sessions().all_messaging();
    all.filter_map(|(session, it)| Some(Item::Overflow(session, it.overflows_until()?)))
}

fn queue_items(machine: &Machine) -> impl Iterator<Item = Item<'_>> {
    let queue = machine.sessions().queue();
    let head = (queue.until() > Position::START).then_some(Item::Queue(queue));
    head.into_iter().chain(queue.messages_after(Position::START).map(Item::Queued))
}

fn view_items(views: &ViewTable) -> impl Iterator<Item = Item<'_>> {
    let newest = Some(views.newest()).filter(|newest| newest.0 > 0).map(Item::Views);
    let outputs = views.all().flat_map(|(number, view)| {
        view.outputs().map(move |(source, outputs)| Item::Outputs(number, source, outputs))
    });
    (newest.into_iter())
        .chain(views.all().map(|(_, view)| Item::View(view)))
        .chain(outputs)
        .chain(views.backlog().map(|(place, postponed)| Item::Postponed(place, postponed)))
        .chain(views.waiting().map(|(place, waiting)| Item::Waiting(place, waiting)))
}

fn mapping_items(trees: &SessionTrees) -> impl Iterator<Item = Item<'_>> {
    let changes = Some(trees.version()).filter(|changes| *changes > 0).map(Item::MappingChanges);
    changes.into_iter().chain(trees.iter().map(Item::Mapping))
}

fn session_items(session: &Session) -> impl Iterator<Item = Item<'_>> {
    let selections = session.selections().scopes().flat_map(|(scope, entries)| {
        entries.iter().map(move |entry| Item::Selection(scope, entry))
    });
    let listeners = session.listeners().flat_map(|(listener, entries)| {
        let entries = entries.scopes().flat_map(|(_, entries)| entries);
        entries.map(move |entry| Item::Listening(listener, entry))
    });
    let answers = session.answered().iter();
    std::iter::once(Item::Session(session))
        .chain(selections)
        .chain(listeners)
        .chain(answers.map(|(_, index, outcome)| Item::Answer(index, outcome)))
}
