//! Who a session is: its principal, roles and properties, and how others may change them.

pub mod properties;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::BufMut;
use smol_str::SmolStr;

use self::properties::Properties;
use super::delivery_settings::{CONFLATION, DeliverySettings, EVENTS_PER_SECOND};
use super::filter::ends_key;
use super::interests::put_text;
use super::record::estimates::Estimates;
use crate::hash::digest;
pub use crate::id::CLIENT_ID;
use crate::id::Index;
use crate::limits::Limit;
use crate::outcome::Rejection;
use crate::security::store::PRINCIPAL_REMOVED;
use crate::session::lists::check_list;

/// The fixed properties.
pub const FIXED: [&str; 21] = [
    "$SessionId",
    "$Principal",
    "$Roles",
    "$ServerName",
    "$Client",
    CLIENT_ID,
    CLIENT_ADDRESS,
    START_TIME,
    EXPIRY_TIME,
    SIGNING_KEY,
    TOKEN_DIGEST,
    GRANTED,
    ASSIGNED,
    CONFLATION,
    EVENTS_PER_SECOND,
    "$Country",
    "$Language",
    "$Latitude",
    "$Longitude",
    "$PrincipalRemoved",
    "$Protocol",
];
/// The fixed properties that may be changed; the cluster sets all others.
const CHANGEABLE: [&str; 6] =
    ["$Country", "$Language", "$Latitude", "$Longitude", CONFLATION, EVENTS_PER_SECOND];

/// Those that do not count for the limit of properties: members of the first versions do not add them.
const BY_THE_CLUSTER: [&str; 8] = [
    START_TIME,
    CLIENT_ADDRESS,
    EXPIRY_TIME,
    SIGNING_KEY,
    TOKEN_DIGEST,
    GRANTED,
    ASSIGNED,
    PRINCIPAL_REMOVED,
];

/// The property with the address from which the session was opened.
pub const CLIENT_ADDRESS: &str = "$ClientIP";
/// The property with the leader's wall clock when the session was opened, in milliseconds since 1970.
pub const START_TIME: &str = "$StartTime";
/// The property with the time until which the session's credentials are valid, in milliseconds since 1970. Only the
/// cluster sets it.
pub const EXPIRY_TIME: &str = "$ExpiryTime";
/// The property with the fingerprint of the key that signed the session's token. It is set from feature level 8 on.
pub const SIGNING_KEY: &str = "$SigningKey";
/// The property that identifies the session's token, if that token has a membership list.
pub const TOKEN_DIGEST: &str = "$TokenDigest";
/// The property with the keys of those that the session's credentials have given it, separated by spaces. Other credentials
/// take them away. It is set from feature level 6 on.
pub const GRANTED: &str = "$Granted";
/// The property with the keys of those that only a controller has set. Renewed credentials do not take them away. Before feature
/// level 9, it names only lists.
pub const ASSIGNED: &str = "$Assigned";

/// What a session was opened with, and the changes of its roles and properties since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Profile {
    /// Empty is anonymous.
    pub principal: SmolStr,
    /// Sorted, without doubles.
    pub roles: Arc<[String]>,
    /// Fixed (`$…`) and user properties.
    pub properties: Properties,
    /// How long the session outlives its connection, in log time.
    pub reconnect_timeout_ms: u64,
    /// The command that opened it.
    pub opened: Index,
    /// Digest of all of the above, computed when it changes: the session's item is recomputed far more
    /// often.
    digest: u64,
    /// The length of the principal, the roles, and the keys and values of the properties.
    text_bytes: usize,
    property_count: usize,
}

/// A change of a session's properties and roles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProfileChange {
    /// New values of properties, by key.
    pub set: BTreeMap<String, String>,
    /// Keys of properties to remove.
    pub remove: BTreeSet<String>,
    pub add_roles: BTreeSet<String>,
    pub remove_roles: BTreeSet<String>,
}

