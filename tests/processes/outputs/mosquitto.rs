//! `quorate config import` of a Mosquitto installation. No node is started with the imported settings: their addresses are not
//! ours. `tests/mqtt/moving_in` compares the imported rules with a running Mosquitto.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use quorate::domain::security::identity::Identity;
use quorate::domain::security::permission::PathPermission::{ReadTopic, UpdateTopic};
use quorate::domain::security::script::{AnonymousPolicy, Script};
use quorate::domain::security::store::SecurityStore;
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::BINARY;

const SITE: &str = "conf.d/site.conf";
const FILES: [&str; 4] = ["mosquitto.conf", SITE, "passwd", "acl"];

/// A copy of the fixture.
struct Broker(TempDir);

struct Imported {
    /// Without `name`, `tls`, `security` and `mqtt.hide_refusals`.
    settings: toml::Table,
    rules: SecurityStore,
    /// Each as `FILE:LINE WHAT`.
    notes: Vec<String>,
}

impl Broker {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/mosquitto/site");
        fs::create_dir(dir.path().join("conf.d")).unwrap();
        for file in FILES {
            fs::copy(fixture.join(file), dir.path().join(file)).unwrap();
        }
        Self(dir)
    }

    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap()
    }

    fn with<B: AsRef<[u8]>>(self, file: &str, change: impl FnOnce(String) -> B) -> Self {
        fs::write(self.0.path().join(file), change(self.text(file))).unwrap();
        self
    }

    fn run(&self) -> Output {
        let arguments = ["config", "import", ".", "--out", "new", "--json"];
        Command::new(BINARY).args(arguments).current_dir(self.0.path()).output().unwrap()
    }

    fn import(&self) -> Imported {
        let output = self.run();
        assert!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(!report.to_string().contains("secret"), "{report}");
        let list = |key: &str| report.get(key).unwrap().as_array().unwrap().clone();
        let (mut rules, written) = (SecurityStore::defaults(), list("written"));
        for file in written.iter().filter_map(Value::as_str).filter(|file| file.contains("rules")) {
            let written = fs::metadata(self.0.path().join(file)).unwrap();
            assert!(written.permissions().mode() & 0o777 == 0o600 && written.len() <= 512 << 10);
            rules = rules.changed(&Script::parse(&self.text(file)).unwrap(), "admin").unwrap();
        }
        let mut settings: toml::Table = self.text("new/node.toml").parse().unwrap();
        settings.retain(|key, _| !["name", "tls", "security"].contains(&key));
        let mqtt = settings.get_mut("mqtt").unwrap().as_table_mut().unwrap();
        assert_eq!(mqtt.remove("hide_refusals"), Some(true.into()));
        let note = |note: &Value| {
            let text = |key: &str| note.get(key).unwrap().as_str().unwrap();
            format!("{}:{} {}", text("file"), note.get("line").unwrap(), text("what"))
        };
        Imported { settings, rules, notes: list("notes").iter().map(note).collect() }
    }
}

impl Imported {
    /// Whether a principal may read and write at a path.
    fn access(&self, principal: &str, path: &str) -> [bool; 2] {
        let roles = self.rules.roles_of(principal);
        let rights = self.rules.rights_of(Identity::named(principal, &roles));
        [ReadTopic, UpdateTopic].map(|permission| rights.may(permission, path))
    }

    fn lets_nobody_in(&self) -> bool {
        self.rules.principals_len() == 0 && self.rules.anonymous() == AnonymousPolicy::Deny
    }
}

