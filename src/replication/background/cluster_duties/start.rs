//! The commands of a node's start: the cluster's bootstrap, the start itself, and a new lineage after a data loss.

use std::collections::BTreeMap;
use std::io;

use super::{ClusterDuties, PATIENCE, POLL_INTERVAL};
use crate::bootstrap::password_hash::{hash_at, random_text};
use crate::cluster::RosterEntry;
use crate::directory::data_dir::random_number;
use crate::status::NodeState;
use quorate_domain::command::{BeginLineage, BootstrapCluster, Command, NodeStarted};
use quorate_domain::configuration::ADMINISTRATOR;
use quorate_domain::id::{Lineage, NodeId};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::Member;
use quorate_domain::outcome::Outcome;
use quorate_runtime::telemetry::event;

impl ClusterDuties {
    /// Waits until the bootstrap command has been applied here, and proposes it while this node
    /// leads. Returns the password if this node generated the one in effect.
    pub(super) async fn await_bootstrap(&self) -> Option<String> {
        let mut own = None;
        loop {
            let applied = {
                let state = self.core.log_state.state.lock();
                let configuration = state.machine.configuration();
                let password = configuration.password(ADMINISTRATOR).map(str::to_owned);
                configuration.identity().map(|_| password)
            };
            if let Some(stored) = applied {
                // Another leader's command may have been applied first, with another password.
                let own: Option<(String, String)> = own;
                let drawn = own.filter(|_| self.settings.admin_password.is_none());
                return drawn
                    .filter(|(hash, _)| Some(hash) == stored.as_ref())
                    .map(|(_, text)| text);
            }
            if self.core.is_leader() && self.core.quorum.is_quorate() {
                if own.is_none() {
                    own = self.admin_password().await;
                }
                let hash = own.as_ref().map(|(hash, _)| hash.clone());
                if let Some(admin_password) = hash {
                    let command = self.bootstrap(admin_password);
                    // A refusal comes at once, so a retry without a pause would block the thread.
                    if self.core.log_state.propose(&command, PATIENCE).await.is_ok() {
                        continue;
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn bootstrap(&self, admin_password: String) -> Command {
        let founder = |founder: &RosterEntry| {
            let RosterEntry { id, name, nonce, role } = founder.clone();
            (id, Member { name: name.as_str().to_owned(), nonce, role })
        };
        let members: BTreeMap<NodeId, Member> = self.roster.members.iter().map(founder).collect();
        Command::BootstrapCluster(BootstrapCluster {
            cluster: self.roster.cluster,
            lineage: self.roster.lineage,
            members,
            admin_password,
            anonymous: self.settings.anonymous,
            feature_level: self.first_level(),
        })
    }

    /// The level at which the cluster begins, so that a founder that dies cannot keep it from serving. If a founder may not read
    /// such a bootstrap, the level rises when all have started.
    fn first_level(&self) -> FeatureLevel {
        let level_of = |founder: &RosterEntry| match founder.id == self.core.member.id {
            true => Some(self.core.member.feature_level),
            false => self.core.peers.hello(founder.id)?.feature_level.map(FeatureLevel),
        };
        let common = self.roster.members.iter().map(level_of).min().flatten();
        common.filter(|level| *level > FeatureLevel::SERVED).unwrap_or_default()
    }

    /// The administrator's password, configured or generated: its hash and its text.
    async fn admin_password(&self) -> Option<(String, String)> {
        let text = match &self.settings.admin_password {
            Some(given) => given.clone(),
            None => random_text()?,
        };
        let (hashed, cost) = (text.clone(), self.settings.password_cost.clone());
        let hash = self.supervisor.blocking("password hash", move || hash_at(&hashed, cost));
        Some((hash.await.ok()??, text))
    }

    /// Proposes this node's start until it is applied here and all sessions of its earlier runs are
    /// detached, one page at a time. While the state is quarantined the check is repeated after the
    /// resync.
    pub(super) async fn await_start(&self) {
        // The node's clients and its duties wait for the start, and both need the common time.
        self.clock.compared().await;
        let member = &self.core.member;
        let command = Command::NodeStarted(NodeStarted {
            node: member.id,
            incarnation: member.incarnation,
            feature_level: member.feature_level,
        });
        loop {
            match self.core.log_state.propose(&command, PATIENCE).await {
                Ok((Outcome::Rejected(reason), _)) => {
                    tracing::error!(event = event::START_REJECTED, %reason, "this node's start was rejected");
                    return;
                }
                Ok((Outcome::Sessions { more: true, .. }, _)) => {}
                Ok(_) if self.is_quarantined() => {
                    while self.is_quarantined() {
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                }
                Ok(_) => return,
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Begins the lineage that a data loss requires and waits until it is applied here. A single
    /// node's directory names it; members draw one.
    pub(super) async fn await_lineage(&self) {
        let (is_over, lineage) = loop {
            match self.lineage_due().await {
                Ok((is_over, lineage)) => break (is_over, lineage),
                Err(error) => {
                    tracing::debug!(%error, "cannot tell yet whether a new lineage is due");
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        };
        let Some(lineage) = lineage else { return };
        // A proposal whose answer came too late may have been applied all the same.
        while self.core.lineage() != lineage {
            let begin = Command::BeginLineage(BeginLineage { lineage });
            if self.core.log_state.propose(&begin, PATIENCE).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        tracing::warn!(
            event = event::LINEAGE_BEGUN,
            %lineage,
            "a new lineage begins: clients start over"
        );
        if is_over && let Err(error) = self.lineage_over.remove().await {
            tracing::warn!(
                event = event::LINEAGE_BEGUN,
                %error,
                "cannot remove the marker of lost entries, so the next start will begin another lineage"
            );
        }
    }

    /// Whether this node knows of a loss, and the lineage to begin if the directory names one.
    async fn lineage_due(&self) -> io::Result<(bool, Option<Lineage>)> {
        let is_over = self.lineage_over.is_there().await?;
        let lineage = match &self.roster.members[..] {
            // An earlier version accepted a loss without the note.
            [_] if is_over
                || (self.roster.changed == 0 && self.roster.lineage != self.core.lineage()) =>
            {
                Some(self.roster.lineage)
            }
            _ if is_over => {
                Some(self.core.lineage().successor(random_number().map_err(io::Error::other)?, &[]))
            }
            _ => None,
        };
        Ok((is_over, lineage))
    }

    fn is_quarantined(&self) -> bool {
        *self.core.state.borrow() == NodeState::Quarantined
    }
}
