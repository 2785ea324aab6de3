//! A session as branch mappings see it: without the properties that its client has chosen, unless a rule trusts them.

use std::borrow::Cow;

use crate::security::store::SecurityStore;
use crate::session::filter::Filtered;
use crate::session::profile::{ASSIGNED, CLIENT_ID, GRANTED};

pub(super) struct Vouched<'a, F> {
    pub(super) session: &'a F,
    pub(super) store: &'a SecurityStore,
}

impl<F: Filtered> Filtered for Vouched<'_, F> {
    fn property(&self, key: &str) -> Option<Cow<'_, str>> {
        let is_listed = |list| {
            self.session.property(list).is_some_and(|keys| keys.split(' ').any(|it| it == key))
        };
        self.session.property(key).filter(|value| {
            !can_be_chosen(key)
                || self.store.maps_chosen(key, value)
                || is_listed(GRANTED)
                || is_listed(ASSIGNED)
        })
    }

    fn roles(&self) -> &[String] {
        self.session.roles()
    }
}

/// Whether a client can give itself a property without a rule. The settings of its delivery say nothing about who it is.
pub(crate) fn can_be_chosen(key: &str) -> bool {
    !key.starts_with('$') || [CLIENT_ID, "$Client"].contains(&key)
}
