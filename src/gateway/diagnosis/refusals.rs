//! The latest refusals of one connection. A refused subscription leaves no other trace in its session.

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::shortened;
use crate::context::GatewayContext;
use quorate_domain::id::SessionId;

const REFUSALS_KEPT_MAX: usize = 8;

/// The oldest comes first.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<Box<[Refusal]>>);

#[derive(Debug)]
struct Refusal {
    at_ms: u64,
    rules_version: u64,
    /// Only a refused MQTT subscription has a filter.
    filter: Option<Box<str>>,
    text: Box<str>,
}

impl Refusals {
    fn add(&self, new: Refusal) {
        self.change(|all| {
            // A denied filter has been noted as a denied command just before.
            all.retain(|it| match &it.filter {
                Some(_) => it.filter != new.filter,
                None => !new.text.ends_with(&*it.text),
            });
            if all.len() == REFUSALS_KEPT_MAX {
                all.remove(0);
            }
            all.push(new);
        });
    }

    fn forget(&self, filter: &str) {
        self.change(|all| all.retain(|it| it.filter.as_deref() != Some(shortened(filter))));
    }

    fn change(&self, change: impl FnOnce(&mut Vec<Refusal>)) {
        let mut kept = self.0.lock();
        let mut all = std::mem::take(&mut *kept).into_vec();
        change(&mut all);
        *kept = all.into();
    }

    pub(crate) fn last_text(&self) -> Option<Box<str>> {
        self.0.lock().last().map(|it| it.text.clone())
    }

    pub(super) fn to_json(&self, rules_version: u64) -> Vec<Value> {
        let describe = |it: &Refusal| {
            json!({
                "at_ms": it.at_ms,
                "text": &*it.text,
                "filter": it.filter.as_deref(),
                "rules_have_changed": it.rules_version != rules_version,
            })
        };
        self.0.lock().iter().map(describe).collect()
    }
}

/// Remembers that a command or an MQTT filter of a connected session was refused.
pub fn note_refusal(
    context: &GatewayContext,
    session: SessionId,
    filter: Option<&str>,
    text: &str,
) {
    if let Some((_, outbox)) = context.registry.outbox_of(session) {
        outbox.activity.refusals.add(Refusal {
            at_ms: context.clock.wall_ms(),
            rules_version: rules_version(context),
            filter: filter.map(|it| shortened(it).into()),
            text: shortened(text).into(),
        });
    }
}

/// Forgets the refusal of an MQTT filter that has now been granted.
pub fn note_grant(context: &GatewayContext, session: SessionId, filter: &str) {
    if let Some((_, outbox)) = context.registry.outbox_of(session) {
        outbox.activity.refusals.forget(filter);
    }
}

pub(super) fn rules_version(context: &GatewayContext) -> u64 {
    context.replication.shared_view().configuration().security().version()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(filter: Option<&str>, text: &str) -> Refusal {
        Refusal { at_ms: 0, rules_version: 1, filter: filter.map(Box::from), text: text.into() }
    }

    #[test]
    fn each_filter_is_listed_once_until_it_is_granted() {
        let all = Refusals::default();
        for filter in ["a", "b", "c", "a"] {
            all.add(refusal(None, "denied"));
            all.add(refusal(Some(filter), &format!("{filter}: denied")));
        }
        all.forget("c");
        let texts: Vec<_> = all.to_json(1).iter().map(|it| it["text"].clone()).collect();
        assert_eq!(texts, ["b: denied", "a: denied"]);
        assert_eq!(
            [1, 2].map(|now| all.to_json(now)[0]["rules_have_changed"] == true),
            [false, true]
        );
    }

    #[test]
    fn only_the_newest_refusals_are_kept() {
        let all = Refusals::default();
        (0..100).for_each(|it| all.add(refusal(None, &format!("<{it}>"))));
        assert_eq!(all.to_json(1).len(), REFUSALS_KEPT_MAX);
        assert_eq!(all.last_text().as_deref(), Some("<99>"));
    }
}
