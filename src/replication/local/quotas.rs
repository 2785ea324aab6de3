//! The quotas of the cluster's rules, applied to the topics of the local log.

use crate::log_state::state::Turn;
use quorate_domain::command::entry::Payload;
use quorate_domain::command::{Command, Refused};
use quorate_domain::machine::Machine;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::replicated::ReplicatedTopics;

/// Whether a limited branch can have topics that are not replicated.
pub(super) fn limit_local_topics(cluster: &Machine, replicated: &ReplicatedTopics) -> bool {
    let quotas = cluster.configuration().security().store().quotas();
    let mut parents = quotas.keys().filter_map(|parent| TopicPath::parse(parent).ok());
    parents.any(|parent| replicated.concern(&[PathRange::below(&parent)], false))
}

/// Tries an entry on a state that has the quotas, and replaces each command that exceeds one by its refusal. Returns the
/// state after the trial, which has the topics that the changed entry leads to.
pub(super) async fn enforce(
    trial: Box<Machine>,
    index: u64,
    payload: &mut Payload,
) -> Box<Machine> {
    let (mut steps, mut turn) = (trial.steps(index, payload), Turn::begin());
    while steps.advance() {
        turn.yield_if_over().await;
    }
    let (tried, applied) = steps.finish();
    for (proposal, answered) in payload.proposals.iter_mut().zip(&applied.outcomes) {
        if answered.outcome == Outcome::Rejected(Rejection::QuotaExceeded) {
            let code = Rejection::QuotaExceeded.code();
            proposal.command = Command::Refused(Refused { code }).encode();
        }
    }
    Box::new(tried)
}
