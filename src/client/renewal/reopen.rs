//! Replaces a session that the cluster has lost.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::registrations::Registration;
use super::restoration::Restoration;
use crate::completion::Completions;
use crate::config::ClientConfig;
use crate::connection::attempts::{Backoff, Purpose, RoundFailed, addresses, round};
use crate::connection::dial::{Dialer, Link};
use crate::connection::state::ConnectionState;
use crate::deliveries::SelectionMark;
use crate::error::{AttemptFailed, SessionEnded};
use crate::shared::Shared;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::{LocalBranches, Welcome};

/// Opens the next session, or returns the reason why the client ends.
pub(crate) async fn reopen(
    shared: &Shared,
    dialer: &Dialer,
    reason: SessionEnded,
) -> Result<(Link, Restoration), SessionEnded> {
    if !shared.config.renew_session || !is_accidental(&reason) || shared.renewal().was_closed {
        return Err(reason);
    }
    let generation = {
        let mut renewal = shared.renewal();
        shared.state.send_replace(ConnectionState::Reconnecting);
        renewal.generation.0 += 1;
        renewal.generation
    };
    shared.receivers().generation = generation;
    let cause = Arc::new(reason.clone());
    let mut completions = Completions::default();
    let places = shared.outbox().abandon(&cause, &mut completions);
    shared.window.give_back(places as usize);
    completions.deliver();

    let mut stop = shared.stop.subscribe();
    let opened = tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => Err(SessionEnded::Closed),
        opened = open(shared, dialer) => opened,
    };
    shared.config.board().is_over();
    let link = opened?;
    let replicated = link.welcome.local.as_ref().map(LocalBranches::replicated).unwrap_or_default();
    if replicated != shared.replicated {
        // Commands would go to the wrong log.
        return Err(reason);
    }
    tracing::warn!(%reason, "a new session replaces the lost one, whose locks are lost");
    let restoration = adopt(shared, &link.welcome, &cause);
    Ok((link, restoration))
}

/// Whether the session ended without a decision by its client, an operator or a newer client.
fn is_accidental(reason: &SessionEnded) -> bool {
    match reason {
        SessionEnded::ByCluster { code, .. } => {
            matches!(code, ErrorCode::NoSuchSession | ErrorCode::Expired | ErrorCode::WrongSecret)
        }
        SessionEnded::AnswersLost { .. } | SessionEnded::Unreachable { .. } => true,
        SessionEnded::Closed | SessionEnded::Lost => false,
    }
}

/// Tries all addresses until one opens a session, or until retrying cannot help.
async fn open(shared: &Shared, dialer: &Dialer) -> Result<Link, SessionEnded> {
    let mut config = ClientConfig { from: None, continues: false, ..shared.config.clone() };
    if let Some(credentials) = shared.renewal().credentials.clone() {
        config.credentials = *credentials;
    }
    let began = shared.clock.now();
    let mut backoff = Backoff::default();
    loop {
        tokio::time::sleep(backoff.next()).await;
        let addresses = addresses(shared, None, true);
        let failures = match round(dialer, &config, &Purpose::Open, &addresses).await {
            Ok(accepted) => return Ok(accepted.link),
            Err(RoundFailed::Over(reason)) => return Err(reason),
            Err(RoundFailed::All(failures)) => failures,
        };
        let refusal = failures.iter().find(|failure| failure.is_final_refusal());
        if let Some(AttemptFailed::Refused { code, text, .. }) = refusal {
            return Err(SessionEnded::ByCluster { code: *code, text: text.clone() });
        }
        if failures.iter().all(AttemptFailed::is_final) {
            let seconds = shared.clock.since(began).as_secs();
            let failures = failures.into_iter().collect();
            return Err(SessionEnded::Unreachable { seconds, failures });
        }
    }
}

/// Switches to the new session, and queues the registrations before any waiting command.
fn adopt(shared: &Shared, welcome: &Welcome, cause: &Arc<SessionEnded>) -> Restoration {
    let is_same_history = {
        let mut facts = shared.facts();
        let is_same = facts.cluster == welcome.cluster && facts.lineage == welcome.lineage;
        facts.renew(welcome, welcome.secret);
        is_same
    };
    let registrations: Vec<Registration> = {
        // Under this lock, a stream that is being dropped either is not repeated or keeps its clean-up command.
        let renewal = shared.renewal();
        while shared.take_cleanup().is_some() {}
        renewal.registrations.iter().cloned().collect()
    };
    let mut deliveries = shared.deliveries();
    deliveries.renew(welcome.lineage, is_same_history);
    let mut completions = Completions::default();
    let mut outbox = shared.outbox();
    // Another thread may have written a command just as the session ended.
    let places = outbox.abandon(cause, &mut completions);
    outbox.renew(welcome.local.as_ref().map(|local| local.last_request));
    if !is_same_history {
        outbox.forget_seen();
    }
    outbox.reconnected(0, false, shared.clock.now());
    for selection in registrations.iter().filter(|it| it.selects()) {
        deliveries.await_current(selection.select_for.unwrap_or_default());
    }
    let restoration = Restoration::send(registrations, &mut outbox, SelectionMark::default());
    drop(outbox);
    drop(deliveries);
    completions.deliver();
    shared.window.give_back(places as usize);
    shared.window.resize(welcome.limits.in_flight_max);
    shared.counters.renewals.fetch_add(1, Ordering::Relaxed);
    shared.state.send_replace(ConnectionState::Connected { node: welcome.node.as_str().into() });
    restoration
}
