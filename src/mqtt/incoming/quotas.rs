//! The limits of a principal that the state machine applies. Its refusal is only a code; this names the setting.

use crate::names;
use crate::reasons::Refusal;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::context::GatewayContext;
use quorate_protocol::ErrorCode;

/// The limits of the principal of a session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quotas<'a> {
    pub(super) context: &'a GatewayContext,
    pub(super) session: SessionId,
}

impl Quotas<'_> {
    pub(crate) fn leading_wildcards_max(self) -> u32 {
        self.context.limits.mqtt.leading_wildcards_max
    }

    /// The refusal of a new topic.
    pub(crate) fn explain_addition(self, refusal: Refusal, path: &TopicPath) -> Refusal {
        match refusal.code == ErrorCode::TooMany {
            true => too_many_topics(self.context, path),
            false => refusal,
        }
    }

    /// The refusal of a filter, which has other limits too.
    pub(crate) fn explain_filter(self, refusal: Refusal, filter: &str) -> Refusal {
        let is_counted = names::without_share(filter).is_some_and(|it| it.starts_with(['+', '#']));
        if refusal.code != ErrorCode::TooMany || !is_counted {
            return refusal;
        }
        let (view, most) = (self.context.replication.view(), self.leading_wildcards_max());
        let usage = view.session(self.session).map(|it| view.sessions().usage_of(it.principal()));
        if usage.is_none_or(|usage| usage.unprefixed < most as usize) {
            return refusal;
        }
        let text = format!(
            "{filter:.256}: the sessions of this principal have mqtt.leading_wildcards_max = {most} \
             filters that begin with + or #; close unused sessions, or raise the setting"
        );
        Refusal { text, ..refusal }
    }
}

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
        false => Err(too_many_topics(context, path)),
    }
}

fn too_many_topics(context: &GatewayContext, path: &TopicPath) -> Refusal {
    let text = format!(
        "{path}: the messages of this principal have added mqtt.topics_max = {} topics; \
         remove some, or raise the setting",
        context.limits.mqtt.topics_max
    );
    Refusal::new(ErrorCode::TooMany, text)
}