/// Why a change of a session is refused, whatever the session.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProfileChangeError {
    /// Nothing is to be changed.
    #[error("the change names no property and no role")]
    Empty,
    /// A key that is empty, or has a character that filters could not name.
    #[error(
        "{key:?} cannot be a property: a key is not empty and has no spaces, quotes or parentheses"
    )]
    Key { key: String },
    /// A fixed property that only the cluster sets.
    #[error("{key} is set by the cluster; of the fixed properties {} can be changed", CHANGEABLE.join(", "))]
    Fixed { key: String },
    /// A fixed property that cannot have this value.
    #[error("{key} cannot be {value:?}: it is {legal}")]
    Value {
        key: String,
        value: String,
        /// What it can be.
        legal: &'static str,
    },
    /// A property that is to be set and removed.
    #[error("{key} is to be set and removed")]
    Contradiction { key: String },
    /// A role without a name.
    #[error("a role has a name")]
    RoleName,
    /// A role that is to be added and removed.
    #[error("the role {role} is to be added and removed")]
    RoleContradiction { role: String },
}

impl Profile {
    /// The profile of a new session.
    #[must_use]
    pub fn new(
        principal: String,
        roles: Vec<String>,
        properties: BTreeMap<String, String>,
        reconnect_timeout_ms: u64,
        opened: Index,
    ) -> Self {
        Self::of(principal.into(), roles.into(), properties.into(), reconnect_timeout_ms, opened)
    }

    /// The same from parts that have their final form.
    pub(crate) fn of(
        principal: SmolStr,
        roles: Arc<[String]>,
        properties: Properties,
        reconnect_timeout_ms: u64,
        opened: Index,
    ) -> Self {
        let (digest, text_bytes, property_count) = (0, 0, 0);
        Self {
            principal,
            roles,
            properties,
            reconnect_timeout_ms,
            opened,
            digest,
            text_bytes,
            property_count,
        }
        .sealed()
    }

    /// The same with the time at which the session was opened.
    pub(super) fn opened_at_ms(self, wall_time_ms: u64) -> Self {
        let time = wall_time_ms.to_string();
        let pairs = self.properties.iter().chain([(START_TIME, time.as_str())]);
        Self { properties: Properties::of(pairs.collect()), ..self }.sealed()
    }

    /// These roles, in the memory of the present ones if they are equal.
    fn shared_roles(&self, roles: Vec<String>) -> Arc<[String]> {
        if *self.roles == *roles { Arc::clone(&self.roles) } else { roles.into() }
    }

    pub(super) fn with_reconnect_timeout(&self, reconnect_timeout_ms: u64) -> Self {
        Self { reconnect_timeout_ms, ..self.clone() }.sealed()
    }

    /// The same with other roles, which are sorted and have no doubles.
    pub(crate) fn with_roles(&self, roles: Arc<[String]>) -> Self {
        Self { roles, ..self.clone() }.sealed()
    }

    /// The same with a further role.
    pub(super) fn with_role(&self, role: &str) -> Self {
        let mut roles = self.roles.to_vec();
        roles.push(role.to_owned());
        roles.sort_unstable();
        self.with_roles(roles.into())
    }

    /// The profile after new credentials have been shown: another principal, other roles, and these properties in place of
    /// those that the former credentials gave. The same principal keeps the assigned `lists` that the new credentials do not have.
    pub(crate) fn reauthenticated(
        &self,
        principal: String,
        roles: Vec<String>,
        given: &BTreeMap<String, String>,
        lists: &BTreeSet<&str>,
    ) -> Self {
        let assigned = self.properties.get(ASSIGNED).filter(|_| principal == self.principal);
        let kept = assigned.into_iter().flat_map(|keys| keys.split(' '));
        let kept = kept.filter(|key| lists.contains(key) && !given.contains_key(*key));
        let set =
            kept.filter_map(|key| Some((key.to_owned(), self.properties.get(key)?.to_owned())));
        let kept = ProfileChange { set: set.collect(), ..ProfileChange::default() };
        let others = assigned.into_iter().flat_map(|keys| keys.split(' '));
        let others: Vec<&str> =
            others.filter(|key| !self.is_granted(key) && !given.contains_key(*key)).collect();
        let mut properties = self.properties.to_map();
        let former = properties.remove(GRANTED).unwrap_or_default();
        // A client may have chosen a property without a name.
        let former = former.split(' ').filter(|key| !key.is_empty());
        for key in former.chain([EXPIRY_TIME, SIGNING_KEY, TOKEN_DIGEST, ASSIGNED]) {
            properties.remove(key);
        }
        properties.extend(given.clone());
        properties.extend((!others.is_empty()).then(|| (ASSIGNED.to_owned(), others.join(" "))));
        // A client repeats a renewal whose answer was lost, which must not undo a controller's later change.
        if given
            .get(TOKEN_DIGEST)
            .is_some_and(|it| Some(&**it) == self.properties.get(TOKEN_DIGEST))
        {
            for key in lists.iter().filter(|key| given.contains_key(**key) && self.is_granted(key))
            {
                properties.remove(*key);
                properties.extend(
                    self.properties.get(key).map(|list| ((*key).to_owned(), list.to_owned())),
                );
            }
        }
        properties.insert("$Principal".to_owned(), principal.clone());
        let (principal, properties) = (principal.into(), properties.into());
        let renewed =
            Self { principal, roles: self.shared_roles(roles), properties, ..self.clone() }
                .sealed();
        match kept.set.is_empty() {
            true => renewed,
            false => renewed.changed_granting(&kept, lists).unwrap_or(renewed),
        }
    }

