//! What one command or another program has written is loaded again: exports, pipes, tables, values in files.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::{BINARY, Cluster};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/imports");

/// Topics of all types, with what a value can have.
const TOPICS: &str = r#"
quorate topics set 'a/text' $'one\r\ntwo\u200f\u05d0' --add string
quorate topics set a/text $'one\r\ntwo\u200f\u05d0' --always --header unit=words
quorate topics add a/number int64 --property CONFLATION=always --property PRIORITY=high
quorate topics set a/number 9007199254740993
quorate topics set a/number 9007199254740995
quorate topics set a/fraction NaN --add double
quorate topics set a/bytes AP8= --add binary
quorate topics set a/json '{"x": 1.50}' --add json
quorate topics set a/json null
quorate topics add a/nothing json
quorate topics add a/none binary
"#;

/// Defines `web PATH_AND_QUERY [OPTIONS OF CURL]`.
const WEB: &str = r#"web() { curl -fsS -u "admin:$(cat $DIR/admin.password)" -H 'Accept: application/x-ndjson' "http://$WEB/v1/$1" "${@:2}"; }
"#;

/// Runs a script beside the cluster; its output.
fn run(cluster: &Cluster, script: &str) -> String {
    let bin = Path::new(BINARY).parent().unwrap();
    let mut bash = Command::new("bash");
    bash.arg("-c").arg(format!("set -eo pipefail\nexport PATH={}:$PATH\n{script}", bin.display()));
    bash.env("QUORATE_PROFILE", cluster.dir.join("client.toml")).env("DIR", &cluster.dir);
    let settings = fs::read_to_string(cluster.dir.join("n1/node.toml")).unwrap();
    let (_, web) = settings.split_once("[web]\nlisten = \"").unwrap();
    bash.env("WEB", web.split_once('"').unwrap().0);
    let output = bash.current_dir(FILES).output().unwrap();
    let (text, errors) = (output.stdout, String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{script}\n{errors}{}", String::from_utf8_lossy(&text));
    String::from_utf8(text).unwrap()
}

/// The topics of a branch, without what only one cluster and one moment know.
fn topics(cluster: &Cluster, selector: &str) -> Vec<Value> {
    let lines = run(cluster, &format!("quorate topics list --json --values '{selector}'"));
    let topic = |line: &str| {
        let mut topic: Value = serde_json::from_str(line).unwrap();
        let fields = topic.as_object_mut().unwrap();
        fields.remove("id");
        if let Some(version) = fields.get_mut("version") {
            *version = version.is_string().into();
        }
        topic
    };
    lines.lines().map(topic).collect()
}

#[test]
fn what_is_exported_can_be_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    run(&cluster, TOPICS);
    let before = topics(&cluster, "?a//");
    assert_eq!(before.len(), 7, "{before:#?}");
    let saved = dir.path().join("saved").display().to_string();
    for export in [
        "quorate topics list --json --values '?a//'",
        "quorate state $DIR/n1 '?a//' --json",
        "curl -fsu \"admin:$(cat $DIR/admin.password)\" \"http://$WEB/v1/topics?select=?a//&values=true\"",
        "for topic in $(quorate topics list '?a//'); do quorate topics history --json $topic; done",
        "timeout 3 quorate topics watch --json '?a//' || true",
    ] {
        // A node's directory has what was acknowledged a moment later.
        let script = format!(
            "sleep 1\n({export}) >{saved}\nquorate topics remove '?a//'\nquorate topics load {saved}"
        );
        run(&cluster, &script);
        let (after, has_all) =
            (topics(&cluster, "?a//"), !export.contains("history") && !export.contains("watch"));
        if has_all {
            assert_eq!(after, before, "{export}");
            continue;
        }
        // A history has no headers, and nothing of a topic without a value; a watcher is not sent properties.
        let known = |topics: &[Value]| {
            let with_value = topics.iter().filter(|topic| topic["version"] == true);
            let fields =
                with_value.map(|topic| json!([topic["topic"], topic["type"], topic["value"]]));
            fields.collect::<Vec<_>>()
        };
        assert_eq!(known(&after), known(&before), "{export}");
        run(&cluster, &format!("quorate topics remove '?a//'\n{TOPICS}"));
    }
    let refused = run(
        &cluster,
        &format!(
            "quorate backup $DIR/n1 {saved}.backup >&2; quorate topics load {saved}.backup 2>&1 || echo $?"
        ),
    );
    assert!(refused.contains("quorate restore") && refused.ends_with("\n2\n"), "{refused}");
}

