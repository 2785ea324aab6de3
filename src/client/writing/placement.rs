//! The log that a command is sent to: the cluster's log, or the local log of the session's node.

use quorate_model::topic::path::TopicPath;
use quorate_model::topic::replicated::ReplicatedTopics;
use quorate_protocol::command::ClientCommand;

/// Whether a command belongs in the local log, because its topic is not replicated.
pub(super) fn belongs_locally(command: &ClientCommand, replicated: &ReplicatedTopics) -> bool {
    match command {
        ClientCommand::AddTopic { path, .. }
        | ClientCommand::OpenTopic { path }
        | ClientCommand::SetTopic { path, .. }
        | ClientCommand::PatchTopic { path, .. }
        | ClientCommand::OpenStream { path, .. } => {
            !replicated.is_all()
                && TopicPath::parse(path).is_ok_and(|path| !replicated.contains(&path))
        }
        // A selector may match topics of both logs, so the sender of a removal names the log.
        ClientCommand::RemoveTopics { .. } => false,
        // Only replicated topics can be time series, have wills, messages or keys, or be part of transactions.
        ClientCommand::AppendEvent { .. }
        | ClientCommand::EditEvent { .. }
        | ClientCommand::PrependEvents { .. }
        | ClientCommand::Transact { .. }
        | ClientCommand::Publish { .. }
        | ClientCommand::Once { .. }
        | ClientCommand::SetWill { .. } => false,
        // Sessions and the configuration are in the cluster's log.
        ClientCommand::Select { .. }
        | ClientCommand::Listen { .. }
        | ClientCommand::Unlisten { .. }
        | ClientCommand::ControlSessions { .. }
        | ClientCommand::AcquireLock { .. }
        | ClientCommand::ReleaseLock { .. }
        | ClientCommand::RegisterHandler { .. }
        | ClientCommand::UnregisterHandler { .. }
        | ClientCommand::PutQueue { .. }
        | ClientCommand::ManageQueue { .. }
        | ClientCommand::TakeJobs { .. }
        | ClientCommand::PutView { .. }
        | ClientCommand::RemoveView { .. }
        | ClientCommand::PutCollector { .. }
        | ClientCommand::RemoveCollector { .. }
        | ClientCommand::PutRemote(_)
        | ClientCommand::RemoveRemote { .. }
        | ClientCommand::PutBranchMapping { .. } => false,
    }
}
