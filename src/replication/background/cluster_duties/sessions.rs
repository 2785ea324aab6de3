//! Deadlines of sessions: wills, credentials and reconnect timeouts.

use futures::StreamExt as _;

use super::will_hold::WillHold;
use super::{ClusterDuties, PATIENCE, PROPOSED_AT_ONCE};
use quorate_domain::command::{CloseSession, Command, ExpireSessions, PublishWill};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_domain::outcome::Outcome;
use quorate_domain::session::record::Session;
use quorate_domain::session::wills::Will;
use quorate_runtime::telemetry::metrics;

impl ClusterDuties {
    /// Publishes wills that are due, a page at each check.
    pub(super) async fn publish_wills(&self, hold: &WillHold, now_ms: u64) {
        let wills: Vec<_> = {
            let machine = self.core.log_state.state.view();
            let is_held = |session, will: &Will| {
                let lost_ms = machine.session(session).and_then(Session::detached_at_ms);
                will.delay_ms > 0
                    && lost_ms.is_some_and(|it| hold.applies(session, it, will.delay_ms, now_ms))
            };
            let due = machine.sessions().wills().due(now_ms);
            let due = due.filter(|(session, will)| !is_held(*session, will)).take(PAGE_ITEMS_MAX);
            due.map(|(session, will)| PublishWill { session, will: will.clone() }).collect()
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
    pub(super) async fn expire_sessions(&self, hold: &WillHold, now_ms: u64) {
        loop {
            let (sessions, has_ended_members) = {
                let machine = self.core.log_state.state.view();
                let expired = machine
                    .sessions()
                    .expired(now_ms)
                    .filter(|it| !hold.keeps_session(&machine, it, now_ms));
                let expired: Vec<_> = expired.map(Session::id).take(PAGE_ITEMS_MAX).collect();
                (expired, machine.sessions().has_ended_members())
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
