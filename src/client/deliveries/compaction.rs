//! Conflation in the client: a stream that is not read loses the values that its node would skip for a slow session, so
//! that it does not hold the session's other streams back.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::mem;
use std::time::Duration;

use bytes::Bytes;

use super::event::Event;
use super::event_queue::{Queued, Role};
use crate::shared::Shared;
use quorate_protocol::read::{Answer, Query};
use quorate_runtime::entropy::HashMap;

/// The pause between two checks of a large backlog.
const CHECK_PAUSE: Duration = Duration::from_millis(250);
/// The additional pause while the session's conflation is off.
const OFF_PAUSE: Duration = Duration::from_secs(2);
/// A stream is stalled when its oldest event has waited longer than this.
const STALLED_MS: u64 = 1_000;

/// Compacts stalled streams while the backlog is large.
pub(crate) async fn run(shared: &Shared) -> Infallible {
    loop {
        shared.backlog.until_half_full().await;
        Box::pin(check(shared)).await;
    }
}

async fn check(shared: &Shared) {
    let asked_ms = shared.age_ms();
    let since_ms = asked_ms.saturating_sub(STALLED_MS);
    let mut stalled = shared.deliveries().streams.stalled(since_ms);
    if !stalled.is_empty() {
        // A control client can switch the session's conflation at any time, so only older events are dropped.
        match shared.ask_node(Query::SessionInfo).await {
            Some(Answer::Session(info))
                if info.properties.get("$Conflation").is_none_or(|set| set != "off") =>
            {
                stalled.retain(|inbox| inbox.is_stalled(since_ms));
                stalled.into_iter().for_each(|inbox| inbox.compact(asked_ms));
            }
            _ => tokio::time::sleep(OFF_PAUSE).await,
        }
    }
    tokio::time::sleep(CHECK_PAUSE).await;
}

/// Whether a compaction may drop or merge this event.
pub(super) fn concerns(queued: &Queued) -> bool {
    queued.role == Role::Replaceable || matches!(queued.event, Event::Lagged { .. })
}

/// Drops the replaced values that were queued before this time, and reports them in one [`Event::Lagged`]. Returns whether
/// younger replaced values remain.
pub(super) fn compact(events: &mut VecDeque<Queued>, before_ms: u64) -> bool {
    let Some(first) = events.iter().position(concerns) else { return false };
    let mut rest = events.split_off(first);
    let has_younger = mark_replaced(&mut rest, before_ms);
    let (mut notice, mut begins_batch) = (None, false);
    for mut queued in rest {
        let count = match queued.event {
            Event::Lagged { skipped, .. } => skipped,
            _ if queued.role == Role::Replaced => 1,
            _ => {
                queued.begins_batch |= mem::take(&mut begins_batch);
                events.push_back(queued);
                continue;
            }
        };
        if let Some(Queued { event: Event::Lagged { skipped, .. }, .. }) =
            notice.and_then(|place| events.get_mut(place))
        {
            *skipped = skipped.saturating_add(count);
            begins_batch |= queued.begins_batch;
        } else {
            notice = Some(events.len());
            let event = Event::Lagged { position: queued.event.position(), skipped: count };
            events.push_back(Queued { event, role: Role::Plain, cost: 0, ..queued });
        }
    }
    has_younger
}

/// Decides on each replaceable value. The newest one of each topic stops counting, like a current value, unless the topic
/// has ended: the number of such values has no bound.
fn mark_replaced(events: &mut VecDeque<Queued>, before_ms: u64) -> bool {
    let mut has_newer = HashMap::default();
    let (mut ended, mut was_reset) = (HashMap::default(), false);
    let mut has_younger = false;
    for queued in events.iter_mut().rev() {
        match &mut queued.event {
            Event::Value { topic, value, transient: false, .. } => {
                let is_replaced = has_newer.insert(topic.id, ()).is_some();
                match queued.role {
                    Role::Replaceable if !topic.is_conflated() => queued.role = Role::Plain,
                    Role::Replaceable
                        if !is_replaced && (was_reset || ended.contains_key(&topic.id)) =>
                    {
                        queued.role = Role::Plain;
                        queued.cost = Queued::cost_of(&queued.event);
                    }
                    Role::Replaceable if !is_replaced => {
                        if mem::take(&mut queued.cost) > 0 {
                            // As a slice, it would keep the memory of the dropped values around it.
                            *value = value.as_deref().map(Bytes::copy_from_slice);
                        }
                    }
                    Role::Replaceable if queued.queued_ms < before_ms => {
                        queued.role = Role::Replaced;
                    }
                    Role::Replaceable => has_younger = true,
                    Role::Plain | Role::Current | Role::Replaced => {}
                }
            }
            Event::Unsubscribed { topic, .. } => {
                has_newer.remove(&topic.id);
                ended.insert(topic.id, ());
            }
            Event::Reset { .. } => {
                has_newer.clear();
                was_reset = true;
            }
            _ => {}
        }
    }
    has_younger
}
