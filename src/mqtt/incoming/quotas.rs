//! Checks the limit on the topics of a principal before CONNECT has any effect.

use crate::reasons::Refusal;
use quorate_domain::limits::Limit;
use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::context::GatewayContext;
use quorate_protocol::ErrorCode;
use quorate_runtime::telemetry::metrics;

/// Refuses a will whose topic would be refused.
pub(super) fn check_room(
    context: &GatewayContext,
    view: &Machine,
    principal: &str,
    path: &TopicPath,
) -> Result<(), Refusal> {
    let own = view.topics().of_messages().count_of(principal);
    match view.topic_at(path).is_some() || own < context.limits.mqtt.topics_max as usize {
        true => Ok(()),
        false => {
            metrics::limit_exceeded(Limit::MqttTopics);
            let exceeded = Limit::MqttTopics.at(context.limits.mqtt.topics_max.into());
            Err(Refusal::new(ErrorCode::TooMany, exceeded).of_limit_at(path.as_str()))
        }
    }
}
