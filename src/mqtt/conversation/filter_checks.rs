//! The refusal of filters that could be granted, but would never deliver a message.

use crate::names::{self, BRIDGE_STATES};
use crate::reasons::Refusal;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::selector::Selector;
use quorate_domain::topic::path_range::PathRange;
use quorate_gateway::context::GatewayContext;
use quorate_protocol::ErrorCode;

/// The names of `outgoing/system.rs`.
const FIGURES: [&str; 8] = [
    "$SYS/broker/version",
    "$SYS/broker/uptime",
    "$SYS/broker/clients/connected",
    "$SYS/broker/clients/total",
    "$SYS/brokers",
    "$SYS/brokers/+/version",
    "$SYS/brokers/+/uptime",
    "$SYS/brokers/+/sessions",
];
/// First levels that select a kind of subscription, in this or another broker, and are not part of a topic name.
const KINDS: [&str; 5] = ["$exclusive", "$local", "$oshare", "$queue", "$share"];

/// The selector of a filter that may deliver messages.
pub(super) fn selector_for(
    context: &GatewayContext,
    view: &Machine,
    session: SessionId,
    filter: &str,
) -> Result<String, Refusal> {
    let invalid = |text: String| Refusal::new(ErrorCode::InvalidSelector, text);
    let selector = names::without_share(filter).and_then(names::selector_of);
    let selector = selector.ok_or_else(|| invalid(names::broken_rule(filter)))?;
    match why_silent(filter) {
        Some(text) if !has_topic(context, view, session, &selector) => Err(invalid(text)),
        _ => Ok(selector),
    }
}

/// Whether the session may read no topic that a filter matches. A later rule may allow it, so such a filter is not refused.
pub(super) fn is_unreadable(context: &GatewayContext, session: SessionId, filter: &str) -> bool {
    // The figures below `$SYS` are no topics.
    let wanted = names::without_share(filter).filter(|it| !it.starts_with("$SYS"));
    let view = context.replication.shared_view();
    let Some((wanted, session)) = wanted.zip(view.session(session)) else { return false };
    let rights = context.credentials.rights.of(&view, session);
    let read = PathPermission::ReadTopic;
    if let Some(may_read) = rights.decided_everywhere(read) {
        return !may_read;
    }
    match wanted.split_once(['+', '#']) {
        None => names::path_of(wanted).is_some_and(|path| !rights.may(read, path.as_str())),
        Some((start, _)) => {
            let branch = start.strip_suffix('/').and_then(names::path_of);
            !rights.may_somewhere_in(read, branch.as_ref().map_or("", |path| path.as_str()))
        }
    }
}

/// Why neither the node nor an MQTT client publishes at a name that the filter matches.
fn why_silent(filter: &str) -> Option<String> {
    let wanted = names::without_share(filter)?;
    let first = wanted.split('/').next()?;
    if KINDS.contains(&first) {
        return Some(format!("{first} is not supported in this place of a filter"));
    }
    // Each node sends its figures to its own clients, so no group can share them.
    let figures = FIGURES.iter().filter(|_| !names::is_shared(filter));
    let mut published = figures.chain([&BRIDGE_STATES]);
    (first == "$SYS" && !published.any(|pattern| overlap(wanted, pattern)))
        .then(|| format!("{filter:.256} matches none of the names that are published below $SYS"))
}

/// Whether a name matches both a filter and a pattern, which is a filter without `#`.
fn overlap(filter: &str, pattern: &str) -> bool {
    let mut levels = pattern.split('/');
    for wanted in filter.split('/') {
        if wanted == "#" {
            return true;
        }
        if !levels.next().is_some_and(|level| wanted == "+" || level == "+" || wanted == level) {
            return false;
        }
    }
    levels.next().is_none()
}

/// Whether a client of another protocol publishes in the branch of a selector. A session learns only of a topic that it may read.
fn has_topic(context: &GatewayContext, view: &Machine, session: SessionId, selector: &str) -> bool {
    let Some((session, selector)) = view.session(session).zip(Selector::parse(selector).ok())
    else {
        return false;
    };
    let rights = context.credentials.rights.of(view, session);
    let first = selector.prefix().and_then(|it| view.topics().range(PathRange::branch(it)).next());
    first.is_some_and(|topic| {
        let path = topic.info().path.as_str();
        !names::is_bridge_state(path) && rights.may(PathPermission::ReadTopic, path)
    })
}
