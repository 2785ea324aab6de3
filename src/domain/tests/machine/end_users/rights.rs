//! An end user has no effect beyond their rights.

use quorate_domain::command::{AcquireLock, AddTopic, Command, RemoveTopics, Select};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::Outcome;
use quorate_domain::session::locks::LockScope;
use quorate_domain::topic::specification::TopicType;

use super::{Public, put};
use crate::machine::fixture::{json, path, set, with};

fn add(at: &str, key: &str, value: &str) -> Command {
    Command::AddTopic(AddTopic {
        path: path(at),
        specification: with(TopicType::Json, &[(key, value)]),
    })
}

fn policy(at: &str, target: &str) -> Command {
    add(at, "REMOVAL", &format!("when no updates for 1h remove \"?{target}//\""))
}

fn lock(name: &str) -> Command {
    Command::AcquireLock(AcquireLock { name: path(name), scope: LockScope::Session, wait: false })
}

#[test]
fn only_ownership_from_a_backend_opens_a_closed_branch() {
    for (level, grantor, opens) in [
        (FeatureLevel::NEWEST, "USER", false),
        (FeatureLevel::NEWEST, "TOPIC_CONTROL", true),
        (FeatureLevel(7), "USER", true),
    ] {
        let mut public = Public::at(level);
        let grantor = public.open("app:ann", grantor).unwrap();
        assert!(public.permits(grantor, add("team/a", "OWNER", r#"$Principal is "app:eve""#)));
        public.restore();
        let owner = public.open("app:eve", "GUEST").unwrap();
        assert_eq!(public.permits(owner, set("team/a", json("1"))), opens);
        let removal = RemoveTopics { selector: ">team/a".to_owned(), from: None };
        assert_eq!(public.permits(owner, Command::RemoveTopics(removal)), opens);
    }
}

#[test]
fn only_a_subscriber_that_may_read_keeps_a_topic() {
    for (level, role, keeps) in [
        (FeatureLevel::NEWEST, "GUEST", false),
        (FeatureLevel::NEWEST, "USER", true),
        (FeatureLevel(7), "GUEST", true),
    ] {
        let mut public = Public::at(level);
        let author = public.open("app:bob", "USER").unwrap();
        assert!(public.permits(author, add("team/a", "REMOVAL", "when subscriptions < 1 for 0s")));
        let subscriber = public.open("app:ann", role).unwrap();
        let select = Select { scope: String::new(), selector: "?.*//".to_owned(), select: true };
        assert!(public.permits(subscriber, Command::Select(select)));
        assert_eq!(public.0.machine.removal_pass(None, 2_000, 6_000_000).due.is_empty(), keeps);
    }
}

#[test]
fn only_an_administrator_passes_a_writer_and_only_a_disconnected_end_user() {
    for command in [put("team/a/b", 1), lock("writer:team")] {
        for role in ["USER", "TOPIC_CONTROL"] {
            // From the next level on, no writer lacks ACQUIRE_LOCK.
            let mut public = Public::at(FeatureLevel(8));
            let [writer, backend, admin] = [role, "TOPIC_CONTROL", "ADMINISTRATOR"]
                .map(|role| public.open("app:any", role).unwrap());
            assert!(public.permits(writer, lock("writer:team/a")));
            assert!(!public.permits(admin, command.clone()));
            public.detach(writer);
            assert!(!public.permits(backend, command.clone()));
            assert_eq!(public.permits(admin, command.clone()), role == "USER");
            assert_eq!(public.0.machine.session(writer).is_none(), role == "USER");
        }
    }
}

#[test]
fn users_get_no_writer_locks_and_no_foreign_policies_whatever_stored_rules_say() {
    let mut public = Public::new();
    public.change(
        "disable safeguard WRITER_LOCKS_NEED_PERMISSION\ndisable safeguard POLICIES_NEED_PERMISSION",
    );
    public.restore();
    let ann = public.open("app:ann", "USER").unwrap();
    assert!(!public.permits(ann, lock("writer:team")));
    assert!(!public.permits(ann, policy("team/a", "prices")));
    assert!(public.permits(ann, policy("team/a", "team")));
}

#[test]
fn safeguards_of_level_8_take_writer_locks_and_foreign_policies_from_users() {
    let mut public = Public::at(FeatureLevel(8));
    let ann = public.open("app:ann", "USER").unwrap();
    assert!(
        public.permits(ann, lock("writer:team")) && public.permits(ann, policy("team/a", "prices"))
    );
    public.change(
        "enable safeguard WRITER_LOCKS_NEED_PERMISSION\nenable safeguard POLICIES_NEED_PERMISSION",
    );
    public.restore();
    assert!(public.0.machine.sessions().locks().get("writer:team").is_none());
    assert!(
        !public.permits(ann, lock("writer:team"))
            && !public.permits(ann, policy("team/b", "prices"))
    );
    assert!(public.permits(ann, policy("team/b", "team")));
    public.change("disable safeguard WRITER_LOCKS_NEED_PERMISSION");
    assert!(public.permits(ann, lock("writer:team")));
}

#[test]
fn the_sessions_of_a_removed_principal_end() {
    for (level, verb, ends) in [(9, "disable", true), (8, "enable", true), (8, "disable", false)] {
        let mut public = Public::at(FeatureLevel(level));
        let script = format!(
            "{verb} safeguard REMOVAL_ENDS_SESSIONS\nadd principal \"ann\" hash \"$argon2id$a\""
        );
        assert_eq!(public.change(&script), Outcome::Done);
        let session = public.open("ann", "USER").unwrap();
        assert_eq!(public.change("remove principal \"ann\""), Outcome::Done);
        assert_eq!(public.0.machine.session(session).is_none(), ends);
    }
}
