//! Reads of sessions: what they are, from the replicated state, and how they changed, from the journal.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::diagnosis::search::SearchText;
use crate::session::refusal;
use crate::session::request::reads::refused;
use quorate_domain::effect::{ChangedSession, Effect, Event, SessionChange};
use quorate_domain::id::{NodeId, Position, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::security::rights::Rights;
use quorate_domain::session::filter::{FilteredSession, SessionFilter};
use quorate_domain::session::handlers::HandlerKind;
use quorate_domain::session::profile::Profile;
use quorate_domain::session::record::Session;
use quorate_domain::session::state::SessionState;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::trees::BranchMapping;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::requests::{
    HANDLERS_LISTED_MAX, HandlerKey, HandlerPurpose, ListedHandler,
};
use quorate_protocol::read::session_trees::{ListedMapping, MappingRow};
use quorate_protocol::read::{
    Answer, FormerProperties, ListedSelection, ListedSession, SELECTIONS_LISTED_MAX, SESSIONS_MAX,
    SessionChanged, SessionEvent, SessionEventPage, SessionInfo, SessionPage,
};
use quorate_replication::log_state::{Block, Read};

/// Bytes of texts after which a page ends, though at least one session is in it.
const PAGE_BYTES: usize = 256 * 1024;
/// Sessions that are compared with a filter for one page.
const PAGE_VISITS_MAX: usize = 10_000;
/// Blocks of the journal that are read at once.
const BLOCKS_PER_READ: usize = 64;

/// The names of the cluster's nodes.
pub(super) struct NodeNames(BTreeMap<NodeId, String>);

impl NodeNames {
    pub(super) fn of(view: &Machine) -> Self {
        let members = view.configuration().members().iter();
        Self(members.map(|(node, member)| (node, member.name.clone())).collect())
    }

    /// Its number, for a node that was removed.
    pub(super) fn of_node(&self, node: NodeId) -> Cow<'_, str> {
        match self.0.get(&node) {
            Some(name) => name.into(),
            None => node.to_string().into(),
        }
    }
}

fn filter(text: Option<&String>) -> Result<Option<SessionFilter>, Answer> {
    let parse = |text: &String| {
        SessionFilter::parse(text)
            .map_err(|error| refused(ErrorCode::InvalidFilter, &error.to_string(), None))
    };
    text.map(parse).transpose()
}

/// A page of the sessions, evaluated in a separate thread.
pub(super) async fn page(
    context: &Arc<GatewayContext>,
    page: &SessionPage,
    text: Option<&str>,
    view: Machine,
) -> Result<Answer, Answer> {
    let page = page.clone();
    let text = text.map(SearchText::parse).transpose()?;
    let evaluated = context.supervisor.blocking("sessions", move || {
        let filter = filter(page.filter.as_ref())?;
        Ok(list(&view, page.after, filter.as_ref(), text.as_ref(), page.selected == Some(true)))
    });
    let stopped = |_| refused(ErrorCode::Draining, "the node stops", Some(refusal::RETRY_MS));
    evaluated.await.map_err(stopped)?
}

fn list(
    view: &Machine,
    after: Option<SessionId>,
    filter: Option<&SessionFilter>,
    text: Option<&SearchText>,
    with_selected: bool,
) -> Answer {
    let names = NodeNames::of(view);
    let mut rest = view.sessions().after(after.unwrap_or(SessionId::CLUSTER)).peekable();
    let (mut sessions, mut bytes, mut last) = (Vec::new(), 0, None);
    for _ in 0..PAGE_VISITS_MAX {
        if sessions.len() >= SESSIONS_MAX || bytes >= PAGE_BYTES {
            break;
        }
        let Some(session) = rest.next() else { break };
        last = Some(session.id());
        let Some(profile) = view.sessions().upcoming_profile(session) else { continue };
        let node = names.of_node(session.host());
        let seen = FilteredSession { session: session.id(), profile: &profile, node };
        if filter.is_some_and(|filter| !filter.matches(&seen))
            || text.is_some_and(|text| !text.matches(session))
        {
            continue;
        }
        let selected = if with_selected { selected(session) } else { Vec::new() };
        let texts = selected.iter().map(|one| one.scope.len() + one.selector.len());
        bytes += session.profile().bytes() + texts.sum::<usize>();
        sessions.push(ListedSession {
            info: describe(&names, session),
            connected: session.state() == SessionState::Active,
            selections: u32::try_from(session.selections().len()).unwrap_or(u32::MAX),
            opened: session.opened_at(),
            reconnect_timeout_ms: session.reconnect_timeout_ms(),
            selected,
        });
    }
    Answer::Sessions { sessions, next: last.filter(|_| rest.peek().is_some()) }
}