#[test]
fn pipes_and_tables_are_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let expected = [
        json!(["prices/Berlin/A 1", {"city": "Berlin", "article no": "A 1", "price": 19.5, "note": null}]),
        json!(["prices/Köln/007", {"city": "Köln", "article no": "007", "price": 5, "note": "in \"green\", new"}]),
    ];
    for load in [
        "load <(cat lines.ndjson)",
        "load /dev/stdin <lines.ndjson",
        "load lines-of-two-files.ndjson.gz",
        "load - <lines-utf16.ndjson",
        "load <(iconv -f UTF-8 -t UTF-16BE lines.ndjson) --encoding utf-16be",
        "load <(tr '\\n' '\\r' <tabs.tsv) --topic 'prices/{city}/{article no}'",
        "load array.json",
        "load page.json",
        "load tabs-utf16.txt --topic 'prices/{city}/{article no}'",
        "load code-page.csv --encoding windows-1252 --topic 'prices/{city}/{article no}'",
        "load <(iconv -f WINDOWS-1252 -t UTF-8 code-page.csv) --topic 'prices/{city}/{article no}'",
    ] {
        let report: Value =
            serde_json::from_str(&run(&cluster, &format!("quorate topics {load} --json"))).unwrap();
        assert_eq!((&report["acknowledged"], &report["topics"]), (&json!(2), &json!(2)), "{load}");
        let found = topics(&cluster, "?prices//");
        let found: Vec<Value> =
            found.iter().map(|topic| json!([topic["topic"], topic["value"]])).collect();
        assert_eq!(found, expected, "{load}");
        run(&cluster, "quorate topics remove '?prices//'");
    }
    // What was loaded before the mistake stays, and the mistake is named.
    let broken = dir.path().join("broken");
    fs::write(&broken, "{\"topic\":\"a\",\"value\":1}\n{\"topic\":\"b/\",\"value\":2}\n").unwrap();
    let refused =
        run(&cluster, &format!("quorate topics load {} 2>&1 || echo $?", broken.display()));
    assert!(refused.contains("line 2") && refused.ends_with("\n1\n"), "{refused}");
    assert_eq!(run(&cluster, "quorate topics get a"), "1\n");
}

/// Runs a load. Returns its acknowledged updates, and the kind and count of each warning.
fn load(cluster: &Cluster, arguments: &str) -> String {
    let report = run(cluster, &format!("quorate topics load --json {arguments}"));
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["sent"], report["acknowledged"]);
    let warnings = report["warnings"].as_array().unwrap().iter();
    warnings.fold(report["acknowledged"].to_string(), |text, warning| {
        format!("{text}, {} {}", warning["kind"].as_str().unwrap(), warning["count"])
    })
}

#[test]
fn removals_of_a_watcher_are_reported_or_applied() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let script = r#"
timeout 60 quorate topics watch --json '?a//' >$DIR/watched 2>$DIR/notes &
timeout 30 sh -c 'until grep -q watching $DIR/notes; do sleep 0.1; done'
for topic in a/b a/b/below a/c; do quorate topics set $topic 1 --add int64; done
quorate topics remove '?a/.'
quorate topics set a/c 424242 --add int64
timeout 30 sh -c 'until grep -q :424242 $DIR/watched; do sleep 0.1; done'
kill $!
quorate topics remove '?a//'
"#;
    run(&cluster, script);
    let values = || run(&cluster, "quorate topics list --values '?a//'");
    assert_eq!(load(&cluster, "$DIR/watched"), "4, skipped_removal 2");
    assert_eq!(values(), "a/b\t1\na/b/below\t1\na/c\t424242\n");
    assert_eq!(load(&cluster, "$DIR/watched --removals"), "4");
    assert_eq!(values(), "a/b/below\t1\na/c\t424242\n");
}

