//! The permissions for what the outcome of a command [discloses](crate::security::disclosure).
//!
//! Members of earlier versions do not know [`authorize_indirect`]: the machine asks it under
//! [`disclosure_needs_permission`](crate::legacy::Rules::disclosure_needs_permission).

use crate::command::step::Step;
use crate::command::target::Target;
use crate::command::{Command, ControlSessions, SessionControl};
use crate::constraint::Constraint;
use crate::id::SessionId;
use crate::removal::RemovalPolicy;
use crate::security::authorizer::Denied;
use crate::security::disclosure::Asker;
use crate::security::permission::PathPermission;
use crate::selector::Selector;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::specification::Specification;

/// Whether a session may learn what the outcome of a command tells, and receive what the command has others send it. To be
/// asked beside [`authorize`](super::authorize::authorize).
///
/// # Errors
/// [`Denied`] names the missing permission.
pub fn authorize_indirect(
    command: &Command,
    asker: Asker<'_>,
    sessions: &SessionTable,
) -> Result<(), Denied> {
    if let Target::Path(path, access) = command.target() {
        access.constraint().map_or(Ok(()), |constraint| asker.may_depend_on(constraint, path))?;
        access.specification().map_or(Ok(()), |specification| asker.may_specify(specification))?;
    }
    match command {
        Command::ControlSessions(ControlSessions {
            sessions: controlled,
            control: SessionControl::Select { selector, select: true, .. },
        }) => asker.may_select_for(controlled.iter(), selector, sessions),
        Command::Transact(transaction) => {
            transaction.steps().iter().try_for_each(|step| asker.may_learn_from(step))
        }
        _ => Ok(()),
    }
}

impl Asker<'_> {
    /// The refusal of a transaction tells which step failed.
    pub(super) fn may_learn_from(self, step: &Step) -> Result<(), Denied> {
        self.may_depend_on(&step.constraint, &step.path)?;
        step.specification().map_or(Ok(()), |specification| self.may_specify(specification))
    }

    /// When a topic is removed can depend on the sessions that there are.
    fn may_specify(self, specification: &Specification) -> Result<(), Denied> {
        let policy = specification.removal().and_then(|text| RemovalPolicy::parse(text).ok());
        // One that cannot be parsed is refused for that.
        policy.map_or(Ok(()), |it| it.session_filters().try_for_each(|it| self.may_filter(it)))
    }

    fn may_depend_on(self, constraint: &Constraint, path: &TopicPath) -> Result<(), Denied> {
        let permission = PathPermission::ReadTopic;
        match !constraint.asks_for_value() || self.rights.may(permission, path.as_str()) {
            true => Ok(()),
            false => Err(Denied::Path(permission, path.to_string())),
        }
    }

    /// What it selects for its own principal, it selects for itself.
    fn may_select_for<'a>(
        self,
        mut controlled: impl Iterator<Item = &'a SessionId>,
        selector: &str,
        sessions: &SessionTable,
    ) -> Result<(), Denied> {
        let is_own = |session: &Session| session.principal() == self.principal;
        if !controlled.any(|id| sessions.get(*id).is_some_and(is_own)) {
            return Ok(());
        }
        // One that cannot be parsed is refused for that.
        let Ok(selector) = Selector::parse(selector) else { return Ok(()) };
        let permission = PathPermission::SelectTopic;
        let missing = selector.prefixes().find(|prefix| !self.rights.may(permission, prefix));
        missing.map_or(Ok(()), |prefix| Err(Denied::Path(permission, prefix)))
    }
}
