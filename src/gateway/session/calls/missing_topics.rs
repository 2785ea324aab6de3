//! Notifies handlers of selections that match no topic, so that they can add what is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::choice::PathCall;
use super::deliver::{Handled, to_handler};
use crate::context::GatewayContext;
use crate::delivery::held_state::topic_walk::TopicWalk;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::selector::Selector;
use quorate_domain::session::filter::FilteredSession;
use quorate_domain::session::handlers::HandlerKind;
use quorate_domain::session::record::Session;
use quorate_protocol::read::requests::{CallAnswer, MissingTopics, SessionCall};
use quorate_runtime::memory::Holder;

/// How long the handlers may take to receive all notifications of a selection.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after which a handler with too many unanswered calls is tried again.
const BUSY_PAUSE: Duration = Duration::from_millis(20);
/// The same for a handler that rejects a notification, because its program has not read the earlier ones.
const FULL_PAUSE: Duration = Duration::from_millis(500);
/// The sessions whose postponed notifications are sent at the same time.
const POSTPONED_AT_ONCE: usize = 16;
/// The pause before postponed notifications are sent. A burst of selections ends meanwhile, and handlers add topics.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// For each path with a handler, the sessions with selections of which it could not be notified at once. Their selections are
/// in the state, so each session takes one entry, however many it has.
#[derive(Debug, Default)]
pub(crate) struct Postponed {
    by_handler: Mutex<BTreeMap<Arc<str>, BTreeSet<SessionId>>>,
    added: Notify,
}

impl Postponed {
    fn add(&self, context: &GatewayContext, handler: &Arc<str>, sessions: &[SessionId]) {
        let view = context.replication.shared_view();
        let mut by_handler = self.by_handler.lock();
        let waiting = by_handler.entry(Arc::clone(handler)).or_default();
        waiting.extend(sessions);
        if waiting.len() > 2 * view.sessions().len() {
            waiting.retain(|session| view.session(*session).is_some());
        }
        self.added.notify_one();
    }
}

/// Sends the postponed notifications in rounds, for as long as the node runs.
pub(crate) async fn send_postponed(context: Arc<GatewayContext>) {
    let postponed = &context.calls.postponed;
    loop {
        postponed.added.notified().await;
        tokio::time::sleep(ROUND_PAUSE).await;
        let by_handler = std::mem::take(&mut *postponed.by_handler.lock());
        let rounds =
            by_handler.iter().map(|(handler, sessions)| send_round(&context, handler, sessions));
        futures::future::join_all(rounds).await;
    }
}

/// The round of a handler that is still busy ends early, so that it delays no other handler for long.
async fn send_round(
    context: &Arc<GatewayContext>,
    handler: &Arc<str>,
    sessions: &BTreeSet<SessionId>,
) {
    let mut sending = FuturesUnordered::new();
    let mut is_busy = false;
    for session in sessions {
        if sending.len() >= POSTPONED_AT_ONCE {
            is_busy |= sending.next().await == Some(false);
        }
        if is_busy {
            context.calls.postponed.add(context, handler, &[*session]);
        } else {
            sending.push(notify_again(context, handler, *session));
        }
    }
    while sending.next().await.is_some() {}
}

/// Returns whether the handler has been notified of all of the session's selections.
async fn notify_again(
    context: &Arc<GatewayContext>,
    handler: &Arc<str>,
    session: SessionId,
) -> bool {
    let selectors = context.replication.view().session(session).map(selectors_of);
    for selector in selectors.unwrap_or_default() {
        let mut prefixes = handled_prefixes(context, &selector);
        prefixes.retain(|_, nearest| nearest == handler);
        if !notify(context, &[session], &selector, &prefixes).await {
            return false;
        }
        tokio::task::coop::consume_budget().await;
    }
    true
}

/// What a session selects; each selector once, in however many scopes it is.
pub(super) fn selectors_of(session: &Session) -> Vec<Selector> {
    let mut texts = BTreeSet::new();
    let entries = session.selections().scopes().flat_map(|(_, entries)| entries);
    let distinct = entries.filter(|entry| entry.select && texts.insert(entry.selector.as_str()));
    distinct.map(|entry| entry.selector.clone()).collect()
}

fn are_handled(context: &GatewayContext) -> bool {
    context.replication.view().sessions().handlers().has(HandlerKind::MissingTopics)
}

