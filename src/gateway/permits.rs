//! The node's permits for expensive work, shared by all sessions.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::context::GatewayLimits;
use crate::session::network_permits::NetworkPermits;
use crate::session::request::cluster::backups::slots::BackupSlots;
use crate::session::service::PublishRates;

/// Large fetches that are evaluated at once.
const FETCHES_MAX: usize = 2;
/// Fetches whose expressions may take milliseconds that are evaluated at once.
const EXPENSIVE_FETCHES_MAX: usize = 1;
/// Requests to other clients with large values that wait for their answers, each of 1 MiB at most.
const LARGE_REQUESTS_MAX: usize = 256;
/// Selections whose missing topics are notified at once; further ones are left out.
const MISSING_TOPICS_MAX: usize = 512;

/// A permit is taken before its work starts. [`NetworkPermits`] also limit the share of one network.
#[derive(Debug)]
pub struct Permits {
    pub handshakes: Arc<NetworkPermits>,
    /// For writing to a bulk stream.
    pub bulk: Semaphore,
    /// For rows that wait to be sent on bulk streams.
    pub(super) unsent_rows: Arc<NetworkPermits>,
    /// For large fetches, and for texts of metrics.
    pub(super) fetches: Semaphore,
    pub(super) expensive_fetches: Semaphore,
    pub(super) large_requests: Arc<NetworkPermits>,
    pub(super) missing_topics: Arc<Semaphore>,
    pub(super) backups: BackupSlots,
    pub(super) publish_rates: PublishRates,
}

impl Permits {
    pub(super) fn new(limits: &GatewayLimits) -> Self {
        Self {
            handshakes: NetworkPermits::new(limits.handshakes_max),
            bulk: Semaphore::new(limits.bulk_streams),
            unsent_rows: NetworkPermits::new(limits.fetches_unsent),
            fetches: Semaphore::new(FETCHES_MAX),
            expensive_fetches: Semaphore::new(EXPENSIVE_FETCHES_MAX),
            large_requests: NetworkPermits::new(LARGE_REQUESTS_MAX),
            missing_topics: Arc::new(Semaphore::new(MISSING_TOPICS_MAX)),
            backups: BackupSlots::default(),
            publish_rates: PublishRates::default(),
        }
    }
}
