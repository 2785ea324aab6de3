//! Behaviour that operators see: the metrics page, `dev` with ports in use and after an upgrade,
//! `topics load` of a file with errors, commands that wait for the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::harness::{BINARY, Cluster, Owned, free_base_port, wait};
use super::lone_node::{LoneNode, Running};

/// The program's output and exit code.
fn quorate(profile: &Path, arguments: &[&str]) -> (Option<i32>, String, String) {
    let output: Output = Command::new(BINARY)
        .args(arguments)
        .env("QUORATE_PROFILE", profile)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// A profile for the node, beside its configuration.
fn profile(node: &Running, dir: &Path) -> std::path::PathBuf {
    let path = dir.join("client.toml");
    let text = format!(
        "addresses = [\"{}\"]\nca = \"n1/tls/ca.pem\"\nprincipal = \"admin\"\n\
         password_file = \"password\"\n",
        node.door("client")
    );
    fs::write(&path, text).unwrap();
    path
}

/// The rules of `promtool check metrics` that a page of ours could break.
fn complaints(page: &str) -> Vec<String> {
    let mut helped = BTreeSet::new();
    let mut kinds = BTreeMap::new();
    for line in page.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["#", "HELP", name, _, ..] => drop(helped.insert(*name)),
            ["#", "TYPE", name, kind] => drop(kinds.insert(*name, *kind)),
            _ => {}
        }
    }
    let mut complaints = Vec::new();
    let mut complain = |name: &str, text: &str| complaints.push(format!("{name}: {text}"));
    for (name, kind) in kinds {
        if !helped.contains(name) {
            complain(name, "no help text");
        }
        if (kind == "counter") != name.ends_with("_total") {
            complain(name, "counters, and only they, end in _total");
        }
        if ["_count", "_sum", "_bucket"].iter().any(|end| name.ends_with(end)) {
            complain(name, "an ending of histograms");
        }
        if name.contains(|letter: char| letter.is_ascii_uppercase() || letter == ':') {
            complain(name, "letters that names do not have");
        }
        let abbreviated = ["ms", "us", "ns", "s", "sec", "b", "kb", "mb", "milliseconds", "kib"];
        if name.split('_').any(|word| abbreviated.contains(&word) || word == kind) {
            complain(name, "an abbreviated or derived unit, or the kind in the name");
        }
    }
    complaints
}

#[test]
fn the_page_of_metrics_is_clean() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for length in 40..400 {
        socket.send_to(&vec![0x40 | length as u8; length], node.door("client")).unwrap();
    }
    let (code, _, error) =
        quorate(&profile(&node, dir.path()), &["topics", "set", "a", "1", "--add", "json"]);
    assert_eq!(code, Some(0), "{error}");
    // Some metrics are updated a little later.
    let page = wait(Duration::from_secs(20), || {
        let page = node.page("/metrics");
        page.contains("quorate_datagrams_unknown_total{").then_some(page)
    });
    let page = page.unwrap();
    assert!(page.contains("\nquorate_certificate_remaining_seconds 3"), "{page}");
    assert_eq!(complaints(&page), Vec::<String>::new());
    let wrong = complaints("# TYPE a_count gauge\n# HELP b_ms x\n# TYPE b_ms gauge\n");
    assert_eq!(wrong.len(), 3, "{wrong:?}");
    node.stop();
}

