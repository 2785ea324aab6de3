//! The authorization of a command before it is proposed.

use quorate_domain::command::authorize::{authorize, is_decided};
use quorate_domain::command::{Command, PutRemote, RemoveRemote, SetWill};
use quorate_domain::id::TopicId;
use quorate_domain::security::authorizer::authorize_lock;
use quorate_domain::security::permission::Safeguards;
use quorate_domain::security::rights::Rights;
use quorate_domain::security::script::Script;
use quorate_domain::security::store::SecurityStore;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::tree::TopicTree;

use crate::machine::fixture::{Fixture, path, plain, set, string, update};
use crate::machine::sample::Sample as _;

#[test]
fn what_concerns_a_whole_branch_is_permitted_in_all_of_it() {
    let rules = "set \"R\" permissions [CONTROL_SERVER]\n\
        set \"R\" path \"a\" permissions [MODIFY_TOPIC UPDATE_TOPIC ACQUIRE_LOCK]\n\
        set \"R\" path \"a/secret\" permissions []";
    let rules = SecurityStore::defaults().changed(&Script::parse(rules).unwrap(), "").unwrap();
    let rights = rules.rights(&["R".to_owned()]);
    for (branch, expected) in [("a", false), ("a/b", true), ("b", false)] {
        let writes = authorize_lock(&format!("writer:{branch}"), &rights, Safeguards::all());
        assert_eq!(writes.is_ok(), expected, "{branch}");
        let mut definition = PutRemote::sample().definition;
        definition.branch = path(branch);
        let put = Command::PutRemote(PutRemote { definition });
        let put = authorize(&put, &rights, "", &TopicTree::default());
        assert_eq!(put.is_ok(), expected, "{branch}");
    }
}

#[test]
fn a_refused_update_by_identifier_names_only_a_readable_path() {
    let rules = "set \"R\" path \"prices\" permissions [READ_TOPIC]\n\
        set \"R\" path \"users/ann\" permissions [READ_TOPIC UPDATE_TOPIC]";
    let rules = SecurityStore::defaults().changed(&Script::parse(rules).unwrap(), "").unwrap();
    let rights = rules.rights(&["R".to_owned()]);
    let mut fixture = Fixture::new();
    for (name, expected) in [
        ("users/ann/note", None),
        ("prices/gold", Some("this needs the permission UPDATE_TOPIC at prices/gold")),
        ("users/bob/note", Some("this needs the permission UPDATE_TOPIC for the topic")),
    ] {
        let command = update(fixture.add(name, plain(TopicType::String)), "x");
        let denied = authorize(&command, &rights, "ann", fixture.machine.topics()).err();
        assert_eq!(denied.map(|it| it.to_string()).as_deref(), expected, "{name}");
    }
}

#[test]
fn what_may_concern_another_topic_by_then_is_not_decided() {
    let mut fixture = Fixture::new();
    let known = fixture.add("a", plain(TopicType::String));
    let topics = fixture.machine.topics();
    let (all, none) = (Rights::all(), Rights::default());
    for (command, rights, expected) in [
        (update(known, "x"), &none, true),
        (update(TopicId(known.0 + 1), "x"), &all, false),
        (set("a", string("x")), &all, true),
        // The principal must be the owner.
        (set("a", string("x")), &none, false),
        (Command::SetWill(SetWill::sample()), &none, false),
        (Command::RemoveRemote(RemoveRemote::sample()), &all, false),
    ] {
        assert_eq!(is_decided(&command, rights, topics), expected, "{command:?}");
    }
}
