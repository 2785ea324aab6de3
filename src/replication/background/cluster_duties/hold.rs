//! Holds back the end of a session and its delayed will while the client may be reconnecting, so that the cluster's own delay
//! causes neither.
//!
//! | held while | a will for at most | a session for at most |
//! |---|---|---|
//! | a login that began before it was due is still waiting | a minute | a minute |
//! | its client has lost its node, and other such clients are returning | five minutes | 15 minutes |
//! | the logins of a node are congested | five minutes, if its client was lost in a crowd around the start of that | 15 minutes |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::task::coop::consume_budget;

use super::ClusterDuties;
use super::recovery::Recovery;
use crate::backlog::Backlog;
use crate::cluster::PeerFault;
use crate::members::peer_rpc;
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::session::record::Session;

const LOGIN_HOLD_MAX_MS: u64 = 60_000;
const WILL_HOLD_MAX_MS: u64 = 300_000;
/// A million clients need this long if the cluster admits a thousand a second.
const SESSION_HOLD_MAX_MS: u64 = 900_000;
/// The number of absent devices from which on a congestion holds their wills.
const CROWD: usize = 16;
/// A congestion covers the devices that are lost up to this time after its start. Clients can cause a congestion, and must not
/// be able to delay the wills of later losses.
const CONGESTION_LEAD_MS: u64 = 30_000;
/// Only wills and sessions that are due within this time are watched, so that a fleet of sleeping devices costs nothing.
const WATCHED_MS: u64 = 10_000;
/// The next watch begins a millisecond later for so many deadlines, so that watching a large crowd takes a small share of the time.
const WATCHED_PER_MS: u64 = 50;
/// The deadlines that a check between two watches looks at.
const LOOKS_MAX: usize = 10_000;
/// How long a member may take to report its logins.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// A connected member that does not report in time counts as having a login of this age.
const SILENT_LOGIN_MS: u64 = 5_000;

/// What a leader knows about the clients that are reconnecting. Times are in log time.
#[derive(Debug, Default)]
pub(super) struct Hold {
    /// When each member was last found unreachable.
    failures: BTreeMap<NodeId, u64>,
    /// The watched sessions of failed nodes; `None` before this leader's first watch.
    stranded: Option<Vec<SessionId>>,
    watched_ms: u64,
    next_watch_ms: u64,
    /// The sessions that have returned in this failover. A client may have given that attempt up before it was answered.
    returned: BTreeSet<SessionId>,
    failover: Recovery,
    congestion: Recovery,
    /// The congestions during which a crowd of devices with wills was absent.
    crowd_congestion: Recovery,
    /// The longest wait for a login on any member; `None` if the members were not asked at this check.
    oldest_login_ms: Option<u64>,
}

/// A detached session whose will or end is due.
#[derive(Debug, Clone, Copy)]
struct Absence {
    lost_ms: u64,
    due_ms: u64,
    is_stranded: bool,
}

impl Hold {
    /// Whether a will with this delay is held, although it is due.
    pub(super) fn keeps_will(
        &self,
        machine: &Machine,
        session: SessionId,
        delay_ms: u64,
        now_ms: u64,
    ) -> bool {
        let session = machine.session(session).filter(|_| delay_ms > 0);
        let absence = session.and_then(|it| self.absence(machine, it, delay_ms));
        absence.is_some_and(|it| self.holds_will(it, now_ms))
    }

    /// Whether an expired session stays. One whose lock another session waits for ends on time, so that a standby can take over.
    pub(super) fn keeps_session(&self, machine: &Machine, session: &Session, now_ms: u64) -> bool {
        let (id, locks) = (session.id(), machine.sessions().locks());
        let mut own = locks.of_session(id).filter_map(|name| locks.get(name));
        let absence = self.absence(machine, session, session.reconnect_timeout_ms());
        absence.is_some_and(|it| self.holds_session(it, now_ms))
            && !own.any(|lock| lock.holder.session == id && !lock.waiting.is_empty())
    }

    /// How many due wills or sessions this check may look at. The held ones are skipped at every check.
    pub(super) fn looks_max(&self, now_ms: u64) -> usize {
        if now_ms == self.watched_ms { usize::MAX } else { LOOKS_MAX }
    }