#[test]
fn a_lost_password_is_replaced_through_the_directory_of_a_running_node() {
    let dir = tempfile::tempdir().unwrap();
    let lone = LoneNode::new(dir.path(), dir.path());
    let node = lone.start(&[]).serves();
    let profile = profile(&node, dir.path());
    let file = dir.path().join("password");
    fs::write(&file, "another one").unwrap();
    let set = |principal: &str| {
        let (data, file) = (lone.dir.to_str().unwrap(), file.to_str().unwrap());
        quorate(&profile, &["node", "password", data, "--file", file, "--principal", principal])
    };
    assert_eq!(quorate(&profile, &["topics", "list"]).0, Some(3));
    let (code, _, error) = set("admim");
    assert!(code == Some(1) && error.contains("\"admim\""), "{code:?}: {error}");
    let (code, _, error) = set("admin");
    assert_eq!(code, Some(0), "{error}");

    // Commands at the same time are served in turn.
    std::thread::scope(|scope| {
        let commands = [scope.spawn(|| set("admin")), scope.spawn(|| set("admin"))];
        for (code, _, error) in commands.map(|command| command.join().unwrap()) {
            assert_eq!(code, Some(0), "{error}");
        }
    });
    let (code, _, error) = set(&"a".repeat(100_000));
    assert_eq!(code, Some(1), "{error}");
    let (code, trail, error) = quorate(&profile, &["audit"]);
    assert!(code == Some(0) && trail.contains("node n1"), "{trail}{error}");

    node.stop();
    let (code, _, error) = set("admin");
    assert!(code == Some(1) && error.contains("start the node first"), "{code:?}: {error}");
}

#[test]
fn a_new_password_creates_a_principal_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let file = dir.path().join("new");
    fs::write(&file, "secret").unwrap();
    let set = |of: &[&str]| {
        let command = ["admin", "password", "--file", file.to_str().unwrap(), "--principal"];
        quorate(&profile, &[&command[..], of].concat())
    };
    let (code, _, error) = set(&["admim"]);
    assert_eq!(code, Some(1), "{error}");
    assert!(error.contains("no principal \"admim\"; there is \"admin\""), "{error}");
    let with_role = ["bob", "--create", "--role", "CLIENT_CONTROL"];
    let (code, _, error) = set(&["ann", "--create"]);
    assert!(code == Some(2) && error.contains("--role"), "{error}");
    for created in [&["ann", "--create", "--role", "TOPIC_CONTROL"][..], &["ann"], &with_role] {
        let (code, _, error) = set(created);
        assert_eq!(code, Some(0), "{error}");
    }
    let (code, _, error) = set(&["ann", "--create", "--role", "CLIENT_CONTROL"]);
    assert_eq!(code, Some(1), "{error}");
    assert!(error.contains("assign roles \"ann\" [\"CLIENT_CONTROL\"]"), "{error}");
    // Only the new role lets a principal answer requests; without it the error names it.
    let (code, answer, _) = quorate(&profile, &["security", "may", "bob", "REGISTER_HANDLER"]);
    assert_eq!(code, Some(0), "{answer}");
    let of_ann = dir.path().join("ann.toml");
    let text = fs::read_to_string(&profile).unwrap();
    fs::write(&of_ann, text.replace("admin", "ann").replace("\"password\"", "\"new\"")).unwrap();
    let (code, _, error) = quorate(&of_ann, &["request", "serve", "a", "--", "cat"]);
    assert_eq!(code, Some(1), "{error}");
    assert!(error.contains("cannot serve a without a role such as CLIENT_CONTROL"), "{error}");
    node.stop();
}

#[test]
fn templates_are_filled_with_given_properties_and_revocations_are_listed() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let done = |command: &[&str]| {
        let (code, output, error) = quorate(&profile, command);
        assert_eq!(code, Some(0), "{output}{error}");
        output
    };
    // With static keys the issuer is never dialled.
    let x = format!("C{}", "A".repeat(42));
    let keys = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{x}"}}]}}"#);
    let rules = format!(
        "trust issuer \"app\" url \"urn:app\" audience \"q\" roles [\"USER\"] keys {keys:?}\n\
         set \"USER\" template \"t/{{Tenant}}/{{$Subject}}\" permissions [READ_TOPIC]"
    );
    let file = dir.path().join("rules");
    fs::write(&file, rules).unwrap();
    done(&["security", "apply", file.to_str().unwrap()]);

    let may = ["security", "may", "app:ann", "READ_TOPIC", "t/acme/ann/x"];
    let answer = done(&[&may[..], &["--property", "Tenant=acme"]].concat());
    assert!(answer.starts_with("yes: t/acme/ann is the nearest path"), "{answer}");
    for other in [&[][..], &["--property", "Tenant=other"]] {
        let (code, answer, _) = quorate(&profile, &[&may[..], other].concat());
        assert!(code == Some(1) && answer.starts_with("no: "), "{answer}");
    }

    done(&["security", "revoke", "app:ann", "--remove"]);
    let listed: Value =
        serde_json::from_str(&done(&["security", "revocations", "--json"])).unwrap();
    assert!(listed["principal"] == "app:ann" && listed["blocked"] == true, "{listed}");
    let table = done(&["security", "revocations"]);
    assert!(table.contains("\napp:ann ") && table.ends_with(" yes\n"), "{table}");
    node.stop();
}

