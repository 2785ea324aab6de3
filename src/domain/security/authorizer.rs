//! Permission checks for topics, branches, selectors and locks, and the error that names a missing permission.

use std::fmt;

use super::permission::{GlobalPermission, PathPermission};
use super::permission::{Safeguard, Safeguards};
use super::rights::{Rights, group_of};
use super::script::quoted;
use crate::constraint::Constraint;
use crate::id::TopicId;
use crate::selector::{Selector, SelectorKind};
use crate::session::locks::{AUTHENTICATOR, WRITER};
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;

/// A permission that is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// One that does not depend on a path.
    Global(GlobalPermission),
    /// One at a path; empty is the whole tree.
    Path(PathPermission, String),
    /// One at a path or somewhere below it.
    Branch(PathPermission, String),
    /// One for a topic that the client has named by its identifier, and whose path it must not learn.
    HiddenTopic(PathPermission),
    /// A role for which this group of shared subscriptions is reserved.
    Group(String),
    /// The right to give this role to sessions, or to take it from them.
    Role(String),
}

/// Whether sessions of these rights may hold the lock of a name.
///
/// # Errors
/// [`Denied`] names the missing permission.
pub fn authorize_lock(name: &str, rights: &Rights, safeguards: Safeguards) -> Result<(), Denied> {
    if name.starts_with(AUTHENTICATOR) {
        may_globally(rights, GlobalPermission::Authenticate)?;
        return may_globally(rights, GlobalPermission::RegisterHandler);
    }
    match name.strip_prefix(WRITER) {
        // It keeps all others from writing there.
        Some(branch) => {
            if safeguards.has(Safeguard::WriterLocksNeedPermission) {
                may(rights, PathPermission::AcquireLock, branch)?;
            }
            may_in_branch(rights, PathPermission::UpdateTopic, branch)
        }
        None => may(rights, PathPermission::AcquireLock, name),
    }
}

/// Whether a session of these rights and this principal may remove a topic.
#[must_use]
pub fn may_remove(topic: &TopicInfo, rights: &Rights, principal: &str) -> bool {
    rights.may(PathPermission::ModifyTopic, topic.path.as_str())
        || !topic.owner_needs_permission
            && topic.specification.owner().is_some_and(|owner| owner == principal)
}

/// Whether a write under this constraint may ask to add its topic: the rights allow that, or the constraint rules it out.
#[must_use]
pub fn may_add(rights: &Rights, path: &TopicPath, constraint: &Constraint) -> bool {
    rights.may(PathPermission::ModifyTopic, path.as_str()) || constraint.needs_topic()
}

fn may_globally(rights: &Rights, permission: GlobalPermission) -> Result<(), Denied> {
    match rights.may_globally(permission) {
        true => Ok(()),
        false => Err(Denied::Global(permission)),
    }
}

fn may(rights: &Rights, permission: PathPermission, path: &str) -> Result<(), Denied> {
    match rights.may(permission, path) {
        true => Ok(()),
        false => Err(Denied::Path(permission, path.to_owned())),
    }
}

fn may_in_branch(rights: &Rights, permission: PathPermission, branch: &str) -> Result<(), Denied> {
    match rights.may_in_branch(permission, branch) {
        true => Ok(()),
        false => Err(Denied::Branch(permission, branch.to_owned())),
    }
}

/// Checks the permissions of one session against the current topics.
pub(crate) struct Authorizer<'a> {
    pub(crate) rights: &'a Rights,
    /// Empty is anonymous.
    pub(crate) principal: &'a str,
    pub(crate) topics: &'a TopicTree,
    pub(crate) safeguards: Safeguards,
}

