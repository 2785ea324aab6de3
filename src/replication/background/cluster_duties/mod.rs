//! Commands that the cluster itself needs. Every node records its `start` and its `capacity`; the leader looks after `members`,
//! `sessions`, `rules`, `removals`, `spent_topics`, `queues` and `views`. All members together change the `switches`.

mod capacity;
mod hold;
mod level;
mod members;
mod queues;
mod recovery;
mod removals;
mod rules;
mod sessions;
mod spent_topics;
mod start;
mod switches;
mod views;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use self::hold::Hold;
pub(crate) use self::level::awaited_level;
use self::members::Silences;
use self::switches::AwaitedChange;
pub(crate) use self::switches::change_waits_for;
use crate::cluster::Roster;
use crate::core::Core;
use crate::directory::marker::Marker;
use crate::log_state::pending::Basis;
use crate::members::reconciliation::LogGrowth;
use crate::settings::BootstrapSettings;
use quorate_domain::command::Command;
use quorate_domain::outcome::Outcome;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{StopSignal, Supervisor};

/// Interval at which pending duties are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Commands for removals and wills that wait for their outcomes at the same time.
const PROPOSED_AT_ONCE: usize = 64;
/// How long a proposal may take before it is made again.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long the only voter of a cluster that expects more waits for a second clock before it acts by date.
pub(crate) const SECOND_CLOCK_PATIENCE: Duration = Duration::from_secs(60);

/// Progress of the bootstrap and of this node's start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Not applied yet.
    Waiting,
    /// Both have been applied here, but the cluster's feature level is too low to serve.
    Held { drawn_password: Option<String> },
    /// The bootstrap and this node's start have been applied here.
    Started {
        /// The administrator's first password, if this node generated it.
        drawn_password: Option<String>,
    },
}

/// The task.
#[derive(Debug)]
pub(crate) struct ClusterDuties {
    pub(crate) core: Arc<Core>,
    /// The members as the node's directory had them; of a new cluster its founders.
    pub(crate) roster: Roster,
    pub(crate) settings: BootstrapSettings,
    /// Whether this node knows of committed entries that the cluster has lost.
    pub(crate) lineage_over: Marker,
    pub(crate) node_lost_timeout: Duration,
    pub(crate) dead_member_timeout: Option<Duration>,
    /// The largest state that this node can hold.
    pub(crate) state_bytes: Option<u64>,
    /// Whether topics that messages have added stay although they never had a value.
    pub(crate) keeps_unset_topics: bool,
    /// Until when the duties that go by date wait for a second voter to confirm the time, as after a restore.
    pub(crate) second_clock_due: Option<Instant>,
    pub(crate) progress: watch::Sender<Progress>,
    pub(crate) clock: Clock,
    pub(crate) supervisor: Supervisor,
}

impl ClusterDuties {
    /// Runs until `stop`.
    pub(crate) async fn run(self, change: Option<AwaitedChange>, mut stop: StopSignal) {
        tokio::select! {
            () = stop.stopped() => {}
            () = self.work(change) => {}
        }
    }

    async fn work(&self, change: Option<AwaitedChange>) {
        let drawn_password = self.await_bootstrap().await;
        self.await_start().await;
        self.await_lineage().await;
        if !self.await_switches(change).await {
            return;
        }
        self.await_served_level(drawn_password.as_ref()).await;
        self.report_capacity().await;
        self.progress.send_replace(Progress::Started { drawn_password });
        let by_date = async {
            while self.awaits_second_clock() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            tokio::join!(self.follow_removal_policies(), self.follow_queues());
        };
        // Removals may take long, and the other duties cannot wait.
        tokio::join!(
            self.lead(),
            by_date,
            self.follow_views(),
            self.follow_rules(),
            self.follow_capacity()
        );
    }

    fn awaits_second_clock(&self) -> bool {
        self.second_clock_due.is_some_and(|due| self.clock.now() < due)
            && !self.core.rpc_server.time_standing.lock().is_known
    }

    /// Proposes what this node has concluded as leader, and apply cannot check again. It is never forwarded: under another
    /// leader a lost node may be back, and expired credentials renewed.
    async fn decide(&self, command: &Command) -> Option<Outcome> {
        if !self.core.is_leader() {
            return None;
        }
        let proposed = self.core.log_state.propose_on(Basis::Leadership, command, PATIENCE).await;
        proposed.ok().map(|(outcome, _)| outcome)
    }

    /// The other duties of a leader.
    async fn lead(&self) {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut leading_since, mut silences) = (None, Silences::default());
        let (mut silent, mut growth) = (Vec::new(), LogGrowth::default());
        let mut hold = Hold::default();
        loop {
            tick.tick().await;
            if !self.core.is_leader() || !self.core.quorum.is_quorate() {
                (leading_since, silences, silent) = (None, Silences::default(), Vec::new());
                growth = LogGrowth::default();
                hold = Hold::default();
                continue;
            }
            let since = *leading_since.get_or_insert_with(|| self.clock.now());
            if self.clock.since(since) >= self.node_lost_timeout {
                self.detach_lost_nodes(&mut silent).await;
            }
            let Some(now_ms) = self.core.log_time.now_ms() else { continue };
            self.update_hold(&mut hold, &silent, now_ms).await;
            self.expire_sessions(&hold, now_ms).await;
            if !self.awaits_second_clock() {
                self.expire_credentials().await;
            }
            self.publish_wills(&hold, now_ms).await;
            self.remove_dead_member(&mut silences).await;
            self.core.align_members(&mut growth).await;
        }
    }
}