    /// When the session was opened, in milliseconds since 1970; zero if an older version opened it.
    #[must_use]
    pub fn start_time_ms(&self) -> u64 {
        self.properties.get(START_TIME).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Until when the session's credentials are valid, in milliseconds since 1970; none: for ever.
    #[must_use]
    pub fn valid_until_ms(&self) -> Option<u64> {
        self.properties.get(EXPIRY_TIME)?.parse().ok()
    }

    /// The profile after a change, which must have been checked; none if it changes nothing.
    pub(crate) fn changed(&self, change: &ProfileChange) -> Option<Self> {
        let mut properties = self.properties.to_map();
        properties.retain(|key, _| !change.remove.contains(key));
        let set = change.set.iter().map(|(key, value)| (key.clone(), normalized(key, value)));
        properties.extend(set);
        let mut roles: BTreeSet<String> = self.roles.iter().cloned().collect();
        roles.retain(|role| !change.remove_roles.contains(role));
        roles.extend(change.add_roles.iter().cloned());
        let (roles, properties) =
            (self.shared_roles(roles.into_iter().collect()), Properties::from(properties));
        if roles == self.roles && properties == self.properties {
            return None;
        }
        Some(Self { roles, properties, ..self.clone() }.sealed())
    }

    /// Whether the credentials or a controller vouch for a property.
    fn is_granted(&self, key: &str) -> bool {
        self.properties.get(GRANTED).is_some_and(|keys| keys.split(' ').any(|it| it == key))
    }

    /// As [`Self::changed`], and the `lists` that the change sets become granted, even if the credentials had none.
    pub(crate) fn changed_granting(
        &self,
        change: &ProfileChange,
        lists: &BTreeSet<&str>,
    ) -> Option<Self> {
        let is_new = |key: &&String| lists.contains(key.as_str()) && !self.is_granted(key);
        let mut new = change.set.keys().filter(is_new).peekable();
        if new.peek().is_none() {
            return self.changed(change);
        }
        let mut granting = change.clone();
        for property in [GRANTED, ASSIGNED] {
            let keys = self.properties.get(property).into_iter();
            let keys: Vec<&str> = keys.chain(new.clone().map(String::as_str)).collect();
            granting.set.insert(property.to_owned(), keys.join(" "));
        }
        self.changed(&granting)
    }

    /// As [`Self::changed_granting`], and with `vouches` the properties that the change sets become assigned.
    pub(crate) fn controlled(
        &self,
        change: &ProfileChange,
        lists: &BTreeSet<&str>,
        vouches: bool,
    ) -> Option<Self> {
        let changed = self.changed_granting(change, lists);
        let set = change.set.keys().map(String::as_str);
        let vouched =
            vouches.then(|| changed.as_ref().unwrap_or(self).with_assigned(set)).flatten();
        vouched.or(changed)
    }

    /// The same with these further keys in [`ASSIGNED`], and without those of removed properties; none if that changes nothing.
    pub(crate) fn with_assigned<'a>(&'a self, keys: impl Iterator<Item = &'a str>) -> Option<Self> {
        let former = self.properties.get(ASSIGNED).unwrap_or("");
        let former: BTreeSet<&str> = former.split_terminator(' ').collect();
        let new = keys.filter(|key| !key.starts_with('$') && !self.is_granted(key));
        let is_there = |key: &&str| self.properties.contains_key(key) || self.is_granted(key);
        let assigned: BTreeSet<&str> = former.iter().copied().chain(new).filter(is_there).collect();
        if assigned == former {
            return None;
        }
        let mut properties = self.properties.to_map();
        properties.remove(ASSIGNED);
        let text = Vec::from_iter(assigned).join(" ");
        properties.extend((!text.is_empty()).then(|| (ASSIGNED.to_owned(), text)));
        Some(Self { properties: properties.into(), ..self.clone() }.sealed())
    }

