//! Whether a numbered command may be applied: the one order of checks that makes a session's
//! commands apply exactly once and in order.

use super::SessionTable;
use crate::id::{Index, Origin};
use crate::outcome::{Outcome, Rejection};
use crate::session::answered::RequestStatus;

/// What to do with a numbered command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It is the next command: apply it.
    Apply,
    /// It is void, but uses its number.
    Spend(Rejection),
    /// It was applied before, with this answer.
    Repeat(Index, Outcome),
    /// It is void and its number stays open, or has been used before.
    Void(Rejection),
}

/// Checks a command's origin; changes nothing. `rights_version`: how often the permissions of roles have changed.
pub(crate) fn admit(sessions: &SessionTable, origin: &Origin, rights_version: u32) -> Admission {
    let Some(session) = sessions.get(origin.session) else {
        return Admission::Void(Rejection::NoSuchSession);
    };
    if origin.epoch != session.epoch() {
        return Admission::Void(Rejection::StaleEpoch);
    }
    match session.answered().status(origin.request) {
        RequestStatus::Repeat(index, outcome) => Admission::Repeat(index, outcome),
        RequestStatus::Forgotten => Admission::Void(Rejection::Forgotten),
        RequestStatus::Gap => Admission::Void(Rejection::Gap),
        RequestStatus::Next
            if origin.role_version != session.role_version().wrapping_add(rights_version) =>
        {
            Admission::Spend(Rejection::StaleRoles)
        }
        RequestStatus::Next => Admission::Apply,
    }
}
