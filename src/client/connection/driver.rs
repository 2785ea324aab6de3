//! The client's only task: it runs one connection after the other until the session is over.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::attempts::{Accepted, PendingResume};
use super::dial::{Dialer, Link};
use super::end::End;
use super::live;
use super::reconnect::reconnect;
use crate::completion::Completions;
use crate::connection::state::ConnectionState;
use crate::deliveries::compaction;
use crate::error::SessionEnded;
use crate::renewal::lifetime;
use crate::renewal::reopen::reopen;
use crate::renewal::restoration::Restoration;
use crate::shared::Shared;
use quorate_protocol::handshake::Verdict;
use quorate_runtime::woken::WhenWoken;

/// Consecutive connections that break the protocol before the session is given up.
const BROKEN_MAX: u32 = 3;

/// Serves the session, and any that replace it, until the client ends.
pub(crate) async fn drive(shared: Arc<Shared>, dialer: Dialer, first: Link) {
    // However this task ends, callers and streams must not wait for ever.
    let guard = Guard { shared: Arc::clone(&shared) };
    let mut link = first;
    let mut restoration = Restoration::default();
    let reason = loop {
        let reason = {
            let watching = pin!(futures::future::join3(
                restoration.finish(&shared),
                lifetime::confirm(&shared),
                compaction::run(&shared)
            ));
            tokio::select! {
                        biased;
                        reason = serve(&shared, &dialer, link) => reason,
                        ((), never, _) = WhenWoken::new(watching) => match never {},
            }
        };
        match Box::pin(reopen(&shared, &dialer, reason)).await {
            Ok(next) => (link, restoration) = next,
            Err(reason) => break reason,
        }
    };
    // A program that has turned renewal off expects the end.
    if shared.config.renew_session && reason != SessionEnded::Closed {
        tracing::warn!(%reason, "the client has stopped");
    }
    shared.end(reason);
    drop(guard);
}

/// Serves one session until it is over.
async fn serve(shared: &Arc<Shared>, dialer: &Dialer, mut link: Link) -> SessionEnded {
    let mut broken = 0;
    loop {
        let address = link.address.clone();
        let end = Box::pin(live::run(shared, dialer, link)).await;
        let welcomed = match end {
            End::Over(reason) => break reason,
            End::Switched(welcomed) => Ok(*welcomed),
            End::Lost => {
                broken = 0;
                Box::pin(reconnect(shared, dialer, &address)).await
            }
            End::Broken(code) => {
                broken += 1;
                tracing::warn!(address, %code, "a node violated the protocol");
                if broken == BROKEN_MAX {
                    let text = "nodes keep violating the protocol".to_owned();
                    break SessionEnded::ByCluster { code, text };
                }
                Box::pin(reconnect(shared, dialer, &address)).await
            }
        };
        match welcomed {
            Ok(welcomed) => match adopt(shared, welcomed) {
                Ok(adopted) => link = adopted,
                Err(reason) => break reason,
            },
            Err(reason) => break reason,
        }
    }
}

struct Guard {
    shared: Arc<Shared>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        // Has no effect if the session has ended already.
        if self.shared.ended().is_none() {
            self.shared.end(SessionEnded::Lost);
        }
    }
}

/// Makes a welcome the session's connection.
fn adopt(shared: &Shared, welcomed: Accepted) -> Result<Link, SessionEnded> {
    let Accepted { link, shown, pending_resume } = welcomed;
    let welcome = &link.welcome;
    let node: Arc<str> = welcome.node.as_str().into();
    let (is_other_lineage, is_same_local_log) = {
        let mut facts = shared.facts();
        let before = (facts.lineage, facts.local);
        let shown = shown.unwrap_or(welcome.secret);
        facts.renew(welcome, shown);
        (before.0 != welcome.lineage, before.1 == facts.local)
    };
    shared.window.resize(welcome.limits.in_flight_max);
    let is_reset = matches!(welcome.verdict, Verdict::Reset { .. });
    let local = welcome.local.as_ref().map(|local| local.lineage);
    let changes_owed = pending_resume == PendingResume::Changes && !is_reset;
    shared.deliveries().reconnected(&node, changes_owed, local);
    let pending_resume = pending_resume != PendingResume::Nothing || is_reset;
    {
        let mut outbox = shared.outbox();
        let (lost, answered) = (welcome.last_request + 1, outbox.first() - 1);
        if lost <= answered {
            return Err(SessionEnded::AnswersLost { first: lost, last: answered });
        }
        if is_other_lineage {
            outbox.forget_seen();
        }
        outbox.reconnected(welcome.last_request, pending_resume, shared.clock.now());
        if is_reset {
            outbox.selects.expect_reset();
        }
        let last = welcome.local.as_ref().map(|local| local.last_request);
        let mut completions = Completions::default();
        let places =
            outbox.use_local_log(last, is_same_local_log, welcome.last_request, &mut completions);
        drop(outbox);
        completions.deliver();
        shared.window.give_back(places as usize);
    }
    shared.counters.reconnects.fetch_add(1, Ordering::Relaxed);
    shared.state.send_replace(ConnectionState::Connected { node });
    Ok(link)
}
