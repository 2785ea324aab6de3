//! Refused credentials on their way to the audit trail: counted by principal and address, and reported once a second.
//! However many there are, the log gets a few records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

use crate::context::GatewayContext;
use quorate_domain::command::{Command, RecordAudit};
use quorate_domain::limits::AUDIT_NOTES_MAX;
use quorate_domain::security::audit::{AuditAct, AuditNote};
use quorate_runtime::supervisor::StopSignal;

/// Between two reports.
const PERIOD: Duration = Duration::from_secs(1);
/// How long a report may take.
const PATIENCE: Duration = Duration::from_secs(5);
/// The note that counts what is beyond the limit.
const OTHERS: &str = "others";

/// Refusals since the last report.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<Refused, u32>>);

/// Whose credentials were refused, and where they came from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Refused {
    kind: &'static str,
    principal: String,
    address: String,
}

impl Refusals {
    /// Counts a refusal.
    pub(crate) fn count(&self, kind: &'static str, principal: &str, address: &str) {
        let (principal, address) = (principal.to_owned(), address.to_owned());
        let mut refusals = self.0.lock();
        let mut refused = Refused { kind, principal, address };
        if refusals.len() + 1 >= AUDIT_NOTES_MAX && !refusals.contains_key(&refused) {
            refused = Refused { kind: OTHERS, principal: String::new(), address: String::new() };
        }
        let count = refusals.entry(refused).or_default();
        *count = count.saturating_add(1);
    }

    fn take(&self) -> Vec<AuditNote> {
        let mut refusals = self.0.lock();
        let refusals = std::mem::take(&mut *refusals).into_iter();
        let note = |(refused, count): (Refused, u32)| AuditNote {
            act: AuditAct::Refusal,
            principal: refused.principal,
            address: refused.address,
            text: refused.kind.to_owned(),
            count,
        };
        refusals.map(note).collect()
    }
}

/// Reports refusals until `stop`.
pub(crate) async fn run(context: Arc<GatewayContext>, mut stop: StopSignal) {
    let mut turn = tokio::time::interval(PERIOD);
    turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.stopped() => return,
            _ = turn.tick() => {}
        }
        let notes = context.credentials.refusals.take();
        if notes.is_empty() {
            continue;
        }
        let command = Command::RecordAudit(RecordAudit { notes });
        if let Err(error) = context.replication.propose(&command, PATIENCE).await {
            // They are in the node's own log lines and metrics.
            tracing::warn!(%error, "refused credentials are missing in the audit trail");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_makes_few_notes() {
        let refusals = Refusals::default();
        for number in 0..1_000 {
            refusals.count("password", &format!("p{number}"), "10.0.0.1");
            refusals.count("password", "ann", "10.0.0.1");
        }
        let notes = refusals.take();
        assert_eq!(notes.len(), AUDIT_NOTES_MAX);
        let count = |text: &str, principal: &str| {
            let of = |note: &&AuditNote| note.text == text && note.principal == principal;
            notes.iter().find(of).map(|note| note.count)
        };
        assert_eq!(count("password", "ann"), Some(1_000));
        assert_eq!(notes.iter().map(|note| note.count).sum::<u32>(), 2_000);
        assert!(count(OTHERS, "").is_some() && refusals.take().is_empty());
    }
}