#[test]
fn existing_topics_are_kept_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    run(&cluster, &format!("{TOPICS}quorate topics list --json --values '?a//' >$DIR/saved"));
    let before = topics(&cluster, "?a//");
    run(&cluster, "quorate topics remove '?a//'");
    assert_eq!(load(&cluster, "$DIR/saved --keep-existing"), "5");
    assert_eq!(topics(&cluster, "?a//"), before);
    let changes = "quorate topics set a/text newer; quorate topics set a/json 2
        quorate topics remove a/number; quorate topics set a/number 3 --add int64";
    run(&cluster, changes);
    let changed = topics(&cluster, "?a//");
    run(&cluster, "quorate topics remove a/bytes");
    assert_eq!(
        load(&cluster, "<(cat $DIR/saved $DIR/saved) --keep-existing"),
        "2, existing_topic 6"
    );
    assert_eq!(topics(&cluster, "?a//"), changed);
    let refused = run(&cluster, "! quorate topics load $DIR/saved 2>&1");
    assert!(refused.contains("a/number exists with another type or other properties"), "{refused}");
}

#[test]
fn an_import_lends_its_rights_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let line = |path: &str, key: &str, text: &str| json!({"path": path, "value": 1, "properties": {key: text}});
    let wide = line("wide", "REMOVAL", "when no updates for 1d remove \"?.*//\"");
    let owned = line("owned", "OWNER", "$Principal is \"ann\"");
    let brief = line("brief", "REMOVAL", "when no updates for 1d");
    fs::write(cluster.dir.join("saved"), format!("{wide}\n{wide}\n{owned}\n{brief}\n")).unwrap();
    for (import, remedy) in [
        ("! quorate topics load $DIR/saved", "--trust-policies"),
        ("! quorate topics load $DIR/saved --keep-existing", "--trust-policies"),
        ("web updates --data-binary @$DIR/saved", "trust_policies=true"),
        ("quorate topics load $DIR/saved --trust-policies", ""),
        ("web 'updates?trust_policies=true' --data-binary @$DIR/saved", ""),
    ] {
        let printed = run(&cluster, &format!("{WEB}{import} 2>&1"));
        assert!(printed.contains(remedy), "{import}: {printed}");
        let expected = if remedy.is_empty() { "brief\nowned\nwide\n" } else { "brief\n" };
        assert_eq!(run(&cluster, "quorate topics list --read linearizable"), expected, "{import}");
        run(&cluster, "quorate topics remove '?.*//'");
    }
}

/// An export without what the cluster assigns.
fn exported(cluster: &Cluster) -> Vec<Value> {
    let mut lines = topics(cluster, "?shop//");
    for fields in lines.iter_mut().filter_map(Value::as_object_mut) {
        fields.remove("event");
        // Only a time series has headers here.
        fields.remove("headers");
    }
    lines
}

