//! The values of session properties that clients may choose for themselves.

use super::SecurityStore;
use crate::security::script::Trust;
use crate::selector::{Matcher, whole_value};

/// A rule with its compiled expression, because branch mappings ask it for every session.
#[derive(Debug, Clone)]
pub(super) struct TrustedValues {
    pub(super) rule: Trust,
    expression: Option<Matcher>,
}

impl From<Trust> for TrustedValues {
    fn from(rule: Trust) -> Self {
        let expression = match &rule {
            Trust::In(_) => None,
            Trust::Matches(text) => whole_value(text).ok().map(|(expression, _)| expression),
        };
        Self { rule, expression }
    }
}

impl PartialEq for TrustedValues {
    fn eq(&self, other: &Self) -> bool {
        self.rule == other.rule
    }
}

impl Eq for TrustedValues {}

impl SecurityStore {
    /// Whether a client may choose this value of a session property; none: there is no rule about it.
    #[must_use]
    pub fn trusts(&self, key: &str, value: &str) -> Option<bool> {
        self.trusted.get(key).map(|TrustedValues { rule, expression }| match rule {
            Trust::In(values) => values.iter().any(|one| one == value),
            Trust::Matches(_) => expression.as_ref().is_some_and(|it| it.is_match(value)),
        })
    }

    /// Whether a rule restricts the values that clients may choose for a property.
    pub(crate) fn restricts(&self, key: &str) -> bool {
        self.trusted.contains_key(key)
    }

    /// Whether branch mappings see a value that a client has chosen.
    pub(crate) fn maps_chosen(&self, key: &str, value: &str) -> bool {
        self.leniency.maps_chosen_properties || self.trusts(key, value) == Some(true)
    }
}
