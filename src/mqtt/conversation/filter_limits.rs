//! The limits on filters that the state machine applies. Its refusal is only a code; this names the setting.

use crate::names;
use crate::reasons::Refusal;
use quorate_domain::command::SubscriptionLimits;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::selector::Selector;
use quorate_domain::session::table::SharingLimit;
use quorate_gateway::context::GatewayContext;
use quorate_protocol::ErrorCode;

/// The limits for a command; `None` while some member could not read them.
pub(super) fn limits_of(context: &GatewayContext, view: &Machine) -> Option<SubscriptionLimits> {
    let mqtt = &context.limits.mqtt;
    (view.configuration().feature_level() >= FeatureLevel::BUDGETS).then_some(SubscriptionLimits {
        of_session: mqtt.filters_max,
        shared: mqtt.shared_subscriptions_max,
        overlapping: mqtt.shared_overlap_max,
    })
}

/// The refusal of a new filter.
pub(super) fn explain_filter(
    context: &GatewayContext,
    session: SessionId,
    refusal: Refusal,
) -> Refusal {
    explain(context, refusal, |view, limits| {
        let most = limits.of_session;
        (view.session(session)?.selections().len() >= most as usize)
            .then(|| format!("this client has mqtt.filters_max = {most} filters; use wildcards"))
    })
}

/// The refusal of a new member of a group.
pub(super) fn explain_member(
    context: &GatewayContext,
    session: SessionId,
    filter: &str,
    refusal: Refusal,
) -> Refusal {
    explain(context, refusal, |view, SubscriptionLimits { shared, overlapping, .. }| {
        let selector = names::without_share(filter).and_then(names::selector_of)?;
        let selector = Selector::parse(&selector).ok()?;
        let limit = match view.sessions().exceeded_by_sharing(
            session,
            filter,
            &selector,
            shared,
            overlapping,
        )? {
            SharingLimit::Members => {
                format!("mqtt.shared_subscriptions_max = {shared} shared subscriptions")
            }
            SharingLimit::Overlap => format!(
                "mqtt.shared_overlap_max = {overlapping} groups (of up to 40 members) that can match the same name"
            ),
        };
        Some(format!(
            "{filter:.256}: this principal has {limit}, or the cluster has four times as many; close unused sessions"
        ))
    })
}

fn explain(
    context: &GatewayContext,
    refusal: Refusal,
    cause: impl FnOnce(&Machine, SubscriptionLimits) -> Option<String>,
) -> Refusal {
    let view = context.replication.view();
    let limits = limits_of(context, &view).filter(|_| refusal.code == ErrorCode::TooMany);
    match limits.and_then(|limits| cause(&view, limits)) {
        Some(cause) => Refusal { text: format!("{cause}, or raise the setting"), ..refusal },
        None => refusal,
    }
}