#[test]
fn a_site_keeps_its_port_users_and_branches_and_the_rest_is_listed() {
    let imported = Broker::new().import();
    let expected = r#"mqtt = { listen = "0.0.0.0:1883", keep_alive_max = "2m" }"#;
    assert_eq!(imported.settings, expected.parse().unwrap());
    assert_eq!(
        imported.notes,
        ["acl:4 \"alarm\" is left out", "mosquitto.conf:2 persistence is left out"]
    );
    assert_eq!(imported.rules.anonymous(), AnonymousPolicy::Deny);
    for (principal, path, access) in [
        ("pump", "devices/pump/state", [true, true]),
        ("pump", "devices/door", [false, false]),
        ("dashboard", "devices/pump/state", [true, false]),
        ("dashboard", "devices/door/code", [false, false]),
        ("dashboard", "alarm/code", [false, false]),
    ] {
        assert_eq!(imported.access(principal, path), access, "{principal} {path}");
    }
}

#[test]
fn the_next_steps_end_with_the_rules_and_have_the_files_that_they_need() {
    let broker = Broker::new();
    let report: Value = serde_json::from_slice(&broker.run().stdout).unwrap();
    let next = report["next"].as_array().unwrap();
    assert_eq!(next.last().unwrap(), "quorate security apply rules.txt --profile client.toml");
    let settings = broker.text("new/node.toml");
    assert!(
        settings.contains("\n[security]\nadmin_password_file = \"admin.password\""),
        "{settings}"
    );
    assert!(broker.text("new/client.toml").contains("password_file = \"admin.password\""));
    let password = fs::metadata(broker.0.path().join("new/admin.password")).unwrap();
    assert_eq!((password.permissions().mode() & 0o777, password.len()), (0o600, 65));
}

