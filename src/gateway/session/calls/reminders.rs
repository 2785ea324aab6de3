//! Tells a handler of missing topics about the selections that were made before it took charge of their path.
//!
//! A handler takes charge when it registers, when its session resumes, and when another handler at or below its path goes
//! away. Its own node then goes through the sessions of the whole cluster, which are in the replicated state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::choice::candidate;
use super::deliver::Handled;
use super::missing_topics::{is_missing, notify_of, selectors_of};
use crate::context::GatewayContext;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::selector::Selector;
use quorate_domain::session::handlers::HandlerKind::MissingTopics;
use quorate_domain::session::table::SessionTable;
use quorate_runtime::supervisor::OwnedTask;

/// The reminders that wait for one handler. Its mailbox keeps room for requests and for new selections.
const UNANSWERED_MAX: usize = 16;
/// How long a handler may take to receive a reminder before it is sent again.
const PATIENCE: Duration = Duration::from_secs(60);
/// The pause before a reminder is sent again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A connected handler: its path, its session, and the epoch of its connection.
type Present = (Arc<str>, SessionId, u32);

/// The reminders of one connection. They end with it.
#[derive(Debug)]
pub(crate) struct Reminders {
    /// The session's own handlers, and those of others at and below their paths.
    present: BTreeSet<Present>,
    /// The size of the cluster's table of handlers when they were found.
    table_len: usize,
    next: Arc<NextRound>,
    _task: OwnedTask,
}

/// Changes during a round add up to one more round.
#[derive(Debug, Default)]
struct NextRound {
    round: Mutex<Option<Round>>,
    is_due: Notify,
}

#[derive(Debug)]
struct Round {
    /// The sessions when the handler took charge. Later selections are announced as they are made.
    sessions: SessionTable,
    registered: BTreeSet<Arc<str>>,
    /// The paths that other handlers have left.
    left: BTreeSet<Arc<str>>,
}

/// A path and the paths above it.
fn upwards(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0))
}

impl Reminders {
    /// Begins a round if the session has taken charge of a path since the last call. Unless `is_thorough`, it looks only if
    /// the number of handlers has changed.
    pub(crate) fn review(
        own: &mut Option<Box<Self>>,
        context: &Arc<GatewayContext>,
        view: &Machine,
        session: SessionId,
        is_thorough: bool,
    ) {
        let handlers = view.sessions().handlers();
        if !is_thorough && own.as_ref().is_some_and(|own| own.table_len == handlers.len()) {
            return;
        }
        let places = handlers.of_session(session).filter(|(kind, _)| *kind == MissingTopics);
        let paths: BTreeSet<&str> = places.map(|(_, path)| &**path).collect();
        if paths.is_empty() {
            *own = None;
            return;
        }
        let near = paths.iter().flat_map(|path| {
            let from = handlers.after(Some((MissingTopics, *path, SessionId(0))));
            from.take_while(move |((_, other), ..)| other.starts_with(*path))
        });
        let present: BTreeSet<Present> = near
            .filter(|(_, id, _)| candidate(context, view, *id).is_some())
            .filter_map(|((_, path), id, _)| {
                Some((Arc::clone(path), id, view.session(id)?.epoch()))
            })
            .collect();
        let own = own.get_or_insert_with(|| Box::new(Self::start(context, session)));
        let new = present.difference(&own.present).filter(|it| it.1 == session);
        let gone = own.present.difference(&present).filter(|it| it.1 != session);
        let mut registered: BTreeSet<_> = new.map(|it| Arc::clone(&it.0)).collect();
        let mut left: BTreeSet<_> = gone.map(|it| Arc::clone(&it.0)).collect();
        (own.present, own.table_len) = (present, handlers.len());
        if registered.is_empty() && left.is_empty() {
            return;
        }
        let mut next = own.next.round.lock();
        if let Some(waiting) = next.take() {
            registered.extend(waiting.registered.into_iter().filter(|it| paths.contains(&**it)));
            left.extend(waiting.left);
        }
        *next = Some(Round { sessions: view.sessions().clone(), registered, left });
        own.next.is_due.notify_one();
    }

    fn start(context: &Arc<GatewayContext>, handler: SessionId) -> Self {
        let next = Arc::new(NextRound::default());
        let (gateway, rounds) = (Arc::clone(context), Arc::clone(&next));
        let task = context.supervisor.spawn("reminders", async move {
            loop {
                rounds.is_due.notified().await;
                let round = rounds.round.lock().take();
                if let Some(round) = round {
                    round.run(&gateway, handler).await;
                }
            }
        });
        Self { present: BTreeSet::new(), table_len: 0, next, _task: task.abort_on_drop() }
    }
}

impl Round {
    async fn run(&self, context: &Arc<GatewayContext>, handler: SessionId) {
        let mut unanswered = FuturesUnordered::new();
        for session in self.sessions.iter() {
            for selector in selectors_of(session) {
                let prefixes: BTreeSet<String> = selector.prefixes().collect();
                for prefix in prefixes {
                    if !self.concerns(context, handler, &prefix) {
                        continue;
                    }
                    if unanswered.len() >= UNANSWERED_MAX {
                        unanswered.next().await;
                    }
                    let (id, selector) = (session.id(), selector.clone());
                    unanswered.push(self.remind(context, handler, id, selector, prefix));
                }
                tokio::task::coop::consume_budget().await;
            }
            tokio::task::coop::consume_budget().await;
        }
        while unanswered.next().await.is_some() {}
    }

    /// Whether the handler is now the nearest one of a selector's prefix, and has taken charge of it in this round. Of
    /// several heirs, the first one sends the reminders.
    fn concerns(&self, context: &GatewayContext, handler: SessionId, prefix: &str) -> bool {
        let is_left = upwards(prefix).any(|path| self.left.contains(path));
        if !is_left && !upwards(prefix).any(|path| self.registered.contains(path)) {
            return false;
        }
        let view = context.replication.shared_view();
        for (path, sessions) in view.sessions().handlers().upwards(MissingTopics, prefix) {
            let is_connected = |id: &&SessionId| candidate(context, &view, **id).is_some();
            let Some(first) = sessions.keys().find(is_connected) else { continue };
            let mut below = upwards(prefix).take_while(|it| it.len() >= path.len());
            return sessions.contains_key(&handler) && self.registered.contains(path)
                || *first == handler && below.any(|it| self.left.contains(it));
        }
        false
    }

    /// Sends one reminder until a handler has received it, or it is no longer needed.
    async fn remind(
        &self,
        context: &Arc<GatewayContext>,
        handler: SessionId,
        session: SessionId,
        selector: Selector,
        prefix: String,
    ) {
        while self.concerns(context, handler, &prefix)
            && self.is_still_selected(context, session, &selector)
            && is_missing(context, &selector).await
        {
            let deadline = context.clock.now() + PATIENCE;
            match notify_of(context, session, &selector, &prefix, deadline).await {
                Handled::Answered(_) | Handled::TooManyProperties | Handled::Denied(_) => return,
                Handled::NoHandler | Handled::Busy | Handled::Lost | Handled::TimedOut => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    fn is_still_selected(
        &self,
        context: &GatewayContext,
        session: SessionId,
        selector: &Selector,
    ) -> bool {
        let view = context.replication.shared_view();
        let Some((now, before)) = view.session(session).zip(self.sessions.get(session)) else {
            return false;
        };
        Arc::ptr_eq(now.selections(), before.selections())
            || (now.selections().scopes().flat_map(|(_, entries)| entries))
                .any(|entry| entry.select && entry.selector.as_str() == selector.as_str())
    }
}