/// The first selections of a session, as many as an answer may hold.
fn selected(session: &Session) -> Vec<ListedSelection> {
    let scopes = session.selections().scopes();
    let entries =
        scopes.flat_map(|(scope, entries)| entries.iter().map(move |entry| (scope, entry)));
    let mut bytes = 0;
    let entries = entries.take(SELECTIONS_LISTED_MAX).take_while(|(scope, entry)| {
        bytes += scope.len() + entry.selector.as_str().len();
        bytes <= PAGE_BYTES
    });
    let listed = entries.map(|(scope, entry)| ListedSelection {
        scope: scope.to_owned(),
        selector: entry.selector.to_string(),
        select: entry.select,
    });
    listed.collect()
}

/// The handlers after this one, or the first ones.
pub(super) fn handlers(view: &Machine, after: Option<&HandlerKey>) -> Answer {
    let names = NodeNames::of(view);
    let last = after.map(|key| (kind_of(key.purpose), &*key.path, key.session));
    let mut rest = view.sessions().handlers().after(last).peekable();
    let (mut handlers, mut bytes) = (Vec::new(), 0);
    while handlers.len() < HANDLERS_LISTED_MAX && bytes < PAGE_BYTES {
        let Some(((kind, path), session, handler)) = rest.next() else { break };
        let Some(record) = view.session(session) else { continue };
        let keys = handler.properties.iter().map(String::len);
        bytes += path.len() + keys.sum::<usize>();
        handlers.push(ListedHandler {
            key: HandlerKey { purpose: purpose_of(*kind), path: path.to_string(), session },
            principal: record.principal().to_owned(),
            node: names.of_node(record.host()).into_owned(),
            connected: record.state() == SessionState::Active,
            properties: handler.properties.clone(),
            since: handler.since,
        });
    }
    let next = handlers.last().map(|last| last.key.clone()).filter(|_| rest.peek().is_some());
    Answer::Handlers { handlers, next }
}

/// The branch mappings after that of a branch, or the first ones, of the branches that the caller may read.
pub(super) fn branch_mappings(view: &Machine, rights: &Rights, after: Option<&str>) -> Answer {
    let after = after.and_then(|text| TopicPath::parse(text).ok());
    let is_listed = |mapping: &&BranchMapping| {
        after.as_ref().is_none_or(|after| mapping.branch() > after)
            && rights.may(PathPermission::ReadTopic, mapping.branch().as_str())
    };
    let mut rest = view.configuration().trees().iter().filter(is_listed).peekable();
    let (mut mappings, mut bytes) = (Vec::<ListedMapping>::new(), 0);
    while bytes < PAGE_BYTES
        && let Some(mapping) = rest.next()
    {
        let row = |row: &quorate_domain::trees::MappingRow| MappingRow {
            filter: row.filter().to_owned(),
            target: row.target().to_string(),
        };
        let rows: Vec<MappingRow> = mapping.rows().iter().map(row).collect();
        bytes += rows.iter().map(|row| row.filter.len() + row.target.len()).sum::<usize>();
        mappings.push(ListedMapping { branch: mapping.branch().to_string(), rows });
    }
    let next = rest.peek().and_then(|_| mappings.last().map(|last| last.branch.clone()));
    Answer::BranchMappings { mappings, next }
}

