//! Session filters, applied to the sessions of the replicated state.

use std::borrow::Cow;
use std::collections::BTreeMap;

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
            _ => self.profile.property(key).map(Cow::Borrowed),
        }
    }

    fn roles(&self) -> &[String] {
        &self.profile.roles
    }
}

/// The properties of a session in one allocation. In a map, each key and each value is a separate allocation, and a
/// filter over more sessions than the processor's cache holds waits for the memory at each comparison.
///
/// Each property is `key length · value length · key · value`, with each length as one ASCII character.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PackedProperties(Box<str>);

impl PackedProperties {
    /// Longer properties are not copied, so that the copy fits into the fixed part of a session's estimated memory.
    const PACKED_BYTES: usize = 384;

    /// `None` if they are too long.
    pub(super) fn of(properties: &BTreeMap<String, String>) -> Option<Self> {
        let bytes: usize = properties.iter().map(|(key, value)| 2 + key.len() + value.len()).sum();
        if bytes > Self::PACKED_BYTES {
            return None;
        }
        let length =
            |text: &str| u8::try_from(text.len()).ok().filter(u8::is_ascii).map(char::from);
        let mut packed = String::with_capacity(bytes);
        for (key, value) in properties {
            packed.extend([length(key)?, length(value)?]);
            packed.push_str(key);
            packed.push_str(value);
        }
        Some(Self(packed.into()))
    }

    pub(super) fn get(&self, wanted: &str) -> Option<&str> {
        let mut rest = &*self.0;
        while let &[key_bytes, value_bytes, ..] = rest.as_bytes() {
            let (key, after) = rest.get(2..)?.split_at_checked(key_bytes.into())?;
            let (value, after) = after.split_at_checked(value_bytes.into())?;
            if key == wanted {
                return Some(value);
            }
            rest = after;
        }
        None
    }
}

/// The property `$Roles` of a session with these roles.
#[must_use]
pub fn roles_property(roles: &[String]) -> String {
    roles.iter().map(|role| format!("\"{role}\"")).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Index;

    #[test]
    fn short_and_long_properties_are_found() {
        for (length, is_packed) in [(0, true), (127, true), (128, false), (4_096, false)] {
            let pairs =
                [("a", "b".to_owned()), ("länge", "x".repeat(length)), ("z", "ü".to_owned())];
            let properties = BTreeMap::from(pairs.map(|(key, value)| (key.to_owned(), value)));
            assert_eq!(PackedProperties::of(&properties).is_some(), is_packed);
            let profile = Profile::new(String::new(), Vec::new(), properties, 0, Index::default());
            for key in ["", "a", "b", "länge", "z", "zz"] {
                assert_eq!(profile.property(key), profile.properties.get(key).map(String::as_str));
            }
        }
    }
}