#[test]
fn every_export_restores_events_and_leaves_derived_topics_to_their_view() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let script = r#"
series() { quorate topics add $1 $2 --property TIME_SERIES=true --property "TIME_SERIES_RETAINED_RANGE=limit $3"; }
series shop/empty string 10; series shop/few json 10; series shop/large string 10; series shop/many int64 5000
quorate topics append shop/few 1 --at 2020-01-01T00:00:00Z
quorate topics append shop/few $'{\n"a": 2}\n' --at 2020-01-02T00:00:00Z
quorate topics append shop/few 3 --at 2020-01-02T00:00:00Z
quorate topics edit shop/few 0 1.5
for n in 1 2 3 4 5 6 7; do quorate topics append shop/large $n$(printf %0120000d 0); done
quorate topics edit shop/large 1 short
seq 2100 | sed 's|.*|{"path":"shop/many","type":"int64","value":&}|' | quorate topics load -
quorate topics set shop/prices/lamp $' {"net":\n10}' --add json
quorate views put net 'map ?shop/prices// to shop/net/<path(2)> as <value(/net)>'
"#;
    run(&cluster, script);
    let await_net = |net| {
        let test = format!("[ \"$(quorate topics get shop/net/lamp)\" = {net} ]");
        run(&cluster, &format!("timeout 30 sh -c 'until {test}; do sleep 0.1; done'"));
    };
    await_net(10);
    let before = exported(&cluster);
    let events = |path: &str| {
        let events = before.iter().filter(|line| line["topic"] == path && line["time"].is_string());
        events.map(|line| json!([line["time"], line["value"]])).collect::<Vec<_>>()
    };
    let (first, second) = ("2020-01-01T00:00:00Z", "2020-01-02T00:00:00Z");
    assert_eq!(
        events("shop/few"),
        [json!([first, 1.5]), json!([second, {"a": 2}]), json!([second, 3])]
    );
    assert_eq!((events("shop/large").len(), &events("shop/large")[1][1]), (7, &json!("short")));
    assert!(events("shop/many").iter().map(|event| event[1].as_u64().unwrap()).eq(1..=2_100));
    let exports = [
        "quorate topics list '?shop//' --values --json",
        "web 'topics?select=?shop//&values=true'",
        // A node's directory has what was acknowledged a moment later.
        "sleep 1; quorate state $DIR/n1 '?shop//' --json",
    ];
    for (number, export) in exports.iter().enumerate() {
        run(&cluster, &format!("{WEB}{export} >$DIR/saved{number}"));
    }
    for (number, export) in exports.iter().enumerate() {
        for import in ["quorate topics load ", "web updates --data-binary @"] {
            let import = format!("{import}$DIR/saved{number}");
            let printed = run(&cluster, &format!("{WEB}quorate topics remove '?shop//'; {import}"));
            assert!(!printed.contains("error"), "{export}, {import}: {printed}");
            // A repetition adds nothing.
            run(&cluster, &format!("{WEB}{import}"));
            await_net(10);
            assert!(exported(&cluster) == before, "{export}, {import}");
        }
    }
    run(&cluster, "quorate topics set shop/prices/lamp '{\"net\":12}'");
    await_net(12);
    let stale =
        "! quorate topics list shop/few --values --json --read stale | quorate topics load - 2>&1";
    assert!(run(&cluster, stale).contains("lacks the events"));
}