    /// Checks the limits. Only the properties that `is_new` accepts are measured: a list may outlast its template, and must
    /// not keep a session from losing a role.
    ///
    /// # Errors
    /// [`Rejection::TooMany`].
    pub(crate) fn check_limits(
        &self,
        lists: &BTreeSet<&str>,
        is_new: impl Fn(&str) -> bool,
    ) -> Result<(), Rejection> {
        Limit::PrincipalNameBytes.check(self.principal.len())?;
        Limit::Roles.check(self.roles.len())?;
        self.roles.iter().try_for_each(|role| Limit::RoleNameBytes.check(role.len()))?;
        let counted = self.properties.keys().filter(|key| !BY_THE_CLUSTER.contains(key));
        Limit::Properties.check(counted.count())?;
        for (key, value) in self
            .properties
            .iter()
            .filter(|(key, _)| ![GRANTED, ASSIGNED].contains(key) && is_new(key))
        {
            if lists.contains(key) && self.is_granted(key) {
                check_list(key, value)?;
            } else {
                Limit::PropertyBytes.check(key.len() + value.len())?;
            }
        }
        Ok(())
    }

    /// How the session's events are delivered.
    #[must_use]
    pub fn delivery(&self) -> DeliverySettings {
        DeliverySettings::of(|key| self.properties.get(key))
    }

    /// Estimated memory of a copy in which each text has its own allocation, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.estimated_bytes(Estimates::Former)
    }

    pub(super) fn estimated_bytes(&self, estimates: Estimates) -> usize {
        self.text_bytes
            + self.property_count * estimates.property()
            + self.roles.len() * estimates.role()
    }

    /// Digest of all fields.
    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// Whether the digest is that of the fields.
    pub(super) fn is_sealed(&self) -> bool {
        self.computed_digest() == self.digest
    }

    fn sealed(self) -> Self {
        let mut text_bytes =
            self.principal.len() + self.roles.iter().map(String::len).sum::<usize>();
        let mut property_count = 0;
        for (key, value) in self.properties.iter() {
            text_bytes += key.len() + value.len();
            property_count += 1;
        }
        Self { digest: self.computed_digest(), text_bytes, property_count, ..self }
    }

    fn computed_digest(&self) -> u64 {
        let mut bytes = Vec::with_capacity(512);
        bytes.put_u64_le(self.reconnect_timeout_ms);
        bytes.put_u64_le(self.opened.0);
        put_text(&mut bytes, &self.principal);
        bytes.put_u32_le(self.roles.len() as u32);
        for role in self.roles.iter() {
            put_text(&mut bytes, role);
        }
        for (key, value) in self.properties.iter() {
            put_text(&mut bytes, key);
            put_text(&mut bytes, value);
        }
        digest(&bytes)
    }
}

impl ProfileChange {
    /// It changes how events are delivered, which members of the first versions refuse.
    #[must_use]
    pub fn changes_delivery(&self) -> bool {
        self.set.keys().chain(&self.remove).any(|key| DeliverySettings::has(key))
    }

