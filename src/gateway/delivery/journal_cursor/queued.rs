//! Reads the cluster's queue of messages in place of a part of the log that this node does not have.

use std::time::Duration;

use crate::context::GatewayContext;
use crate::delivery::fanout::session_queue::ReadOrder;
use crate::delivery::item::Item;
use crate::delivery::write_buffer::WriteBuffer;
use quorate_domain::id::{Position, SessionId, TopicId};
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::Messaging;
use quorate_domain::session::messaging::queue::QueuedMessage;
use quorate_replication::Replication;

/// How long a session waits for its messages to reach the queue. Its client is disconnected afterwards, so that it tries another
/// node.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a session looks again for an absent member that has its messages.
const ABSENT_PAUSE: Duration = Duration::from_secs(1);

/// The item of a message, for an encoding that names topics by their paths.
#[must_use]
pub fn item_of(message: &QueuedMessage) -> Item<'_> {
    Item::Value {
        position: message.position,
        last: false,
        single: false,
        topic: TopicId::default(),
        path: message.path.as_str(),
        topic_type: message.topic_type,
        value: message.value.as_deref(),
        headers: &message.headers,
        transient: message.transient,
        dealt: &message.dealt,
        base: None,
    }
}

/// Whether the cluster has a queue that has not examined any event yet. Until then, it is unknown where the queue begins: the
/// messages that sessions wait for may have been purged at an earlier feature level.
#[must_use]
pub fn is_about_to_begin(view: &Machine) -> bool {
    view.sessions().queue().until() == Position::START
}

/// Whether the queue has the messages after a position, or may get them. That is no promise to a client while the queue
/// [`is_about_to_begin`].
#[must_use]
pub fn is_queued(view: &Machine, after: Position) -> bool {
    view.sessions().queue().after() <= after
}

/// The position from which this node can read the log, if the events after `gone` are gone. Its memory begins after the entry
/// `oldest`, and its log may begin earlier.
#[must_use]
pub fn readable_after(replication: &Replication, gone: Position, oldest: u64) -> Position {
    let (mut gone, mut kept) = (gone.index.entry(), oldest);
    while gone + 1 < kept {
        let middle = gone.midpoint(kept);
        let is_kept = replication.remembers(Position::end_of_entry(middle));
        *if is_kept { &mut kept } else { &mut gone } = middle;
    }
    Position::end_of_entry(kept)
}

/// The position up to which no member's log has the events after `gone`. The queue serves only this gap, because it may lack
/// messages that a log has.
///
/// While an absent member has the next events and the queue may lack messages of the session, this is `gone` itself, after a
/// pause. It is `None` if a connected member has failed to send them; the client is then disconnected, and tries again.
pub(crate) async fn end_of_gap(
    replication: &Replication,
    gone: Position,
    oldest: u64,
    session: SessionId,
) -> Option<Position> {
    let of_connected = replication.members_remember_after(gone).await;
    if of_connected.is_some_and(|start| start <= gone) {
        return None;
    }
    let is_complete = is_complete(&replication.shared_view(), session, gone);
    let of_recent = match is_complete {
        true => of_connected,
        false => replication.recent_members_remember_after().await,
    };
    if of_recent.is_some_and(|start| start <= gone) {
        tokio::time::sleep(ABSENT_PAUSE).await;
        return Some(gone);
    }
    of_recent.into_iter().chain([readable_after(replication, gone, oldest)]).min()
}

/// Whether the queue has the next messages of a session after a position, without leaving any out.
fn is_complete(view: &Machine, session: SessionId, after: Position) -> bool {
    let overflows_until = view.sessions().messaging(session).and_then(Messaging::overflows_until);
    is_reached(view, session, after) == Some(true) && overflows_until < Some(after.index.entry())
}

/// Carries out an order up to `until` at most, until the buffer is full. Gives the position that it has reached; `None` if the
/// queue does not have the messages of this session.
pub(crate) async fn read(
    context: &GatewayContext,
    session: SessionId,
    order: &ReadOrder,
    until: Position,
    write_buffer: &mut WriteBuffer,
) -> Option<Position> {
    // A node that has joined with a snapshot may be some seconds ahead of the queue.
    let mut applied = context.replication.journal().applied();
    let deadline = context.clock.now() + QUEUE_TIMEOUT;
    while !is_reached(&context.replication.view(), session, order.after)? {
        tokio::time::timeout_at(deadline, applied.changed()).await.ok()?.ok()?;
    }
    let view = context.replication.view();
    // The queue has no events that revoke access, so the present access applies to all of it.
    let newest = context.interest_of(&view, view.session(session)?);
    let queue = view.sessions().queue();
    let until = until.min(order.until).min(queue.until());
    let (messages, end) = queue.page(&order.interest.ranges(), order.after, until);
    for message in messages {
        if order.interest.subscribed_path(&message.path).is_some()
            && newest.subscribed_path(&message.path).is_some()
        {
            write_buffer.put(&item_of(message));
            if write_buffer.is_full() {
                return Some(message.position);
            }
        }
    }
    Some(end)
}

/// Whether the queue reaches beyond a position; `None` if it never has the messages of this session there.
fn is_reached(view: &Machine, session: SessionId, after: Position) -> Option<bool> {
    view.sessions().messaging(session)?.queued_after()?;
    (view.session(session)?.collects_messages() && is_queued(view, after))
        .then(|| view.sessions().queue().until() > after)
}
