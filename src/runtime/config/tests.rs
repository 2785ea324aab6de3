//! Whole files, good and bad.

use std::path::Path;
use std::time::Duration;

use super::settings::{LogFormat, OnQuorumLoss, StartWhen};
use super::{NodeSettings, RunFlags};

const DESIGN: &str = r#"
name = "n1"
dir  = "data/n1"
[client]
listen = "127.0.0.1:7400"
start_when = ["configuration-restored", "topics-restored", "quorum"]
[peer]
listen = "127.0.0.1:7401"
[http]
listen = "127.0.0.1:7402"
[cluster]
seeds = ["127.0.0.1:7401", "127.0.0.1:7411", "127.0.0.1:7421"]
expect = 3
on_quorum_loss = "suspend"
[tls]
ca = "ca.pem"
certificate = "n1.pem"
key = "n1.key"
[log]
retain_bytes = "2GiB"
"#;

const EVERYTHING: &str = r#"
name = "eu-1"
dir = "/var/lib/quorate"
[node]
workers = 4
poll = "50us"
[client]
listen = "0.0.0.0:0"
packet_bytes = 6000
advertise = "n1.example:7400"
start_when = ["quorum"]
proxies = ["10.0.3.7", "fd00::/8"]
proxy_protocol = ["10.0.4.1"]
x_forwarded_for = ["10.0.4.2"]
forwarded = ["10.0.4.3"]
[peer]
listen = "[::]:9401"
advertise = "n1.example:7401"
[http]
listen = "0.0.0.0:7402"
[web]
listen = "127.0.0.1:9403"
advertise = "https://N1.example"
plain = true
origins = ["https://app.example", "http://localhost:8080"]
certificate = "web.pem"
key = "web.key"
[mqtt]
listen = "127.0.0.1:1883"
tls_listen = "0.0.0.0:8883"
tls_version_min = "1.3"
tls_record_bytes = 1024
advertise = "n1.example:1883"
tls_advertise = "n1.example:8883"
retained_rate_max = 5000
topics_max = 1000
leading_wildcards_max = 10
filters_max = 30
shared_subscriptions_max = 40
shared_overlap_max = 50
keep_alive_max = "61s"
hide_refusals = true
receive_maximum = 20
publish_rate_max = 500
session_expiry_max = "30d"
queued_messages_max = 50
queued_bytes_max = "2MiB"
missing_topic = "create"
topic_type = "json"
[cluster]
seeds = ["a:1", "b:1", "c:1", "d:1", "a:1"]
expect = 4
quorum = 4
on_quorum_loss = "shutdown"
heartbeat = "100ms"
election_min = "300ms"
election_max = "600ms"
quorum_timeout = "3s"
node_lost_timeout = "5s"
dead_member_timeout = "1h"
multicast = "eu"
role = "replica"
upstream = "hub"
prefer_leader = true
feature_level = 8
[replication]
topics = { enabled = true, exclude = ["b", "a", "a/c"] }
sessions = false
[tls]
ca = "/etc/ca.pem"
certificate = "own.pem"
key = "own.key"
[log]
retain_bytes = "1TiB"
retain_age = "7d"
segment_bytes = "16MiB"
snapshot_bytes = "1GiB"
[backup]
url = "s3://bucket/prod"
name = "production"
credentials_file = "aws"
[security]
admin_password_file = "admin.password"
anonymous = true
[limits]
connections = 7
permits = 8
session_in_flight = 9
publish_rate_max = 600
session_queue_events = 10
session_reconnect_timeout = "11s"
session_reconnect_timeout_max = "13s"
journal_bytes = "12MiB"
memory_bytes = "3GiB"
state_bytes = "1GiB"
reader_bytes = "200MiB"
[telemetry]
log_format = "json"
log_filter = "info,quorate_replication::peer=debug"
otlp = "http://127.0.0.1:4318/v1/traces"
trace_one_in = 100
"#;

fn parse(text: &str) -> Result<NodeSettings, String> {
    with_flags(text, &RunFlags::default())
}

fn with_flags(text: &str, flags: &RunFlags) -> Result<NodeSettings, String> {
    NodeSettings::parse(text, Path::new("/etc/q/node.toml"), flags)
        .map_err(|error| error.to_string())
}

