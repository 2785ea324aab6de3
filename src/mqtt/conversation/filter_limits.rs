//! The limits on filters that the state machine applies.

use quorate_domain::command::SubscriptionLimits;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_gateway::context::GatewayContext;

/// The limits for a command; `None` while some member could not read them.
pub(super) fn limits_of(context: &GatewayContext, view: &Machine) -> Option<SubscriptionLimits> {
    let mqtt = &context.limits.mqtt;
    (view.configuration().feature_level() >= FeatureLevel::BUDGETS).then_some(SubscriptionLimits {
        of_session: mqtt.filters_max,
        shared: mqtt.shared_subscriptions_max,
        overlapping: mqtt.shared_overlap_max,
    })
}
