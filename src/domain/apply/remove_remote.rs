//! Remove a remote server, and with it one page of its topics.

use std::ops::Bound;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::remove_topics::remove;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::limits::{PAGE_ITEMS_MAX, PAGE_VISITS_MAX};
use crate::outcome::Outcome;
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::{GlobalPermission, PathPermission};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::path_range::PathRange;
use crate::topic::tree::TopicTree;

/// Remove a remote server, and with it one page of its topics. A session begins it, and the leader sends the command
/// again until all topics are gone.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoveRemote {
    pub name: String,
    /// Start here; none is the beginning.
    pub from: Option<TopicPath>,
}

#[derive(Archive, Serialize)]
struct RemoveRemoteV1 {
    name: String,
    from: Option<String>,
}

impl StoredCommand for RemoveRemote {
    fn write(&self) -> Packed {
        let from = self.from.as_ref().map(TopicPath::to_string);
        pack(1, &RemoveRemoteV1 { name: self.name.clone(), from })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRemoveRemoteV1 = access(bytes)?;
        let from = archive.from.as_ref().map(|from| TopicPath::parse(from)).transpose()?;
        Ok(Self { name: archive.name.to_string(), from })
    }

    fn sample() -> Self {
        Self { name: "rome".to_owned(), from: Some(samples::path()) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { name: choices.text(&["r", "s", "t"]), from: None }
    }
}

impl CommandRules for RemoveRemote {
    const SENDER: Sender = Sender::Either;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ControlServer)?;
        let Some(remote) = session.topics.remotes().get(&self.name) else { return Ok(()) };
        session.may_in_branch(PathPermission::ModifyTopic, remote.definition.branch.as_str())
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        let text = format!("remove the remote server {}", self.name);
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Members, text))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("remove the remote server {}", self.name)
    }
}

impl RemoveRemote {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Some(remote) = topics.remotes().get(&self.name) else { return Ok(Outcome::Unchanged) };
        let is_continued = context.origin.session == SessionId::CLUSTER;
        if is_continued && !remote.is_leaving {
            // Another one was put under this name meanwhile.
            return Ok(Outcome::Unchanged);
        }
        let (branch, count) = (&remote.definition.branch, remote.topics);
        let start = self.from.clone().map_or(Bound::Unbounded, Bound::Included);
        let rest = PathRange::below(branch).intersection(&PathRange::new(start, Bound::Unbounded));
        let (mut copied, mut next) = (Vec::new(), None);
        for (visits, topic) in topics.range(rest).enumerate() {
            let info = topic.info();
            if visits == PAGE_VISITS_MAX || copied.len() == PAGE_ITEMS_MAX {
                next = Some(info.path.clone());
                break;
            }
            // Those that views have made are theirs.
            if !info.is_reference() {
                copied.push(info.id);
            }
        }
        let removed = remove(topics, &copied, effects);
        topics.remotes_mut().withdraw(&self.name, count.saturating_sub(removed as usize));
        Ok(match is_continued {
            true => Outcome::Removed { count: removed, next },
            false => Outcome::Done,
        })
    }
}