impl Authorizer<'_> {
    pub(crate) fn may_globally(&self, permission: GlobalPermission) -> Result<(), Denied> {
        may_globally(self.rights, permission)
    }

    pub(crate) fn may(&self, permission: PathPermission, path: &str) -> Result<(), Denied> {
        may(self.rights, permission, path)
    }

    pub(crate) fn may_in_branch(
        &self,
        permission: PathPermission,
        branch: &str,
    ) -> Result<(), Denied> {
        may_in_branch(self.rights, permission, branch)
    }

    pub(crate) fn updates(&self, topic: TopicId) -> Result<(), Denied> {
        if self.rights.decided_everywhere(PathPermission::UpdateTopic) == Some(true) {
            return Ok(());
        }
        match self.topics.get(topic) {
            Some(topic) => {
                let path = &topic.info().path;
                // Identifiers are a counter, so errors with paths would list all topics.
                self.updates_at(path).map_err(|denied| {
                    match self.rights.may(PathPermission::ReadTopic, path.as_str()) {
                        true => denied,
                        false => Denied::HiddenTopic(PathPermission::UpdateTopic),
                    }
                })
            }
            // There is nothing to protect, but who may not write need not learn that.
            None if self.rights.may_anywhere(PathPermission::UpdateTopic) => Ok(()),
            None => Err(Denied::Path(PathPermission::UpdateTopic, String::new())),
        }
    }

    pub(crate) fn updates_at(&self, path: &TopicPath) -> Result<(), Denied> {
        let permitted = self.may(PathPermission::UpdateTopic, path.as_str());
        permitted.or_else(|denied| if self.owns(path) { Ok(()) } else { Err(denied) })
    }

    /// In this order, so that a session without permissions does not learn whether the topic exists.
    pub(crate) fn sets_or_adds(
        &self,
        path: &TopicPath,
        constraint: &Constraint,
    ) -> Result<(), Denied> {
        self.updates_at(path)?;
        match may_add(self.rights, path, constraint) || self.topics.at(path).is_some() {
            true => Ok(()),
            false => Err(Denied::Path(PathPermission::ModifyTopic, path.to_string())),
        }
    }

    /// Checks an edit of an event of a time series. An event that this node has not applied yet counts as the session's own.
    pub(crate) fn edits(&self, path: &TopicPath, original: u64) -> Result<(), Denied> {
        let any = self.may(PathPermission::EditTimeSeriesEvents, path.as_str());
        if any.is_ok() || !self.rights.may(PathPermission::EditOwnTimeSeriesEvents, path.as_str()) {
            return any;
        }
        let series = self.topics.at(path).and_then(Topic::series);
        let author = series.and_then(|series| Some(&series.get(original)?.author));
        let is_own =
            author.is_none_or(|author| **author == *self.principal && !self.principal.is_empty());
        if is_own { Ok(()) } else { any }
    }

    fn owns(&self, path: &TopicPath) -> bool {
        let topic = self.topics.at(path).filter(|topic| {
            !topic.info().owner_needs_permission
                || self.rights.may(PathPermission::ModifyTopic, path.as_str())
        });
        let owner = topic.and_then(|topic| topic.info().specification.owner());
        owner.is_some_and(|owner| !self.principal.is_empty() && owner == self.principal)
    }

    /// Topics that it may not remove are left out when the selector is applied.
    pub(crate) fn removes(&self, selector: &str) -> Result<(), Denied> {
        let own = selector.strip_prefix('>').and_then(|path| TopicPath::parse(path).ok());
        match own {
            Some(path) => self.removes_at(&path),
            None if self.rights.may_anywhere(PathPermission::ModifyTopic) => Ok(()),
            None => Err(Denied::Path(PathPermission::ModifyTopic, String::new())),
        }
    }

    pub(crate) fn removes_at(&self, path: &TopicPath) -> Result<(), Denied> {
        if self.owns(path) { Ok(()) } else { self.may(PathPermission::ModifyTopic, path.as_str()) }
    }

    pub(crate) fn joins(&self, subscription: &str) -> Result<(), Denied> {
        let closed = group_of(subscription).filter(|_| !self.rights.may_join(subscription));
        closed.map_or(Ok(()), |group| Err(Denied::Group(group.to_owned())))
    }

    pub(crate) fn selects(&self, selector: &str) -> Result<(), Denied> {
        if self.rights.decided_everywhere(PathPermission::SelectTopic) == Some(true) {
            return Ok(());
        }
        // One that cannot be parsed is refused for that.
        let Ok(selector) = Selector::parse(selector) else { return Ok(()) };
        let mut prefixes = selector.prefixes();
        prefixes.try_for_each(|prefix| self.may(PathPermission::SelectTopic, &prefix))
    }

    /// As [`Self::selects`], but a pattern may also begin above the paths that the session is confined to.
    pub(crate) fn selects_readable(&self, selector: &str) -> Result<(), Denied> {
        self.selects(selector).or_else(|denied| {
            let pattern =
                Selector::parse(selector).ok().filter(|it| it.kind() == SelectorKind::Split);
            let may = |it: Selector| {
                self.rights.may_select_readable_in(it.prefix().map_or("", TopicPath::as_str))
            };
            if pattern.is_some_and(may) { Ok(()) } else { Err(denied) }
        })
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Global(permission) => write!(to, "this needs the permission {permission}"),
            Self::Path(permission, path) | Self::Branch(permission, path) if path.is_empty() => {
                write!(to, "this needs the permission {permission} for the whole tree")
            }
            Self::Path(permission, path) => {
                write!(to, "this needs the permission {permission} at {path}")
            }
            Self::Branch(permission, branch) => {
                write!(to, "this needs the permission {permission} at {branch} and all paths below")
            }
            Self::HiddenTopic(permission) => {
                write!(to, "this needs the permission {permission} for the topic")
            }
            Self::Role(role) => write!(
                to,
                "this needs the permission MODIFY_SECURITY, or this rule for a role R of your session: \
                 set \"R\" assignable roles [{}]",
                quoted(role)
            ),
            Self::Group(group) => {
                write!(to, "the shared group {group} is reserved for other roles")
            }
        }
    }
}
