//! Which log a command belongs to: that of the cluster, or the node's local one.

use crate::log::Log;
use crate::session::request::transaction::check_each;
use crate::session::request::translate::InvalidRequest;
use quorate_domain::command::step::Step;
use quorate_domain::command::target::{Access, Target};
use quorate_domain::command::{AcquireLock, Command, PutRemote, PutView};
use quorate_domain::selector::Selector;
use quorate_domain::session::locks::WRITER;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::replicated::ReplicatedTopics;
use quorate_domain::topic::specification::Specification;
use quorate_domain::views::ViewSpecification;
use quorate_protocol::ErrorCode;

/// Every node would have other events.
const NO_TIME_SERIES: &str = "topics that are not replicated cannot be time series";

/// Refuses a command that was sent for the wrong log, and what topics in a local log cannot have.
///
/// # Errors
/// [`InvalidRequest`] names the reason.
pub(crate) fn check(
    command: &Command,
    replicated: &ReplicatedTopics,
    log: Log,
) -> Result<(), InvalidRequest> {
    if replicated.is_all() && log == Log::Cluster {
        return Ok(());
    }
    let (path, access) = match command.target() {
        Target::Path(path, access @ (Access::LookUp | Access::Add(_) | Access::Set { .. })) => {
            (path, access)
        }
        // No other log has these identifiers, and a selector matches in each log.
        Target::Id(..) | Target::Selector(_) => return Ok(()),
        Target::Nothing if matches!(command, Command::Refused(_)) => return Ok(()),
        Target::Path(path, Access::Append(_) | Access::Prepend | Access::Edit(_))
            if !replicated.contains(path) =>
        {
            return refused(ErrorCode::NotTimeSeries, NO_TIME_SERIES);
        }
        _ if log == Log::Node => {
            let text = "the local log only accepts topic commands; send this command with a request number of the cluster's log";
            return refused(ErrorCode::OtherLog, text);
        }
        Target::Path(path, Access::LeaveWill) if !replicated.contains(path) => {
            return refused(ErrorCode::OtherLog, "a will requires a replicated topic");
        }
        Target::Path(
            _,
            Access::Append(_)
            | Access::Prepend
            | Access::Edit(_)
            | Access::LeaveWill
            | Access::PublishWill(_),
        )
        | Target::Copies(_) => return Ok(()),
        Target::Steps(steps) => return check_steps(steps, replicated),
        Target::Nothing => return check_branches(command, replicated),
    };
    match (log, replicated.contains(path)) {
        (Log::Cluster, true) => Ok(()),
        (Log::Cluster, false) => {
            let text = format!(
                "{path} is not replicated: its commands are numbered for the node's local log"
            );
            refused(ErrorCode::OtherLog, &text)
        }
        (Log::Node, true) => {
            let text =
                format!("{path} is replicated: its commands are numbered for the cluster's log");
            refused(ErrorCode::OtherLog, &text)
        }
        (Log::Node, false) => check_local(access),
    }
}

/// The two logs have no common order, so no command can be atomic in both.
fn check_steps(steps: &[Step], replicated: &ReplicatedTopics) -> Result<(), InvalidRequest> {
    check_each(steps, |step| match step.receipt().is_some() || replicated.contains(&step.path) {
        true => Ok(()),
        false => refused(ErrorCode::OtherLog, "a transaction requires replicated topics"),
    })
}

/// Refuses the features that topics in a local log lack.
fn check_local(access: Access<'_>) -> Result<(), InvalidRequest> {
    let specification = access.specification();
    if specification.and_then(Specification::removal).is_some() {
        let text = "topics that are not replicated cannot have a removal policy";
        return refused(ErrorCode::InvalidSpecification, text);
    }
    if specification.and_then(Specification::time_series).is_some() {
        return refused(ErrorCode::InvalidSpecification, NO_TIME_SERIES);
    }
    if access.constraint().is_some_and(|constraint| constraint.asks_for_lock()) {
        let text = "a lock does not protect topics that are not replicated";
        return refused(ErrorCode::InvalidConstraint, text);
    }
    Ok(())
}

/// Whether a removal may find topics in the log that it was sent for; true for all other commands.
#[must_use]
pub(crate) fn removes_here(command: &Command, replicated: &ReplicatedTopics, log: Log) -> bool {
    let Target::Selector(selector) = command.target() else { return true };
    // One that cannot be parsed is refused for that.
    let Ok(selector) = Selector::parse(selector) else { return true };
    replicated.concern(&selector.ranges(), log == Log::Cluster)
}

/// Exclusive writers, views and remote servers concern branches of the cluster's log only.
fn check_branches(command: &Command, replicated: &ReplicatedTopics) -> Result<(), InvalidRequest> {
    let text = match command {
        Command::AcquireLock(AcquireLock { name, .. })
            if writer_of(name).is_some_and(|branch| !replicated.contains(&branch)) =>
        {
            "an exclusive writer requires replicated topics"
        }
        Command::PutView(PutView { specification, .. }) => {
            return check_view(specification, replicated);
        }
        Command::PutQueue(put)
            if Selector::parse(&put.options.selector)
                .is_ok_and(|it| replicated.concern(&it.ranges(), false)) =>
        {
            "a queue can only select replicated branches"
        }
        Command::PutRemote(PutRemote { definition }) => {
            let parts = replicated.divide(&PathRange::branch(&definition.branch));
            if parts.iter().all(|part| part.is_replicated) {
                return Ok(());
            }
            "the branch of a remote server must be replicated"
        }
        _ => return Ok(()),
    };
    refused(ErrorCode::OtherLog, text)
}

