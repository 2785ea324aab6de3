//! The command `SetPassword`.

use quorate_domain::command::{Command, SetPassword};
use quorate_domain::effect::Effect;
use quorate_domain::limits;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};

use crate::machine::fixture::Fixture;

fn set(principal: &str, password: Option<&str>) -> Command {
    let password = password.map(str::to_owned);
    Command::SetPassword(SetPassword { principal: principal.to_owned(), password })
}

#[test]
fn set_change_remove() {
    check_set_change_remove(Fixture::empty(), "$argon2id$one", "$argon2id$two");
}

#[test]
fn any_text_is_a_hash_before_there_are_scripts() {
    check_set_change_remove(Fixture::empty_at(FeatureLevel(3)), "one", "two");
}

fn check_set_change_remove(mut fixture: Fixture, one: &str, two: &str) {
    let changed = (Outcome::Done, vec![Effect::Configuration]);
    let unchanged = (Outcome::Unchanged, vec![]);
    assert_eq!(fixture.cluster(set("ann", None)), unchanged);
    assert_eq!(fixture.cluster(set("ann", Some(one))), changed);
    assert_eq!(fixture.cluster(set("ann", Some(one))), unchanged);
    assert_eq!(fixture.cluster(set("ann", Some(two))), changed);
    assert_eq!(fixture.machine.configuration().password("ann"), Some(two));
    assert_eq!(fixture.cluster(set("ann", None)), changed);
    assert_eq!(fixture.machine.configuration().password("ann"), None);
}

#[test]
fn refusals() {
    let mut fixture = Fixture::empty();
    let long = "x".repeat(limits::PASSWORD_HASH_BYTES_MAX + 1);
    for (principal, password, reason) in [
        ("", "x", Rejection::PermissionDenied),
        (long.as_str(), "x", Rejection::TooMany),
        ("ann", long.as_str(), Rejection::TooMany),
    ] {
        let (outcome, _) = fixture.cluster(set(principal, Some(password)));
        assert_eq!(outcome, Outcome::Rejected(reason));
    }
}
