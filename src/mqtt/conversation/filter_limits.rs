//! The limits on filters that the state machine applies.

use quorate_domain::command::SubscriptionLimits;
use quorate_gateway::context::GatewayContext;

pub(super) fn limits_of(context: &GatewayContext) -> SubscriptionLimits {
    let mqtt = &context.limits.mqtt;
    SubscriptionLimits {
        of_session: mqtt.filters_max,
        shared: mqtt.shared_subscriptions_max,
        overlapping: mqtt.shared_overlap_max,
    }
}
