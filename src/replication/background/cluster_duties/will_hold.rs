//! Holds a delayed will back while its device may be reconnecting, so that the cluster's own delay does not publish it.
//!
//! | a will is held while | for at most |
//! |---|---|
//! | a login that began before the will was due is still waiting | a minute |
//! | its device is part of a [`Recovery`] | five minutes |

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use super::ClusterDuties;
use super::recovery::{CROWD, Recovery};
use crate::backlog::Backlog;
use crate::cluster::PeerFault;
use crate::members::peer_rpc;
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::session::record::Session;

const LOGIN_HOLD_MAX_MS: u64 = 60_000;
const RECOVERY_HOLD_MAX_MS: u64 = 300_000;
/// Only wills that are due within this time are watched, so that a fleet of sleeping devices costs nothing.
const WATCHED_MS: u64 = 10_000;
/// How long a member may take to report its logins.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// A connected member that does not report in time counts as having a login of this age.
const SILENT_LOGIN_MS: u64 = 5_000;

/// What a leader knows about the devices that are reconnecting. Times are in log time.
#[derive(Debug, Default)]
pub(super) struct WillHold {
    /// When each member was last found unreachable.
    failures: BTreeMap<NodeId, u64>,
    /// The watched sessions of failed nodes at the last check; `None` before this leader's first check.
    stranded: Option<Vec<SessionId>>,
    recovery: Recovery,
    /// The longest wait for a login on any member; `None` if the members were not asked at this check.
    oldest_login_ms: Option<u64>,
}

impl WillHold {
    /// Whether a will that is due is held, if its device was lost at `lost_ms`.
    pub(super) fn applies(&self, lost_ms: u64, delay_ms: u64, now_ms: u64) -> bool {
        let overdue_ms = now_ms.saturating_sub(lost_ms).saturating_sub(delay_ms);
        self.oldest_login_ms.is_none_or(|oldest_ms| overdue_ms < oldest_ms.min(LOGIN_HOLD_MAX_MS))
            || overdue_ms < RECOVERY_HOLD_MAX_MS && self.recovery.covers(lost_ms, now_ms)
    }

    /// Counts the devices of failed nodes that have reconnected since the last check.
    fn watch_stranded(&mut self, machine: &Machine, now_ms: u64) {
        let has_lost_node = |session: &Session, lost_ms: u64| {
            self.failures.get(&session.host()).is_some_and(|failed_ms| lost_ms <= *failed_ms)
                || machine.configuration().run(session.host()).incarnation != session.incarnation()
        };
        let stranded: Vec<SessionId> = absent(machine, now_ms + WATCHED_MS)
            .filter(|(_, lost_ms)| now_ms.saturating_sub(*lost_ms) < RECOVERY_HOLD_MAX_MS)
            .filter(|(session, lost_ms)| has_lost_node(session, *lost_ms))
            .map(|(session, _)| session.id())
            .collect();
        let is_back =
            |id: &&SessionId| machine.session(**id).is_some_and(|it| it.detached_at_ms().is_none());
        let returns = match &self.stranded {
            Some(before) => before.iter().filter(is_back).count(),
            // A new leader has not seen the progress so far, and assumes that the recovery continues.
            None => stranded.len(),
        };
        self.recovery.note_returns(returns, now_ms);
        self.stranded = Some(stranded);
    }
}

/// The detached sessions whose delayed wills are due at `due_ms`, each with the time of its loss.
fn absent(machine: &Machine, due_ms: u64) -> impl Iterator<Item = (&Session, u64)> {
    let delayed = machine.sessions().wills().due(due_ms).filter(|(_, will)| will.delay_ms > 0);
    let sessions = delayed.filter_map(|(session, _)| machine.session(session));
    sessions.filter_map(|session| Some((session, session.detached_at_ms()?)))
}

impl ClusterDuties {
    /// Brings the hold up to date. `silent` are the nodes that this leader has lost.
    pub(super) async fn update_hold(&self, hold: &mut WillHold, silent: &[NodeId], now_ms: u64) {
        let connected = self.core.peers.connected();
        let is_unreachable = |node: &NodeId| {
            *node != self.core.member.id && (silent.contains(node) || !connected.contains(node))
        };
        let (is_any_due, is_crowd_absent) = {
            let machine = self.core.log_state.state.view();
            let members = machine.configuration().members().iter().map(|(node, _)| node);
            hold.failures.extend(members.filter(is_unreachable).map(|node| (node, now_ms)));
            hold.failures.retain(|_, failed_ms| now_ms < *failed_ms + RECOVERY_HOLD_MAX_MS);
            hold.watch_stranded(&machine, now_ms);
            let has_absent = |count, due_ms| absent(&machine, due_ms).take(count).count() == count;
            (has_absent(1, now_ms), has_absent(CROWD, now_ms + WATCHED_MS))
        };
        hold.oldest_login_ms = None;
        if is_any_due || is_crowd_absent {
            let backlogs = self.backlogs(&connected).await;
            let longest = |age: fn(&Backlog) -> u64| backlogs.iter().map(age).max().unwrap_or(0);
            hold.oldest_login_ms = Some(longest(|backlog| backlog.oldest_login_ms));
            let congested_ms = longest(|backlog| backlog.congested_ms);
            if is_crowd_absent && congested_ms > 0 {
                hold.recovery.note_congestion(congested_ms, now_ms);
            }
        }
    }

    /// The waiting clients of this node and of these members.
    async fn backlogs(&self, members: &[NodeId]) -> Vec<Backlog> {
        let ask = |member: u64| async move {
            match peer_rpc::report(&self.core.peers, member, REPORT_TIMEOUT).await {
                Ok(report) => report.backlog,
                Err(PeerFault::Deadline) => {
                    Some(Backlog { oldest_login_ms: SILENT_LOGIN_MS, ..Backlog::default() })
                }
                Err(_) => None,
            }
        };
        let others = join_all(members.iter().map(|member| ask(member.0))).await;
        let own = self.core.rpc_server.waiting_clients.backlog();
        others.into_iter().flatten().chain([own]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(oldest_login_ms: u64) -> WillHold {
        WillHold { oldest_login_ms: Some(oldest_login_ms), ..WillHold::default() }
    }

    #[test]
    fn a_will_waits_for_logins_that_began_before_it_was_due() {
        assert!(!hold(0).applies(0, 5_000, 5_000));
        assert!(hold(2_000).applies(0, 5_000, 6_000));
        assert!(!hold(2_000).applies(0, 5_000, 7_500));
        assert!(!hold(u64::MAX).applies(0, 5_000, 5_000 + LOGIN_HOLD_MAX_MS));
    }

    #[test]
    fn a_recovery_holds_a_will_only_for_a_while() {
        let mut hold = hold(0);
        hold.recovery.note_returns(CROWD, 304_000);
        assert!(hold.applies(0, 5_000, 304_000));
        assert!(!hold.applies(0, 5_000, 305_000));
    }
}
