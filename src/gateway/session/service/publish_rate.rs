//! The publish rate, from the settings or from a role. A connection whose principal is over it is not read, so no write is refused.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Session;
use crate::context::GatewayContext;
use quorate_domain::command::Command;
use quorate_domain::command::target::{Access, Target};
use quorate_domain::security::entitlement::Entitlement;
use quorate_protocol::read::Query;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::rate_limit::{Quota, RateLimiter};
use quorate_runtime::telemetry::metrics;

/// The longest wait after a write. A connection that waits is kept, also if its client has gone.
pub(super) const WRITE_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The estimated work that counts as one write.
const WORK_PER_WRITE: usize = 1_000_000;
/// How often principals that have their whole burst again are forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The writes of each principal on this node. Only principals that have written in the last three seconds take memory,
/// so none has to be left unlimited for lack of room.
#[derive(Debug, Default)]
pub struct PublishRates {
    recent: Mutex<Recent>,
}

#[derive(Debug, Default)]
struct Recent {
    by_principal: HashMap<Arc<str>, RateLimiter>,
    swept_at: Option<Instant>,
}

impl PublishRates {
    /// Counts a write; gives the time until which its connection waits. The rate is also the size of a burst.
    pub fn record(&self, principal: &Arc<str>, per_s: u32, now: Instant) -> Option<Instant> {
        let quota = Quota { count: per_s, per_s };
        let mut recent = self.recent.lock();
        if recent.swept_at.is_none_or(|at| now >= at + SWEEP_INTERVAL) {
            recent.by_principal.retain(|_, limiter| !limiter.is_idle(now));
            recent.swept_at = Some(now);
        }
        let limiter = recent.by_principal.entry(Arc::clone(principal)).or_default();
        limiter.record_at_most(quota, WRITE_PAUSE_MAX, now);
        limiter.waits_until(quota, now)
    }

    /// The time until which a new connection waits. Without that wait, a client could evade the limit by connecting for
    /// each write.
    pub fn waits_until(&self, principal: &str, per_s: u32, now: Instant) -> Option<Instant> {
        let quota = Quota { count: per_s, per_s };
        let recent = self.recent.lock();
        recent.by_principal.get(principal)?.waits_until(quota, now)
    }
}

impl Session {
    /// Counts a message that the front has read, for a front that reads ahead of the commands that it submits. The session then
    /// no longer counts the commands for messages.
    pub fn count_message(&mut self, now: Instant) {
        self.are_messages_counted = true;
        self.count_write(now);
    }

    /// Counts a write against the rate of the principal; see [`held_until`](Self::held_until).
    fn count_write(&mut self, now: Instant) {
        let Some(rate) = rate_of(&self.context, self.entitlement) else { return };
        self.limited_until = self.context.permits.publish_rates.record(&self.principal, rate, now);
        if self.limited_until.is_some() {
            metrics::publish_rate_limited();
            self.keep_leases(self.limited_until, now);
        }
    }

    /// Counts the writes of a command, and the work of compiling its expressions.
    pub(super) fn count_command(&mut self, command: &Command, work: usize, now: Instant) {
        self.activity().updates.add(updates(command) as u64);
        if rate_of(&self.context, self.entitlement).is_some() {
            let is_message =
                matches!(command, Command::PublishMessage(_) | Command::AddMessageTopic(_));
            let writes = if is_message && self.are_messages_counted { 0 } else { writes(command) };
            (0..writes + work / WORK_PER_WRITE).for_each(|_| self.count_write(now));
        }
    }

    /// Counts a change of the security rules, which arrives as a read.
    pub(super) fn count_query(&mut self, query: &Query, now: Instant) {
        if matches!(
            query,
            Query::SetAnonymous(_)
                | Query::SetPassword(_)
                | Query::ChangeSecurity(_)
                | Query::AddToken(_)
                | Query::RevokeLogins(_)
        ) {
            self.count_write(now);
        }
    }

    /// Whether a role sets its publish rate, in place of the settings.
    #[must_use]
    pub fn has_rate_of_role(&self) -> bool {
        self.entitlement.limits.writes.is_some()
    }
}

/// The writes per second of a client; `None` is no limit.
pub(super) fn rate_of(context: &GatewayContext, entitlement: Entitlement) -> Option<u32> {
    match entitlement.limits.writes {
        Some(rate) => u32::try_from(rate).ok(),
        None => context.limits.configured.publish_rate_max,
    }
}

/// The writes of a command that concern single topics.
fn updates(command: &Command) -> usize {
    match command.target() {
        Target::Id(..) | Target::Path(..) | Target::Steps(_) => writes(command),
        Target::Nothing | Target::Copies(_) | Target::Selector(_) => 0,
    }
}

fn writes(command: &Command) -> usize {
    if let Command::PrependEvents(prepend) = command {
        return prepend.events.len().max(1);
    }
    match command.target() {
        _ if !command.is_rate_limited() => 0,
        Target::Copies(_) | Target::Path(_, Access::LookUp | Access::PublishWill(_)) => 0,
        Target::Nothing | Target::Id(..) | Target::Path(..) | Target::Selector(_) => 1,
        // A transaction that only checks is written to the log too.
        Target::Steps(steps) => steps.iter().filter(|step| step.is_write()).count().max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn each_of_many_principals_has_its_rate_and_idle_ones_are_forgotten() {
        let (rates, now) = (PublishRates::default(), Clock::system().now());
        let after = |ms| Some(now + Duration::from_millis(ms));
        for number in 0..10_000 {
            let principal: Arc<str> = format!("user {number}").into();
            let waits = [(); 5].map(|()| rates.record(&principal, 2, now));
            assert_eq!(waits, [None, None, after(500), after(1_000), after(1_000)]);
        }
        assert_eq!(rates.record(&Arc::from("user 0"), 2, now + Duration::from_secs(2)), None);
        assert_eq!(rates.recent.lock().by_principal.len(), 1);
    }
}
