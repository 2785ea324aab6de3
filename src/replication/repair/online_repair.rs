//! Online repair of the log: damage that a read has found in a running node.
//!
//! A damaged record is never returned to a reader. The reader has the segment repaired with a
//! peer's entries and reads again; if that fails, the node stops gracefully and repairs its log at
//! the next start.

use std::sync::Arc;

use quorate_storage::{Log, OnlineRepairError, ReadError, RepairEntries, RepairPlan};
use tokio::sync::Mutex;

use crate::log_state::replay::damage_reports::DamageHandler;
use crate::repair::log_repair::Repair;
use quorate_runtime::supervisor::{Exit, ExitCode};
use quorate_runtime::telemetry::event;

/// Rounds over all peers before a damage that a read waits for counts as permanent.
const ROUNDS: u32 = 20;
/// Damages in one segment that one call repairs.
const DAMAGES_MAX: usize = 64;

/// Repairs one segment at a time; clones share the lock.
#[derive(Debug, Clone)]
pub(crate) struct LogRepairer {
    repair: Repair,
    log: Log,
    turn: Arc<Mutex<()>>,
}

impl LogRepairer {
    pub(crate) fn new(repair: Repair, log: Log) -> Self {
        Self { repair, log, turn: Arc::default() }
    }

    /// For readers that do not know where the log comes from.
    pub(crate) fn handler(&self) -> DamageHandler {
        let repairer = self.clone();
        DamageHandler::new(move |error| {
            let repairer = repairer.clone();
            Box::pin(async move { repairer.repaired(&error).await })
        })
    }

    /// Whether `error` is damage that has been repaired, so that the read can be repeated.
    pub(crate) async fn repaired(&self, error: &ReadError) -> bool {
        let ReadError::Damaged { segment, offset, damage } = error else { return false };
        tracing::error!(
            event = event::LOG_HOLE,
            segment,
            offset,
            %damage,
            "a record that was once durable is damaged"
        );
        let _turn = self.turn.lock().await;
        for _ in 0..DAMAGES_MAX {
            let (log, segment) = (self.log.clone(), *segment);
            let looking = move || log.repair_plan(segment);
            match self.repair.supervisor.blocking("log damage", looking).await {
                Ok(Ok(None)) => return true,
                Ok(Ok(Some(plan))) => {
                    if !self.repair(&plan).await {
                        return false;
                    }
                }
                // Purged meanwhile.
                Ok(Err(OnlineRepairError::Read(ReadError::NoSegment { .. }))) => return true,
                Ok(Err(_)) | Err(_) => return false,
            }
        }
        false
    }

    /// Searches a whole segment for damage and repairs it. Returns whether there was any.
    pub(crate) async fn examine(&self, segment: u64) -> bool {
        let log = self.log.clone();
        let looking = move || log.repair_plan(segment);
        let Ok(found) = self.repair.supervisor.blocking("log scrub", looking).await else {
            return false;
        };
        match found {
            Ok(None) | Err(OnlineRepairError::Read(ReadError::NoSegment { .. })) => false,
            Ok(Some(RepairPlan { hole, .. })) => {
                let damage = hole.damage;
                let found = ReadError::Damaged { segment, offset: hole.offset, damage };
                if !self.repaired(&found).await {
                    let fix = "the repair is retried at the next disk check and at the next start";
                    tracing::warn!(event = event::REPAIR_WAITS, segment, fix, "damage remains");
                }
                true
            }
            Err(error @ OnlineRepairError::NotInPlace) => {
                let fix = "restart this node while the others run";
                tracing::error!(event = event::LOG_HOLE, segment, %error, fix, "damage remains");
                true
            }
            Err(error) => {
                let fix = "check the disk; replace this node if it fails again";
                tracing::error!(event = event::LOG_HOLE, segment, %error, fix, "cannot be read");
                true
            }
        }
    }

    /// Like [`Self::repaired`]; stops the node if the repair fails: the damage is then repaired
    /// before the node takes part again.
    pub(crate) async fn repaired_or_exit(&self, error: &ReadError) -> bool {
        if self.repaired(error).await {
            return true;
        }
        if matches!(error, ReadError::Damaged { .. }) {
            let alone = self.repair.peers.roster().members.len() == 1;
            let dir = self.repair.dir.display();
            let advice = if alone {
                format!("; `quorate log repair --accept-loss {dir}` continues without what is lost")
            } else {
                "; it is repaired from the other nodes at the next start".to_owned()
            };
            self.repair
                .supervisor
                .request_exit(Exit { code: ExitCode::DAMAGED, reason: format!("{error}{advice}") });
        }
        false
    }

    async fn repair(&self, plan: &RepairPlan) -> bool {
        #[cfg(feature = "otlp")]
        let _span = quorate_runtime::telemetry::traces::operation("repair log");
        if let Some(chain_before) = plan.chain.filter(|_| plan.needed.is_empty()) {
            return self.put(plan, RepairEntries { chain_before, records: Vec::new() }).await;
        }
        for _ in 0..ROUNDS {
            for peer in self.repair.peers.connected() {
                let Some((plan, replacement)) = self.repair.entries_from(plan, peer.0).await else {
                    continue;
                };
                let entries = replacement.records.len();
                if self.put(&plan, replacement).await {
                    tracing::warn!(
                        event = event::LOG_REPAIRED,
                        segment = plan.hole.segment,
                        offset = plan.hole.offset,
                        from = plan.needed.start,
                        entries,
                        peer = self.repair.name_of(peer.0),
                        "a hole in the log was filled"
                    );
                    return true;
                }
            }
            if self.repair.peers.roster().members.len() == 1 {
                return false;
            }
            tokio::time::sleep(super::log_repair::ROUND_PAUSE).await;
        }
        false
    }

    async fn put(&self, plan: &RepairPlan, replacement: RepairEntries) -> bool {
        let (log, plan) = (self.log.clone(), plan.clone());
        let repairing = move || log.repair(&plan, &replacement);
        match self.repair.supervisor.blocking("log repair", repairing).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => {
                tracing::warn!(event = event::REPAIR_WAITS, %error, "damage was not repaired");
                false
            }
            Err(_) => false,
        }
    }
}
