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

    /// Refuses a will whose topic would be refused, before it replaces the former will of its session.
    pub(super) fn check_room(self, path: &TopicPath, view: &Machine) -> Result<(), Refusal> {
        let own = view
            .session(self.session)
            .map_or(0, |it| view.topics().of_messages().count_of(it.principal()));
        if view.topic_at(path).is_some() || own < self.context.limits.mqtt.topics_max as usize {
            return Ok(());
        }
        Err(self.explain_addition(Refusal::new(ErrorCode::TooMany, ""), path))
    }

    /// The refusal of a new topic.
    pub(crate) fn explain_addition(self, refusal: Refusal, path: &TopicPath) -> Refusal {
        if refusal.code != ErrorCode::TooMany {
            return refusal;
        }
        let text = format!(
            "{path}: the messages of this principal have added mqtt.topics_max = {} topics; \
             remove some, or raise the setting",
            self.context.limits.mqtt.topics_max
        );
        Refusal { text, ..refusal }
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
