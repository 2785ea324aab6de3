//! Reads of locks, from the replicated state.

use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::session::request::sessions::NodeNames;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::session::locks::{Lock, LockScope, WRITER};
use quorate_protocol::command::LockScope as WireScope;
use quorate_protocol::read::{Answer, ListedLock, LockWait, SESSIONS_MAX};

/// What a session has of a lock. While it waits for it, this waits as long as the request asks for, at most half
/// of `patience`, and not while the node stops.
pub(super) async fn wait(
    context: &Arc<GatewayContext>,
    session: SessionId,
    wait: &LockWait,
    patience: Duration,
) -> Answer {
    let waits_until =
        context.clock.now() + Duration::from_millis(wait.wait_ms.into()).min(patience / 2);
    let mut news = context.registry.locks(session);
    let mut stop = context.supervisor.stop_signal();
    loop {
        let (sequence, waits) = {
            let view = context.replication.view();
            let locks = view.sessions().locks();
            let held = locks.get(&wait.name).filter(|lock| lock.holder.session == session);
            let waits = held.is_none() && locks.place_of(session, &wait.name).is_some();
            (held.map(|lock| lock.sequence), waits)
        };
        let is_over = context.clock.now() >= waits_until || stop.is_stopped();
        let Some(news) = news.as_mut().filter(|_| waits && !is_over) else {
            return Answer::Lock { sequence, waits };
        };
        tokio::select! {
            is_connected = news.changed() => if !is_connected {
                return Answer::Lock { sequence, waits };
            },
            () = stop.stopped() => {}
            () = tokio::time::sleep_until(waits_until) => {}
        }
    }
}

/// Who writes topics above or below those that a lock of this name protects.
pub(in crate::session) fn describe_overlap(view: &Machine, name: &str) -> Option<String> {
    let (other, lock) = view.sessions().locks().overlapping_writer(name)?;
    let branch = other.strip_prefix(WRITER)?;
    let (names, holder) = (NodeNames::of(view), view.session(lock.holder.session)?);
    Some(format!(
        "session {} on {} is the exclusive writer of {branch}",
        holder.id(),
        names.of_node(holder.host())
    ))
}

/// The locks after this one, or the first ones.
pub(super) fn page(view: &Machine, after: Option<&str>) -> Answer {
    let names = NodeNames::of(view);
    let listed = |(name, lock): (&str, &Lock)| {
        let holder = view.session(lock.holder.session)?;
        Some(ListedLock {
            name: name.to_owned(),
            sequence: lock.sequence,
            session: holder.id(),
            principal: holder.principal().to_owned(),
            node: names.of_node(holder.host()).into_owned(),
            scope: match lock.holder.scope {
                LockScope::Connection => WireScope::Connection,
                LockScope::Session => WireScope::Session,
            },
            waiting: lock.waiting.len() as u32,
        })
    };
    let mut rest = view.sessions().locks().after(after);
    let locks: Vec<ListedLock> = rest.by_ref().take(SESSIONS_MAX).filter_map(listed).collect();
    let next = rest.next().and_then(|_| locks.last().map(|last| last.name.clone()));
    Answer::Locks { locks, next }
}