#[test]
fn the_file_of_the_design_is_understood() {
    let settings = parse(DESIGN).unwrap();
    assert_eq!(settings.name.as_str(), "n1");
    assert_eq!(settings.dir, Path::new("/etc/q/data/n1"));
    assert_eq!(settings.client.start_when, StartWhen::ALL);
    assert_eq!(settings.cluster.seeds.len(), 3);
    assert_eq!((settings.cluster.expect, settings.cluster.quorum), (3, None));
    assert_eq!(settings.tls.as_ref().unwrap().key, Path::new("/etc/q/n1.key"));
    assert_eq!(settings.log.retain_bytes, 2 << 30);
    assert_eq!(settings.cluster.heartbeat, Duration::from_millis(50));
    assert_eq!(settings.cluster.quorum_timeout, Duration::from_millis(600));
    assert!(settings.warnings.is_empty());
}

#[test]
fn mqtt_sessions_last_a_week_unless_a_setting_limits_them() {
    let hours = |text: &str| parse(text).unwrap().mqtt.session_expiry_max.as_secs() / 3_600;
    let of_all = "limits.session_reconnect_timeout_max = '2h'";
    let both = format!("{of_all}\nmqtt.session_expiry_max = '30d'");
    assert_eq!([hours(""), hours(of_all), hours(&both)], [7 * 24, 2, 30 * 24]);
}

#[test]
fn the_limit_of_polling_is_written_in_microseconds_or_as_zero() {
    let limits = ["'150us'", "'150µs'", "'0.5ms'", "'1ms'", "'0us'", "'0'", "0"]
        .map(|text| parse(&format!("node.poll = {text}")).unwrap().node.poll.0.as_micros());
    assert_eq!(limits, [150, 150, 500, 1_000, 0, 0, 0]);
}