#[test]
fn tokens_that_a_replacement_of_the_rules_leaves_out_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let done = |command: &[&str]| {
        let (code, output, error) = quorate(&profile, command);
        assert_eq!(code, Some(0), "{error}");
        (output, error)
    };
    let token = format!("add token \"{}\" for \"admin\" until \"9999999999999\"", "a".repeat(64));
    let [rules, alone] = ["rules", "token"].map(|name| dir.path().join(name));
    fs::write(&rules, done(&["security", "show"]).0 + &token).unwrap();
    fs::write(&alone, &token).unwrap();
    let replace = ["config", "apply", rules.to_str().unwrap()];
    let (changes, note) = done(&replace);
    assert!(changes.is_empty() && note.contains(&token), "{changes}{note}");
    done(&["security", "apply", alone.to_str().unwrap()]);
    let (changes, note) = done(&replace);
    assert!(changes.is_empty() && !note.contains(&token), "{changes}{note}");
    node.stop();
}

#[test]
fn a_program_answers_requests_to_its_path_and_to_its_session() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let serving = Command::new(BINARY)
        .args(["request", "serve", "status", "--", "tr", "a-z", "A-Z"])
        .env("QUORATE_PROFILE", &profile)
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let mut serving = Owned(serving.unwrap());
    let mut notes = BufReader::new(serving.0.stderr.take().unwrap()).lines();
    let mut said = |before: &str| {
        notes.find_map(|line| Some(line.ok()?.strip_prefix(before)?.to_owned())).expect("it serves")
    };
    let (session, _node) = (said("the session is "), said("serving status on "));
    let filter = format!("$SessionId is '{session}'");
    for to in [&[][..], &["--session", &session], &["--filter", &filter]] {
        let (code, answer, error) =
            quorate(&profile, &[&["request", "send", "status/now", "ready"][..], to].concat());
        assert!(code == Some(0) && answer.ends_with("READY\n"), "{to:?}: {answer}{error}");
    }
    drop(serving);
    node.stop();
}

#[test]
fn a_load_names_lines_and_counts_truly_and_programs_see_exact_topics() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let file = dir.path().join("updates");
    let load = |text: &str| {
        fs::write(&file, text).unwrap();
        quorate(&profile, &["topics", "load", file.to_str().unwrap()])
    };
    let (code, output, error) = load(
        "\n\n{\"topic\":\"m/a\",\"value\":1}\n\n\n{\"topic\":\"m/b\",\"value\":\"\\ud800\"}\n\
         {\"topic\":\"m/c\",\"value\":3}\n",
    );
    assert_eq!(code, Some(1), "{output}{error}");
    assert!(error.contains("line 6"), "{error}");
    let (_, there, _) = quorate(&profile, &["topics", "list", "?m//", "--values"]);
    let taken =
        there.lines().filter(|line| !line.ends_with('\t') && !line.ends_with("null")).count();
    assert!(output.contains(&format!("acknowledged {taken} ")), "{output}{there}");

    let (code, _, error) = load(
        "\u{feff}{\"topic\":\"x/\\u001b[31mred\",\"value\":1}\n{\"topic\":\"x/a\\nb\",\"value\":1}\n",
    );
    assert_eq!(code, Some(0), "{error}");
    let (_, seen, _) = quorate(&profile, &["topics", "list", "?x//"]);
    // Exact for a program, but for the line break: each topic has one line.
    assert_eq!(seen, "x/\u{1b}[31mred\nx/a\\nb\n");
    let (_, exact, _) = quorate(&profile, &["topics", "list", "?x//", "--json"]);
    assert!(exact.contains("x/a\\nb") && exact.contains("\\u001b[31mred"), "{exact}");
    node.stop();
}

