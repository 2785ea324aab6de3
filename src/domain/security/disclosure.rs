//! What somebody learns beside the answer to a question, and the permission for that.
//!
//! Whether an update on a condition is carried out tells a value, and how many sessions a filter selects tells their
//! properties. Past events have values that were corrected since. Whoever adds such a way asks here.

use super::permission::{GlobalPermission, PathPermission};
use super::rights::Rights;
use crate::security::authorizer::Denied;
use crate::session::filter::SessionFilter;

/// Who asks.
#[derive(Debug, Clone, Copy)]
pub struct Asker<'a> {
    /// What it may do.
    pub rights: &'a Rights,
    /// Empty is anonymous.
    pub principal: &'a str,
}

impl Asker<'_> {
    /// Whether it may learn which sessions a filter selects. Everybody may know how many sessions there are, and whoever has
    /// a principal knows its sessions.
    ///
    /// # Errors
    /// [`Denied`] names the missing permission.
    pub fn may_filter(self, filter: &SessionFilter) -> Result<(), Denied> {
        let is_harmless = filter.selects_all()
            || !self.principal.is_empty() && filter.selects_only(self.principal);
        match is_harmless || self.rights.may_globally(GlobalPermission::ViewSession) {
            true => Ok(()),
            false => Err(Denied::Global(GlobalPermission::ViewSession)),
        }
    }
}

/// Whether somebody with these rights may read the events of a time series that were edited since. `path` is where it sees
/// the topic; it needs the permission to read that too.
///
/// # Errors
/// [`Denied`] names the missing permission.
pub fn may_read_edited(rights: &Rights, path: &str) -> Result<(), Denied> {
    let permission = PathPermission::QueryObsoleteTimeSeriesEvents;
    match rights.may(permission, path) {
        true => Ok(()),
        false => Err(Denied::Path(permission, path.to_owned())),
    }
}