#[test]
fn a_new_time_series_needs_a_retention_and_an_exported_one_keeps_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let line = r#""type":"json","properties":{"TIME_SERIES":"true"},"value":1"#;
    for add in [
        "! quorate topics add s json --property TIME_SERIES=true".to_owned(),
        "! quorate topics set s 1 --add json --property TIME_SERIES=true".to_owned(),
        format!(r#"! echo '{{"path":"s",{line}}}' | quorate topics load -"#),
        format!(r#"web updates -d '{{"path":"s",{line}}}'"#),
    ] {
        let printed = run(&cluster, &format!("{WEB}{add} 2>&1"));
        assert!(
            printed.contains("TIME_SERIES_RETAINED_RANGE") && printed.contains("limit 1000"),
            "{printed}"
        );
    }
    assert!(topics(&cluster, "s").is_empty());
    let script = format!(
        r#"{WEB}echo '{{"topic":"a","version":"7.0",{line}}}' | quorate topics load - >&2
        web updates -d '{{"path":"b","version":"7.0",{line}}}' >&2
        for path in a b; do
            quorate topics add $path json --property TIME_SERIES=true --property 'TIME_SERIES_RETAINED_RANGE=limit 10'
        done"#
    );
    assert_eq!(run(&cluster, &script), "exists\nexists\n");
}

#[test]
fn a_doubtful_table_stops_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    for input in ["$DIR/table", "- <$DIR/table"] {
        let load = |table: &str| {
            fs::write(cluster.dir.join("table"), table).unwrap();
            run(
                &cluster,
                &format!("quorate topics load {input} --topic 't/{{id}}' 2>&1 || echo exit $?"),
            )
        };
        for (table, flag) in [
            ("id\tname\n0\tbulb\n1\t\"Big lamp\n2\tshade\n3\tpipe 12\"\n", "--no-quotes"),
            ("id,price\n1,5.50\n2,6.50\n3,free\n", "--column 'price=string'"),
        ] {
            let printed = load(table);
            assert!(printed.contains(flag) && printed.ends_with("exit 2\n"), "{printed}");
            assert!(topics(&cluster, "?t//").is_empty());
        }
        let printed = load("id,zip\na,10117\na,10115\nb,01067\n");
        assert!(printed.contains("acknowledged 3") && printed.contains("topics: 2"), "{printed}");
        let zips: Vec<_> =
            topics(&cluster, "?t//").iter().map(|it| it["value"]["zip"].clone()).collect();
        assert_eq!(zips, ["10115", "01067"]);
        run(&cluster, "quorate topics remove '?t//'");
    }
}

#[test]
fn refusals_name_their_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    run(&cluster, "quorate topics set a 1 --add json --property PRIORITY=high");
    let load = r"load <(printf 'id\nA/2\n') --topic 'b/{id}'";
    for (command, expected) in [
        (
            "set a 2 --add json --property CONFLATION=off",
            "CONFLATION: the topic has the default, and you specified \"off\"",
        ),
        ("set a 2 --add json --always", "omit --add and --property"),
        ("set a 2 --add int64", "type: the topic has json, and you specified int64"),
        ("set b 2 --add json --property TTL=3s", "'REMOVAL=when no updates for"),
        (load, "--slash _"),
        (r"load <(printf 'i\xe4\n') --topic '{id}'", "--encoding windows-1252"),
        (r"load <(printf 'i\0d\0') --topic '{id}'", "--encoding utf-16le"),
        ("load code-page.csv --encoding ansi", "WHATWG"),
        (r#"load <(echo '{"topic":"c","type":"int64","value":1}')"#, "--typed"),
        ("transact code-page.csv", "line 3 is not UTF-8"),
    ] {
        let printed = run(&cluster, &format!("! quorate topics {command} 2>&1"));
        assert!(printed.contains(expected) && !printed.contains("sent 0"), "{printed}");
    }
    run(&cluster, &format!("quorate topics {load} --slash _; quorate topics {load} --slash /"));
    assert_eq!(
        run(&cluster, "quorate topics get b/A_2; quorate topics get b/A/2"),
        "{\"id\":\"A/2\"}\n".repeat(2)
    );
    let summary = run(
        &cluster,
        "quorate topics add s int64 --property TIME_SERIES=true --property 'TIME_SERIES_RETAINED_RANGE=last 1d'
        quorate topics append s 1
        quorate topics get s --json | quorate topics load -",
    );
    assert!(summary.contains("the cluster assigns them: id, time series headers"), "{summary}");
}