#[test]
fn the_history_of_a_topic_and_what_the_log_did_to_it_are_printed() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let json = |text: &str| -> Vec<Value> {
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    for value in ["1", "2", "2", "3"] {
        let set = quorate(&profile, &["topics", "set", "a", value, "--add", "json"]);
        assert_eq!(set.0, Some(0), "{}", set.2);
    }
    let history = |flags: &[&str]| {
        let (code, output, error) =
            quorate(&profile, &[&["topics", "history", "a", "--json"], flags].concat());
        assert_eq!(code, Some(0), "{error}");
        json(&output)
    };
    let values = |lines: &[Value]| lines.iter().map(|it| it["value"].clone()).collect::<Vec<_>>();
    let newest_first = history(&[]);
    assert_eq!(values(&newest_first), [3, 2, 1]);
    assert_eq!(values(&history(&["--oldest-first", "--limit", "2"])), [1, 2]);
    let second = newest_first[1]["position"].as_str().unwrap();
    assert_eq!(values(&history(&["--from", second])), [2, 1]);
    let time = newest_first[1]["time"].as_str().unwrap();
    assert_eq!(values(&history(&["--oldest-first", "--from", time]))[0], 2);
    let (code, _, error) = quorate(&profile, &["topics", "history", "absent"]);
    assert_eq!(code, Some(1), "{error}");
    assert!(error.contains("no such topic"), "{error}");
    node.stop();

    let folder = dir.path().join("n1");
    let (code, output, error) =
        quorate(&profile, &["log", "explain", folder.to_str().unwrap(), "--topic", "a", "--json"]);
    assert_eq!(code, Some(0), "{error}");
    let explained = json(&output);
    let outcomes: Vec<&str> = explained.iter().map(|it| it["outcome"].as_str().unwrap()).collect();
    assert!(outcomes[0].starts_with("added as json"), "{outcomes:?}");
    assert_eq!(explained.last().unwrap()["position"], newest_first[0]["position"]);
    assert_eq!(outcomes.iter().filter(|it| **it == "unchanged").count(), 1, "{outcomes:?}");
}

#[test]
fn a_history_is_loaded_with_its_headers() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let run = |arguments: &[&str]| {
        let (code, output, error) = quorate(&profile, &[&["topics"], arguments].concat());
        assert_eq!(code, Some(0), "{error}");
        output
    };
    let headers = |lines: &str| -> Vec<Value> {
        let line = |line| serde_json::from_str::<Value>(line).unwrap()["headers"].clone();
        lines.lines().map(line).collect()
    };
    run(&["set", "a", "1", "--add", "json", "--header", "unit=oz"]);
    run(&["set", "a", "2"]);
    let (_, _, cut) = quorate(&profile, &["topics", "history", "a", "--limit", "1"]);
    assert!(cut.contains("raise --limit"), "{cut}");
    let history = run(&["history", "a", "--json"]);
    let expected = [Value::Null, serde_json::json!({"unit": "oz"})];
    assert_eq!(headers(&history), expected);
    run(&["remove", "a"]);
    let file = dir.path().join("history.ndjson");
    fs::write(&file, history).unwrap();
    run(&["load", file.to_str().unwrap()]);
    assert_eq!(headers(&run(&["history", "a", "--json"])), expected);
}

#[test]
fn the_empty_history_of_a_topic_that_a_view_makes_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let run = |arguments: &[&str]| {
        let (code, output, error) = quorate(&profile, arguments);
        assert_eq!(code, Some(0), "{error}");
        (output, error)
    };
    run(&["topics", "set", "a/b", "1", "--add", "json"]);
    run(&["views", "put", "copies", "map ?a// to copy/<path(1)>"]);
    let (output, error) = run(&["topics", "history", "copy/b"]);
    assert!(output.is_empty() && error.contains("quorate views explain"), "{output}{error}");
    let (_, error) = run(&["topics", "history", "a/b"]);
    assert!(!error.contains("view"), "{error}");
    node.stop();
}

