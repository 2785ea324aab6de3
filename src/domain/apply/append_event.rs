//! Append an event to a time series, with a time of the caller's. Any other update of such a topic appends one too.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::publish::{
    Appending, append, check_is_written, check_value, check_writer, least_time_ms,
};
use crate::command::archive::{Packed, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::node::feature_level::FeatureLevel;
use crate::outcome::Rejection;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;
use crate::topic::value::TypedValue;

/// Append an event to a time series. Answered with its sequence and time.
#[derive(Debug, Clone, PartialEq)]
pub struct AppendEvent {
    pub path: TopicPath,
    pub value: TypedValue,
    /// Its time, in milliseconds since 1970, not before that of the newest event unless that one is far ahead; none: now.
    pub timestamp_ms: Option<u64>,
}

#[derive(Archive, Serialize)]
struct AppendEventV1 {
    path: String,
    value: ValueV1,
    timestamp_ms: Option<u64>,
}

impl StoredCommand for AppendEvent {
    fn write(&self) -> Packed {
        let (path, value) = (self.path.to_string(), ValueV1::of(&self.value));
        pack(1, &AppendEventV1 { path, value, timestamp_ms: self.timestamp_ms })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedAppendEventV1 = access(bytes)?;
        Ok(Self {
            path: TopicPath::parse(&archive.path)?,
            value: archive.value.read(bytes)?,
            timestamp_ms: archive.timestamp_ms.as_ref().map(|ms| ms.to_native()),
        })
    }

    fn sample() -> Self {
        let (path, value) = (samples::path(), samples::value());
        Self { path, value, timestamp_ms: Some(0x0102_0304_0506) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let timestamp_ms = choices.one_in(2).then(|| 1_000_000 + u64::from(choices.byte()) * 100);
        Self { path: choices.path(), value: choices.value(), timestamp_ms }
    }
}

impl CommandRules for AppendEvent {
    const SENDER: Sender = Sender::Session;
    const LEVEL: FeatureLevel = FeatureLevel::VIEWS;

    fn target(&self) -> Target<'_> {
        Target::Path(&self.path, Access::Append(&self.value))
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.updates_at(&self.path)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("append an event to {}", self.path)
    }
}

impl AppendEvent {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let topic = time_series(topics, &self.path)?;
        check_writer(sessions.locks(), &self.path, context.origin.session, None)?;
        check_value(&topic.info().specification, &self.value)?;
        if self.timestamp_ms.is_some_and(|time_ms| time_ms < least_time_ms(topic, context)) {
            return Err(Rejection::EventTooEarly);
        }
        let appending = Appending {
            author: sessions.principal(context.origin.session),
            timestamp_ms: self.timestamp_ms.unwrap_or(context.wall_time_ms),
            original: None,
            headers: &Headers::none(),
            through_stream: false,
        };
        let id = topic.info().id;
        append(topics, context, effects, id, &self.value, &appending)
    }
}

