//! `quorate config import`. No node is started with the imported settings: their addresses are not ours.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{BINARY, Cluster};

/// A copy of the files of one version.
struct Server(TempDir);

impl Server {
    fn of(version: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/diffusion");
        for file in fs::read_dir(fixtures.join(version)).unwrap().flatten() {
            fs::copy(file.path(), dir.path().join(file.file_name())).unwrap();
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

    fn run(&self, line: &str) -> Output {
        let arguments = line.split_whitespace().skip(1).take_while(|word| *word != "#");
        Command::new(BINARY).args(arguments).current_dir(self.0.path()).output().unwrap()
    }

    /// Imports, and runs the commands that the import names. Gives the settings, and what the notes are about.
    fn import(&self) -> (toml::Table, Vec<String>) {
        let output = self.run("quorate config import . --json");
        assert!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(!report.to_string().contains("secret"), "{report}");
        let next = report["next"].as_array().unwrap().iter();
        let outputs: Vec<Output> = next.map(|line| self.run(line.as_str().unwrap())).collect();
        assert!(outputs.last().unwrap().stdout.ends_with(b"good\n"), "{outputs:?}");
        let mut settings: toml::Table = self.text("node.toml").parse().unwrap();
        settings.remove("tls");
        let notes = report["notes"].as_array().unwrap().iter();
        (settings, notes.map(|note| note["what"].as_str().unwrap().to_owned()).collect())
    }

    fn is_refused(&self, place: &str, cause: &str) {
        let output = self.run("quorate config import . --out new");
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{place} {cause}: {error}");
        assert!(error.contains(place) && error.contains(cause), "{place} {cause}: {error}");
        assert!(!error.contains("secret") && !self.0.path().join("new").exists(), "{error}");
    }
}

#[test]
fn version_5_becomes_good_settings_and_overwrites_nothing() {
    let server = Server::of("5");
    let expected = r#"name = "n1"
        peer.listen = "0.0.0.0:5701"
        cluster.seeds = ["tower.example:5701", "203.0.113.3:5701", "203.0.113.4:5701", "203.0.113.5:5701", "[2001:db8::1]:5800"]
        cluster.expect = 5
        cluster.node_lost_timeout = "15s"
        replication = { sessions = false, topics.include = ["gates/Zürich", "flights"] }"#;
    assert_eq!(server.import().0, expected.parse().unwrap());
    assert_eq!(server.run("quorate config import . --name other").status.code(), Some(2));
    assert!(!server.text("node.toml").contains("other"));
    let alone = Server::of("5").with("Replication.xml", |text| text.replacen("true", "false", 1));
    assert_eq!(alone.import().0, "name = 'n1'".parse().unwrap());
}

#[test]
fn version_6_becomes_good_settings_and_all_else_is_listed() {
    let (settings, notes) = Server::of("6").import();
    let expected = r#"name = "tower-1"
        client.listen = "198.51.100.3:8080"
        web.listen = "198.51.100.3:8080"
        peer = { listen = "203.0.113.3:5801", advertise = "tower.example:5801" }
        cluster = { multicast = "airport", expect = 5, quorum = 3, on_quorum_loss = "shutdown" }
        limits.session_reconnect_timeout_max = "45000ms"
        replication = { sessions = true, topics.exclude = ["radar/raw"] }"#;
    assert_eq!(settings, expected.parse().unwrap());
    let expected = [
        "only the host of the connector for servers is used",
        "<key-store> is left out",
        "kubernetes-enabled is left out",
        "sessions with several roles may have fewer permissions",
        "the name is tower-1",
        "<max-message-size> is left out",
        "<authentication-handler> is left out",
        "clients may choose session properties that no rule names",
        "only the roles of \"admin\" are used",
        "\"control\" needs a new password",
        "\"max\" needs a new password",
        "cluster.expect = 5 is an estimate",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn imported_rules_grant_what_the_stores_did_and_no_more() {
    let server = Server::of("6");
    server.import();
    let (rules, text) = (server.0.path().join("rules.txt"), server.text("rules.txt"));
    assert_eq!(fs::metadata(&rules).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!text.contains("secret") && text.contains(r#"matches "\\d+""#), "{text}");
    let cluster = Cluster::start(server.0.path(), &[]);
    let applied = cluster.command(&["security", "apply"]).arg(rules).output().unwrap();
    assert!(applied.status.success(), "{applied:?}");
    for (question, answer) in [
        ("zoë UPDATE_TOPIC gates/7", "yes"),
        ("zoë READ_TOPIC gates/closed", "no"),
        ("max READ_TOPIC flights/1", "yes"),
        ("max READ_TOPIC flights/crew", "no"),
        // The roles of a new cluster would permit these two.
        ("max READ_TOPIC other", "no"),
        ("control UPDATE_TOPIC other", "no"),
        ("admin MODIFY_SECURITY", "yes"),
    ] {
        let may = cluster.command(&["security", "may"]).args(question.split(' ')).output().unwrap();
        assert!(may.stdout.starts_with(answer.as_bytes()), "{question}: {may:?}");
    }
    // While an imported handler is not connected, a wrong password is retried.
    let handlers = server.0.path().join("handlers.txt");
    fs::write(&handlers, r#"set authentication handlers ["system"]"#).unwrap();
    let applied = cluster.command(&["security", "apply"]).arg(handlers).output().unwrap();
    assert!(applied.status.success(), "{applied:?}");
    let profile = server.text("cluster/client.toml");
    for (name, password, code) in [
        ("zoë", "secret of Zoë", 0),
        ("control", "password", 3),
        ("max", "secret hash", 3),
        ("max", "PBKDF", 3),
    ] {
        let own = profile.replace("\"admin\"", &format!("\"{name}\""));
        fs::write(cluster.dir.join("client.toml"), own).unwrap();
        fs::write(cluster.dir.join("admin.password"), password).unwrap();
        let listed = cluster.command(&["topics", "list", "?flights/"]).output().unwrap();
        assert_eq!(listed.status.code(), Some(code), "{name}: {listed:?}");
    }
}

#[test]
fn an_assignment_in_language_version_1_closes_its_path_for_the_other_roles() {
    let store = r#"set roles for named sessions ["CLIENT"]
        set "CLIENT" default topic permissions [SELECT_TOPIC READ_TOPIC]
        set "PAYROLL" topic "salaries" permissions [SELECT_TOPIC READ_TOPIC]"#;
    let import = |first_line: &str| {
        let server = Server::of("5");
        let principals = r#"add principal "ann" "secret" []
            add principal "bob" "secret" ["PAYROLL"]"#;
        fs::write(server.0.path().join("SystemAuthentication.store"), principals).unwrap();
        fs::write(server.0.path().join("Security.store"), format!("{first_line}\n{store}"))
            .unwrap();
        let is_noted = server.import().1.iter().any(|note| note.contains("is isolated"));
        assert_eq!(is_noted, server.text("rules.txt").contains("isolate path \"salaries\""));
        (server, is_noted)
    };
    assert!(import("language version 1").1 && !import("language version 2").1);
    let (server, _) = import("");
    let cluster = Cluster::start(server.0.path(), &[]);
    let rules = server.0.path().join("rules.txt");
    let applied = cluster.command(&["security", "apply"]).arg(rules).output().unwrap();
    assert!(applied.status.success(), "{applied:?}");
    for (question, answer) in [
        ("ann READ_TOPIC salaries/bob", "no"),
        ("ann READ_TOPIC other", "yes"),
        ("bob READ_TOPIC salaries/bob", "yes"),
        ("admin UPDATE_TOPIC salaries/bob", "yes"),
    ] {
        let may = cluster.command(&["security", "may"]).args(question.split(' ')).output().unwrap();
        assert!(may.stdout.starts_with(answer.as_bytes()), "{question}: {may:?}");
    }
}

#[test]
fn malformed_files_are_refused_by_place() {
    // Version, place, text, its replacement, cause.
    let cases = r#"5|Replication.xml:9:5|</topics>|</topic>|not XML
        5|Replication.xml:10:1|</replication>||ends too early
        5|Replication.xml:2:1|<replication |<!DOCTYPE r [<!ENTITY a "b">]><replication |DOCTYPE
        5|Replication.xml:3:3|HAZELCAST|OTHER|not HAZELCAST
        5|Replication.xml:4:3|false|no|true or false
        5|Replication.xml:8:7|flights|?flights//|selector
        5|Replication.xml:8:7|flights|${branch}|variable
        5|hazelcast.xml:11:9|3-5|5-3|not a valid member
        5|hazelcast.xml:11:9|3-5|3-200|more than 13
        5|hazelcast.xml:10:9|.example|.example:70000|not a valid member
        5|hazelcast.xml:3:5|15|9000|node_lost_timeout
        6|hazelcast.xml:6:7|true|false|no other discovery
        6|Replication.xml:9:5|</topics>|<includes>a</includes></topics>|one kind
        6|Replication.xml:4:3|>3<|>many<|number of servers
        6|Replication.xml:4:3|>3<|>4294967295<|cluster.quorum
        6|Replication.xml:2:3|Servers|Peers|no connector
        6|Server.xml:4:3|<security>|<server-name/><security>|twice
        6|Connectors.xml:8:5|8080|0|1 to 65535
        6|Connectors.xml:10:7|45000|soon|valid duration
        6|Security.store:5:5|READ_TOPIC ]|READ_ALL ]|not a permission
        6|Security.store:9:1|zoë|nobody|no principal
        6|SystemAuthentication.store:5:1|max|zoë|exists already
        6|SystemAuthentication.store:4:21|Zoë" [ "GATES" ]|Zoë|does not end"#;
    for case in cases.lines() {
        let cells: Vec<&str> = case.trim().split('|').collect();
        let [version, place, right, wrong, cause] = cells[..] else { panic!("{case}") };
        let file = place.split(':').next().unwrap();
        Server::of(version).with(file, |text| text.replace(right, wrong)).is_refused(place, cause);
    }
    let nested = Server::of("6").with("Server.xml", |_| "<a>".repeat(100_000));
    nested.is_refused("Server.xml", "");
}

#[test]
fn other_encodings_are_read_or_refused_by_cause() {
    fn latin(text: &str) -> Vec<u8> {
        text.chars().map(|letter| letter as u8).collect()
    }
    let encodings: [fn(String) -> Vec<u8>; 4] = [
        |text| format!("\u{feff}{text}").into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| {
            let text = format!("\u{feff}{}", text.replace("UTF-8", "UTF-16"));
            text.encode_utf16().flat_map(u16::to_be_bytes).collect()
        },
    ];
    let expected = Server::of("5").import();
    for encode in encodings {
        assert_eq!(Server::of("5").with("Replication.xml", encode).import(), expected);
        let server = Server::of("6").with("Security.store", encode);
        server.import();
        assert!(server.text("rules.txt").ends_with("lock \"GATES\" role by principal \"zoë\"\n"));
    }
    let declared =
        |name| Server::of("5").with("Replication.xml", |text| latin(&text.replace("UTF-8", name)));
    assert_eq!(declared("iso-8859-1").import(), expected);
    declared("UTF-8").is_refused("Replication.xml: line 7", "not UTF-8");
    declared("IBM037").is_refused("Replication.xml: line 1", "IBM037");
    let store = Server::of("6").with("Security.store", |text| latin(&text));
    store.is_refused("Security.store: line 9", "not UTF-8");
    let unmarked =
        |text: String| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_be_bytes).collect() };
    Server::of("6").with("Security.store", unmarked).is_refused("Security.store: line 1", "NUL");
}

#[test]
fn no_permission_is_gained_silently_and_no_password_is_cited() {
    for (line, cause) in [
        (r#"add principal "eve" "secret" ["QUORATE_ADMIN"]"#, "choose another name"),
        (r#"add principal "bob" secret []"#, "in quotes"),
    ] {
        let file = "SystemAuthentication.store";
        Server::of("6").with(file, |_| line).is_refused(file, cause);
    }
    let server = Server::of("6");
    fs::remove_file(server.0.path().join("Security.store")).unwrap();
    assert!(server.import().1.contains(&"the file is missing".to_owned()));
}