/// Sessions have subscribed to topics. If these are missing, who handles that is notified for each session. Selections
/// over the node's limit are postponed: clients may select faster than handlers take them.
pub(crate) fn selected(
    context: &Arc<GatewayContext>,
    holder: &Holder,
    sessions: Vec<SessionId>,
    selector: &str,
) {
    if !are_handled(context) {
        return;
    }
    // It has been parsed before.
    let Ok(selector) = Selector::parse(selector) else { return };
    let prefixes = handled_prefixes(context, &selector);
    let Ok(permit) = context.permits.take_notice(holder) else {
        for handler in prefixes.values() {
            context.calls.postponed.add(context, handler, &sessions);
        }
        return;
    };
    let context = Arc::clone(context);
    let supervisor = context.supervisor.clone();
    let mut stop = supervisor.stop_signal();
    supervisor.spawn("missing topics", async move {
        tokio::select! {
            _ = notify(&context, &sessions, &selector, &prefixes) => {}
            () = stop.stopped() => {}
        }
        drop(permit);
    });
}

/// The fixed parts of a selector that have a handler, each with the path of the nearest one.
fn handled_prefixes(context: &GatewayContext, selector: &Selector) -> BTreeMap<String, Arc<str>> {
    let view = context.replication.view();
    let handlers = view.sessions().handlers();
    // The whole tree has no handler.
    let prefixes = selector.prefixes().filter(|prefix| !prefix.is_empty());
    let handled = prefixes.filter_map(|prefix| {
        let nearest = Arc::clone(handlers.upwards(HandlerKind::MissingTopics, &prefix).next()?.0);
        Some((prefix, nearest))
    });
    handled.collect()
}

/// Postpones what a handler has no room or no time for, and returns whether there was no such thing. An absent handler is
/// [reminded](super::reminders) when it returns.
async fn notify(
    context: &Arc<GatewayContext>,
    sessions: &[SessionId],
    selector: &Selector,
    prefixes: &BTreeMap<String, Arc<str>>,
) -> bool {
    if prefixes.is_empty() || !is_missing(context, selector).await {
        return true;
    }
    // For all together: a handler that does not answer holds up no others for long.
    let deadline = context.clock.now() + NOTIFY_TIMEOUT;
    let mut is_complete = true;
    for session in sessions {
        for (prefix, handler) in prefixes {
            let handled = notify_of(context, *session, selector, prefix, deadline).await;
            if matches!(handled, Handled::Busy | Handled::TimedOut) {
                context.calls.postponed.add(context, handler, &[*session]);
                is_complete = false;
            }
        }
    }
    is_complete
}

/// Whether a selector matches no topic of either log.
pub(super) async fn is_missing(context: &GatewayContext, selector: &Selector) -> bool {
    if exists(|| context.replication.view(), selector).await {
        return false;
    }
    match context.local() {
        Some(local) => !exists(|| local.view(), selector).await,
        None => true,
    }
}

/// Tells the handler of `prefix`, and waits for it to have room until `deadline`.
pub(super) async fn notify_of(
    context: &Arc<GatewayContext>,
    session: SessionId,
    selector: &Selector,
    prefix: &str,
    deadline: Instant,
) -> Handled {
    let node = {
        let view = context.replication.view();
        let Some(record) = view.session(session) else { return Handled::NoHandler };
        FilteredSession::of(record, view.configuration().members()).node.into_owned()
    };
    let call = |handler: &str, properties| {
        SessionCall::MissingTopics(MissingTopics {
            handler: handler.to_owned(),
            selector: selector.to_string(),
            prefix: prefix.to_owned(),
            session,
            properties,
            node: node.clone(),
        })
    };
    let (kind, sender, spread) = (HandlerKind::MissingTopics, session, false);
    loop {
        let handler = PathCall { kind, path: prefix, sender, spread, call: &call };
        let pause = match to_handler(context, handler, deadline).await {
            // Many clients select at once.
            Handled::Busy => BUSY_PAUSE,
            Handled::Answered(CallAnswer::Rejected(_)) => FULL_PAUSE,
            handled => return handled,
        };
        let again = context.clock.now() + pause;
        if again >= deadline {
            return Handled::Busy;
        }
        tokio::time::sleep_until(again).await;
    }
}

/// Whether a selector matches a topic, whoever may read that.
async fn exists(newest: impl Fn() -> Machine, selector: &Selector) -> bool {
    let mut walk = TopicWalk::new(selector.ranges());
    let mut is_found = false;
    while walk.page_of(&newest(), |topic| {
        is_found = selector.matches(&topic.info().path);
        !is_found
    }) {
        if is_found {
            return true;
        }
        tokio::task::yield_now().await;
    }
    is_found
}
