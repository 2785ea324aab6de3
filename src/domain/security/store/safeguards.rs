//! The safeguards, which scripts could switch on and off before feature level 9.

use super::SecurityStore;
use crate::security::permission::Safeguards;
use crate::security::script::{Script, Statement};

impl SecurityStore {
    /// The safeguards that scripts have enabled.
    pub(crate) fn enabled_safeguards(&self) -> Safeguards {
        self.safeguards
    }

    /// The safeguards by which the machine applies commands. Hosts check new commands against all of them.
    pub(crate) fn safeguards(&self) -> Safeguards {
        if self.leniency.has_optional_safeguards { self.safeguards } else { Safeguards::all() }
    }

    /// The rules as an operator sees them, without statements that have no effect.
    #[must_use]
    pub fn to_effective_script(&self) -> Script {
        let mut script = self.to_script();
        if !self.leniency.has_optional_safeguards {
            let is_idle =
                |statement: &Statement| matches!(statement, Statement::SetSafeguard { .. });
            script.statements.retain(|line| !is_idle(&line.statement));
        }
        script
    }
}
