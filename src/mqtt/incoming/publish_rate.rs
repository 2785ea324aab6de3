//! The limit `mqtt.publish_rate_max`. A connection whose principal is over it is not read, so no message is refused.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::MqttFront;
use quorate_runtime::telemetry::metrics;

/// The longest wait after a message. A connection that waits is kept, also if its client has gone.
const PUBLISH_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time until which a new connection waits. Without that wait, a client could evade the limit by connecting for each
/// message.
pub(crate) fn waits_until(
    front: &MqttFront,
    principal: &Arc<str>,
    now: Instant,
) -> Option<Instant> {
    let rates = front.publish_rates.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
    Some(now + rates.waits(Arc::clone(principal), now)?)
}

/// Counts a message; gives the time until which its connection waits.
pub(crate) fn record(front: &MqttFront, principal: &Arc<str>, now: Instant) -> Option<Instant> {
    let mut rates = front.publish_rates.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
    rates.record_at_most(Arc::clone(principal), PUBLISH_PAUSE_MAX, now);
    let pause = rates.waits(Arc::clone(principal), now)?;
    metrics::mqtt_rate_limited();
    Some(now + pause)
}