    fn absence(&self, machine: &Machine, session: &Session, delay_ms: u64) -> Option<Absence> {
        let lost_ms = session.detached_at_ms()?;
        let is_stranded =
            self.has_lost_node(machine, session, lost_ms) || self.returned.contains(&session.id());
        Some(Absence { lost_ms, due_ms: lost_ms.saturating_add(delay_ms), is_stranded })
    }

    fn has_lost_node(&self, machine: &Machine, session: &Session, lost_ms: u64) -> bool {
        self.watched_ms.saturating_sub(lost_ms) < SESSION_HOLD_MAX_MS
            && (self.failures.get(&session.host()).is_some_and(|failed_ms| lost_ms <= *failed_ms)
                || machine.configuration().run(session.host()).incarnation != session.incarnation())
    }

    fn holds_will(&self, absence: Absence, now_ms: u64) -> bool {
        let since_ms = self.crowd_congestion.since_ms(now_ms);
        let is_congested = since_ms.is_some_and(|it| absence.lost_ms <= it + CONGESTION_LEAD_MS);
        self.holds(absence, is_congested, WILL_HOLD_MAX_MS, now_ms)
    }

    fn holds_session(&self, absence: Absence, now_ms: u64) -> bool {
        self.holds(absence, self.congestion.since_ms(now_ms).is_some(), SESSION_HOLD_MAX_MS, now_ms)
    }

    fn holds(&self, absence: Absence, is_congested: bool, most_ms: u64, now_ms: u64) -> bool {
        let overdue_ms = now_ms.saturating_sub(absence.due_ms);
        // Only a watch can tell that nobody returns.
        let is_failing_over = absence.is_stranded
            && (absence.due_ms > self.watched_ms
                || self.failover.since_ms(self.watched_ms).is_some());
        self.oldest_login_ms.is_none_or(|oldest_ms| overdue_ms < oldest_ms.min(LOGIN_HOLD_MAX_MS))
            || overdue_ms < most_ms && (is_failing_over || is_congested)
    }

    /// Finds the clients of failed nodes that have reconnected since the last watch.
    async fn watch_stranded(&mut self, machine: &Machine, now_ms: u64) {
        self.watched_ms = now_ms;
        let due_ms = now_ms + WATCHED_MS;
        let (mut stranded, mut watched) = (Vec::new(), 0);
        for session in with_wills_due(machine, due_ms).chain(machine.sessions().expired(due_ms)) {
            if session.detached_at_ms().is_some_and(|it| self.has_lost_node(machine, session, it)) {
                stranded.push(session.id());
            }
            watched += 1;
            consume_budget().await;
        }
        // A new leader has not seen the progress so far, and assumes that the failover continues.
        let mut has_progress = self.stranded.is_none() && !stranded.is_empty();
        for id in self.stranded.replace(stranded).into_iter().flatten() {
            if machine.session(id).is_some_and(|it| it.detached_at_ms().is_none()) {
                self.returned.insert(id);
                has_progress = true;
            }
            consume_budget().await;
        }
        if has_progress {
            self.failover.advance(0, now_ms);
        } else if self.failover.since_ms(now_ms).is_none() {
            self.returned.clear();
        }
        self.next_watch_ms = now_ms + (watched / WATCHED_PER_MS).min(WATCHED_MS);
    }
}

/// The detached sessions whose delayed wills are due at `due_ms`.
fn with_wills_due(machine: &Machine, due_ms: u64) -> impl Iterator<Item = &Session> {
    let delayed = machine.sessions().wills().due(due_ms).filter(|(_, will)| will.delay_ms > 0);
    delayed.filter_map(|(session, _)| machine.session(session))
}

