//! Runs the cases of permissions and of the scripts that change them.

use quorate_domain::collectors::{CollectorDefinition, Counted, TopicGrouping};
use quorate_domain::command::authorize::authorize;
use quorate_domain::command::{AcquireLock, Command, PutCollector};
use quorate_domain::machine::Machine;
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::{GlobalPermission, PathPermission};
use quorate_domain::security::script::{Script, with_line_feeds};
use quorate_domain::security::store::SecurityStore;
use quorate_domain::session::locks::LockScope;
use quorate_domain::topic::path::TopicPath;

use crate::support::cases::{Case, read};

#[test]
fn permission_cases() {
    let (mut store, mut roles, mut checked) = (SecurityStore::default(), Vec::new(), 0);
    for Case { place, kind, text, expected } in read("permission_cases") {
        match kind.as_str() {
            "store" if text == "the defaults" => store = SecurityStore::defaults(),
            "store" => {
                let rules: Vec<_> = expected.iter().map(|(_, rule)| rule.as_str()).collect();
                let script = Script::parse(&rules.join("\n"));
                let script = script.unwrap_or_else(|error| panic!("{place}: {error}"));
                store = SecurityStore::default().changed(&script, "").unwrap();
                let printed = store.to_script().to_string();
                assert_eq!(SecurityStore::restore(&printed).unwrap(), store, "{place}: {printed}");
            }
            "roles" => {
                roles = text.split(' ').map(str::to_owned).collect();
                for (permission, answers) in &expected {
                    checked += check(&store, &roles, permission, answers, &place);
                }
            }
            // A running node is asked (tests/single_node/fronts/operations.rs).
            "operation" => {}
            other => panic!("{place}: {other:?} is no kind of case"),
        }
    }
    assert!(!roles.is_empty() && checked >= 150, "{checked} cases");
}

/// Checks one permission at several paths; gives how many there were.
fn check(
    store: &SecurityStore,
    roles: &[String],
    permission: &str,
    answers: &str,
    place: &str,
) -> usize {
    let rights = store.rights(roles);
    let mut words = answers.split(' ');
    let expected = match words.next() {
        Some("yes") => true,
        Some("no") => false,
        other => panic!("{place}: {other:?} is yes or no"),
    };
    let mut count = 0;
    for path in words {
        let of = format!("{place}: {roles:?} {permission} {path}");
        let found = match (GlobalPermission::named(permission), PathPermission::named(permission)) {
            (Some(global), _) => {
                assert_eq!(path, "-", "{of}");
                [rights.may_globally(global), store.explain_global(roles, global).0]
            }
            (_, Some(permission)) => {
                let path = if path == "." { "" } else { path };
                [rights.may(permission, path), store.explain(roles, permission, path).0]
            }
            _ => panic!("{of}: no such permission"),
        };
        assert_eq!(found, [expected; 2], "{of}");
        count += 1;
    }
    count
}

#[test]
fn script_cases() {
    let admin = "add principal \"admin\" hash \"$argon2id$x\" [\"ADMINISTRATOR\"]";
    let store = SecurityStore::defaults().changed(&Script::parse(admin).unwrap(), "").unwrap();
    for Case { place, kind, text, expected } in read("script_cases") {
        let parsed = Script::parse(&text);
        match kind.as_str() {
            "script" => {
                let script = parsed.unwrap_or_else(|error| panic!("{place}: {error}"));
                let printed = script.to_string();
                assert_eq!(printed.trim_end(), expected[0].1, "{place}");
                let again = Script::parse(&printed).unwrap();
                assert_eq!(
                    again.statements[0].statement, script.statements[0].statement,
                    "{place}"
                );
            }
            "error" => {
                let changed = parsed.and_then(|script| {
                    store.changed(&script, "admin")?.check_holders(&script, &store)
                });
                let Err(error) = changed else { panic!("{place}: it was applied") };
                for (_, says) in &expected {
                    assert!(error.to_string().contains(says.as_str()), "{place}: {error}");
                }
            }
            other => panic!("{place}: {other:?} is no kind of case"),
        }
    }
}

#[test]
fn a_lock_holds_against_others_who_change_rules() {
    let rules = r#"
        add principal "admin" hash "$argon2id$x" ["ADMINISTRATOR"]
        add principal "chief" hash "$argon2id$x" locked by "chief"
        lock "KEYS" role by principal "chief"
        set authentication handlers ["first" "system" "last"]
    "#;
    let store = SecurityStore::defaults().changed(&Script::parse(rules).unwrap(), "admin").unwrap();
    let changed = |by: &str, script: &str| {
        let script = Script::parse(script)?;
        store.changed(&script, by)?.check_locks(&script, &store, by)
    };
    let token = |of: &str| format!("add token \"{}\" for \"{of}\" until \"5\"", "0a".repeat(32));
    let handlers = |names: &str| format!("set authentication handlers [{names}]");
    for (by, script, says) in [
        ("admin", token("chief"), "the principal \"chief\" is locked"),
        ("chief", token("chief"), ""),
        ("admin", token("admin"), ""),
        // Anybody could change its password as well.
        ("chief", token("admin"), ""),
        ("admin", handlers("\"mine\" \"first\" \"system\""), "the handler \"mine\" could let"),
        ("admin", handlers("\"last\" \"system\""), "line 1, column 1: the handler \"last\""),
        ("admin", handlers("\"first\" \"system\" \"mine\""), ""),
        ("admin", handlers("\"system\""), ""),
        ("chief", handlers("\"mine\" \"system\""), ""),
    ] {
        let refused = changed(by, &script).err().map(|error| error.to_string());
        let refused = refused.unwrap_or_default();
        assert!(refused.contains(says) && refused.is_empty() == says.is_empty(), "{by}: {refused}");
    }
}

