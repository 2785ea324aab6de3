use super::*;
use crate::apply::fixture::{Fixture, ONE, open, plain, set, string};
use crate::id::SessionId;
use crate::node::feature_level::FeatureLevel;
use crate::topic::specification::TopicType;

const OTHER: SessionId = SessionId(77);

fn fixture(level: FeatureLevel) -> Fixture {
    let mut fixture = Fixture::of_level(level);
    fixture.add("a", plain(TopicType::String));
    fixture.cluster(open(OTHER));
    fixture
}

/// Returns the index, the outcome and the number of events. Each call writes another value.
fn write(
    fixture: &mut Fixture,
    session: SessionId,
    key: RequestKey,
    path: &str,
) -> (Index, Outcome, usize) {
    let command = set(path, string(&fixture.machine.applied().to_string()));
    let (answered, effects) = fixture.propose(fixture.origin(session), key.wrap(&command.encode()));
    (answered.index, answered.outcome, effects.len())
}

fn key(name: u128) -> RequestKey {
    RequestKey { owner: 1, name, request: 3 }
}

#[test]
fn the_envelope_has_its_stored_bytes() {
    let expected = format!("0500{:0<16}{:0<32}{:0<32}ff", "01", "02", "03");
    assert_eq!(format!("{:x}", key(2).wrap(&[0xff])), expected);
}

#[test]
fn a_repetition_gets_the_first_answer_for_a_day_also_after_a_snapshot() {
    let mut fixture = fixture(FeatureLevel::NEWEST);
    assert_eq!(
        write(&mut fixture, ONE, key(1), "missing").1,
        Outcome::Rejected(Rejection::NoSuchTopic)
    );
    let (index, outcome, events) = write(&mut fixture, ONE, key(1), "a");
    assert_eq!(events, 1);
    fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
    fixture.log_time_ms += AGE_MAX_MS - 1;
    assert_eq!(write(&mut fixture, OTHER, key(1), "a"), (index, outcome, 0));
    let other = RequestKey { request: 4, ..key(1) };
    assert_eq!(write(&mut fixture, OTHER, other, "a").1, Outcome::Rejected(Rejection::KeyReused));
    fixture.log_time_ms += 1;
    assert_eq!(write(&mut fixture, OTHER, other, "a").2, 1);
}

#[test]
fn a_cluster_with_older_members_cannot_read_a_key() {
    let (_, outcome, _) = write(&mut fixture(FeatureLevel(7)), ONE, key(1), "a");
    assert_eq!(outcome, Outcome::Rejected(Rejection::Undecodable));
}

#[test]
fn a_full_table_forgets_no_young_key() {
    let mut fixture = fixture(FeatureLevel::NEWEST);
    write(&mut fixture, ONE, key(0), "a");
    let first = fixture.machine.keyed_answer(key(0)).unwrap().clone();
    for number in 1..CAPACITY_MIN / 2 {
        let index = Index(first.index.0 + number);
        fixture.machine.keys.insert(KeyedAnswer {
            key: key(number.into()),
            index,
            ..first.clone()
        });
    }
    fixture.log_time_ms += AGE_MIN_MS - 1;
    assert_eq!(
        write(&mut fixture, ONE, key(9_999), "a").1,
        Outcome::Rejected(Rejection::TooManyKeys)
    );
    assert_eq!(write(&mut fixture, ONE, key(0), "a").0, first.index);
    fixture.log_time_ms += 1;
    assert_eq!(write(&mut fixture, ONE, key(9_999), "a").2, 1);
    assert_eq!([0, 1].map(|name| fixture.machine.keyed_answer(key(name)).is_some()), [false, true]);
}