/// The time series at a path.
pub(super) fn time_series<'a>(
    topics: &'a TopicTree,
    path: &TopicPath,
) -> Result<&'a Topic, Rejection> {
    let topic = topics.at(path).ok_or(Rejection::NoSuchTopic)?;
    check_is_written(topic.info())?;
    match topic.info().specification.time_series() {
        Some(_) => Ok(topic),
        None => Err(Rejection::NotTimeSeries),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{
        Fixture, ONE, TWO, json, null, path, plain, set, string, update, with,
    };
    use crate::command::{AddTopic, AnyUpdate, Command, SetByPath, UpdateWith};
    use crate::effect::Effect;
    use crate::id::TopicId;
    use crate::limits::{HEADERS_BYTES_MAX, SERIES_HEADERS_BYTES_MAX, VALUE_BYTES_MAX};
    use crate::outcome::Outcome;
    use crate::topic::specification::TopicType;
    use crate::topic::update_options::UpdateOptions;

    fn series(fixture: &mut Fixture, properties: &[(&str, &str)]) -> TopicId {
        let properties = [&[("TIME_SERIES", "true")], properties].concat();
        fixture.add("s", with(TopicType::String, &properties))
    }

    fn append(value: TypedValue, timestamp_ms: Option<u64>) -> Command {
        Command::AppendEvent(AppendEvent { path: path("s"), value, timestamp_ms })
    }

    /// Sequence, time, author and value of each event.
    fn events(fixture: &Fixture, topic: TopicId) -> Vec<(u64, u64, String, Option<String>)> {
        let Some(series) = fixture.machine.topic(topic).unwrap().series() else { return vec![] };
        let text = |value: &Bytes| String::from_utf8(value.to_vec()).unwrap();
        let event = series.iter().map(|it| {
            (it.sequence, it.timestamp_ms, it.author.to_string(), it.value.as_ref().map(text))
        });
        event.collect()
    }

    #[test]
    fn every_update_is_an_event() {
        let mut fixture = Fixture::newest();
        let topic = series(&mut fixture, &[]);
        let now = fixture.log_time_ms + 5_000_000;
        let (outcome, effects) = fixture.send(ONE, update(topic, "x"));
        assert_eq!(outcome, Outcome::Done);
        let [Effect::Value { headers, transient: false, .. }] = &effects[..] else { panic!() };
        let time = now.to_string();
        let expected = [("$sequence", "0"), ("$timestamp", &time), ("$author", "principal 1")];
        assert!(headers.iter().eq(expected), "{headers:?}");
        // An equal value is another event.
        assert_eq!(fixture.send(ONE, update(topic, "x")).0, Outcome::Done);
        let by_path = Outcome::Topic { id: topic, created: false };
        assert_eq!(fixture.send(TWO, set("s", string("y"))).0, by_path);
        fixture.log_time_ms += 10;
        let event = |sequence, timestamp_ms| Outcome::Event { sequence, timestamp_ms };
        assert_eq!(fixture.send(TWO, append(string("z"), None)).0, event(3, now + 10));
        assert_eq!(fixture.send(ONE, append(string("z"), Some(now + 99))).0, event(4, now + 99));
        // Time does not fall.
        assert_eq!(fixture.send(ONE, append(null(TopicType::String), None)).0, event(5, now + 99));
        let row = |sequence, time, author: &str, value: Option<&str>| {
            (sequence, time, author.to_owned(), value.map(str::to_owned))
        };
        let (one, two) = ("principal 1", "principal 2");
        assert_eq!(
            events(&fixture, topic),
            [
                row(0, now, one, Some("x")),
                row(1, now, one, Some("x")),
                row(2, now, two, Some("y")),
                row(3, now + 10, two, Some("z")),
                row(4, now + 99, one, Some("z")),
                row(5, now + 99, one, None),
            ]
        );
        assert_eq!(fixture.text(topic), None, "the newest event is the topic's value");
    }

    #[test]
    fn a_wrong_year_does_not_bind_later_events() {
        const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1_000;
        for (level, is_bound) in [(FeatureLevel::VIEWS, true), (FeatureLevel::CORRECTIONS, false)] {
            let mut fixture = Fixture::of_level(level);
            let topic = series(&mut fixture, &[("TIME_SERIES_RETAINED_RANGE", "limit 9 last 10s")]);
            let now = fixture.log_time_ms + 5_000_000;
            let event = |sequence, timestamp_ms| Outcome::Event { sequence, timestamp_ms };
            let mut sent = |time_ms| fixture.send(ONE, append(string("x"), time_ms)).0;
            assert_eq!(sent(Some(now)), event(0, now));
            assert_eq!(sent(Some(now + YEAR_MS)), event(1, now + YEAR_MS));
            let early = Outcome::Rejected(Rejection::EventTooEarly);
            assert_eq!(sent(Some(now - 1)), early);
            assert_eq!(sent(Some(now + 1)), if is_bound { early } else { event(2, now + 1) });
            let (sequence, time_ms) = if is_bound { (2, now + YEAR_MS) } else { (3, now + 1) };
            assert_eq!(sent(None), event(sequence, time_ms));
            // It does not stay longer than the others either.
            fixture.log_time_ms += 20_000;
            fixture.send(ONE, update(topic, "y"));
            let kept = if is_bound { 3 } else { 1 };
            assert_eq!(events(&fixture, topic).len(), kept, "{level:?}");
        }
    }

    #[test]
    fn the_newest_events_are_kept() {
        let mut fixture = Fixture::newest();
        let topic = series(&mut fixture, &[("TIME_SERIES_RETAINED_RANGE", "limit 3 last 10s")]);
        let sequences = |fixture: &Fixture| -> Vec<u64> {
            events(fixture, topic).iter().map(|event| event.0).collect()
        };
        for _ in 0..5 {
            fixture.send(ONE, update(topic, "x"));
        }
        assert_eq!(sequences(&fixture), [2, 3, 4]);
        fixture.log_time_ms += 10_000;
        fixture.send(ONE, update(topic, "x"));
        assert_eq!(sequences(&fixture), [3, 4, 5]);
        fixture.log_time_ms += 1;
        fixture.send(ONE, update(topic, "x"));
        assert_eq!(sequences(&fixture), [5, 6]);
        // The clock of a node, or of a publisher, is far ahead.
        let value = string("x");
        let ahead = AppendEvent { path: path("s"), value, timestamp_ms: Some(9_000_000_000_000) };
        fixture.send(ONE, Command::AppendEvent(ahead));
        assert_eq!(sequences(&fixture), [5, 6, 7]);
    }

    #[test]
    fn a_series_is_bounded_in_bytes_and_keeps_the_newest_event() {
        let mut fixture = Fixture::newest();
        let topic = series(&mut fixture, &[("TIME_SERIES_RETAINED_RANGE", "limit 100")]);
        let large = "x".repeat(VALUE_BYTES_MAX);
        fixture.send_all(ONE, (0..70).map(|_| update(topic, &large)));
        let kept = events(&fixture, topic);
        assert_eq!((kept.len(), kept.last().unwrap().0), (63, 69));
        fixture.send(ONE, update(topic, "x"));
        assert_eq!(events(&fixture, topic).len(), 64);
    }

    #[test]
    fn headers_of_the_publisher_are_sent_too_and_do_not_name_another_author() {
        let mut fixture = Fixture::newest();
        let topic = series(&mut fixture, &[]);
        let send = |fixture: &mut Fixture, transient, pairs: &[(&str, &str)]| {
            let headers = Headers::new(pairs.iter().copied()).unwrap();
            let update = AnyUpdate::ByPath(SetByPath { path: path("s"), value: string("x") });
            let options = UpdateOptions { headers, transient, always: false };
            fixture.send(ONE, Command::UpdateWith(UpdateWith { update, options }))
        };
        let names = |effects: &[Effect]| -> Vec<(String, String)> {
            let [Effect::Value { headers, .. }] = effects else { panic!("{effects:?}") };
            headers.iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
        };
        let given = [("$author", "boss"), ("unit", "m")];
        let sent = names(&send(&mut fixture, false, &given).1);
        assert_eq!(sent.len(), 4);
        assert_eq!(
            sent[2..],
            [("$author", "principal 1"), ("unit", "m")]
                .map(|(name, text)| (name.to_owned(), text.to_owned()))
        );
        // A transient value is no event.
        let sent = names(&send(&mut fixture, true, &given).1);
        assert_eq!(sent, [("unit".to_owned(), "m".to_owned())]);
        assert_eq!(events(&fixture, topic).len(), 1);
        let longest = HEADERS_BYTES_MAX - SERIES_HEADERS_BYTES_MAX;
        for (length, is_legal) in [(longest - 6, true), (longest - 5, false)] {
            let (outcome, _) = send(&mut fixture, false, &[("a", &"x".repeat(length))]);
            let refused = outcome == Outcome::Rejected(Rejection::ValueTooLarge);
            assert_eq!(refused, !is_legal, "{outcome:?}");
        }
    }

    #[test]
    fn all_members_must_know_time_series() {
        let add = |fixture: &mut Fixture| {
            let specification = with(TopicType::String, &[("TIME_SERIES", "true")]);
            fixture.send(ONE, Command::AddTopic(AddTopic { path: path("s"), specification })).0
        };
        let refused = Outcome::Rejected(Rejection::Undecodable);
        assert_eq!(add(&mut Fixture::of_level(FeatureLevel::SECURITY)), refused);
        assert!(matches!(add(&mut Fixture::newest()), Outcome::Topic { created: true, .. }));
    }

    #[test]
    fn refusals() {
        let mut fixture = Fixture::newest();
        let at = |text, value| {
            Command::AppendEvent(AppendEvent { path: path(text), value, timestamp_ms: Some(7) })
        };
        fixture.add("plain", plain(TopicType::String));
        series(&mut fixture, &[]);
        fixture.send(ONE, append(string("x"), Some(8)));
        for (command, reason) in [
            (at("t", string("x")), Rejection::NoSuchTopic),
            (at("plain", string("x")), Rejection::NotTimeSeries),
            (at("s", json("1")), Rejection::IncompatibleValue),
            (at("s", string("x")), Rejection::EventTooEarly),
        ] {
            assert_eq!(fixture.send(ONE, command).0, Outcome::Rejected(reason));
        }
    }
}