#[test]
fn the_events_of_a_time_series_are_loaded_once() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let properties = json!({"TIME_SERIES": "true", "TIME_SERIES_RETAINED_RANGE": "limit 1000"});
    let derived =
        json!({"topic": "d", "type": "int64", "version": "7.0", "derived": true, "value": 1});
    let series = json!({"topic": "s", "type": "int64", "version": "7.0", "properties": properties, "events": 900, "value": 899});
    let event = |number: u32| {
        let time = format!("2020-01-01T00:00:{:02}Z", number / 100);
        json!({"topic": "s", "type": "int64", "event": number, "time": time, "author": "admin", "edits": null, "value": number})
    };
    let events: Vec<Value> = (0..900).map(event).collect();
    let lines: Vec<String> =
        [&derived, &series].into_iter().chain(&events).map(Value::to_string).collect();
    fs::write(cluster.dir.join("saved"), lines.join("\n")).unwrap();
    // The first load ends between two events that have the same time.
    assert_eq!(load(&cluster, "<(head -n 152 $DIR/saved) --keep-existing"), "150, derived_topic 1");
    assert_eq!(load(&cluster, "$DIR/saved"), "750, derived_topic 1, earlier_event 150");
    let loaded = run(&cluster, "quorate topics series s --json --limit 1000");
    let loaded: Vec<Value> =
        loaded.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(loaded, events);
    assert!(topics(&cluster, "d").is_empty());
    // The publisher has continued after a removal.
    let script = "quorate topics remove s
        quorate topics set s 900 --add int64 --property TIME_SERIES=true --property 'TIME_SERIES_RETAINED_RANGE=limit 1000'
        ! quorate topics load $DIR/saved 2>&1";
    let refused = run(&cluster, script);
    assert!(refused.contains("line 3") && refused.contains("--keep-existing"), "{refused}");
}

#[test]
fn an_event_that_was_dated_ahead_neither_doubles_nor_hides_others_in_an_import() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let script = "quorate topics add s int64 --property TIME_SERIES=true --property 'TIME_SERIES_RETAINED_RANGE=limit 9'
        quorate topics append s 1
        quorate topics append s 999 --at 2100-01-01T00:00:00Z
        quorate topics append s 2
        quorate topics append s 3
        quorate topics list s --values --json > $DIR/saved
        quorate topics remove s
        head -n 3 $DIR/saved | quorate topics load -
        quorate topics load $DIR/saved
        quorate topics load $DIR/saved";
    run(&cluster, script);
    let events = run(&cluster, "quorate topics series s --json");
    let value_of = |line| serde_json::from_str::<Value>(line).unwrap()["value"].clone();
    assert_eq!(events.lines().map(value_of).collect::<Vec<_>>(), [1, 999, 2, 3]);
}

#[test]
fn values_in_files_are_exact() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let text = "one\r\ntwo\u{200f}\u{5d0}\t\u{1b}[31m";
    let set = cluster.command(&["topics", "set", "a", text, "--add", "string"]).output().unwrap();
    assert!(set.status.success());
    assert_eq!(run(&cluster, "quorate topics get a"), format!("{text}\n"));
    run(&cluster, "quorate topics set b \"$(quorate topics get a)\" --add string");
    let copy = topics(&cluster, "b");
    assert_eq!(copy[0]["value"], text);
    // Only what would end a line is escaped in a list.
    let line = "a\tone\\r\\ntwo\u{200f}\u{5d0}\t\u{1b}[31m\n";
    assert_eq!(run(&cluster, "quorate topics list --values a"), line);
    // A terminal would obey it.
    let terminal =
        "script -qec 'quorate topics get a; quorate topics get a --json' /dev/null </dev/null";
    let shown = run(&cluster, &format!("command -v script >/dev/null || exit 0\n{terminal}"));
    assert!(!shown.contains('\u{200f}') && !shown.contains("\u{1b}[31m"), "{shown}");
}

#[test]
fn a_refusal_ends_the_load_while_its_producer_pauses() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    // The shell keeps the pipe open, so only the refusal can end the load.
    let script = r#"
quorate topics set n 1 --add int64
mkfifo $DIR/pipe
exec 3<>$DIR/pipe
echo '{"topic":"n","value":"one"}' >&3
timeout 30 quorate topics load $DIR/pipe || echo "exit code $?"
"#;
    let output = run(&cluster, script);
    assert!(output.contains("exit code 1\n"), "{output}");
}