/// The domain's name for what a handler is for.
pub(super) fn kind_of(purpose: HandlerPurpose) -> HandlerKind {
    match purpose {
        HandlerPurpose::Requests => HandlerKind::Requests,
        HandlerPurpose::MissingTopics => HandlerKind::MissingTopics,
    }
}

fn purpose_of(kind: HandlerKind) -> HandlerPurpose {
    match kind {
        HandlerKind::Requests => HandlerPurpose::Requests,
        HandlerKind::MissingTopics => HandlerPurpose::MissingTopics,
    }
}

/// What the caller's own session is.
pub(super) fn own(view: &Machine, session: &Session) -> SessionInfo {
    describe(&NodeNames::of(view), session)
}

fn describe(names: &NodeNames, session: &Session) -> SessionInfo {
    let epoch = session.epoch();
    info(session.id(), epoch, session.profile(), names.of_node(session.host()).into_owned())
}

fn info(session: SessionId, epoch: u32, profile: &Profile, node: String) -> SessionInfo {
    let (principal, roles) = (profile.principal.to_string(), profile.roles.to_vec());
    let properties = profile.properties.to_map();
    SessionInfo { session, epoch, principal, roles, properties, node }
}

/// The changes of sessions after a position, from the journal or the log. Without one it waits as long as the
/// request asks for, at most `patience`, and not while the node stops.
pub(super) async fn events(
    context: &Arc<GatewayContext>,
    page: &SessionEventPage,
    patience: Duration,
) -> Result<Answer, Answer> {
    let filter = filter(page.filter.as_ref())?;
    let waits_until =
        context.clock.now() + Duration::from_millis(page.wait_ms.into()).min(patience / 2);
    let mut applied = context.replication.journal().applied();
    let mut reader = context.replication.journal_reader();
    let mut stop = context.supervisor.stop_signal();
    let (mut events, mut next, mut bytes) = (Vec::new(), page.after, 0);
    loop {
        // What had been applied before the read is certainly part of it.
        let newest = *applied.borrow_and_update();
        match reader.after(next, BLOCKS_PER_READ).await {
            Read::Blocks(blocks) => {
                for block in &blocks {
                    let view = || context.replication.view();
                    next = collect(block, next, filter.as_ref(), view, &mut events, &mut bytes);
                    if is_full(&events, bytes) {
                        return Ok(Answer::SessionEvents { events, next });
                    }
                }
                // To read a long log takes many answers, each of which comes further.
                if context.clock.now() >= waits_until {
                    return Ok(Answer::SessionEvents { events, next });
                }
                // On a busy worker, a reader that yields after the last block never reaches the end.
                if blocks.len() == BLOCKS_PER_READ {
                    tokio::task::yield_now().await;
                }
            }
            Read::CaughtUp => {
                next = next.max(Position::end_of_entry(newest));
                let is_over = !events.is_empty() || context.clock.now() >= waits_until;
                if is_over || stop.is_stopped() {
                    return Ok(Answer::SessionEvents { events, next });
                }
                tokio::select! {
                    _ = applied.changed() => {}
                    () = stop.stopped() => {}
                    () = tokio::time::sleep_until(waits_until) => {}
                }
            }
            Read::Gone { .. } => {
                let text = "changes of sessions after that position have been purged from the node";
                return Err(refused(ErrorCode::HistoryPurged, text, None));
            }
        }
    }
}

