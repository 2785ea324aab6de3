//! The permission of a session to send a command, by the state that this node has applied.

use tokio::time::Instant;

use super::{RequestedCommand, Session};
use crate::log::Log;
use crate::session::request::placement;
use crate::session::request::transaction::check_each;
use crate::session::request::translate::additions::Additions;
use crate::session::request::translate::{self, InvalidRequest, ParsedCommand};
use quorate_domain::command::Command;
use quorate_domain::command::authorize::{
    authorize, authorize_removal, authorize_step, is_decided, updates_unknown,
};
use quorate_domain::command::disclosure::authorize_indirect;
use quorate_domain::command::step::Step;
use quorate_domain::command::target::Target;
use quorate_domain::constraint::Constraint;
use quorate_domain::limits::ClientClass;
use quorate_domain::limits::READER_TRANSACTION_BYTES_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::security::authorizer::may_add;
use quorate_domain::security::disclosure::Asker;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::tree::TopicTree;
use quorate_domain::trees::SessionTree;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;

/// Topics that a session is known to be permitted to update; past it the checks begin anew.
const PERMITTED_MAX: usize = 32_768;

/// The result of a permission check that a command has passed on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Permission {
    /// It holds unless roles or rules change before the command is applied.
    Final,
    /// It depends on topics that may change, and is checked again when the command is applied.
    CheckAgain,
}

impl Permission {
    fn final_if(is_decided: bool) -> Self {
        if is_decided { Self::Final } else { Self::CheckAgain }
    }
}

impl Session {
    /// A final permission to update a topic is remembered, so that further updates of it are only parsed.
    pub(super) fn parse_and_permit(
        &mut self,
        command: RequestedCommand,
        log: Log,
        now: Instant,
    ) -> Result<(ParsedCommand, Permission), InvalidRequest> {
        let (updated, parsed) = match command {
            RequestedCommand::Update(record) => {
                (Command::updated_topic(&record), translate::update(record)?)
            }
            RequestedCommand::Other(command) => (None, self.parse_charged(Ok(*command), now)?),
            RequestedCommand::Encoded(body) => {
                (None, self.parse_charged(ClientCommand::decode(&body), now)?)
            }
            RequestedCommand::Keyed(keyed) => {
                let (key, command) = *keyed;
                let (mut parsed, permission) = self.parse_and_permit(command, log, now)?;
                parsed.key = Some(Box::new(key));
                return Ok((parsed, permission));
            }
            RequestedCommand::Made(command) => (None, ParsedCommand::of(*command)),
            RequestedCommand::Undecodable(error) => (None, translate::command(Err(error))?),
        };
        if log == Log::Node && parsed.key.is_some() {
            return Err(translate::idempotency::misplaced());
        }
        if updated.is_some_and(|topic| Log::of(topic.0) == log && self.permitted.contains(&topic)) {
            return Ok((parsed, Permission::Final));
        }
        let parsed = self.with_additions(parsed, log);
        let permission = self.permit(&parsed.command, log)?;
        if let (Some(topic), Permission::Final) = (updated, permission)
            && self.rights.decided_everywhere(PathPermission::UpdateTopic).is_none()
        {
            if self.permitted.len() >= PERMITTED_MAX {
                self.permitted.clear();
            }
            self.permitted.insert(topic);
        }
        Ok((parsed, permission))
    }

    /// Adapts a write to the session's permission to add topics, and to the cluster's feature level.
    fn with_additions(&mut self, parsed: ParsedCommand, log: Log) -> ParsedCommand {
        if !Additions::concern(&parsed.command) {
            return parsed;
        }
        let is_pinned = self.level_for(FeatureLevel::SAFE_DEFAULTS) < FeatureLevel::SAFE_DEFAULTS;
        let pinned = is_pinned.then(|| self.context.delivery(log).shared_view());
        let may_add = |path: &TopicPath, constraint: &Constraint| self.may_add(path, constraint);
        Additions { may_add: &may_add, pinned: pinned.as_deref() }.adapt(parsed)
    }