impl ClusterDuties {
    /// Brings the hold up to date. `silent` are the nodes that this leader has lost.
    pub(super) async fn update_hold(&self, hold: &mut Hold, silent: &[NodeId], now_ms: u64) {
        let connected = self.core.peers.connected();
        let is_unreachable = |node: &NodeId| {
            *node != self.core.member.id && (silent.contains(node) || !connected.contains(node))
        };
        let (is_any_due, is_crowd_absent) = {
            let machine = self.core.log_state.state.view();
            let members = machine.configuration().members().iter().map(|(node, _)| node);
            hold.failures.extend(members.filter(is_unreachable).map(|node| (node, now_ms)));
            hold.failures.retain(|_, failed_ms| now_ms < *failed_ms + SESSION_HOLD_MAX_MS);
            let has_absent =
                |count, due_ms| with_wills_due(&machine, due_ms).take(count).count() == count;
            let is_end_near =
                machine.sessions().next_expiry_ms().is_some_and(|it| it <= now_ms + WATCHED_MS);
            (is_end_near || has_absent(1, now_ms), has_absent(CROWD, now_ms + WATCHED_MS))
        };
        hold.oldest_login_ms = None;
        if is_any_due || is_crowd_absent {
            let backlogs = self.backlogs(&connected).await;
            let longest = |age: fn(&Backlog) -> u64| backlogs.iter().map(age).max().unwrap_or(0);
            hold.oldest_login_ms = Some(longest(|backlog| backlog.oldest_login_ms));
            let congested_ms = longest(|backlog| backlog.congested_ms);
            if congested_ms > 0 {
                hold.congestion.advance(congested_ms, now_ms);
            }
            if is_crowd_absent && congested_ms > 0 {
                hold.crowd_congestion.advance(congested_ms, now_ms);
            }
        }
        // The watch follows the reports, because a login that ends between the two must be seen by one of them.
        if now_ms >= hold.next_watch_ms {
            hold.watch_stranded(&self.core.log_state.state.view(), now_ms).await;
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

    fn hold(oldest_login_ms: u64) -> Hold {
        Hold { oldest_login_ms: Some(oldest_login_ms), ..Hold::default() }
    }

    fn lost_at(lost_ms: u64) -> Absence {
        Absence { lost_ms, due_ms: lost_ms + 5_000, is_stranded: false }
    }

    #[test]
    fn wills_and_sessions_wait_for_logins_that_began_before_they_were_due() {
        for holds in [Hold::holds_will, Hold::holds_session] {
            assert!(!holds(&hold(0), lost_at(0), 5_000));
            assert!(holds(&hold(2_000), lost_at(0), 6_000));
            assert!(!holds(&hold(2_000), lost_at(0), 7_500));
            assert!(!holds(&hold(u64::MAX), lost_at(0), 5_000 + LOGIN_HOLD_MAX_MS));
        }
    }

    #[test]
    fn repeated_congestions_hold_the_sessions_of_later_losses_but_not_their_wills() {
        let mut hold = hold(0);
        for at_ms in [101_000, 140_000, 190_000] {
            hold.congestion.advance(1_000, at_ms);
            hold.crowd_congestion.advance(1_000, at_ms);
        }
        assert!(hold.holds_will(lost_at(130_000), 190_000));
        assert!(!hold.holds_will(lost_at(131_000), 190_000));
        assert!(hold.holds_session(lost_at(131_000), 190_000));
    }

    #[test]
    fn a_recovery_holds_wills_and_sessions_only_for_a_while() {
        let stranded = Absence { is_stranded: true, ..lost_at(0) };
        let held = |absence, now_ms| {
            let mut hold = Hold { watched_ms: now_ms, ..hold(0) };
            hold.failover.advance(0, now_ms);
            [hold.holds_will(absence, now_ms), hold.holds_session(absence, now_ms)]
        };
        assert_eq!(held(lost_at(0), 304_000), [false, false], "a client of a healthy node");
        assert_eq!(held(stranded, 304_000), [true, true]);
        assert_eq!(held(stranded, 305_000), [false, true]);
        assert_eq!(held(stranded, 905_000), [false, false]);
    }

    #[test]
    fn a_stranded_session_ends_only_after_a_watch_has_found_no_returns() {
        let stranded = Absence { is_stranded: true, ..lost_at(0) };
        assert!(Hold { watched_ms: 4_000, ..hold(0) }.holds_session(stranded, 6_000));
        assert!(!Hold { watched_ms: 5_000, ..hold(0) }.holds_session(stranded, 6_000));
    }
}
