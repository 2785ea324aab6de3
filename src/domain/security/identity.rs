//! Who asks for a permission, and the paths that permission templates give to it.
//!
//! A value fills exactly one segment, and the result is compared literally. No character of a name can therefore lead out
//! of its branch.

use std::collections::BTreeMap;
use std::fmt;

use super::store::SecurityStore;
use super::template::{PathTemplate, TemplateSegment};
use crate::limits::PATH_BYTES_MAX;
use crate::session::profile::{GRANTED, Profile};

/// Everything that decides what a client may do, apart from the rules.
#[derive(Debug, Clone, Copy)]
pub struct Identity<'a> {
    /// Empty is anonymous.
    principal: &'a str,
    roles: &'a [String],
    properties: Properties<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Properties<'a> {
    Unknown,
    /// Credentials have given all of them.
    Granted(&'a BTreeMap<String, String>),
    /// The client may have chosen those that [`GRANTED`] does not list.
    OfSession(&'a BTreeMap<String, String>),
}

/// Why a template gives no path to an identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unfilled {
    /// The placeholder of this name has no value, or an empty one.
    Missing(String),
    /// The value of this placeholder is not one segment.
    Slash(String),
    /// No topic can have so long a path.
    TooLong,
}

impl<'a> Identity<'a> {
    /// The identity of a session.
    #[must_use]
    pub fn of(profile: &'a Profile) -> Self {
        let properties = Properties::OfSession(&profile.properties);
        Self { principal: &profile.principal, roles: &profile.roles, properties }
    }

    /// A client whose credentials have given it all of these properties.
    #[must_use]
    pub fn granted(
        principal: &'a str,
        roles: &'a [String],
        properties: &'a BTreeMap<String, String>,
    ) -> Self {
        Self { principal, roles, properties: Properties::Granted(properties) }
    }

    /// A principal whose properties are not known, such as the author of a view.
    #[must_use]
    pub fn named(principal: &'a str, roles: &'a [String]) -> Self {
        Self { principal, roles, properties: Properties::Unknown }
    }

    /// Its roles, without the roles that they include.
    #[must_use]
    pub fn roles(self) -> &'a [String] {
        self.roles
    }

    /// The value of a property that its credentials have given it. Fixed properties such as `$ClientId` never count.
    fn property(self, key: &str) -> Option<&'a str> {
        let properties = match self.properties {
            Properties::Unknown => None,
            Properties::Granted(properties) => Some(properties),
            Properties::OfSession(properties) => {
                let mut granted = properties.get(GRANTED)?.split(' ');
                granted.any(|listed| listed == key).then_some(properties)
            }
        };
        properties.filter(|_| !key.starts_with('$'))?.get(key).map(String::as_str)
    }
}

impl SecurityStore {
    /// The path that a template gives to an identity.
    pub(super) fn fill(
        &self,
        template: &PathTemplate,
        identity: Identity<'_>,
    ) -> Result<String, Unfilled> {
        let principal = identity.principal;
        let mut path = String::with_capacity(template.as_str().len() + principal.len());
        for segment in template.segments() {
            let text = match segment {
                TemplateSegment::Literal(text) => text.as_str(),
                TemplateSegment::Principal => segment_of("$Principal", Some(principal))?,
                TemplateSegment::Subject => {
                    // Any other colon is part of the name: `x:ann` must not get the branch of `ann`.
                    let subject = self.split_external(principal).map_or(principal, |(_, it)| it);
                    segment_of("$Subject", Some(subject))?
                }
                TemplateSegment::Property(key) => segment_of(key, identity.property(key))?,
            };
            if !path.is_empty() {
                path.push('/');
            }
            path.push_str(text);
            if path.len() > PATH_BYTES_MAX {
                return Err(Unfilled::TooLong);
            }
        }
        Ok(path)
    }

    /// The properties that the templates of any roles name, some of them several times.
    pub(crate) fn bound_properties(&self) -> impl Iterator<Item = &str> {
        let templates = self.templates().values().flat_map(|of_role| of_role.keys());
        templates.flat_map(PathTemplate::segments).filter_map(|segment| match segment {
            TemplateSegment::Property(key) => Some(key.as_str()),
            TemplateSegment::Literal(_) | TemplateSegment::Principal | TemplateSegment::Subject => {
                None
            }
        })
    }

    /// Whether a property that a template names has different values in two profiles.
    pub(crate) fn binds_otherwise(&self, before: &Profile, now: &Profile) -> bool {
        let (before, now) = (Identity::of(before), Identity::of(now));
        self.bound_properties().any(|key| before.property(key) != now.property(key))
    }
}

/// Whether two profiles have the same permissions under any rules.
#[must_use]
pub fn is_same_identity(before: &Profile, now: &Profile) -> bool {
    let is_same =
        |key: &String| Identity::of(before).property(key) == Identity::of(now).property(key);
    before.roles == now.roles
        && before.principal == now.principal
        && before.properties.keys().chain(now.properties.keys()).all(is_same)
}

fn segment_of<'a>(placeholder: &str, value: Option<&'a str>) -> Result<&'a str, Unfilled> {
    match value {
        None | Some("") => Err(Unfilled::Missing(placeholder.to_owned())),
        Some(value) if value.contains('/') => Err(Unfilled::Slash(placeholder.to_owned())),
        Some(value) => Ok(value),
    }
}

impl fmt::Display for Unfilled {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(placeholder) => write!(to, "{placeholder} has no value"),
            Self::Slash(placeholder) => write!(to, "the value of {placeholder} contains a slash"),
            Self::TooLong => write!(to, "the path would have more than {PATH_BYTES_MAX} bytes"),
        }
    }
}
