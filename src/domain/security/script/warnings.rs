//! Statements that are legal, but probably do not mean what their author thinks.

use super::{Problem, Script, ScriptError, ScriptLine, Statement, quoted};
use crate::security::template::wildcards::wildcard_in;

impl Script {
    /// Refuses a rule whose path looks like a pattern. It would apply only to its literal path, so one that is meant to close a
    /// branch would leave it open. Stored scripts can contain such rules.
    ///
    /// # Errors
    /// [`ScriptError`] for the first such rule.
    pub fn check_paths(&self) -> Result<(), ScriptError> {
        for ScriptLine { line, column, statement } in &self.statements {
            if let Statement::PathPermissions { path, .. }
            | Statement::Isolate(path)
            | Statement::LimitBranches { below: path, .. } = statement
                && let Some(wildcard) = path.segments().find_map(wildcard_in)
            {
                let problem = Problem::Wildcard { path: path.as_str().to_owned(), wildcard };
                return Err(ScriptError { line: *line, column: *column, problem });
            }
        }
        Ok(())
    }

    /// One text for each mapping whose claim is a URL behind a slash. As a JSON pointer, that finds nothing.
    pub fn unescaped_claims(&self) -> impl Iterator<Item = String> {
        self.statements.iter().filter_map(|ScriptLine { line, statement, .. }| {
            let claim = match statement {
                Statement::MapRoles { claim, .. } => claim,
                Statement::MapProperty { source, .. } => &source.claim,
                _ => return None,
            };
            let name = claim.strip_prefix('/').filter(|name| name.contains("://"))?;
            Some(format!(
                "line {line}: the claim is read as a JSON pointer, and finds nothing; write {}",
                quoted(name)
            ))
        })
    }
}
