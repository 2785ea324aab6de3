//! Checks a session's command against its rights. Each command names its permissions in its own file.

use crate::command::step::Step;
use crate::command::target::{Access, Target};
use crate::command::{Command, RemoveTopics};
use crate::removal::RemovalPolicy;
use crate::security::authorizer::{Authorizer, Denied, may_add, may_remove};
use crate::security::disclosure::Asker;
use crate::security::permission::PathPermission;
use crate::security::permission::{Safeguard, Safeguards};
use crate::security::rights::Rights;
use crate::topic::record::Topic;
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;
use crate::work::Work;

/// Whether a session of these rights and this principal may send a command. The owner of a topic may always set and
/// remove it.
///
/// # Errors
/// [`Denied`] names the missing permission.
pub fn authorize(
    command: &Command,
    rights: &Rights,
    principal: &str,
    topics: &TopicTree,
) -> Result<(), Denied> {
    authorize_as(command, &Authorizer { rights, principal, topics, safeguards: Safeguards::all() })
}

/// As [`authorize`], with the safeguards of the entry that is applied.
pub(crate) fn authorize_as(command: &Command, session: &Authorizer<'_>) -> Result<(), Denied> {
    command.authorize(session)?;
    match command.target() {
        Target::Path(_, access) => authorize_policy(access.specification(), session),
        Target::Steps(steps) => {
            steps.iter().try_for_each(|step| authorize_policy(step.specification(), session))
        }
        Target::Nothing | Target::Id(..) | Target::Selector(_) | Target::Copies(_) => Ok(()),
    }
}

/// An imported policy acts with the roles of the importer, so the safeguard lets it name nothing beyond its author's rights.
fn authorize_policy(
    specification: Option<&Specification>,
    session: &Authorizer<'_>,
) -> Result<(), Denied> {
    let is_guarded = session.safeguards.has(Safeguard::PoliciesNeedPermission);
    let text = specification.filter(|_| is_guarded).and_then(Specification::removal);
    let policy = text.and_then(|text| RemovalPolicy::parse(text).ok());
    let Some(target) = policy.as_ref().and_then(RemovalPolicy::target) else { return Ok(()) };
    target
        .prefixes()
        .try_for_each(|prefix| session.may_in_branch(PathPermission::ModifyTopic, &prefix))
}

/// Checks all permissions for one step of a transaction, including those for what its outcome discloses.
///
/// # Errors
/// [`Denied`] names the missing permission.
pub fn authorize_step(step: &Step, asker: Asker<'_>, topics: &TopicTree) -> Result<(), Denied> {
    let session = Authorizer {
        rights: asker.rights,
        principal: asker.principal,
        topics,
        safeguards: Safeguards::all(),
    };
    step.authorize(&session)?;
    authorize_policy(step.specification(), &session)?;
    asker.may_learn_from(step)
}

/// Whether a permission that [`authorize`] has found here lasts until the command is applied, as long as the rights do
/// not change. Other topics may be there by then.
#[must_use]
pub fn is_decided(command: &Command, rights: &Rights, topics: &TopicTree) -> bool {
    if let Command::SetOrAdd(set) = command
        && !may_add(rights, &set.path, &set.constraint)
    {
        return false;
    }
    match command.target() {
        // Identifiers are a counter: a client can guess those that the next topics will have.
        Target::Id(topic, _) => topics.get(topic).is_some(),
        // The owner of the topic may do that too, and the next topic at the path may have another one.
        Target::Path(path, Access::Set { .. } | Access::Append(_) | Access::LeaveWill) => {
            rights.may(PathPermission::UpdateTopic, path.as_str())
        }
        Target::Path(
            _,
            Access::LookUp
            | Access::Prepend
            | Access::Add(_)
            | Access::Edit(_)
            | Access::PublishWill(_),
        )
        | Target::Selector(_)
        | Target::Copies(_) => true,
        Target::Steps(steps) => steps.iter().all(|step| step.is_decided(rights)),
        // The removal names no branch, and the remote server may be put or moved before it is applied.
        Target::Nothing => !matches!(command, Command::RemoveRemote(_)),
    }
}

/// Whether a command updates a topic by an identifier that no topic has.
#[must_use]
pub fn updates_unknown(command: &Command, topics: &TopicTree) -> bool {
    matches!(command.target(), Target::Id(topic, _) if topics.get(topic).is_none())
}

/// Whether such a session may remove all topics that a command would remove now, for a machine that does not know the
/// session's permissions. `work` is what that machine gives a command, so that both end the page at the same topic.
///
/// # Errors
/// [`Denied`] names the missing permission.
pub fn authorize_removal(
    command: &RemoveTopics,
    rights: &Rights,
    principal: &str,
    topics: &TopicTree,
    work: Work,
) -> Result<(), Denied> {
    if rights.decided_everywhere(PathPermission::ModifyTopic) == Some(true) {
        return Ok(());
    }
    let matching = command.matching(topics, work);
    let mut infos = matching.iter().filter_map(|id| topics.get(*id)).map(Topic::info);
    match infos.all(|info| may_remove(info, rights, principal)) {
        true => Ok(()),
        // Who may not read a topic does not learn of it.
        false => Err(Denied::Path(PathPermission::ModifyTopic, String::new())),
    }
}