    /// See [`may_add`]. The session may not know its newest rights yet.
    pub(super) fn may_add(&self, path: &TopicPath, constraint: &Constraint) -> bool {
        may_add(&self.rights, path, constraint) || {
            let view = self.context.replication.shared_view();
            let rights = |record| self.context.credentials.rights.of(&view, record);
            view.session(self.session).is_some_and(|it| may_add(&rights(it), path, constraint))
        }
    }

    /// Checks whether the session may send a command to a log.
    fn permit(&self, command: &Command, log: Log) -> Result<Permission, InvalidRequest> {
        let local = self.context.local();
        if let Some(local) = local {
            placement::check(command, local.replicated(), log)?;
            // Clients of earlier versions send removals to both logs, and the one without the topic does not know its owner.
            if !placement::removes_here(command, local.replicated(), log) {
                return Ok(Permission::Final);
            }
        }
        let everywhere = |permission| self.rights.decided_everywhere(permission) == Some(true);
        let is_update = match command {
            Command::SetOrAdd(set) => set.is_plain() && everywhere(PathPermission::ModifyTopic),
            other => other.is_update(),
        };
        if is_update && everywhere(PathPermission::UpdateTopic) {
            return Ok(Permission::Final);
        }
        // The session may not know its newest rights yet.
        let view = self.context.replication.shared_view();
        let newest = view
            .session(self.session)
            .map(|record| self.context.credentials.rights.of(&view, record));
        let rights = newest.as_ref().unwrap_or(&self.rights);
        let asker = Asker { rights, principal: &self.principal };
        if let Command::TakeJobs(take) = command {
            crate::queues::queue_for(&self.context, &view, self.session, &take.queue)
                .map_err(|it| InvalidRequest::new(it.code, it.text))?;
        }
        if let Command::Transact(transaction) = command {
            let record = view.session(self.session);
            let tree = record.and_then(|record| self.context.registry.tree_of(&view, record));
            check_each(transaction.steps(), |step| {
                permit_step(step, asker, tree.as_deref(), &view)
            })?;
            if !transaction.steps().iter().any(Step::is_write) {
                limit_reader(command, asker)?;
            }
            return Ok(Permission::final_if(is_decided(command, rights, view.topics())));
        }
        match (log, local) {
            (Log::Node, Some(local)) => permit_in_local_log(command, asker, &view, &local.view()),
            // A node without a local log gives no command a number for one.
            (Log::Cluster, _) | (Log::Node, None) => permit_in_cluster_log(command, asker, &view),
        }
    }
}

/// Steps name real paths, so a check must not let a reader probe a topic that its session tree hides.
fn permit_step(
    step: &Step,
    asker: Asker<'_>,
    tree: Option<&SessionTree>,
    view: &Machine,
) -> Result<(), InvalidRequest> {
    authorize_step(step, asker, view.topics()).map_err(InvalidRequest::denied)?;
    let is_hidden =
        tree.is_some_and(|tree| tree.topic_path(&step.path).as_ref() != Some(&step.path));
    if is_hidden
        && step.receipt().is_none()
        && !step.is_write()
        && !asker.rights.may(PathPermission::UpdateTopic, step.path.as_str())
    {
        let text = "a branch mapping hides the topic at this path, so a check needs the permission UPDATE_TOPIC";
        return Err(InvalidRequest::new(ErrorCode::PermissionDenied, text));
    }
    Ok(())
}

/// Checks are written to the log, which a session that may only read must not be able to fill with large constraints.
fn limit_reader(command: &Command, asker: Asker<'_>) -> Result<(), InvalidRequest> {
    if asker.rights.may_anywhere(PathPermission::UpdateTopic)
        || command.encode().len() <= READER_TRANSACTION_BYTES_MAX
    {
        return Ok(());
    }
    let text = format!(
        "without the permission UPDATE_TOPIC, checks can have at most {READER_TRANSACTION_BYTES_MAX} bytes in total; \
         compare versions instead of values"
    );
    Err(InvalidRequest::new(ErrorCode::ValueTooLarge, text))
}