    /// Checks what does not depend on the session.
    ///
    /// # Errors
    /// [`ProfileChangeError`] names the first thing that is not legal.
    pub fn check(&self) -> Result<(), ProfileChangeError> {
        let Self { set, remove, add_roles, remove_roles } = self;
        if set.is_empty() && remove.is_empty() && add_roles.is_empty() && remove_roles.is_empty() {
            return Err(ProfileChangeError::Empty);
        }
        for key in set.keys().chain(remove) {
            if key.is_empty() || key.contains(ends_key) {
                return Err(ProfileChangeError::Key { key: key.clone() });
            }
            if key.starts_with('$') && !CHANGEABLE.contains(&key.as_str()) {
                return Err(ProfileChangeError::Fixed { key: key.clone() });
            }
        }
        for (key, value) in set {
            DeliverySettings::check(key, value)?;
        }
        if let Some(key) = remove.iter().find(|key| set.contains_key(*key)) {
            return Err(ProfileChangeError::Contradiction { key: key.clone() });
        }
        if add_roles.iter().chain(remove_roles).any(String::is_empty) {
            return Err(ProfileChangeError::RoleName);
        }
        match add_roles.intersection(remove_roles).next() {
            Some(role) => Err(ProfileChangeError::RoleContradiction { role: role.clone() }),
            None => Ok(()),
        }
    }
}

/// The properties that credentials give, with [`GRANTED`] if others are to take them away.
#[must_use]
pub fn granted(mut given: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let keys = given
        .keys()
        .map(String::as_str)
        .filter(|key| ![EXPIRY_TIME, SIGNING_KEY, TOKEN_DIGEST].contains(key));
    let keys = keys.collect::<Vec<_>>().join(" ");
    if !keys.is_empty() {
        given.insert(GRANTED.to_owned(), keys);
    }
    given
}

/// A value as it is stored: countries in upper case, languages in lower case, and `NaN` for a
/// latitude or longitude that is none.
#[must_use]
pub fn normalized(key: &str, value: &str) -> String {
    let degrees = |most: f64| {
        let is_legal = value.parse::<f64>().is_ok_and(|degrees| degrees.abs() <= most);
        if is_legal { value.to_owned() } else { "NaN".to_owned() }
    };
    match key {
        "$Country" => value.to_uppercase(),
        "$Language" => value.to_lowercase(),
        "$Latitude" => degrees(90.0),
        "$Longitude" => degrees(180.0),
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(set: &[(&str, &str)], remove: &[&str]) -> ProfileChange {
        let set = set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let remove = remove.iter().map(|key| (*key).to_owned());
        ProfileChange { set: set.collect(), remove: remove.collect(), ..ProfileChange::default() }
    }

    fn profile() -> Profile {
        let properties = BTreeMap::from([("team".to_owned(), "blue".to_owned())]);
        let roles = vec!["a".to_owned(), "b".to_owned()];
        Profile::new("ann".to_owned(), roles, properties, 1_000, Index::new(3, 0))
    }

    #[test]
    fn fixed_properties_are_normalized() {
        for (key, value, stored) in [
            ("$Country", "ch", "CH"),
            ("$Language", "DE", "de"),
            ("$Latitude", "47.37", "47.37"),
            ("$Latitude", "91", "NaN"),
            ("$Longitude", "-179.5", "-179.5"),
            ("$Longitude", "east", "NaN"),
            ("$Longitude", "NaN", "NaN"),
            ("Country", "ch", "ch"),
        ] {
            let changed = profile().changed(&change(&[(key, value)], &[])).unwrap();
            assert_eq!(changed.properties.get(key), Some(stored), "{key} {value}");
            assert!(changed.is_sealed());
            assert_ne!(changed.digest(), profile().digest());
        }
    }

    #[test]
    fn what_changes_nothing_is_no_change() {
        for nothing in [change(&[("team", "blue")], &[]), change(&[], &["missing"])] {
            assert_eq!(profile().changed(&nothing), None);
        }
        let roles = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let nothing = ProfileChange {
            add_roles: roles(&["a"]),
            remove_roles: roles(&["c"]),
            ..ProfileChange::default()
        };
        assert_eq!(profile().changed(&nothing), None);
        let other = ProfileChange { remove_roles: roles(&["a"]), ..nothing };
        let other = ProfileChange { add_roles: roles(&["c"]), ..other };
        assert_eq!(*profile().changed(&other).unwrap().roles, ["b", "c"]);
        let without = profile().changed(&change(&[], &["team"])).unwrap();
        assert!(without.properties == Properties::default() && without.bytes() < profile().bytes());
    }
}
