//! The checks of locked roles and principals that a script must pass before it gets into the log.

use super::{SYSTEM_HANDLER, SecurityStore};
use crate::security::script::{Problem, Script, ScriptError, ScriptLine, Statement};

impl SecurityStore {
    /// Whether everybody exists to whom a script has given a lock in this store. Checked before the script gets into the
    /// log. Locks that the `former` store had may remain: their holders may have been removed since.
    ///
    /// # Errors
    /// [`ScriptError`] for the first lock of nobody.
    pub fn check_holders(&self, script: &Script, former: &Self) -> Result<(), ScriptError> {
        script.statements.iter().try_for_each(|ScriptLine { line, column, statement }| {
            let (holder, before) = match statement {
                Statement::LockRole { role, by } => {
                    (by, former.roles.get(role).and_then(|role| role.locked_by.as_ref()))
                }
                Statement::AddPrincipal { name, locked_by: Some(holder), .. } => {
                    (holder, former.principal(name).and_then(|one| one.locked_by.as_ref()))
                }
                _ => return Ok(()),
            };
            if self.principals.contains_key(holder) || before == Some(holder) {
                return Ok(());
            }
            let problem = Problem::NoSuchPrincipal(holder.clone());
            Err(ScriptError { line: *line, column: *column, problem })
        })
    }

    /// Whether a script that has led to this store lets its author log in as nobody who has locked something: with a token
    /// of a locked principal, or by a handler that decides before `system`. Checked before the script gets into the log.
    ///
    /// # Errors
    /// [`ScriptError`] for the first statement that does.
    pub fn check_locks(&self, script: &Script, former: &Self, by: &str) -> Result<(), ScriptError> {
        script.statements.iter().try_for_each(|ScriptLine { line, column, statement }| {
            let checked = match statement {
                // A principal makes its tokens when it logs in to the console.
                Statement::AddToken { hash, principal, .. }
                    if principal != by && former.token(&hash.to_lowercase()).is_none() =>
                {
                    let locked_by =
                        former.principal(principal).and_then(|it| it.locked_by.as_deref());
                    former.check_lock("principal", principal, locked_by, by)
                }
                Statement::Handlers(_) => self.check_first_handlers(former, by),
                _ => Ok(()),
            };
            checked.map_err(|problem| ScriptError { line: *line, column: *column, problem })
        })
    }

    fn check_first_handlers(&self, former: &Self, by: &str) -> Result<(), Problem> {
        let known = former.first_handlers();
        let new = self.first_handlers().into_iter().find(|handler| !known.contains(handler));
        let roles = former.roles.values().map(|role| &role.locked_by);
        let locks = roles.chain(former.principals.values().map(|principal| &principal.locked_by));
        let exists = |holder: &&String| {
            former.principals.contains_key(*holder) && self.principals.contains_key(*holder)
        };
        let holder = locks.flatten().filter(exists).find(|holder| *holder != by);
        match new.zip(holder) {
            Some((handler, holder)) => Err(Problem::HandlerBeforeHolder {
                handler: handler.to_owned(),
                holder: holder.clone(),
            }),
            None => Ok(()),
        }
    }

    /// The handlers that decide before this store does, also about its own principals.
    fn first_handlers(&self) -> Vec<&str> {
        let handlers = self.handlers().into_iter();
        handlers.take_while(|handler| *handler != SYSTEM_HANDLER).collect()
    }
}