/// After its first 1,000 topics, a load adds a topic and sets its value with one command.
#[test]
fn a_large_load_keeps_its_order_over_new_existing_and_derived_topics() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let script = r#"
quorate topics set source/x 0 --add json
quorate views put copy 'map ?source// to a/derived/<path(1)>'
quorate topics add a/existing json --property PRIORITY=high
quorate topics set number 1 --add int64
for number in $(seq 1000); do echo "{\"topic\":\"fill/$number\",\"value\":0}"; done >$DIR/fill
line() { echo "{\"topic\":\"$1\",\"value\":$2}"; }
{ cat $DIR/fill; line a/new 1; line a/existing 2; line a/derived/x 3; line a/new 4; line a/last 5; } >$DIR/lines
{ cat $DIR/fill; line b/new 1; line number '"one"'; } >$DIR/refused
"#;
    run(&cluster, script);
    let report = run(&cluster, "quorate topics load --json $DIR/lines");
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!((&report["acknowledged"], &report["topics"]), (&json!(1_005), &json!(1_004)));

    let listed = run(&cluster, "quorate topics list --json --values '?a//'");
    let mut loaded: Vec<Value> =
        listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let index = |topic: &Value, field: &str| {
        let numbers = topic[field].as_str().unwrap().split('.');
        numbers.map(|number| number.parse().unwrap()).collect::<Vec<u64>>()
    };
    loaded.sort_by_key(|topic| index(topic, "version"));
    let shown = loaded.iter().map(|topic| json!([topic["value"], topic["properties"]]));
    let (off, high) = (json!({"CONFLATION": "off"}), json!({"PRIORITY": "high"}));
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [json!([2, high]), json!([3, off]), json!([4, off]), json!([5, off])]
    );
    let (before, last) = (index(&loaded[2], "version"), index(&loaded[3], "version"));
    assert!(last[0] > before[0] || last[1] == before[1] + 1, "an addition came in between");

    let refused = run(&cluster, "! quorate topics load --conflation conflate $DIR/refused 2>&1");
    assert!(refused.contains("line 1002: the update of number, which exists with"), "{refused}");
    assert!(refused.contains("continue at line 1002"), "{refused}");
    assert_eq!(run(&cluster, "quorate topics get b/new"), "1\n");
}

#[test]
fn a_large_load_joins_the_removal_policies_of_existing_topics_as_a_small_one_does() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    // The session of a load lasts until the shell closes its pipe. Only a line with the topic's properties joins its policy.
    let script = r#"
line() { echo "{\"topic\":\"$1\",\"value\":$2$3}"; }
policy=',"properties":{"REMOVAL":"when this session closes"}'
await() { timeout 60 bash -c "until $1; do sleep 0.1; done" 3>&- 4>&-; }
mkfifo $DIR/first $DIR/second
quorate topics load --typed - <$DIR/first >/dev/null 2>&1 &
first=$!
quorate topics load --typed - <$DIR/second >/dev/null 2>&1 &
second=$!
exec 3>$DIR/first 4>$DIR/second
for topic in small/joined large/joined small/updated large/updated; do line p/$topic 1 "$policy"; done >&3
await '[ "$(quorate topics get p/large/updated)" = 1 ]'
{
    line p/small/joined 2 "$policy"; line p/small/updated 2
    for number in $(seq 1000); do line fill/$number 0; done
    line p/large/joined 2 "$policy"; line p/large/updated 2
} >&4
await '[ "$(quorate topics get p/large/updated)" = 2 ]'
exec 3>&-
wait $first
await '! quorate topics get p/small/updated && ! quorate topics get p/large/updated' >/dev/null
quorate topics get p/small/joined
quorate topics get p/large/joined
exec 4>&-
wait $second
await '! quorate topics get p/small/joined && ! quorate topics get p/large/joined' >/dev/null
"#;
    assert_eq!(run(&cluster, script), "2\n2\n");
}