#[test]
fn the_lock_of_a_killed_command_is_free_within_seconds() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    let holder = Command::new(BINARY)
        .args(["locks", "--reconnect-timeout", "1", "run", "job", "--", "sleep", "10"])
        .env("QUORATE_PROFILE", &profile)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn();
    let mut holder = Owned(holder.unwrap());
    let is_held = || {
        let (code, output, _) = quorate(&profile, &["locks", "list", "--json"]);
        (code == Some(0) && output.contains("job")).then_some(())
    };
    assert!(wait(Duration::from_secs(60), is_held).is_some());
    holder.0.kill().unwrap();
    let killed = Instant::now();
    let run = ["locks", "run", "job", "--timeout", "60", "--", "true"];
    let (code, _, error) = quorate(&profile, &run);
    assert_eq!(code, Some(0), "{error}");
    let waited = killed.elapsed();
    // 5 s until the node notices, and 1 s of the session.
    assert!(waited < Duration::from_secs(20), "{waited:?}");
}

#[test]
fn a_command_that_waits_says_so_and_ends_in_time() {
    let dir = tempfile::tempdir().unwrap();
    let node = LoneNode::new(dir.path(), dir.path()).start(&[]).serves();
    let profile = profile(&node, dir.path());
    // A closed terminal does not end a node.
    assert!(node.signal("-HUP"));
    let passed_over = || node.log().contains("Q-026").then_some(());
    assert!(wait(Duration::from_secs(60), passed_over).is_some(), "{}", node.log());
    node.stop();
    let started = Instant::now();
    let (code, _, error) = quorate(&profile, &["topics", "--reconnect-timeout", "3", "get", "a"]);
    assert!(started.elapsed() < Duration::from_secs(20));
    assert_eq!(code, Some(4), "{error}");
    assert!(error.starts_with("waiting for a node"), "{error}");
}

#[test]
fn dev_names_a_port_in_use_and_starts_nodes_again_after_an_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("quorate");
    fs::copy(BINARY, &program).unwrap();
    let port = free_base_port();
    let cluster = dir.path().join("cluster");
    let dev = |program: &Path, cluster: &Path| {
        let mut command = Command::new(program);
        command.args(["dev", "--nodes", "1", "--base-port", &port.to_string(), "--dir"]);
        command.arg(cluster).stdin(Stdio::null()).stdout(Stdio::null());
        command
    };
    let running = Owned(dev(&program, &cluster).spawn().unwrap());
    let pid = || fs::read_to_string(cluster.join("n1/pid")).ok();
    let ports = cluster.join("n1/ports.json");
    assert!(wait(Duration::from_secs(60), || ports.exists().then_some(())).is_some());

    let second = dev(&program, &dir.path().join("other")).output().unwrap();
    let error = String::from_utf8(second.stderr).unwrap();
    assert_eq!(second.status.code(), Some(2), "{error}");
    assert_eq!(
        error,
        format!("quorate: 127.0.0.1:{port} is in use; choose other ports with --base-port\n")
    );

    fs::remove_file(&program).unwrap();
    fs::write(&program, "another version").unwrap();
    let before = pid().unwrap();
    assert!(Command::new("kill").args(["-9", before.trim()]).status().unwrap().success());
    let again = wait(Duration::from_secs(60), || pid().filter(|pid| *pid != before));
    assert!(again.is_some(), "it stays dead");
    Command::new("kill").arg(running.0.id().to_string()).status().unwrap();
}

#[test]
fn a_misspelt_level_is_refused_by_check_and_by_run() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    fs::write(&file, "[telemetry]\nlog_filter = \"debgu\"\n").unwrap();
    let file = file.to_str().unwrap();
    for arguments in [["config", "check", file], ["run", "--config", file]] {
        let (code, _, error) = quorate(dir.path(), &arguments);
        assert_eq!(code, Some(2), "{error}");
        assert!(error.contains("telemetry.log_filter = \"debgu\": debgu is no level"), "{error}");
    }
}

