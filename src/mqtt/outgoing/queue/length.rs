//! Counts the queued messages of one session on request, because the queue does not know who waits for them.

use super::subscribers::Subscribers;
use super::waiters::{Waiters, room_of};
use quorate_domain::id::Position;
use quorate_domain::machine::Machine;
use quorate_domain::session::record::Session;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::stream_front::QueueLength;

/// The work after which no further page is counted; about 200,000 messages.
const COUNTING_WORK_MAX: usize = 2_000_000;

pub(crate) fn length(
    context: &GatewayContext,
    view: &Machine,
    session: &Session,
    mut after: Position,
) -> QueueLength {
    let queue = view.sessions().queue();
    let ranges = context.interest_of(view, session).ranges();
    let subscribers = Subscribers::of(view, std::iter::once(session.id()));
    let mut waiters = Waiters::new(context, &subscribers, room_of(view));
    waiters.add_session(session.id());
    let mut messages = 0;
    while after < queue.until() && waiters.work < COUNTING_WORK_MAX {
        let (page, end) = queue.page(&ranges, after, queue.until());
        messages += page.into_iter().filter(|it| waiters.is_wanted(it)).count();
        after = end;
    }
    QueueLength { messages, is_cut: after < queue.until() }
}
