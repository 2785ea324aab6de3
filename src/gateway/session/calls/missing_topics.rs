//! Notifies handlers of selections that match no topic, so that they can add what is missing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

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
use quorate_protocol::read::requests::{MissingTopics, SessionCall};
use quorate_runtime::memory::Holder;

/// How long the handlers may take to receive all notifications of a selection.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after which a handler with too many unanswered calls is tried again.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

fn are_handled(context: &GatewayContext) -> bool {
    context.replication.view().sessions().handlers().has(HandlerKind::MissingTopics)
}

/// Sessions have subscribed to topics. If these are missing, who handles that is notified for each session. Selections
/// over the node's limit are left out: clients may select more than handlers take.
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
    let Ok(permit) = context.permits.take_notice(holder) else {
        return;
    };
    let context = Arc::clone(context);
    let supervisor = context.supervisor.clone();
    let mut stop = supervisor.stop_signal();
    supervisor.spawn("missing topics", async move {
        tokio::select! {
            () = notify(&context, &sessions, &selector) => {}
            () = stop.stopped() => {}
        }
        drop(permit);
    });
}

async fn notify(context: &Arc<GatewayContext>, sessions: &[SessionId], selector: &Selector) {
    let prefixes: BTreeSet<String> = {
        let view = context.replication.view();
        let handlers = view.sessions().handlers();
        let kind = HandlerKind::MissingTopics;
        // The whole tree has no handler.
        let prefixes = selector.prefixes().filter(|prefix| !prefix.is_empty());
        prefixes.filter(|prefix| handlers.upwards(kind, prefix).next().is_some()).collect()
    };
    if prefixes.is_empty() || exists(|| context.replication.view(), selector).await {
        return;
    }
    if let Some(local) = context.local()
        && exists(|| local.view(), selector).await
    {
        return;
    }
    // For all together: a handler that does not answer holds up no others for long.
    let deadline = context.clock.now() + NOTIFY_TIMEOUT;
    for session in sessions {
        for prefix in &prefixes {
            notify_of(context, *session, selector, prefix, deadline).await;
        }
    }
}

async fn notify_of(
    context: &Arc<GatewayContext>,
    session: SessionId,
    selector: &Selector,
    prefix: &str,
    deadline: Instant,
) {
    let node = {
        let view = context.replication.view();
        let Some(record) = view.session(session) else { return };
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
        // A handler that is lost has to look at the selections when it comes back.
        if !matches!(to_handler(context, handler, deadline).await, Handled::Busy) {
            return;
        }
        // Many clients select at once.
        let again = context.clock.now() + BUSY_PAUSE;
        if again >= deadline {
            return;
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