#[test]
fn who_serves_as_an_authentication_handler_needs_both_permissions() {
    let rules = "set \"A\" permissions [AUTHENTICATE]\nset \"R\" permissions [REGISTER_HANDLER]\n\
                 set \"L\" default path permissions [ACQUIRE_LOCK]";
    let store = SecurityStore::default().changed(&Script::parse(rules).unwrap(), "").unwrap();
    let name = TopicPath::parse("authenticator:staff").unwrap();
    let lock = Command::AcquireLock(AcquireLock { name, scope: LockScope::Connection, wait: true });
    let (authenticate, register) =
        (GlobalPermission::Authenticate, GlobalPermission::RegisterHandler);
    for (roles, expected) in [
        (&["A", "R"][..], Ok(())),
        (&["A", "L"], Err(Denied::Global(register))),
        (&["R", "L"], Err(Denied::Global(authenticate))),
    ] {
        let roles: Vec<String> = roles.iter().copied().map(String::from).collect();
        let asked = authorize(&lock, &store.rights(&roles), "ann", Machine::new().topics());
        assert_eq!(asked, expected, "{roles:?}");
    }
}

#[test]
fn who_puts_a_collector_may_see_what_it_counts() {
    let rules = "set \"C\" permissions [CONTROL_SERVER]\nset \"V\" permissions [VIEW_SESSION]\n\
                 set \"S\" path \"a\" permissions [SELECT_TOPIC]";
    let store = SecurityStore::default().changed(&Script::parse(rules).unwrap(), "").unwrap();
    let put = |counted| {
        let definition = CollectorDefinition { counted, groups_max: 1, is_exported: false };
        Command::PutCollector(PutCollector { name: "c".to_owned(), definition })
    };
    let by = vec!["$Principal".to_owned()];
    let sessions = put(Counted::Sessions { filter: "all".to_owned(), by, drops_empty: false });
    let topics = |selector: &str| {
        put(Counted::Topics { selector: selector.to_owned(), by: TopicGrouping::Path(1) })
    };
    let (control, view) = (GlobalPermission::ControlServer, GlobalPermission::ViewSession);
    let select = |path: &str| Err(Denied::Path(PathPermission::SelectTopic, path.to_owned()));
    for (command, roles, expected) in [
        (&sessions, ["V", "S"], Err(Denied::Global(control))),
        (&sessions, ["C", "S"], Err(Denied::Global(view))),
        (&sessions, ["C", "V"], Ok(())),
        (&topics("?a//"), ["V", "S"], Err(Denied::Global(control))),
        (&topics("?a//"), ["C", "V"], select("a")),
        (&topics("?a//"), ["C", "S"], Ok(())),
        (&topics("?b//"), ["C", "S"], select("b")),
    ] {
        let rights = store.rights(&roles.map(str::to_owned));
        let asked = authorize(command, &rights, "ann", Machine::new().topics());
        assert_eq!(asked, expected, "{roles:?} {command:?}");
    }
}

#[test]
fn what_a_handler_allows_gets_no_roles_of_a_principal_of_the_same_name() {
    let script = "add principal \"ann\" hash \"$argon2id$x\" [\"ADMINISTRATOR\"]";
    let store = SecurityStore::defaults().changed(&Script::parse(script).unwrap(), "").unwrap();
    let given = ["OPERATOR".to_owned()];
    assert_eq!(store.roles_of("ann"), ["ADMINISTRATOR"]);
    assert_eq!(store.roles_with("ann", &given), ["OPERATOR"]);
    assert_eq!(store.roles_with("", &given), ["OPERATOR"]);
    assert_eq!(store.roles_with("", &[]), ["ANONYMOUS"]);
}

#[test]
fn all_line_ends_mean_the_same() {
    let script = "# a 5\" disk\nisolate path \"a\" # b\n\nadd principal \"c\" \"#\\\"\r\"\nisolate path \"d\"\n";
    let expected = Script::parse(script).unwrap();
    assert_eq!(expected.statements.len(), 3);
    for end in ["\n", "\r\n", "\r"] {
        assert_eq!(Script::parse(&with_line_feeds(&script.replace('\n', end))).unwrap(), expected);
    }
}

#[test]
fn a_rule_whose_path_looks_like_a_pattern_is_refused() {
    let check = |script: &str| Script::parse(script).unwrap().check_paths();
    for (path, wildcard) in
        [("keys/#", "#"), ("a/+/b", "+"), ("dev*", "*"), ("home/%u", "%u"), ("id-%c/in", "%c")]
    {
        for rule in
            [format!("isolate path {path:?}"), format!("set \"R\" path {path:?} permissions []")]
        {
            let error = check(&format!("\n{rule}")).unwrap_err();
            let beginning = format!("{wildcard} in the path {path:?} is not a wildcard");
            assert!(
                error.line == 2 && error.problem.to_string().starts_with(&beginning),
                "{error}"
            );
        }
    }
    let harmless = r#"
        isolate path "%/c++/room#1"
        deisolate path "a/+"
        remove "R" permissions for path "a/+"
    "#;
    assert_eq!(check(harmless), Ok(()));
}