#[test]
fn files_from_other_editors_give_the_same_rules() {
    let expected = Broker::new().import();
    let forms: [fn(String) -> Vec<u8>; 5] = [
        |text| text.replace('\n', "\r\n").into_bytes(),
        |text| text.replace('\n', "\r").into_bytes(),
        |text| format!("\u{feff}{text}").into_bytes(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.replace(' ', "\t").replace('\n', " \n").into_bytes(),
    ];
    for (number, form) in forms.into_iter().enumerate() {
        let broker = FILES.into_iter().fold(Broker::new(), |broker, file| broker.with(file, form));
        let Imported { settings, rules, notes } = broker.import();
        assert_eq!((&settings, &notes), (&expected.settings, &expected.notes), "{number}");
        assert_eq!(rules, expected.rules, "{number}");
    }
}

#[test]
fn a_file_in_a_code_page_is_refused() {
    for file in FILES {
        let broker = Broker::new()
            .with(file, |text| [b"#\n# Z\xfcrich\n".as_slice(), text.as_bytes()].concat());
        let output = broker.run();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{file}: {error}");
        let expected = "line 2 is not UTF-8: it has the byte 0xfc; save the file as UTF-8";
        assert!(error.contains(file) && error.contains(expected), "{file}: {error}");
    }
}

#[test]
fn a_copy_is_read_in_place_of_the_usual_directory() {
    let broker = Broker::new()
        .with("mosquitto.conf", |text| text.replace("conf.d", "/mosquitto/config/conf.d"))
        .with(SITE, |text| text.replace(" acl", " /mosquitto/config/acl"));
    assert_eq!(broker.import().rules, Broker::new().import().rules);
}

#[test]
fn ports_certificates_and_limits_become_settings() {
    let broker = Broker::new().with(SITE, |text| {
        text.replace("listener 1883", "listener 1883 localhost\nmax_connections 10")
            + "max_inflight_messages 0\npersistent_client_expiration 2h\n\
               listener 8883 ::\nmax_connections 500\ncertfile /certs/a b.pem\nkeyfile \"/certs/a.key\"\ntls_version tlsv1.3\n\
               listener 9001 127.0.0.1\nprotocol websockets\nmax_connections 20\n\
               listener 1884 127.0.0.1\n\
               connection cloud\naddress cloud.example\nremote_password secret\ntopic # out\n\
               max_queued_messages 0\nmax_queued_bytes 4096\n"
    });
    let imported = broker.import();
    let expected = r#"
        web = { listen = "127.0.0.1:9001", plain = true, certificate = "/certs/a b.pem", key = "/certs/a.key" }
        limits.connections = 530
        [mqtt]
        listen = "127.0.0.1:1883"
        tls_listen = "[::]:8883"
        tls_version_min = "1.3"
        keep_alive_max = "2m"
        session_expiry_max = "2h"
        queued_messages_max = 1000000
        queued_bytes_max = "4096B""#;
    assert_eq!(imported.settings, expected.parse().unwrap());
    for note in [
        "10 web.certificate refers to /certs/a b.pem",
        "16 the listener is left out",
        "17 connection is left out",
    ] {
        assert!(imported.notes.contains(&format!("{SITE}:{note}")), "{:?}", imported.notes);
    }
}

#[test]
fn a_restriction_without_a_counterpart_lets_nobody_in() {
    for line in [
        "require_certificate true",
        "certfile a.pem\nkeyfile a.key\nuse_identity_as_username true",
        "certfile a.pem\nkeyfile a.key\nuse_subject_as_username true",
        "psk_hint site",
        "mount_point tenant/",
        "bind_interface lo",
        "plugin /usr/lib/mosquitto_dynamic_security.so",
        "clientid_prefixes site-",
    ] {
        let broker = Broker::new().with(SITE, |text| format!("{text}allow_anonymous true\n{line}"));
        let imported = broker.import();
        let is_listed = imported.notes.iter().any(|it| it.ends_with("the rules let no client in"));
        assert!(imported.lets_nobody_in() && is_listed, "{line}");
    }
}

#[test]
fn a_listener_that_needs_user_names_refuses_anonymous_clients() {
    for (flag, policy) in [(true, AnonymousPolicy::Deny), (false, AnonymousPolicy::Allow)] {
        let lines = format!("allow_anonymous true\nuse_username_as_clientid {flag}\n");
        let imported = Broker::new().with(SITE, |text| text + &lines).import();
        assert_eq!(imported.rules.anonymous(), policy);
        assert_eq!(imported.access("pump", "devices/pump"), [true, true]);
    }
}

#[test]
fn access_to_all_topics_does_not_include_the_states_of_bridges() {
    let imported = Broker::new().with("acl", |_| "user pump\ntopic readwrite #\n").import();
    assert_eq!(imported.access("pump", "devices/door"), [true, true]);
    assert_eq!(imported.access("pump", "$SYS/broker/connection/site/state"), [false, false]);
}

#[test]
fn users_without_an_acl_file_are_listed() {
    let imported = Broker::new().with(SITE, |text| text.replace("acl_file acl", "")).import();
    let note = format!("{SITE}:1 every user may read and write all topics");
    assert!(imported.notes.contains(&note), "{:?}", imported.notes);
}

#[test]
fn the_rules_of_an_open_local_listener_do_not_reach_the_public_port() {
    let local = "per_listener_settings true\nlistener 1884 127.0.0.1\nallow_anonymous true\n";
    let imported = Broker::new().with("mosquitto.conf", |text| format!("{local}{text}")).import();
    let expected = Broker::new().import();
    assert_eq!((imported.settings, imported.rules), (expected.settings, expected.rules));
    assert!(imported.notes.contains(&"mosquitto.conf:2 the listener is left out".to_owned()));
}

#[test]
fn a_broker_without_listeners_stays_local_and_its_openness_is_listed() {
    let imported = Broker::new().with(SITE, |_| "").import();
    assert_eq!(imported.settings, "mqtt.listen = '127.0.0.1:1883'".parse().unwrap());
    assert_eq!(imported.access("", "devices/door"), [true, true]);
    let note = "mosquitto.conf:0 anonymous clients may read and write all topics";
    assert!(imported.notes.contains(&note.to_owned()), "{:?}", imported.notes);
}

#[test]
fn users_that_cannot_be_imported_are_listed_without_their_passwords() {
    let broker = Broker::new().with("passwd", |text| {
        let text = text.replace("pump:", "admin:").replace("door:$6$", "door:$7$999999$");
        text + "ann:secret\nsecret\n"
    });
    let imported = broker.import();
    assert_eq!(
        imported.rules.principals().map(|(name, _)| name).collect::<Vec<_>>(),
        ["dashboard"]
    );
    let listed = imported.notes.iter().filter_map(|note| note.strip_prefix("passwd:"));
    let expected = [
        "2 the user \"admin\" is left out",
        "3 the user \"door\" is left out",
        "4 the user \"ann\" is left out",
        "5 the line is left out",
    ];
    assert_eq!(listed.collect::<Vec<_>>(), expected);
}

#[test]
fn thousands_of_devices_share_assignments_and_fill_several_scripts() {
    let broker = Broker::new()
        .with("acl", |text| {
            text + "pattern read news/#\npattern read time/#\npattern write logs/#\n"
        })
        .with("passwd", |text| {
            let hash = text.lines().find_map(|line| line.strip_prefix("pump:")).unwrap();
            (0..3_000).map(|number| format!("d{number}:{hash}\n")).collect::<Vec<_>>().concat()
        });
    let imported = broker.import();
    assert!(
        imported.notes.contains(&"rules.txt:0 the rules continue up to rules-2.txt".to_owned())
    );
    assert_eq!(imported.rules.principals_len(), 3_000);
    let rules = imported.rules.to_script().to_string();
    assert_eq!(rules.matches(" template \"devices/{$Principal}\" ").count(), 1);
    assert!(!rules.contains("devices/d2999"), "no device has an assignment to itself");
    assert_eq!(imported.access("d2999", "devices/d2999"), [true, true]);
    assert_eq!(imported.access("d2999", "devices/d299"), [false, false]);
    assert_eq!(imported.access("d2999", "news/today"), [true, false]);
}

#[test]
fn errors_name_the_file_the_line_and_the_fix() {
    for (file, from, to, place, fix) in [
        (SITE, "acl_file acl", "acl-file acl", "site.conf:3:1", "correct or remove the line"),
        (SITE, "acl_file acl", "acl_file lost", "site.conf:3:1", "correct the path of acl_file"),
        (SITE, "acl_file acl", "acl_file", "site.conf:3:1", "a space and its value"),
        (
            SITE,
            "max_keepalive 120",
            "acl_file passwd",
            "site.conf:4:1",
            "remove one of the two lines",
        ),
        (SITE, "max_keepalive 120", "allow_anonymous yes", "site.conf:4:1", "true or false"),
        (
            SITE,
            "max_keepalive 120",
            "per_listener_settings true",
            "site.conf:4:1",
            "move this line",
        ),
        (SITE, "max_keepalive 120", "certfile a.pem", "site.conf:4:1", "both certfile and keyfile"),
        (SITE, "1883", "188300", "site.conf:1:1", "a port number"),
        ("passwd", "door:", "pump:", "passwd:3:1", "remove one of the two lines"),
        ("acl", "read alarm", "fire alarm", "acl:4:1", "write read, write, readwrite or deny"),
        ("acl", "read alarm", "read alarm # loud", "acl:4:1", "remove quotes and comments"),
        ("acl", "read alarm", "read\talarm/#", "acl:4:1", "replace the tab"),
        ("acl", "user dashboard", "user\u{a0}dashboard", "acl:1:1", "the character \\u{a0}"),
        ("acl", "user dashboard", "User dashboard", "acl:1:1", "write `user NAME`"),
    ] {
        let broker = Broker::new().with(file, |text| text.replace(from, to));
        let output = broker.run();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{to}: {error}");
        assert!(error.contains(place) && error.contains(fix), "{to}: {error}");
        assert!(!broker.0.path().join("new").exists(), "{to}");
    }
}
