//! Deadlines of sessions: wills, credentials and reconnect timeouts.

use futures::StreamExt as _;
use tokio::task::coop::consume_budget;

use super::hold::Hold;
use super::{ClusterDuties, PATIENCE, PROPOSED_AT_ONCE};
use quorate_domain::command::{CloseSession, Command, ExpireSessions, PublishWill};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_domain::outcome::Outcome;
use quorate_domain::session::record::Session;
use quorate_runtime::telemetry::metrics;

/// The sessions that one command ends. The page is small, because the writes of clients wait behind it.
const EXPIRED_PAGE: usize = PAGE_ITEMS_MAX / 4;
/// The sessions that expire at one check, so that the end of a whole fleet delays neither the leader's other duties nor
/// the writes at its followers.
const EXPIRED_MAX: usize = 4 * EXPIRED_PAGE;

/// The first `most` of the items that are there. Other tasks run meanwhile, because many may be missing.
async fn first_of<T>(most: usize, items: impl Iterator<Item = Option<T>>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        found.extend(item);
        if found.len() == most {
            break;
        }
        consume_budget().await;
    }
    found
}

impl ClusterDuties {
    /// Publishes wills that are due, a page at each check.
    pub(super) async fn publish_wills(&self, hold: &Hold, now_ms: u64) {
        let wills: Vec<_> = {
            let machine = self.core.log_state.state.view();
            let due = machine.sessions().wills().due(now_ms).take(hold.looks_max(now_ms));
            let due = due.map(|(session, will)| {
                let is_held = hold.keeps_will(&machine, session, will.delay_ms, now_ms);
                (!is_held).then(|| PublishWill { session, will: will.clone() })
            });
            first_of(PAGE_ITEMS_MAX, due).await
        };
        let publish = |will| async move {
            // What was not applied is proposed again at the next check.
            let proposed = self.core.log_state.propose(&Command::PublishWill(will), PATIENCE).await;
            if matches!(proposed, Ok((Outcome::Done, _))) {
                metrics::will_published();
            }
        };
        futures::stream::iter(wills).for_each_concurrent(PROPOSED_AT_ONCE, publish).await;
    }

    /// Ends sessions whose credentials have expired, a page at each check. A session that outlasts its credentials is
    /// disconnected by its host instead.
    pub(super) async fn expire_credentials(&self) {
        let now_ms = self.clock.wall_ms();
        let expired: Vec<_> = {
            let machine = self.core.log_state.state.view();
            let is_left_to_host =
                |id: SessionId| machine.session(id).is_some_and(Session::outlasts_credentials);
            let expired = machine.sessions().with_expired_credentials(now_ms);
            expired.filter(|id| !is_left_to_host(*id)).take(PAGE_ITEMS_MAX).collect()
        };
        let close = |session| async move {
            let reason = CloseReason::CredentialsExpired;
            let close = Command::CloseSession(CloseSession { session, reason });
            // What was not applied is proposed again at the next check.
            let _outcome = self.decide(&close).await;
        };
        futures::stream::iter(expired).for_each_concurrent(PROPOSED_AT_ONCE, close).await;
    }

    /// Ends detached sessions whose reconnect timeout has run out, a page at a time. Then removes ended sessions from the
    /// groups that still list them.
    pub(super) async fn expire_sessions(&self, hold: &Hold, now_ms: u64) {
        let mut left = {
            let machine = self.core.log_state.state.view();
            let expired = machine.sessions().expired(now_ms).take(hold.looks_max(now_ms));
            let expired =
                expired.map(|it| (!hold.keeps_session(&machine, it, now_ms)).then(|| it.id()));
            first_of(EXPIRED_MAX, expired).await
        };
        loop {
            let (sessions, has_ended_members) = {
                let machine = self.core.log_state.state.view();
                // A command ends only as many sessions as its work allows.
                let is_expired = |id| {
                    machine
                        .session(id)
                        .and_then(Session::expires_at_ms)
                        .is_some_and(|it| it <= now_ms)
                };
                left.retain(|id| is_expired(*id));
                let page: Vec<_> = left.iter().copied().take(EXPIRED_PAGE).collect();
                (page, machine.sessions().has_ended_members())
            };
            if sessions.is_empty() && !has_ended_members {
                return;
            }
            let command = Command::ExpireSessions(ExpireSessions { sessions });
            if self.core.log_state.propose(&command, PATIENCE).await.is_err() {
                return;
            }
        }
    }
}
