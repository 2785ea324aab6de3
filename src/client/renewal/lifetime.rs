//! Distinguishes a close from an expiry. A node refuses the resume of both with `NoSuchSession`, but a session that
//! disappears long before its reconnect timeout was closed or replaced.

use std::convert::Infallible;
use std::time::Duration;

use crate::error::SessionEnded;
use crate::shared::Shared;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Answer, Query};

const PING_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Such sessions end early with their node. Released nodes have no separate code for that.
const NOT_REPLICATED: &str = "sessions are not replicated";

/// Keeps recording when the session was last known to exist. That is the time at which an answered ping was sent: a
/// process that was suspended reads old messages, so the time of their arrival proves nothing.
pub(crate) async fn confirm(shared: &Shared) -> Infallible {
    if !shared.config.renew_session {
        return std::future::pending().await;
    }
    shared.renewal().confirmed_ms = shared.clock.wall_ms();
    loop {
        let timeout = Duration::from_millis(shared.facts().limits.reconnect_timeout_ms);
        tokio::time::sleep((timeout / 4).max(PING_INTERVAL_MIN)).await;
        let sent_ms = shared.clock.wall_ms();
        if matches!(Box::pin(shared.ask_node(Query::Ping)).await, Some(Answer::Pong)) {
            shared.renewal().confirmed_ms = sent_ms;
        }
    }
}

/// Records that the session's own cluster has refused to resume it.
pub(crate) fn note_refusal(shared: &Shared, reason: &SessionEnded) {
    let SessionEnded::ByCluster { code: ErrorCode::NoSuchSession, text } = reason else { return };
    // The other half allows for a node that answered pings shortly after it was cut off from the others.
    let safe_ms = shared.facts().limits.reconnect_timeout_ms / 2;
    let mut renewal = shared.renewal();
    let is_early = shared.clock.wall_ms().abs_diff(renewal.confirmed_ms) < safe_ms;
    renewal.was_closed = is_early && !text.starts_with(NOT_REPLICATED);
}
