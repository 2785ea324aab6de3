//! The limit `mqtt.publish_rate_max`. A connection whose principal is over it is not read, so no message is refused.

use tokio::time::Instant;

use crate::MqttFront;
use quorate_gateway::session::service::Session;
use quorate_runtime::telemetry::metrics;

/// The time until which a new connection waits.
pub(crate) fn waits_until(front: &MqttFront, session: &Session, now: Instant) -> Option<Instant> {
    front.publish_rates.waits_until(session.principal(), rate_of(front, session)?, now)
}

/// Counts a message; gives the time until which its connection waits.
pub(crate) fn record(front: &MqttFront, session: &Session, now: Instant) -> Option<Instant> {
    let until = front.publish_rates.record(session.principal(), rate_of(front, session)?, now)?;
    metrics::mqtt_rate_limited();
    Some(until)
}

fn rate_of(front: &MqttFront, session: &Session) -> Option<u32> {
    front.publish_rate_max.filter(|_| !session.has_rate_of_role())
}
