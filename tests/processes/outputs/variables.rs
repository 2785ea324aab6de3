//! Settings from environment variables.

use std::process::Command;

use serde_json::{Value, json};

use crate::harness::BINARY;

/// The exit code and all output of `quorate config`, in a directory that has `etc/node.toml`.
fn config(arguments: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("etc")).unwrap();
    std::fs::write(dir.path().join("etc/node.toml"), "limits.permits = 3000").unwrap();
    let mut command = Command::new(BINARY);
    command.arg("config").args(arguments).envs(variables.iter().copied()).current_dir(&dir);
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text.replace(dir.path().to_str().unwrap(), "HERE"))
}

#[test]
fn variables_of_every_type_complete_the_file() {
    for (name, text, pointer, expected) in [
        ("QUORATE_NAME", "7", "/name", json!("7")),
        ("QUORATE_NAME", "", "/name", json!("n1")),
        ("QUORATE_LIMITS_PERMITS", "2000", "/limits/permits", json!(3000)),
        ("QUORATE_DIR", "data", "/dir", json!("HERE/data")),
        ("QUORATE_NODE_WORKERS", "7", "/node/workers", json!(7)),
        ("QUORATE_NODE_POLL", "0", "/node/poll", json!("0")),
        ("QUORATE_SECURITY_ANONYMOUS", "true", "/security/anonymous", json!(true)),
        ("QUORATE_LOG_RETAIN_BYTES", "3GiB", "/log/retain_bytes", json!("3GiB")),
        ("QUORATE_PEER_LISTEN", "[::1]:9", "/peer/listen", json!("[::1]:9")),
        ("QUORATE_CLIENT_PROXIES", "::1, ::2", "/client/proxies", json!(["::1/128", "::2/128"])),
        ("QUORATE_CLIENT_PROXIES", "[\"::1\"]", "/client/proxies", json!(["::1/128"])),
        ("QUORATE_CLIENT_START_WHEN", "[]", "/client/start_when", json!([])),
        (
            "QUORATE_REPLICATION_TOPICS",
            "{exclude=['a']}",
            "/replication/topics/exclude",
            json!(["a"]),
        ),
    ] {
        let (code, all) =
            config(&["print", "--json", "--config", "etc/node.toml"], &[(name, text)]);
        assert_eq!(code, 0, "{all}");
        let settings: Value = serde_json::from_str(&all).unwrap();
        assert_eq!(settings.pointer(pointer), Some(&expected), "{name}");
    }
}

#[test]
fn every_variable_is_read() {
    let defaults = config(&["print"], &[]);
    for name in quorate::config::variable_names() {
        assert_ne!(config(&["print"], &[(&name, "?")]), defaults, "{name}");
    }
}

#[test]
fn wrong_variables_are_named_and_foreign_ones_ignored() {
    let check = |name, text| config(&["check", "etc/node.toml"], &[(name, text)]);
    for (name, text, code, expected) in [
        ("QUORATE_NODE_WORKERS", "0", 2, "node.workers = 0 (QUORATE_NODE_WORKERS is set): from 1"),
        ("QUORATE_NODE_WORKER", "2", 2, "rename it to QUORATE_NODE_WORKERS,"),
        ("QUORATE_BACKUP_URI", "s3://backups", 2, "rename it to QUORATE_BACKUP_URL,"),
        ("QUORATE_backup_url", "s3://backups", 2, "rename it to QUORATE_BACKUP_URL,"),
        ("QUORATE_NMAE", "n2", 2, "rename it to QUORATE_NAME,"),
        ("QUORATE_LIMITS_PERMITS", "2000", 0, "no effect: the file has limits.permits = 3000"),
    ] {
        let found = check(name, text);
        assert!(found.0 == code && found.1.contains(expected), "{found:?}");
    }
    for name in [
        "QUORATE_PORT",
        "QUORATE_PORT_7400_UDP_ADDR",
        "QUORATE_SERVICE_HOST",
        "QUORATE_WEB_PORT",
        "QUORATE_NODE_PORT",
        "QUORATE_HOME",
        "QUORATE_BIN",
    ] {
        assert_eq!(check(name, "7403"), (0, "good\n".to_owned()), "{name}");
    }
}

#[test]
fn a_variable_does_not_lead_away_from_existing_data() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("data/n1")).unwrap();
    for (text, code) in [("other", 2), ("data/n1", 0)] {
        let mut command = Command::new(BINARY);
        command.args(["config", "print"]).env("QUORATE_DIR", text).current_dir(&dir);
        assert_eq!(command.output().unwrap().status.code(), Some(code), "{text}");
    }
}

#[test]
fn print_and_check_take_their_file_in_both_forms() {
    for file in [&["etc/node.toml"][..], &["--config", "etc/node.toml"][..]] {
        let (code, printed) = config(&[&["print"][..], file].concat(), &[]);
        assert!(code == 0 && printed.contains("\npermits = 3000\n"), "{printed}");
        assert_eq!(config(&[&["check"][..], file].concat(), &[]), (0, "good\n".to_owned()));
    }
    assert_eq!(config(&["check"], &[]).0, 2);
    assert_eq!(config(&["print", "etc/node.toml", "--config", "etc/node.toml"], &[]).0, 2);
}

#[test]
fn limits_that_follow_from_the_memory_are_printed() {
    let memory = [("QUORATE_LIMITS_MEMORY_BYTES", "1.5GiB")];
    let (_, printed) = config(&["print"], &memory);
    assert!(printed.contains("\nmemory_bytes = \"1536MiB\"\n"), "{printed}");
    assert!(printed.contains("\n# state_bytes is not set; here it is 853MiB\n"), "{printed}");
    let all: Value = serde_json::from_str(&config(&["print", "--json"], &memory).1).unwrap();
    let derived = json!({"limits.state_bytes": "853MiB", "limits.reader_bytes": "320MiB"});
    assert_eq!(all["derived"], derived);
}

#[test]
fn a_local_cluster_warns_about_the_variables_that_it_ignores() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(BINARY);
    // Two nodes are refused, so no cluster starts.
    command.args(["dev", "--nodes", "2"]).current_dir(&dir);
    command.envs([("QUORATE_NODE_POLL", "0"), ("QUORATE_NAME", ""), ("QUORATE_PROFILE", "a.toml")]);
    let errors = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(errors.contains("QUORATE_NODE_POLL is ignored"), "{errors}");
    assert_eq!(errors.matches("is ignored").count(), 1, "{errors}");
}
