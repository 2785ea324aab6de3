//! Passes the proofs of passwords on to the other members, so that the devices of a failed node move without new checks.
//!
//! Each member sends every proof that it knows to each run of every other member once. A member that starts thus gets them all,
//! and a rolling restart loses none.
//!
//! ```text
//! request = proof*        answer = empty
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::proofs::{PROOF_BYTES, Proof, Proofs, subject_of};
use crate::context::GatewayContext;
use quorate_domain::id::NodeId;
use quorate_replication::CallPurpose;

/// Proofs in one call.
const PROOFS_PER_CALL: usize = 4_096;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// New proofs are collected for this long, so that the logins of a fleet share their calls.
const COLLECTING_TIME: Duration = Duration::from_millis(50);
/// Between two searches for members that have started, or whose last call failed.
const INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause after failed calls.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Between two searches for the proofs of passwords that were changed or removed.
const PRUNING_INTERVAL: Duration = Duration::from_secs(60);

/// What one run of a member has received.
struct Progress {
    incarnation: u64,
    /// It has the proofs up to this number.
    sent: u64,
    retry_pause: Duration,
    retry_at: Option<Instant>,
}

/// Accepts the proofs of the other members, and starts the task that sends them the proofs of this one.
pub(crate) fn start(context: &Arc<GatewayContext>) {
    let passwords = Arc::clone(&context.credentials.passwords);
    context.replication.calls().handle(CallPurpose::PasswordProofs, move |request: Bytes| {
        let (proofs, rest) = request.as_chunks::<PROOF_BYTES>();
        let accept = || passwords.proofs.add(proofs.iter().copied().map(Proof));
        std::future::ready(rest.is_empty().then(accept).map(|()| Bytes::new()))
    });
    context.supervisor.spawn_until_stop("password proofs", run(Arc::clone(context)));
}

async fn run(context: Arc<GatewayContext>) {
    let passwords = &context.credentials.passwords;
    let proofs = &passwords.proofs;
    proofs.added.notified().await;
    let mut members: BTreeMap<NodeId, Progress> = BTreeMap::new();
    // A newer proof may be of a hash that this member has not applied yet.
    let mut prunable = (context.clock.now(), proofs.newest());
    loop {
        sleep(COLLECTING_TIME).await;
        follow_members(&context, &mut members);
        join_all(members.iter_mut().map(|(id, progress)| send(&context, proofs, *id, progress)))
            .await;
        if context.clock.since(prunable.0) >= PRUNING_INTERVAL {
            prune(&context, prunable.1).await;
            prunable = (context.clock.now(), proofs.newest());
        }
        if timeout(INTERVAL, proofs.added.notified()).await.is_err() {
            passwords.free_spare_memory();
        }
    }
}

fn follow_members(context: &GatewayContext, members: &mut BTreeMap<NodeId, Progress>) {
    let view = context.replication.view();
    let configuration = view.configuration();
    let mut former = std::mem::take(members);
    for (id, _) in configuration.members().iter() {
        let incarnation = configuration.run(id).incarnation;
        let new = Progress { incarnation, sent: 0, retry_pause: INTERVAL / 2, retry_at: None };
        let known = former.remove(&id).filter(|known| known.incarnation == incarnation);
        members.insert(id, known.unwrap_or(new));
    }
    members.remove(&context.replication.member().id);
}

async fn send(context: &GatewayContext, proofs: &Proofs, member: NodeId, progress: &mut Progress) {
    let replication = &context.replication;
    while progress.sent < proofs.newest()
        && progress.retry_at.is_none_or(|at| at <= context.clock.now())
        && replication.is_up(member, progress.incarnation)
    {
        let (until, page) = proofs.after(progress.sent, PROOFS_PER_CALL);
        let request: Vec<u8> = page.iter().flat_map(|proof| proof.0).collect();
        let purpose = CallPurpose::PasswordProofs;
        if replication.calls().call(member, purpose, &request, CALL_TIMEOUT).await.is_ok() {
            progress.sent = until;
            progress.retry_pause = INTERVAL / 2;
        } else {
            progress.retry_at = Some(context.clock.now() + progress.retry_pause);
            progress.retry_pause = RETRY_PAUSE_MAX.min(2 * progress.retry_pause);
        }
    }
}

async fn prune(context: &GatewayContext, until: u64) {
    let store = context.replication.view().configuration().security().store().clone();
    let passwords = Arc::clone(&context.credentials.passwords);
    let pruning = move || {
        let stored = store.principals().map(|(_, principal)| subject_of(&principal.password));
        passwords.proofs.retain(&stored.collect::<BTreeSet<_>>(), until);
    };
    // An error: the node stops.
    let _stopped = context.supervisor.blocking("password proofs", pruning).await;
}
