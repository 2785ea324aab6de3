//! Set a topic with options.

use crate::command::rules::CommandRules;
use crate::command::target::Target;
use crate::command::{Sender, SetByPath, Update};
use crate::context::{Context, Decision, Effects};
use crate::node::feature_level::FeatureLevel;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// Set a topic with options.
#[derive(Debug, Clone, PartialEq)]
pub struct UpdateWith {
    /// The update without them.
    pub update: AnyUpdate,
    /// Not the default ones.
    pub options: UpdateOptions,
}

/// An update by identifier or by path.
#[derive(Debug, Clone, PartialEq)]
pub enum AnyUpdate {
    ById(Update),
    ByPath(SetByPath),
}

impl AnyUpdate {
    /// The value that it sets.
    #[must_use]
    pub fn value(&self) -> &TypedValue {
        match self {
            Self::ById(Update { value, .. }) | Self::ByPath(SetByPath { value, .. }) => value,
        }
    }
}

impl CommandRules for UpdateWith {
    const SENDER: Sender = Sender::Session;
    const LEVEL: FeatureLevel = FeatureLevel::UPDATE_OPTIONS;
    const IS_UPDATE: bool = true;

    fn target(&self) -> Target<'_> {
        match &self.update {
            AnyUpdate::ById(update) => update.target(),
            AnyUpdate::ByPath(update) => update.target(),
        }
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        match &self.update {
            AnyUpdate::ById(update) => update.authorize(session),
            AnyUpdate::ByPath(update) => update.authorize(session),
        }
    }

    fn describe(&self, topics: &TopicTree) -> String {
        match &self.update {
            AnyUpdate::ById(update) => update.describe(topics),
            AnyUpdate::ByPath(update) => update.describe(topics),
        }
    }
}

impl UpdateWith {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        match &self.update {
            AnyUpdate::ById(update) => {
                update.apply(topics, sessions, context, effects, &self.options)
            }
            AnyUpdate::ByPath(update) => {
                update.apply(topics, sessions, context, effects, &self.options)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, path, plain, string, update};
    use crate::command::Command;
    use crate::effect::Effect;
    use crate::machine::{Machine, invariants};
    use crate::outcome::{Outcome, Rejection};
    use crate::topic::headers::Headers;
    use crate::topic::specification::TopicType;

    #[test]
    fn a_transient_value_is_published_and_not_kept() {
        let mut fixture = Fixture::newest();
        let topic = fixture.add("a", plain(TopicType::String));
        fixture.send(ONE, update(topic, "kept"));
        let before = fixture.machine.topic(topic).unwrap().clone();
        // Also one that equals the topic's.
        for text in ["passing", "kept"] {
            let update = AnyUpdate::ById(Update { topic, stream: None, value: string(text) });
            let options = UpdateOptions { transient: true, ..UpdateOptions::default() };
            let command = Command::UpdateWith(UpdateWith { update, options });
            assert_eq!(Command::decode(command.encode()), Ok(command.clone()));
            let (outcome, effects) = fixture.send(ONE, command);
            assert_eq!(outcome, Outcome::Done);
            let [Effect::Value { value: Some(value), transient: true, .. }] = &effects[..] else {
                panic!("{effects:?}")
            };
            assert_eq!(value, text);
            assert_eq!(fixture.machine.topic(topic), Some(&before));
        }
    }

    #[test]
    fn headers_are_kept_with_the_value_and_replaced_with_it() {
        let mut fixture = Fixture::newest();
        let topic = fixture.add("a", plain(TopicType::String));
        let set = |text: &str, headers: &[(&str, &str)]| {
            let update = AnyUpdate::ByPath(SetByPath { path: path("a"), value: string(text) });
            let headers = Headers::new(headers.iter().copied()).unwrap();
            let options = UpdateOptions { headers, ..UpdateOptions::default() };
            let command = Command::UpdateWith(UpdateWith { update, options });
            assert_eq!(Command::decode(command.encode()), Ok(command.clone()));
            command
        };
        for (text, headers, is_new) in [
            ("x", &[("unit", "m")][..], true),
            ("x", &[("unit", "m")], false),
            // Other headers make an equal value a new one.
            ("x", &[("unit", "km")], true),
            ("y", &[("unit", "km")], true),
        ] {
            let (_, effects) = fixture.send(ONE, set(text, headers));
            assert_eq!(effects.len(), usize::from(is_new), "{text} {headers:?}");
            let kept = fixture.machine.topic(topic).unwrap().headers().clone();
            assert_eq!(kept.iter().collect::<Vec<_>>(), headers);
            let records = fixture.machine.to_records();
            let restored = Machine::from_records(records).unwrap();
            assert_eq!(restored.topic(topic), fixture.machine.topic(topic));
            assert_eq!(invariants::check(&fixture.machine), Ok(()));
        }
        fixture.send(ONE, update(topic, "y"));
        assert!(fixture.machine.topic(topic).unwrap().headers().is_empty());
    }

    #[test]
    fn an_older_member_would_not_read_it_so_nobody_does() {
        let mut fixture = Fixture::new();
        let topic = fixture.add("a", plain(TopicType::String));
        let update = AnyUpdate::ById(Update { topic, stream: None, value: string("x") });
        let options = UpdateOptions { always: true, ..UpdateOptions::default() };
        let command = Command::UpdateWith(UpdateWith { update, options });
        let (outcome, _) = fixture.send(ONE, command);
        assert_eq!(outcome, Outcome::Rejected(Rejection::Undecodable));
    }

    #[test]
    fn an_equal_value_is_published_on_request() {
        let mut fixture = Fixture::newest();
        let topic = fixture.add("a", plain(TopicType::String));
        fixture.send(ONE, update(topic, "x"));
        let by_id = AnyUpdate::ById(Update { topic, stream: None, value: string("x") });
        let by_path = AnyUpdate::ByPath(SetByPath { path: path("a"), value: string("x") });
        for update in [by_id, by_path] {
            let version = fixture.machine.topic(topic).unwrap().version();
            let options = UpdateOptions { always: true, ..UpdateOptions::default() };
            let command = Command::UpdateWith(UpdateWith { update, options });
            assert_eq!(Command::decode(command.encode()), Ok(command.clone()));
            let (outcome, effects) = fixture.send(ONE, command);
            assert!(matches!(outcome, Outcome::Done | Outcome::Topic { .. }), "{outcome:?}");
            assert!(matches!(effects[..], [Effect::Value { .. }]));
            assert!(fixture.machine.topic(topic).unwrap().version() > version);
        }
    }
}
