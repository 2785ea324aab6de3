//! Who asks for a permission, and the paths that permission templates give to it.
//!
//! A value fills exactly one segment, and the result is compared literally. No character of a name can therefore lead out
//! of its branch.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::store::SecurityStore;
use super::template::{PathTemplate, TemplateSegment};
use crate::limits::{LIST_ELEMENTS_MAX, PATH_BYTES_MAX};
use crate::session::lists::list_elements;
use crate::session::profile::properties;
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
    OfSession(&'a properties::Properties),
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
    /// The value of this property is not a legal list.
    NoList(String),
    /// A user from another source would get the same path.
    Shared,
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
        match self.properties {
            _ if key.starts_with('$') => None,
            Properties::Unknown => None,
            Properties::Granted(properties) => properties.get(key).map(String::as_str),
            Properties::OfSession(properties) => {
                let mut granted = properties.get(GRANTED)?.split(' ');
                properties.get(granted.find(|listed| *listed == key)?)
            }
        }
    }
}

impl SecurityStore {
    /// The paths that a template gives to an identity. There is at least one.
    pub(crate) fn fill(
        &self,
        template: &PathTemplate,
        identity: Identity<'_>,
    ) -> Result<Vec<String>, Unfilled> {
        if self.is_shared(template, identity.principal) {
            return Err(Unfilled::Shared);
        }
        let Some(key) = template.list() else {
            return Ok(vec![self.fill_once(template, identity, "")?]);
        };
        let mut cause = Unfilled::Missing(key.to_owned());
        // The session may be older than the template, so that its list was never checked.
        let elements = list_elements(identity.property(key).unwrap_or("[]"))
            .filter(|elements| elements.len() <= LIST_ELEMENTS_MAX)
            .ok_or_else(|| Unfilled::NoList(key.to_owned()))?;
        let mut paths = Vec::with_capacity(elements.len());
        for element in &elements {
            match self.fill_once(template, identity, element) {
                Ok(path) => paths.push(path),
                Err(unfilled) => cause = unfilled,
            }
        }
        if paths.is_empty() { Err(cause) } else { Ok(paths) }
    }

    fn fill_once(
        &self,
        template: &PathTemplate,
        identity: Identity<'_>,
        element: &str,
    ) -> Result<String, Unfilled> {
        let mut path = String::with_capacity(template.as_str().len() + element.len());
        for segment in template.segments() {
            let (placeholder, value) = self.value_of(segment, identity, element);
            if !path.is_empty() {
                path.push('/');
            }
            match segment {
                _ if value.is_empty() => return Err(Unfilled::Missing(placeholder.to_owned())),
                TemplateSegment::Escaped(_) | TemplateSegment::Each(_) => {
                    push_escaped(&mut path, value)
                }
                _ if value.contains('/') => return Err(Unfilled::Slash(placeholder.to_owned())),
                _ => path.push_str(value),
            }
            if path.len() > PATH_BYTES_MAX {
                return Err(Unfilled::TooLong);
            }
        }
        Ok(path)
    }

    /// The name of a segment and its unescaped value, which is empty if the identity has none.
    fn value_of<'a>(
        &self,
        segment: &'a TemplateSegment,
        identity: Identity<'a>,
        element: &'a str,
    ) -> (&'a str, &'a str) {
        let principal = identity.principal;
        match segment {
            TemplateSegment::Literal(text) => (text, text),
            TemplateSegment::Principal => ("$Principal", principal),
            TemplateSegment::Subject => ("$Subject", self.subject_of(principal)),
            TemplateSegment::Property(key) => (key, identity.property(key).unwrap_or_default()),
            TemplateSegment::Escaped(inner) => self.value_of(inner, identity, element),
            TemplateSegment::Each(key) => (key, element),
        }
    }

    /// The properties that the templates of any roles name, some of them several times.
    pub(crate) fn bound_properties(&self) -> impl Iterator<Item = &str> {
        self.all_templates().flat_map(PathTemplate::segments).filter_map(TemplateSegment::property)
    }

    /// Whether two profiles differ in a list, and in nothing else that decides on permissions.
    #[must_use]
    pub fn differs_only_in_lists(&self, before: &Profile, now: &Profile) -> bool {
        let differs =
            |key: &&str| Identity::of(before).property(key) != Identity::of(now).property(key);
        let different: BTreeSet<&str> = self.bound_properties().filter(differs).collect();
        (&before.roles, &before.principal) == (&now.roles, &now.principal)
            && !different.is_empty()
            && different.is_subset(&self.list_properties())
    }

    /// A digest of the granted lists of a profile; zero if it has none.
    #[must_use]
    pub fn lists_digest(&self, profile: &Profile) -> u64 {
        let digest = |key: &str| {
            let elements =
                BTreeSet::from_iter(list_elements(Identity::of(profile).property(key)?)?);
            let seed = xxh3_64(key.as_bytes());
            Some(elements.iter().fold(seed, |seed, it| xxh3_64_with_seed(it.as_bytes(), seed)))
        };
        self.list_properties().into_iter().filter_map(digest).fold(0, u64::wrapping_add)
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
    let is_same = |key: &str| Identity::of(before).property(key) == Identity::of(now).property(key);
    before.roles == now.roles
        && before.principal == now.principal
        && before.properties.keys().chain(now.properties.keys()).all(is_same)
}

/// Encodes the separator and MQTT's wildcards. `%` is encoded too, so that different values never share a segment.
fn push_escaped(path: &mut String, value: &str) {
    for character in value.chars() {
        match character {
            '/' => path.push_str("%2F"),
            '+' => path.push_str("%2B"),
            '#' => path.push_str("%23"),
            '%' => path.push_str("%25"),
            other => path.push(other),
        }
    }
}

impl fmt::Display for Unfilled {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(placeholder) => write!(to, "{placeholder} has no value"),
            Self::Slash(placeholder) => write!(to, "the value of {placeholder} contains a slash"),
            Self::NoList(key) => {
                write!(to, "{key} is not a JSON array of at most {LIST_ELEMENTS_MAX} names")
            }
            Self::Shared => to
                .write_str("users from several sources would share its branches; use {$Principal}"),
            Self::TooLong => write!(to, "the path would have more than {PATH_BYTES_MAX} bytes"),
        }
    }
}
