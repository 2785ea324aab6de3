//! Session filters, applied to the sessions of the replicated state.

use std::borrow::Cow;

pub use quorate_model::session::filter::*;

use crate::id::SessionId;
use crate::node::members::Members;
use crate::session::profile::Profile;
use crate::session::record::Session;

/// A session as a filter sees it.
#[derive(Debug)]
pub struct FilteredSession<'a> {
    pub session: SessionId,
    /// Its properties and roles.
    pub profile: &'a Profile,
    /// The name of the node that serves it.
    pub node: Cow<'a, str>,
}

impl<'a> FilteredSession<'a> {
    /// A session of the replicated state.
    #[must_use]
    pub fn of(session: &'a Session, members: &'a Members) -> Self {
        let (id, profile, host) = (session.id(), session.profile(), session.host());
        let name = members.get(host).map(|member| member.name.as_str().into());
        Self { session: id, profile, node: name.unwrap_or_else(|| host.to_string().into()) }
    }
}

impl Filtered for FilteredSession<'_> {
    fn property(&self, key: &str) -> Option<Cow<'_, str>> {
        match key {
            "$SessionId" => Some(self.session.to_string().into()),
            "$ServerName" => Some((&*self.node).into()),
            "$Roles" => Some(roles_property(&self.profile.roles).into()),
            _ => self.profile.properties.get(key).map(Cow::Borrowed),
        }
    }

    fn roles(&self) -> &[String] {
        &self.profile.roles
    }
}

/// The property `$Roles` of a session with these roles.
#[must_use]
pub fn roles_property(roles: &[String]) -> String {
    roles.iter().map(|role| format!("\"{role}\"")).collect::<Vec<_>>().join(",")
}