/// Adds the events of a block after a position, until there are enough; gives the position up to which it
/// has read.
fn collect(
    block: &Block,
    after: Position,
    filter: Option<&SessionFilter>,
    view: impl FnOnce() -> Machine,
    events: &mut Vec<SessionEvent>,
    bytes: &mut usize,
) -> Position {
    let unread = block.after(after);
    let is_of_session = |event: &Event| matches!(event.effect, Effect::Session(_));
    let Some(first) = unread.iter().position(is_of_session) else {
        return Position::end_of_entry(block.entry);
    };
    let names = &NodeNames::of(&view());
    for event in unread.iter().skip(first) {
        let Effect::Session(changed) = &event.effect else { continue };
        if !is_wanted(changed, filter, names) {
            continue;
        }
        events.push(SessionEvent {
            position: event.position,
            change: change_of(changed, names),
            session: info(
                changed.session,
                changed.epoch,
                &changed.profile,
                names.of_node(changed.host).into_owned(),
            ),
            log_time_ms: Some(block.log_time_ms),
        });
        *bytes += changed.bytes();
        if is_full(events, *bytes) {
            return event.position;
        }
    }
    Position::end_of_entry(block.entry)
}

fn is_full(events: &[SessionEvent], bytes: usize) -> bool {
    events.len() >= SESSIONS_MAX || bytes >= PAGE_BYTES
}

/// A session that no longer matches after a change is wanted once more: its reader learns of it.
fn is_wanted(changed: &ChangedSession, filter: Option<&SessionFilter>, names: &NodeNames) -> bool {
    let Some(filter) = filter else { return true };
    let matches = |profile: &Profile, node: NodeId| {
        let node = names.of_node(node);
        filter.matches(&FilteredSession { session: changed.session, profile, node })
    };
    matches(&changed.profile, changed.host)
        || match &changed.change {
            SessionChange::Changed { before } => matches(before, changed.host),
            SessionChange::Moved { from } => matches(&changed.profile, *from),
            SessionChange::Opened | SessionChange::Detached | SessionChange::Closed(_) => false,
        }
}

