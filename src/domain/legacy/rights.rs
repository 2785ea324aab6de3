//! The rights that sessions had before feature level 4, when every session with a principal could write topics.

use crate::id::SessionId;
use crate::security::store::{ROLE_CLIENT, ROLE_TOPIC_CONTROL};
use crate::session::record::Session;
use crate::session::table::SessionTable;

/// Gives the open sessions that could write topics the role that now permits it.
pub(crate) fn keep_former_rights(sessions: &mut SessionTable) {
    let could_write = |session: &&Session| {
        let has = |role: &str| session.roles().iter().any(|own| own == role);
        has(ROLE_CLIENT) && !has(ROLE_TOPIC_CONTROL) && !session.principal().is_empty()
    };
    let writers: Vec<SessionId> = sessions.iter().filter(could_write).map(Session::id).collect();
    for id in writers {
        sessions.change(id, |session| session.grant_role(ROLE_TOPIC_CONTROL));
    }
}