/// Views map topics of the cluster's log only.
fn check_view(specification: &str, replicated: &ReplicatedTopics) -> Result<(), InvalidRequest> {
    let Ok(view) = ViewSpecification::parse(specification) else { return Ok(()) };
    match view.names_local_topics(replicated) {
        true => refused(
            ErrorCode::OtherLog,
            "views of topics that are not replicated are not supported yet",
        ),
        false => Ok(()),
    }
}

/// The branch that a lock protects, if it protects one.
fn writer_of(name: &TopicPath) -> Option<TopicPath> {
    let branch = name.as_str().strip_prefix(WRITER)?;
    TopicPath::parse(branch.trim_start_matches('/')).ok()
}

fn refused(code: ErrorCode, text: &str) -> Result<(), InvalidRequest> {
    Err(InvalidRequest::new(code, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::command::step::StepAction;
    use quorate_domain::command::{
        AddTopic, AppendEvent, RemoveTopics, Select, SetByPath, SetTopic, SetWill, Transact, Update,
    };
    use quorate_domain::constraint::Constraint;
    use quorate_domain::id::{Index, TopicId};
    use quorate_domain::session::locks::LockScope;
    use quorate_domain::session::wills::Will;
    use quorate_domain::topic::specification::TopicType;
    use quorate_domain::topic::value::TypedValue;

    fn path(text: &str) -> TopicPath {
        TopicPath::parse(text).unwrap()
    }

    #[test]
    fn each_command_has_one_log() {
        let value = || TypedValue { value_type: TopicType::String, bytes: None };
        let plain = || Specification::plain(TopicType::String);
        let set = |text| Command::SetByPath(SetByPath { path: path(text), value: value() });
        let add =
            |text, specification| Command::AddTopic(AddTopic { path: path(text), specification });
        let will = |text| {
            let will = Will {
                path: path(text),
                value: value(),
                delay_ms: 0,
                options: Default::default(),
                removes_topic: false,
            };
            Command::SetWill(SetWill { will: Some(will) })
        };
        let writer = |text: &str| {
            let name = path(&format!("{WRITER}{text}"));
            Command::AcquireLock(AcquireLock { name, scope: LockScope::Session, wait: false })
        };
        let locked = |text| {
            let constraint = Constraint::locked(path("lock"), Index(1));
            let (path, specification) = (path(text), None);
            Command::SetTopic(SetTopic { path, specification, constraint, value: value() })
        };
        let removal = [("REMOVAL", "when no updates for 1m")];
        let removed = Specification::new(TopicType::String, removal).unwrap();
        let series = Specification::new(TopicType::String, [("TIME_SERIES", "true")]).unwrap();
        let append = |text| {
            let (path, value) = (path(text), value());
            Command::AppendEvent(AppendEvent { path, value, timestamp_ms: None })
        };
        let transaction = |text| {
            let (constraint, action) = (Constraint::no_topic(), StepAction::Check);
            Command::Transact(
                Transact::new(vec![Step { path: path(text), constraint, action }]).unwrap(),
            )
        };
        let update = Update { topic: TopicId(7), stream: None, value: value() };
        let remove = RemoveTopics { selector: "?.*//".to_owned(), from: None };
        let select = Select { scope: String::new(), selector: ">a".to_owned(), select: true };
        // The command; whether the cluster's log takes it, and the local one.
        let cases = [
            (set("flights/1"), true, false),
            (set("trace/EWR"), false, true),
            (add("flights", plain()), true, false),
            (add("trace", plain()), false, true),
            (add("trace", removed.clone()), false, false),
            (add("flights", removed), true, false),
            (add("trace", series.clone()), false, false),
            (add("flights", series), true, false),
            (append("trace"), false, false),
            (append("flights"), true, false),
            (locked("flights"), true, false),
            (locked("trace"), false, false),
            (transaction("flights"), true, false),
            (transaction("trace"), false, false),
            (will("flights"), true, false),
            (will("trace"), false, false),
            (writer("flights"), true, false),
            (writer("trace/EWR"), false, false),
            (Command::Update(update), true, true),
            (Command::RemoveTopics(remove), true, true),
            (Command::Select(select), true, false),
        ];
        let replicated = ReplicatedTopics::all_but(vec![path("trace")]);
        for (command, by_cluster, by_node) in cases {
            let takes = |log| check(&command, &replicated, log).is_ok();
            assert_eq!(
                (takes(Log::Cluster), takes(Log::Node)),
                (by_cluster, by_node),
                "{command:?}"
            );
            assert!(check(&command, &ReplicatedTopics::default(), Log::Cluster).is_ok());
        }
    }

    #[test]
    fn a_removal_concerns_the_logs_that_may_have_its_topics() {
        let replicated = ReplicatedTopics::all_but(vec![path("trace")]);
        for (selector, in_cluster, in_node) in [
            (">trace/EWR", false, true),
            ("?trace//", false, true),
            (">flights/1", true, false),
            ("?.*//", true, true),
            ("?(", true, true),
        ] {
            let remove = RemoveTopics { selector: selector.to_owned(), from: None };
            let removes =
                |log| removes_here(&Command::RemoveTopics(remove.clone()), &replicated, log);
            assert_eq!(
                (removes(Log::Cluster), removes(Log::Node)),
                (in_cluster, in_node),
                "{selector}"
            );
        }
    }
}