fn change_of(changed: &ChangedSession, names: &NodeNames) -> SessionChanged {
    match &changed.change {
        SessionChange::Opened => SessionChanged::Opened,
        SessionChange::Moved { from } if *from == changed.host => SessionChanged::Reconnected,
        SessionChange::Moved { from } => {
            SessionChanged::FailedOver(names.of_node(*from).into_owned())
        }
        SessionChange::Detached => SessionChanged::Disconnected,
        SessionChange::Changed { before } => {
            let now = &changed.profile.properties;
            let former = before.properties.iter();
            let former = former.filter(|(key, value)| now.get(key) != Some(*value));
            SessionChanged::Changed(FormerProperties {
                values: former.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
                new: now
                    .keys()
                    .filter(|key| !before.properties.contains_key(key))
                    .map(str::to_owned)
                    .collect(),
                roles: before.roles.to_vec(),
            })
        }
        SessionChange::Closed(reason) => {
            SessionChanged::Closed(refusal::close_reason(*reason).number())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::command::entry::{Payload, Proposal};
    use quorate_domain::command::{ChangeSecurity, Command, DetachSession, OpenSession};
    use quorate_domain::id::Origin;
    use quorate_domain::node::feature_level::FeatureLevel;

    fn open(id: u64, properties: BTreeMap<String, String>) -> Proposal {
        let command = Command::OpenSession(OpenSession {
            principal: "ann".to_owned(),
            roles: vec!["CLIENT".to_owned()],
            properties,
            ..OpenSession::plain(SessionId(id), NodeId(1), 1)
        });
        Proposal { origin: Origin::default(), command: command.encode() }
    }

    /// A machine with sessions whose properties take 60 KiB each, and the events of their opening.
    fn large(count: u64) -> (Machine, Arc<Block>) {
        let properties: BTreeMap<_, _> =
            (0..20).map(|key| (format!("k{key}"), "x".repeat(3_072))).collect();
        let opened = (1..=count).map(|id| open(id, properties.clone()));
        let payload = Payload { log_time_ms: 0, wall_time_ms: 0, proposals: opened.collect() };
        let mut machine = Machine::new();
        let applied = machine.apply(1, &payload);
        (machine, Block::of(1, 0, applied.events).unwrap())
    }

    #[test]
    fn pages_of_large_sessions_and_their_events_are_small() {
        let (view, block) = large(20);
        let (mut listed, mut after) = (0, None);
        loop {
            let Answer::Sessions { sessions, next } = list(&view, after, None, None, false) else {
                panic!()
            };
            assert!((1..=5).contains(&sessions.len()));
            listed += sessions.len();
            after = next;
            if next.is_none() {
                break;
            }
        }
        let (mut seen, mut next) = (0, Position::START);
        while next < Position::end_of_entry(1) {
            let (mut events, mut bytes) = (Vec::new(), 0);
            next = collect(&block, next, None, || view.clone(), &mut events, &mut bytes);
            assert!(events.len() <= 5);
            seen += events.len();
        }
        assert_eq!((listed, seen), (20, 20));
    }

    fn apply(view: &mut Machine, commands: impl IntoIterator<Item = Command>) {
        let propose = |it: Command| Proposal { origin: Origin::default(), command: it.encode() };
        let proposals = commands.into_iter().map(propose).collect();
        let applied = view.apply(view.applied() + 1, &Payload { proposals, ..Payload::default() });
        assert!(applied.outcomes.iter().all(|it| !it.outcome.is_rejected()));
    }

    fn run_script(view: &mut Machine, script: &str) {
        let change = ChangeSecurity {
            id: 0,
            expected: view.configuration().security().version(),
            replaces: false,
            principal: "admin".to_owned(),
            address: String::new(),
            script: script.to_owned(),
            asked_by: None,
        };
        apply(view, [Command::ChangeSecurity(change)]);
    }

    #[test]
    fn a_filter_finds_sessions_by_changes_of_the_rules_that_have_not_reached_them() {
        const FLEET: u64 = 6_000;
        let mut view = Machine::at_level(FeatureLevel::NEWEST);
        run_script(&mut view, r#"add principal "fleet" hash "$argon2id$x" ["OLD"]"#);
        let seen = view.applied();
        let visit = |id| {
            let (session, roles) = (SessionId(id), vec!["OLD".to_owned()]);
            let open = OpenSession {
                principal: "fleet".to_owned(),
                roles,
                reconnect_timeout_ms: 60_000,
                seen,
                ..OpenSession::plain(session, NodeId(1), 1)
            };
            [
                Command::OpenSession(open),
                Command::DetachSession(DetachSession { session, epoch: 1 }),
            ]
        };
        (1..=FLEET).for_each(|id| apply(&mut view, visit(id)));
        let finds_last = |view: &Machine, text| {
            assert_eq!(view.session(SessionId(FLEET)).unwrap().roles(), ["OLD"]);
            let (after, filter) = (Some(SessionId(FLEET - 1)), SessionFilter::parse(text).unwrap());
            let Answer::Sessions { sessions, .. } = list(view, after, Some(&filter), None, false)
            else {
                panic!()
            };
            !sessions.is_empty()
        };
        let filters = ["hasRoles 'OLD'", "hasRoles 'NEW'", "all"];
        run_script(&mut view, r#"assign roles "fleet" ["NEW"]"#);
        assert_eq!(filters.map(|it| finds_last(&view, it)), [false, true, true]);
        run_script(&mut view, r#"remove principal "fleet""#);
        assert_eq!(filters.map(|it| finds_last(&view, it)), [false; 3]);
    }

    #[test]
    fn ten_thousand_sessions_are_compared_for_one_page() {
        let opened = (1..=PAGE_VISITS_MAX as u64 + 1).map(|id| open(id, BTreeMap::new()));
        let payload = Payload { log_time_ms: 0, wall_time_ms: 0, proposals: opened.collect() };
        let mut view = Machine::new();
        view.apply(1, &payload);
        let filter = SessionFilter::parse("has missing").unwrap();
        let Answer::Sessions { sessions, next } = list(&view, None, Some(&filter), None, false)
        else {
            panic!()
        };
        assert_eq!((sessions.len(), next), (0, Some(SessionId(PAGE_VISITS_MAX as u64))));
        let Answer::Sessions { next, .. } = list(&view, next, Some(&filter), None, false) else {
            panic!()
        };
        assert_eq!(next, None);
    }
}