#[test]
fn every_key_is_understood() {
    let settings = parse(EVERYTHING).unwrap();
    assert_eq!(settings.peer.listen.port(), 9_401);
    assert_eq!(settings.client.advertise.as_ref().unwrap().host(), "n1.example");
    assert!(settings.client.start_when.quorum && !settings.client.start_when.caught_up);
    let proxies: Vec<String> = settings.client.proxies.iter().map(ToString::to_string).collect();
    assert_eq!(proxies, ["10.0.3.7/32", "fd00::/8"]);
    assert_eq!(settings.web.advertise.as_ref().unwrap().as_str(), "https://n1.example");
    assert_eq!((settings.web.plain, settings.web.origins.len()), (true, 2));
    assert_eq!(settings.cluster.seeds.len(), 4, "one was said twice");
    assert_eq!(settings.cluster.quorum, Some(4));
    assert_eq!(settings.cluster.on_quorum_loss, OnQuorumLoss::Shutdown);
    assert_eq!(settings.cluster.node_lost_timeout, Duration::from_secs(5));
    assert_eq!(settings.log.retain_age, Duration::from_secs(7 * 86_400));
    assert_eq!(settings.security.anonymous, Some(true));
    assert_eq!(settings.replication.topics.to_string(), r#"exclude = ["a", "b"]"#);
    assert!(!settings.replication.sessions);
    for (written, topics) in [
        ("{}", "all topics"),
        ("{ enabled = false }", "no topics"),
        ("{ enabled = false, include = ['a'] }", "no topics"),
        ("{ include = ['a'], exclude = [] }", r#"include = ["a"]"#),
    ] {
        let settings = parse(&format!("[replication]\ntopics = {written}")).unwrap();
        assert_eq!(settings.replication.topics.to_string(), topics);
        let again = NodeSettings { requires_web_port: true, ..settings.clone() };
        assert_eq!(parse(&settings.to_toml()), Ok(again), "{written}");
    }
    assert_eq!(settings.limits.session_queue_events, 10);
    assert_eq!(settings.telemetry.log_format, LogFormat::Json);
    assert!(settings.warnings[0].contains("http.listen = 0.0.0.0:7402"), "{:?}", settings.warnings);
    // This file has every key that can be printed, so the test covers all of them.
    let printed = settings.to_toml();
    assert!(!printed.contains("is not set\n"), "{printed}");
}

#[test]
fn an_empty_directory_name_is_refused() {
    let refusal = parse("dir = ''").unwrap_err();
    assert!(refusal.starts_with("dir = \"\": must not be empty"), "{refusal}");
    assert!(parse("dir = '.'").unwrap().warnings.is_empty());
}

#[test]
fn shares_that_exceed_the_memory_draw_a_warning() {
    let warnings = |limits: &str| parse(&format!("[limits]\n{limits}")).unwrap().warnings;
    assert!(warnings("memory_bytes = '512MiB'").is_empty());
    assert!(warnings("memory_bytes = '100MiB'")[0].contains("needs 288 MiB"));
    assert!(
        warnings("memory_bytes = '512MiB'\nstate_bytes = '4GiB'")[0].contains("needs 4416 MiB")
    );
}

#[test]
fn nothing_at_all_is_a_single_node_on_loopback() {
    let settings = parse("").unwrap();
    assert_eq!(settings.dir, Path::new("/etc/q/data/n1"));
    assert_eq!((settings.cluster.expect, settings.cluster.seeds.len()), (1, 0));
    assert_eq!(settings.client.listen.to_string(), "127.0.0.1:7400");
    assert_eq!(settings.peer.listen.to_string(), "127.0.0.1:7401");
    assert_eq!(settings.http.listen.to_string(), "127.0.0.1:7402");
    assert_eq!(settings.web.listen.to_string(), "127.0.0.1:7403");
    assert!(!settings.requires_web_port);
    assert_eq!((settings.tls.as_ref(), settings.security.anonymous), (None, None));
    assert!(settings.warnings.is_empty());
    // And without a file its directory is below the working directory.
    let bare = NodeSettings::load(None, &RunFlags::default()).unwrap();
    assert_eq!(bare, NodeSettings { dir: "data/n1".into(), ..settings });
}

/// Nodes were configured so before there was a port for browsers.
#[test]
fn health_may_have_the_default_port_of_browsers() {
    let settings = parse("[http]\nlisten = '127.0.0.1:7403'").unwrap();
    assert_eq!((settings.http.listen, settings.requires_web_port), (settings.web.listen, false));
}

#[test]
fn what_is_printed_means_the_same() {
    for text in ["", DESIGN, EVERYTHING] {
        let settings = parse(text).unwrap();
        let again = parse(&settings.to_toml()).unwrap();
        // What is printed is set.
        let warnings = again.warnings.clone();
        assert_eq!(again, NodeSettings { warnings, requires_web_port: true, ..settings });
    }
    let printed = parse("").unwrap().to_toml();
    let first = "# The node's name, which must match its certificate. Default: n1\nname = \"n1\"\n";
    assert!(printed.starts_with(first), "{printed}");
    assert!(printed.contains("\n[cluster]\n"));
    assert!(printed.contains("# seeds is not set\n"));
}

#[test]
fn settings_are_values_by_key_for_operators() {
    let json = parse("").unwrap().to_json();
    let values: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(values["client.listen"], "127.0.0.1:7400");
    assert_eq!(values["cluster.expect"], 1);
    assert!(values.get("cluster.multicast").is_none(), "{json}");
}

#[test]
fn defaults_that_are_printed_are_the_defaults() {
    // The default beside each key is text; where it is a value it must be the real default.
    let printed = parse("").unwrap().to_toml();
    let mut checked = 0;
    let mut default = "";
    for line in printed.lines() {
        if let Some((_, text)) = line.split_once(" Default: ") {
            default = text;
        } else if let Some((key, value)) = line.split_once(" = ") {
            let value = value.trim_matches('"');
            let in_words = ["data/NAME", "twice election_max", "both"].contains(&default);
            assert!(in_words || default == value, "{key}: {default} is not {value}");
            checked += 1;
        }
    }
    assert!(checked > 20);
}

#[test]
fn flags_win() {
    let flags = RunFlags {
        name: Some("n7".to_owned()),
        dir: Some("here".into()),
        listen: Some("127.0.0.1:0".to_owned()),
        peer_listen: Some("127.0.0.1:1".to_owned()),
        http: Some("127.0.0.1:2".to_owned()),
        web: Some("127.0.0.1:3".to_owned()),
        seeds: Some(vec!["a:1".to_owned(), "b:1".to_owned()]),
        expect: Some(2),
    };
    let settings = with_flags(DESIGN, &flags).unwrap();
    assert_eq!(settings.name.as_str(), "n7");
    // A flag is relative to the working directory, not to the file.
    assert_eq!(settings.dir, Path::new("here"));
    assert_eq!(settings.client.listen.port(), 0);
    assert_eq!((settings.peer.listen.port(), settings.http.listen.port()), (1, 2));
    assert_eq!(settings.web.listen.port(), 3);
    assert_eq!((settings.cluster.seeds.len(), settings.cluster.expect), (2, 2));
    assert!(settings.warnings.iter().any(|warning| warning.contains("expect = 2")));
    let seeds_alone = RunFlags { seeds: flags.seeds, ..RunFlags::default() };
    assert!(with_flags("", &seeds_alone).unwrap_err().starts_with("cluster.expect is missing"));
}

#[test]
fn what_is_wrong_is_refused_with_key_value_limit_and_a_way_out() {
    let tls = "[tls]\nca='a'\ncertificate='b'\nkey='c'\n";
    let cases = [
        // Not TOML: with a line. Wrong types: with the key.
        ("name = ", "line 1"),
        ("[cluster]\nexpect = 'three'", "cluster.expect = three: a whole number"),
        ("[cluster]\nexpect = -1", "cluster.expect = -1: a whole number from 0"),
        ("[cluster]\nseeds = ['a:1', 'b:1']\nquorum = 2", "cluster.expect is missing"),
        ("client = 7", "there is no key client"),
        // Unknown keys, with the nearest.
        ("nmae = 'x'", "there is no key nmae; did you mean name?"),
        ("[cluster]\nexpcet = 3", "no key cluster.expcet; did you mean cluster.expect?"),
        ("[clutser]\nexpect = 3", "no key clutser; did you mean"),
        ("[cluster]\nretain_bytes = '2GiB'", "did you mean log.retain_bytes?"),
        ("[web]\nbackup.url = 'b'", "in the section [web], and belongs above the first section"),
        ("[colour]\nred = true", "there is no key colour"),
        // Replication.
        ("[replication]\ntopic = 1", "no key replication.topic; did you mean replication.topics?"),
        ("[replication]\ntopics = 'a'", "replication.topics = a: { enabled, include"),
        ("[replication]\ntopics = { omit = ['a'] }", "replication.topics = omit: { enabled"),
        (
            "[replication]\ntopics = { exclude = ['a//b'] }",
            "replication.topics = a//b: the path of",
        ),
        (
            "[replication]\ntopics = { include = ['a'], exclude = ['b'] }",
            "include and exclude cannot be used together",
        ),
        // Names and addresses.
        ("name = 'N 1'", "name = N 1:"),
        ("[client]\nlisten = 'localhost:7400'", "client.listen = localhost:7400"),
        ("[client]\nadvertise = 'somewhere'", "client.advertise = somewhere"),
        ("[client]\nproxies = ['10.0.0.0/33']", "client.proxies = 10.0.0.0/33: an IP address or"),
        ("[client]\nstart_when = ['moon']", "client.start_when = moon"),
        ("[client]\nlisten='127.0.0.1:7'\n[peer]\nlisten='127.0.0.1:7'", "separate UDP ports"),
        ("[client]\nlisten = '0.0.0.0:7400'", "only loopback is allowed without [tls]"),
        ("[peer]\nlisten = '0.0.0.0:7401'", "only loopback is allowed without [tls]"),
        ("[web]\nlisten = '0.0.0.0:7403'", "web.listen = 0.0.0.0:7403: only loopback is allowed"),
        (
            "[web]\nlisten = '0.0.0.0:7403'\nplain = true",
            "web.plain = true: allowed only on loopback",
        ),
        ("[mqtt]\nlisten = '0.0.0.0:1883'", "mqtt.listen = 0.0.0.0:1883: only loopback is allowed"),
        (
            "[mqtt]\ntls_listen = '127.0.0.1:7403'",
            "another TCP listener of the node uses this address",
        ),
        ("[web]\nlisten = '127.0.0.1:7402'", "separate TCP ports"),
        ("[web]\norigins = ['app.example']", "web.origins = app.example: http:// or https://"),
        // Bootstrap.
        ("[cluster]\nexpect = 2\nseeds = ['a']", "cluster.seeds = a:"),
        ("[cluster]\nseeds = ['a:1', 'b:1', 'c:1']", "cluster.expect is missing"),
        ("[cluster]\nexpect = 3", "cluster.seeds is missing"),
        ("[cluster]\nexpect = 0", "cluster.seeds is missing"),
        ("[cluster]\nupstream = 'hub'", "cluster.upstream = hub: a voter gets"),
        ("name = 'hub'\ncluster.upstream = 'hub'", "cluster.upstream = hub: that is this node"),
        ("[cluster]\nrole = 'leader'", "cluster.role = leader: voter or replica"),
        ("[cluster]\nexpect = 8\nseeds = ['a:1']", "cluster.expect = 8: from 0 to 7"),
        ("[cluster]\nexpect = -1", "cluster.expect = -1"),
        ("[cluster]\nexpect = 2\nseeds = ['a:1','b:1','c:1','d:1']", "more than half of the 4"),
        ("[cluster]\nexpect = 1\nseeds = ['a:1','b:1']", "more than half of the 2"),
        ("[cluster]\nexpect = 3\nseeds = ['a:1','b:1','c:1']", "tls.ca is missing"),
        ("[cluster]\nquorum = 2", "cluster.quorum = 2: from 1 to 1"),
        ("[cluster]\non_quorum_loss = 'panic'", "suspend or shutdown"),
        // Timing.
        ("node.poll = '2ms'", "node.poll = 2ms: from 0 to 1ms"),
        ("node.poll = 200", "node.poll = 200: not a valid duration"),
        ("[cluster]\nheartbeat = '10ms'", "cluster.heartbeat = 10ms: from 25ms to 5s"),
        ("[cluster]\nheartbeat = '50'", "cluster.heartbeat = 50: not a valid duration"),
        ("[cluster]\nheartbeat = '100ms'", "cluster.election_min = 150ms: from 300ms"),
        ("[cluster]\nelection_max = '200ms'", "cluster.election_max = 200ms: from 225ms"),
        ("[cluster]\nquorum_timeout = '500ms'", "cluster.quorum_timeout = 500ms: from 600ms"),
        ("[cluster]\nnode_lost_timeout = '500ms'", "cluster.node_lost_timeout = 500ms"),
        // The rest.
        ("telemetry.otlp = 'http://u:p@h/v1?key=k'", "telemetry.otlp = http://…@h/v1?…: http"),
        ("web.origins = ['https://u:p?q@h']", "web.origins = https://…?…: http"),
        ("mqtt.advertise = 'n1:1883'", "mqtt.advertise = n1:1883: the node has no such port"),
        ("[mqtt]\nlisten = '127.0.0.1:1'\nadvertise = '0.0.0.0:1'", "no client can connect"),
        ("mqtt.publish_rate_max = 0", "mqtt.publish_rate_max = 0: from 1 to"),
        ("mqtt.publish_rate_max = 0", "remove it for no limit"),
        ("[tls]\nca = 'a'", "tls.certificate is missing"),
        ("[tls]\ncertificate = 'a'", "tls.ca is missing"),
        ("[tls]\nca = 'a'\ncertificate = 'b'", "tls.key is missing"),
        ("[log]\nretain_bytes = '2GB'", "log.retain_bytes = 2GB: not a valid size"),
        ("[log]\nretain_bytes = '1MiB'", "log.retain_bytes = 1MiB: from 64MiB"),
        ("[log]\nsegment_bytes = '1KiB'", "log.segment_bytes = 1KiB: from 4MiB to 1GiB"),
        ("[log]\nsnapshot_bytes = '5MiB'", "log.snapshot_bytes = 5MiB: from 64MiB"),
        ("[limits]\npermits = 0", "limits.permits = 0: from 1"),
        ("[limits]\nsession_in_flight = 2000", "limits.session_in_flight = 2000: from 1 to 1024"),
        (
            "[limits]\nsession_reconnect_timeout = '2m'\nsession_reconnect_timeout_max = '90s'",
            "limits.session_reconnect_timeout = 2m: from 0ms to 90s",
        ),
        ("[limits]\njournal_bytes = '1KiB'", "limits.journal_bytes = 1KiB: from 1MiB"),
        ("[telemetry]\nlog_format = 'xml'", "human or json"),
    ];
    for (text, words) in cases {
        let error = parse(text).unwrap_err();
        assert!(error.contains(words), "{text:?}\n  gives {error:?}\n  not   {words:?}");
    }
    // With certificates, addresses other than loopback are legal.
    let open = format!("[client]\nlisten = '0.0.0.0:7400'\n{tls}");
    let warns = |text: &str| {
        parse(text).unwrap().warnings.iter().any(|warning| warning.contains("client.advertise"))
    };
    assert!(warns(&open));
    assert!(!warns(&open.replace("[tls]", "advertise = 'n1:7400'\n[tls]")));
    let single = "[cluster]\nexpect = 1\nseeds = ['a:1']\n";
    assert!(parse(&format!("{single}{tls}")).is_ok());
}

#[test]
fn a_file_that_is_not_there_is_named() {
    let error = NodeSettings::load(Some(Path::new("/nowhere/node.toml")), &RunFlags::default());
    assert!(error.unwrap_err().to_string().contains("cannot read /nowhere/node.toml"));
}