fn permit_in_cluster_log(
    command: &Command,
    asker: Asker<'_>,
    view: &Machine,
) -> Result<Permission, InvalidRequest> {
    check_rights(command, asker, view, view.topics())?;
    Ok(Permission::final_if(is_decided(command, asker.rights, view.topics())))
}

/// The local log does not know the session's permissions: its writer asks for them to check again. `view` is the
/// cluster's state, and `local` is the local log's.
fn permit_in_local_log(
    command: &Command,
    asker: Asker<'_>,
    view: &Machine,
    local: &Machine,
) -> Result<Permission, InvalidRequest> {
    let topics = local.topics();
    check_rights(command, asker, view, topics)?;
    check_local_owner(command, asker, view)?;
    if updates_unknown(command, topics) {
        let text = "no topic has this identifier";
        return Err(InvalidRequest::new(ErrorCode::NoSuchTopic, text));
    }
    if let Command::RemoveTopics(remove) = command {
        authorize_removal(remove, asker.rights, asker.principal, topics, local.command_work())
            .map_err(InvalidRequest::denied)?;
        // Other topics may match when it is written.
        return Ok(Permission::CheckAgain);
    }
    Ok(Permission::final_if(is_decided(command, asker.rights, topics)))
}

/// A local log cannot record that an end user has named an owner, whose access would outlast the user's rights.
fn check_local_owner(
    command: &Command,
    asker: Asker<'_>,
    view: &Machine,
) -> Result<(), InvalidRequest> {
    let configuration = view.configuration();
    if let Target::Path(_, access) = command.target()
        && access.specification().is_some_and(|it| it.owner().is_some())
        && asker.rights.entitlement(configuration.security().store(), asker.principal).class
            == ClientClass::EndUser
    {
        let text =
            "an end user cannot name the owner of a local topic; leave out the property OWNER";
        return Err(InvalidRequest::new(ErrorCode::PermissionDenied, text));
    }
    Ok(())
}

/// Checks the permissions that the command names, and the permissions for what its outcome discloses.
fn check_rights(
    command: &Command,
    asker: Asker<'_>,
    view: &Machine,
    topics: &TopicTree,
) -> Result<(), InvalidRequest> {
    authorize(command, asker.rights, asker.principal, topics)
        .and_then(|()| authorize_indirect(command, asker, view.sessions()))
        .map_err(InvalidRequest::denied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::command::{RemoveTopics, SetByPath, Update};
    use quorate_domain::id::TopicId;
    use quorate_domain::security::rights::Rights;
    use quorate_domain::topic::specification::TopicType;
    use quorate_domain::topic::value::TypedValue;

    #[test]
    fn the_local_log_needs_more_checks_than_the_log_of_the_cluster() {
        use Permission::{CheckAgain, Final};

        let value = || TypedValue { value_type: TopicType::String, bytes: None };
        let path = TopicPath::parse("a").unwrap();
        let set = Command::SetByPath(SetByPath { path, value: value() });
        let unknown = Command::Update(Update { topic: TopicId(7), stream: None, value: value() });
        let remove = Command::RemoveTopics(RemoveTopics { selector: ">a".to_owned(), from: None });
        assert!(set.is_update() && unknown.is_update() && !remove.is_update());
        let all = Rights::all();
        let none = Rights::default();
        let denied = Err(ErrorCode::PermissionDenied);
        let view = Machine::new();
        for (command, rights, in_cluster_log, in_local_log) in [
            (&set, &all, Ok(Final), Ok(Final)),
            (&set, &none, denied, denied),
            (&unknown, &all, Ok(CheckAgain), Err(ErrorCode::NoSuchTopic)),
            (&remove, &all, Ok(Final), Ok(CheckAgain)),
        ] {
            let asker = Asker { rights, principal: "ann" };
            let cluster = permit_in_cluster_log(command, asker, &view);
            assert_eq!(cluster.map_err(|invalid| invalid.code), in_cluster_log, "{command:?}");
            let local = permit_in_local_log(command, asker, &view, &Machine::new());
            assert_eq!(local.map_err(|invalid| invalid.code), in_local_log, "{command:?}");
        }
    }
}