#[test]
fn an_administrator_sees_and_ends_the_sessions_of_all_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let sessions = |arguments: &[&str]| {
        let output = cluster.command(&["sessions"]).args(arguments).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), text, String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let mut watching = cluster.command(&["topics", "watch", "?.*//", "--node", "n2"]);
    let watching = watching.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut watching = Owned(watching.spawn().unwrap());
    let found = wait(Duration::from_secs(30), || {
        let (_, text, _) = sessions(&["list", "--json", "--filter", "$ServerName is 'n2'"]);
        let session: Value = serde_json::from_str(text.lines().next()?).unwrap();
        (session["selections"] == 1).then_some(session)
    });
    let session = found.unwrap_or_else(|| panic!("{:?}\n{}", sessions(&["list"]), cluster.logs()));
    assert_eq!((&session["principal"], &session["connected"]), (&"admin".into(), &true.into()));
    let id = session["session"].as_str().unwrap();
    let (code, text, _) = sessions(&["show", id]);
    assert!(code == Some(0) && text.contains("ADMINISTRATOR") && text.contains("n2"), "{text}");
    assert!(text.contains("no stored topic that you may read matches"), "{text}");
    let mut following = cluster.command(&["sessions", "watch", "--count", "3", "--filter"]);
    following.arg(format!("$SessionId is '{id}'")).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut following = Owned(following.spawn().unwrap());
    let mut followed = BufReader::new(following.0.stdout.take().unwrap()).lines();
    let mut next = || followed.next().unwrap().unwrap();
    assert!(next().ends_with("is connected to n2"));
    let (code, text, error) = sessions(&["set", id, "--property", "Team=blue"]);
    assert_eq!((code, text.as_str()), (Some(0), format!("{id} is changed\n").as_str()), "{error}");
    assert!(next().ends_with(&format!("{id} of admin changed: Team=blue")));
    assert_eq!(
        sessions(&["set", "--filter", "has Team", "--remove-property", "Floor"]).1,
        "0 sessions are changed\n"
    );
    let (code, _, error) = sessions(&["set", id]);
    assert!(code == Some(2) && error.contains("specify --property"), "{error}");
    let (code, text, error) = sessions(&["close", id]);
    assert_eq!((code, text.as_str()), (Some(0), format!("{id} is closed\n").as_str()), "{error}");
    assert!(next().contains("closed: the session was closed by a controller (221)"));
    let ended = wait(Duration::from_secs(30), || watching.0.try_wait().unwrap());
    assert_eq!(ended.and_then(|status| status.code()), Some(3));
    let mut said = String::new();
    watching.0.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert!(said.contains("closed by a controller"), "{said}");
    let (code, _, error) = sessions(&["close", id]);
    assert!(code == Some(1) && error.contains(id), "{error}");
    let (code, _, error) = sessions(&["show", id]);
    assert!(code == Some(1) && error.contains("it has ended, or never existed"), "{error}");

    let mut watching = Vec::new();
    for node in ["n1", "n2", "n2"] {
        let mut command = cluster.command(&["topics", "watch", "?.*//", "--node", node]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        watching.push(Owned(command.spawn().unwrap()));
    }
    let on_both = "$ServerName in ['n1' 'n2'] and hasRoles ADMINISTRATOR";
    let (code, _, error) = sessions(&["list", "--filter", on_both]);
    assert!(code == Some(2) && error.contains("at byte 40: expected a value"), "{error}");
    let three = wait(Duration::from_secs(30), || {
        let text = sessions(&["list", "--json", "--filter", "$Client matches 'quorate.*'"]).1;
        (text.matches("\"selections\":1").count() == 3).then_some(())
    });
    assert!(three.is_some(), "{:?}\n{}", sessions(&["list"]), cluster.logs());
    // This command's own session is on one of the nodes too.
    let (code, text, error) = sessions(&["close", "--filter", "hasRoles 'ADMINISTRATOR'"]);
    // That of the command before may not have ended yet.
    let closed = text.strip_suffix(" sessions are closed\n").and_then(|it| it.parse::<u32>().ok());
    assert!(code == Some(0) && closed.is_some_and(|count| count >= 3), "{text}{error}");
    for mut watching in watching {
        let ended = wait(Duration::from_secs(30), || watching.0.try_wait().unwrap());
        assert_eq!(ended.and_then(|status| status.code()), Some(3));
    }
}
