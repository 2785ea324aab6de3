//! Connects to another node while the present one is silent or suspended.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;

use super::attempts::{Backoff, Purpose, RoundFailed, addresses, round};
use super::dial::Dialer;
use super::end::End;
use crate::shared::Shared;

/// Why a client looks for another node while the connection is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailoverReason {
    None,
    Silent,
    Suspended(Duration),
    /// The node is about to stop, or another one has taken the session over.
    Leaving,
}

/// Connects to another node while this one is silent or suspended.
pub(super) async fn hedge(
    shared: &Arc<Shared>,
    dialer: &Dialer,
    mut failover_reason: watch::Receiver<FailoverReason>,
    address: &str,
) -> End {
    let mut backoff = Backoff::default();
    loop {
        let failover =
            match failover_reason.wait_for(|failover| *failover != FailoverReason::None).await {
                Ok(failover) => *failover,
                // The sender lives as long as the connection.
                Err(_) => return End::Lost,
            };
        let hint = match failover {
            FailoverReason::Suspended(retry) => retry,
            _ => Duration::ZERO,
        };
        shared.counters.hedges.fetch_add(1, Ordering::Relaxed);
        let others = addresses(shared, Some(address), false);
        let purpose = Purpose::Hedge(shared);
        let attempt = async {
            tokio::time::sleep(hint).await;
            round(dialer, &shared.config, &purpose, &others).await
        };
        let recovered = failover_reason.wait_for(|failover| *failover == FailoverReason::None);
        tokio::select! {
            result = attempt => match result {
                Ok(welcomed) => return End::Switched(Box::new(welcomed)),
                Err(RoundFailed::Over(ended)) => return End::Over(ended),
                Err(RoundFailed::All(_)) => {}
            },
            // The other node may still carry out the move; this node then closes the connection, and the
            // session is resumed.
            _ = recovered => {}
        }
        tokio::time::sleep(backoff.next()).await;
    }
}
