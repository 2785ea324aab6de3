//! The node's permits for expensive work, shared by all sessions.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;

use crate::context::GatewayLimits;
use crate::context::fair_semaphore::FairSemaphore;
use crate::session::network_permits::NetworkPermits;
use crate::session::request::cluster::backups::slots::BackupSlots;
use crate::session::service::PublishRates;
use crate::tcp::waiting_login::LoginUsers;
use quorate_domain::limits::{COMMAND_BYTES_MAX, Exceeded, FairShare, Limit, MISSING_TOPICS_MAX};
use quorate_runtime::memory::{Holder, LARGE_BYTES, Share, SharedPool};
use quorate_runtime::telemetry::metrics;

/// Large fetches that are evaluated at once.
const FETCHES_MAX: usize = 2;
/// Fetches whose expressions may take milliseconds that are evaluated at once.
const EXPENSIVE_FETCHES_MAX: usize = 1;

/// A permit is taken before its work starts. [`NetworkPermits`] also limit the share of one network.
#[derive(Debug)]
pub struct Permits {
    pub handshakes: Arc<NetworkPermits>,
    /// Password checks are slow, so other logins do not queue behind them.
    pub(crate) password_handshakes: Arc<NetworkPermits>,
    /// A principal that has logged in from an address before does not queue behind the unknown names of that address.
    pub(crate) repeated_handshakes: Arc<NetworkPermits>,
    pub(crate) set_aside: SharedPool,
    pub(crate) login_users: LoginUsers,
    /// For writing to a bulk stream.
    pub(crate) bulk: FairSemaphore,
    /// For rows that wait to be sent on bulk streams.
    unread_results: SharedPool,
    unread_results_max: u64,
    pending_reads: SharedPool,
    /// For large fetches, and for texts of metrics.
    pub(super) fetches: FairSemaphore,
    pub(super) expensive_fetches: FairSemaphore,
    pub(super) request_bytes: SharedPool,
    missing_topics: SharedPool,
    pub(super) backups: BackupSlots,
    pub(super) publish_rates: PublishRates,
}

/// What a read or a request holds until its connection has taken the reply.
#[derive(Debug)]
pub(crate) struct ReadPermit {
    pub(crate) _of_session: OwnedSemaphorePermit,
    pub(crate) _of_node: Option<Share>,
}

impl Permits {
    pub(super) fn new(limits: &GatewayLimits) -> Self {
        Self {
            handshakes: NetworkPermits::new(limits.handshakes_max),
            password_handshakes: NetworkPermits::new(limits.handshakes_max),
            repeated_handshakes: NetworkPermits::new(limits.handshakes_max),
            set_aside: SharedPool::default(),
            login_users: LoginUsers::default(),
            bulk: FairSemaphore::new(limits.bulk_streams),
            unread_results: SharedPool::default(),
            unread_results_max: limits.fetches_unsent as u64,
            fetches: FairSemaphore::new(FETCHES_MAX),
            expensive_fetches: FairSemaphore::new(EXPENSIVE_FETCHES_MAX),
            pending_reads: SharedPool::default(),
            request_bytes: SharedPool::default(),
            missing_topics: SharedPool::default(),
            backups: BackupSlots::default(),
            publish_rates: PublishRates::default(),
        }
    }

    /// Counts a large result of a read until its client has taken it.
    pub(super) fn take_result(&self, holder: &Holder) -> Result<Share, Exceeded> {
        let most = self.unread_results_max;
        let share = self.unread_results.take(FairShare::doubled(most), holder, 1);
        share.ok_or_else(|| counted(Limit::UnreadResults.at(most)))
    }

    /// Counts the value of a large request, or of its answer. A handler may take minutes, so these values have a pool of
    /// their own, of the size `most`.
    pub(super) fn take_request(
        &self,
        holder: &Holder,
        bytes: usize,
        most: u64,
    ) -> Result<Share, Exceeded> {
        let size = FairShare::above(most).with_unit(COMMAND_BYTES_MAX as u64);
        let share = self.request_bytes.take(size, holder, bytes as u64);
        share.ok_or_else(|| counted(Limit::RequestBytes.at(most)))
    }

    /// Counts a read or a request as the largest message that has no separate charge, within `bytes`.
    pub(super) fn take_read(&self, holder: &Holder, bytes: u64) -> Result<Share, Exceeded> {
        let most = bytes / LARGE_BYTES as u64;
        let share = self.pending_reads.take(FairShare::doubled(most), holder, 1);
        share.ok_or_else(|| counted(Limit::PendingReads.at(most)))
    }

    /// Counts a selection until the handlers have received its missing topics.
    pub(super) fn take_notice(&self, holder: &Holder) -> Result<Share, Exceeded> {
        let share =
            self.missing_topics.take(FairShare::doubled(MISSING_TOPICS_MAX as u64), holder, 1);
        share.ok_or_else(|| counted(Limit::MissingTopicNotices.exceeded()))
    }
}

/// Counts a refusal in the metrics.
pub(crate) fn counted(exceeded: Exceeded) -> Exceeded {
    metrics::limit_exceeded(exceeded.limit);
    exceeded
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use quorate_domain::limits::{ClientClass, VALUE_BYTES_MAX};

    /// One end user and then a hundred take all that they can. Returns what the first got, and which classes are still served.
    pub(crate) fn after_a_crowd<T>(take: impl Fn(&Holder) -> Option<T>) -> (usize, [bool; 3]) {
        let take_all = |number: usize| {
            let user = Holder { class: ClientClass::EndUser, principal: number.to_string().into() };
            std::iter::from_fn(|| take(&user)).collect::<Vec<T>>()
        };
        let held: Vec<_> = (0..=100).map(take_all).collect();
        assert!(!held[1].is_empty());
        let classes = [ClientClass::EndUser, ClientClass::Backend, ClientClass::Administrator];
        (
            held[0].len(),
            classes.map(|class| take(&Holder { class, principal: "new".into() }).is_some()),
        )
    }

    #[test]
    fn unread_results_are_shared() {
        let permits = Permits::new(&GatewayLimits::default());
        assert_eq!(after_a_crowd(|it| permits.take_result(it).ok()), (1_024, [true; 3]));
    }

    #[test]
    fn pending_reads_are_shared() {
        let permits = Permits::new(&GatewayLimits::default());
        assert_eq!(after_a_crowd(|it| permits.take_read(it, 16 << 20).ok()), (1_024, [true; 3]));
    }

    #[test]
    fn missing_topic_notices_are_shared() {
        let permits = Permits::new(&GatewayLimits::default());
        assert_eq!(after_a_crowd(|it| permits.take_notice(it).ok()), (512, [true; 3]));
    }

    /// A further end user has to retry a large request. Small requests do not use this pool.
    #[test]
    fn request_bytes_are_shared() {
        let permits = Permits::new(&GatewayLimits::default());
        let take = |it: &Holder| permits.take_request(it, VALUE_BYTES_MAX, 16 << 20).ok();
        assert_eq!(after_a_crowd(take), (16, [false, true, true]));
        assert_eq!(permits.request_bytes.used_by("0"), 0);
    }
}
