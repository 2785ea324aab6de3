//! The command `EditEvent`.

use quorate_domain::command::{ChangeSecurity, Command, EditEvent, OpenSession};
use quorate_domain::effect::Effect;
use quorate_domain::id::{Origin, SessionId};
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::TopicType;

use crate::machine::fixture::{Fixture, ONE, opening, path, string, update, with};
use crate::machine::sample::Sample as _;

const EDITOR: SessionId = SessionId(7);

fn edit(original: u64, value: &str) -> Command {
    Command::EditEvent(EditEvent { path: path("s"), original, value: string(value) })
}

fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    let roles = vec!["TOPIC_CONTROL".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(EDITOR) }));
    fixture.add("s", with(TopicType::String, &[("TIME_SERIES", "true")]));
    fixture
}

#[test]
fn the_value_is_that_of_the_newest_original_with_its_latest_edit() {
    let mut fixture = fixture();
    let topic = fixture.machine.topic_at(&path("s")).unwrap().info().id;
    fixture.send(ONE, update(topic, "A"));
    fixture.send(ONE, update(topic, "B"));
    let version = fixture.machine.topic(topic).unwrap().version();
    // The edit; the topic's value after it, and whether it was published as such.
    for (number, (original, value, expected, is_transient)) in
        [(0, "X", "B", true), (1, "Y", "Y", false), (0, "Z", "Y", true), (1, "Y", "Y", false)]
            .into_iter()
            .enumerate()
    {
        let (outcome, effects) = fixture.send(EDITOR, edit(original, value));
        let sequence = 2 + number as u64;
        assert!(matches!(outcome, Outcome::Event { sequence: it, .. } if it == sequence));
        let [Effect::Value { value: sent, headers, transient, .. }] = &effects[..] else {
            panic!("{effects:?}")
        };
        assert_eq!((sent.as_deref(), *transient), (Some(value.as_bytes()), is_transient));
        assert_eq!(headers.get("$original"), Some(&*original.to_string()));
        assert_eq!(fixture.text(topic).as_deref(), Some(expected));
        let is_first = number == 0;
        assert_eq!(fixture.machine.topic(topic).unwrap().version() == version, is_first);
    }
    // An edit cannot be edited, nor what is not there.
    for original in [2, 6, u64::MAX] {
        let outcome = fixture.send(EDITOR, edit(original, "x")).0;
        assert_eq!(outcome, Outcome::Rejected(Rejection::NoSuchEvent));
    }
    // Edits drop the oldest events as appends do.
    for _ in 0..5 {
        fixture.send(EDITOR, edit(1, "E"));
    }
    assert_eq!(fixture.send(EDITOR, edit(0, "x")).0, Outcome::Rejected(Rejection::NoSuchEvent));
    assert_eq!(fixture.text(topic).as_deref(), Some("E"));
}

#[test]
fn who_may_edit_only_own_events() {
    let mut fixture = fixture();
    let own = SessionId(8);
    let roles = vec!["OWN".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(own) }));
    let topic = fixture.machine.topic_at(&path("s")).unwrap().info().id;
    fixture.send(own, update(topic, "A"));
    fixture.send(ONE, update(topic, "B"));
    let change = ChangeSecurity {
        expected: 0,
        replaces: false,
        script: "set \"OWN\" default path permissions [EDIT_OWN_TIME_SERIES_EVENTS]".to_owned(),
        ..ChangeSecurity::sample()
    };
    assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
    let mut send = |session, original| {
        // As a host that knows the newest rules.
        let known = fixture.machine.session(session).unwrap();
        let role_version = fixture.machine.authority(known);
        let origin = Origin { role_version, ..fixture.origin(session) };
        match fixture.propose(origin, edit(original, "x").encode()).0.outcome {
            Outcome::Event { .. } => Ok(()),
            Outcome::Rejected(reason) => Err(reason),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(send(own, 0), Ok(()));
    assert_eq!(send(own, 1), Err(Rejection::PermissionDenied), "it is another's");
    assert_eq!(send(ONE, 1), Err(Rejection::PermissionDenied), "its roles allow no edits");
    assert_eq!(send(EDITOR, 0), Ok(()));
}
