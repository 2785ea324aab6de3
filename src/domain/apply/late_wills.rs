//! Keeps a will that the leader has held back from overwriting what its restarted client publishes.
//!
//! The host of an MQTT client publishes such a will before it answers CONNECT. Other clients name their will only after their
//! login, and may have published by then, so their late will is deleted instead.

use crate::command::target::{Access, Target};
use crate::command::{Command, SetWill};
use crate::context::Context;
use crate::id::SessionId;
use crate::session::profile::START_TIME;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::session::wills::{PendingWill, Will};
use crate::topic::tree::TopicTree;

/// The older sessions of the sender's principal whose overdue wills a command supersedes if it succeeds. That takes an equal
/// will, or a write to the topic of both wills.
pub(crate) fn superseded_wills(
    sessions: &SessionTable,
    command: &Command,
    topics: &TopicTree,
    context: &Context,
) -> Vec<SessionId> {
    let (wills, sender) = (sessions.wills(), context.origin.session);
    if !context.rules.late_wills_are_superseded || !wills.is_any_overdue(context.log_time_ms) {
        return Vec::new();
    }
    let (own, is_write) = match (command, wills.get(sender)) {
        (Command::SetWill(SetWill { will: Some(will) }), _) => (will, false),
        (_, Some(own)) if sets_topic_of(command, topics, &own.will) => (&*own.will, true),
        _ => return Vec::new(),
    };
    let is_superseded = |other: SessionId| {
        let PendingWill { will, due_ms } = wills.get(other)?;
        let (former, newer) = (sessions.get(other)?, sessions.get(sender)?);
        Some(
            will.delay_ms > 0
                && !will.is_message()
                && (*due_ms)? < context.log_time_ms
                && former.principal() == newer.principal()
                && former.opened_at() < newer.opened_at()
                && if is_write { follows_loss(newer, former, context)? } else { **will == *own },
        )
    };
    let mut others = wills.few_at(&own.path, Some(sender));
    others.retain(|other| is_superseded(*other) == Some(true));
    others
}

/// Whether a session was opened after another one had lost its client. Otherwise they are of two clients.
fn follows_loss(newer: &Session, former: &Session, context: &Context) -> Option<bool> {
    let age_ms =
        context.wall_time_ms.saturating_sub(newer.properties().get(START_TIME)?.parse().ok()?);
    Some(age_ms <= context.log_time_ms.saturating_sub(former.detached_at_ms()?))
}

fn sets_topic_of(command: &Command, topics: &TopicTree, will: &Will) -> bool {
    match command.target() {
        Target::Id(id, _) => topics.get(id).is_some_and(|it| it.info().path == will.path),
        Target::Path(path, Access::Set { value: Some(_), .. }) => *path == will.path,
        Target::Path(path, _) if matches!(command, Command::PatchTopic(_)) => *path == will.path,
        Target::Steps(steps) => steps.iter().any(|it| it.path == will.path && it.value().is_some()),
        _ => false,
    }
}
