//! Tests of the parts that need no server.

use clap::{CommandFactory as _, Parser as _};

use crate::figures::{Figures, Spread, latencies};
use crate::meter::cpu_s;
use crate::nats::batch::Batch;
use crate::nats::protocol::{Frame, frame, put_publish};
use crate::nats::queue::ledger::Ledger;
use crate::quorate_bench::{Quorate, arguments, figures_of};
use crate::report::{BASELINE, PEER, Round, ratio, row, table};
use crate::scenario::{SCENARIOS, chosen};
use crate::{Arguments, Who, order};

#[test]
fn filters_choose_scenarios() {
    Arguments::command().debug_assert();
    let count = |filters: &[&str]| {
        let given = [&["peers", "--quorate", "quorate"], filters].concat();
        chosen(&Arguments::try_parse_from(given).unwrap().filters).map(|chosen| chosen.len()).ok()
    };
    assert_eq!(count(&[]), Some(SCENARIOS.len()));
    assert_eq!(count(&["window 1"]), Some(4));
    assert_eq!(count(&["window 1$", "fan-out", "max"]), Some(3));
    assert_eq!(count(&["fan-out", "fanout"]), None);
    assert!(Arguments::try_parse_from(["peers", "--quorate", "q", "--rounds", "0"]).is_err());
}

#[test]
fn each_program_is_first_in_turn() {
    assert_eq!(order(0, true), [Who::Nats, Who::Quorate, Who::Baseline]);
    assert_eq!(order(1, true), [Who::Quorate, Who::Baseline, Who::Nats]);
    assert_eq!(order(5, true), [Who::Baseline, Who::Nats, Who::Quorate]);
    assert_eq!(order(1, false), [Who::Quorate, Who::Nats]);
}

#[test]
fn a_program_gets_only_the_flags_that_it_has() {
    let line = |can_poll, name: &str| {
        let program = Quorate {
            program: "quorate".into(),
            can_poll,
            has_queues: can_poll,
            has_tree: can_poll,
        };
        let load = chosen(&[name.to_owned()]).unwrap()[0].load;
        arguments(&program.equivalent(load)).join(" ")
    };
    assert!(line(true, "polling").ends_with("--handler local --poll 200us"));
    assert_eq!(line(false, "polling"), line(true, "same node$"));
    assert!(line(true, "in flight").starts_with("requests --window 64 "));
    assert!(line(false, "in flight").starts_with("requests --window 60 "));
    assert_eq!(line(true, "tree"), "fanout --standard");
    assert!(line(true, "in order").ends_with("--paths 100 --nodes 3 --workers 4 --ordered"));
}

#[test]
fn a_program_without_queues_and_the_tree_skips_their_scenarios() {
    let program =
        Quorate { program: "quorate".into(), can_poll: true, has_queues: false, has_tree: false };
    for scenario in SCENARIOS {
        let is_newer = ["queue", "tree"].iter().any(|start| scenario.name.starts_with(start));
        assert_eq!(program.can_run(scenario.load), !is_newer);
    }
}

#[test]
fn unknown_repeated_and_overtaking_jobs_are_errors() {
    let ledger = Ledger::new(true);
    assert_eq!([ledger.publish(), ledger.publish()], [0, 1]);
    let accepted = [1, 0, 0, 1, 2].map(|number| ledger.receive(number).is_ok());
    assert_eq!(accepted, [false, true, false, true, false]);
    ledger.finish();
    assert_eq!(ledger.open(), 1);
}

#[test]
fn a_batch_is_acknowledged_cumulatively() {
    let mut batch = Batch::default();
    let subjects = [7, 5, 6].map(|place| batch.add(place).to_string());
    assert_eq!(subjects[..2], ["bench.100.fail.1.0.$FI", "bench.100.fail.2.1.$FI"]);
    let mut places =
        |answer: &str| batch.acknowledged_by(answer.as_bytes()).map(Vec::from_iter).ok();
    assert_eq!(places(r#"{"type":"ack","seq":0,"msgs":100}"#), Some(vec![]));
    assert_eq!(places(r#"{"type":"ack","seq":2,"msgs":100}"#), Some(vec![7, 5]));
    for refused in ["", r#"{"type":"ack","seq":4}"#, r#"{"type":"gap","seq":3}"#, r#"{"error":{}}"#]
    {
        assert_eq!(places(refused), None, "{refused}");
    }
    assert_eq!(batch.add(7).to_string(), "bench.100.fail.4.1.$FI");
}

#[test]
fn frames_are_read_in_any_pieces() {
    let stream = b"INFO {\"a\":1}\r\nPING\r\nMSG a.b 1 5\r\nx\r\ny\n\r\nMSG a 7 _INBOX.1 0\r\n\r\n\
        HMSG h 1 12 14\r\nNATS/1.0\r\n\r\nhi\r\n+OK\r\n-ERR 'no'\r\nPONG\r\n";
    let message = |subject, payload| Frame::Message { subject, reply: None, payload };
    let expected = [
        Frame::Info,
        Frame::Ping,
        message(b"a.b", b"x\r\ny\n"),
        Frame::Message { subject: b"a", reply: Some(b"_INBOX.1"), payload: b"" },
        message(b"h", b"hi"),
        Frame::Ok,
        Frame::Error(b"'no'"),
        Frame::Pong,
    ];
    let mut rest: &[u8] = stream;
    for wanted in expected {
        let (found, length) = frame(rest).expect("it is legal").expect("it is complete");
        assert_eq!(found, wanted);
        let (whole, after) = rest.split_at(length);
        for cut in 0..length {
            let part = whole.split_at(cut).0;
            assert_eq!(frame(part).expect("it may become one"), None, "{part:?}");
        }
        rest = after;
    }
    assert!(rest.is_empty());
}

#[test]
fn malformed_frames_are_refused() {
    let long = vec![b'x'; 70_000];
    let refused: [&[u8]; 8] = [
        b"HELLO\r\n",
        b"PING\n",
        b"MSG a 1 x\r\n",
        b"MSG a\r\n",
        b"MSG a 1 99999999999\r\n",
        b"MSG a 1 1\r\nabc",
        b"HMSG a 1 9 2\r\nhi\r\n",
        &long,
    ];
    for bytes in refused {
        assert!(frame(bytes).is_err(), "{}", String::from_utf8_lossy(bytes));
    }
}

#[test]
fn the_client_writes_what_the_protocol_says() {
    let mut buffer = Vec::new();
    put_publish(&mut buffer, format_args!("a.{}", 1), Some(format_args!("r")), b"xyz");
    put_publish(&mut buffer, format_args!("b"), None, b"");
    assert_eq!(buffer, b"PUB a.1 r 3\r\nxyz\r\nPUB b 0\r\n\r\n");
}

#[test]
fn our_line_is_read() {
    let output = "a note\n{\"scenario\":\"publish\",\"rate_per_s\":1000.5,\"latency_ms\":{\"p50\":1,\
        \"p99\":2.5,\"p999\":3,\"max\":4},\"server_cpu_s_per_million\":8,\
        \"client_cpu_s_per_million\":1.5,\"settings\":{\"cores\":2}}\n";
    let (figures, settings) = figures_of(output).expect("it is the line");
    assert_eq!(figures, sample(1000.5, 1.0));
    assert_eq!(settings.get("cores"), Some(&2.into()));
    for broken in ["", "no JSON", "{}", "{\"rate_per_s\":null}"] {
        assert!(figures_of(broken).is_err(), "{broken}");
    }
}

fn sample(rate_per_s: f64, p50_ms: f64) -> Figures {
    Figures {
        rate_per_s,
        p50_ms,
        p99_ms: 2.5,
        server_cpu_s_per_million: 8.0,
        client_cpu_s_per_million: 1.5,
    }
}

#[test]
fn figures_are_computed_from_counts() {
    let mut histogram = latencies();
    for us in 1..=1_000 {
        histogram.saturating_record(us);
    }
    let figures = Figures::of(1_000, 2.0, &histogram, 0.008, 0.0015);
    let expected = Figures { p50_ms: 0.5, p99_ms: 0.99, ..sample(500.0, 0.5) };
    assert_eq!(figures, Some(expected));
    assert_eq!(Figures::of(0, 2.0, &histogram, 1.0, 1.0), None);
    assert_eq!(Figures::of(1, 2.0, &latencies(), 1.0, 1.0), None);
}

#[test]
fn spreads_have_a_median() {
    let of = |values: &[f64]| Spread::of(values.iter().copied());
    let spread = |median, min, max| Some(Spread { median, min, max });
    assert_eq!(of(&[3.0, 1.0, 2.0]), spread(2.0, 1.0, 3.0));
    assert_eq!(of(&[4.0, 1.0, 2.0, 3.0]), spread(2.5, 1.0, 4.0));
    assert_eq!(of(&[]), None);
    assert_eq!(of(&[1.0, f64::NAN]), None);
}

#[test]
fn the_table_is_aligned() {
    let rounds = [(100.0, 150.0), (100.0, 300.0), (200.0, 400.0)].map(|(peer, ours)| Round {
        peer: sample(peer, 2.0),
        ours: sample(ours, 1.0),
        baseline: Some(sample(200.0, 1.0)),
    });
    let rates = ratio(&rounds, BASELINE, |figures| figures.rate_per_s);
    assert_eq!(rates, Some(Spread { median: 1.5, min: 0.75, max: 2.0 }));
    let rates = ratio(&rounds, PEER, |figures| figures.rate_per_s);
    assert_eq!(rates, Some(Spread { median: 2.0, min: 1.5, max: 3.0 }));
    let cells = row("a row", &rounds, PEER);
    let expected = [
        "a row",
        "100",
        "2.00 / 2.50",
        "8.00",
        "300",
        "1.00 / 2.50",
        "8.00",
        "2.00 (1.50–3.00)",
        "0.50 (0.50–0.50)",
        "1.00 (1.00–1.00)",
    ];
    assert_eq!(cells, expected);
    let table = table("NATS", &[cells]);
    let mut widths = table.lines().map(|line| line.chars().count());
    let first = widths.next();
    assert!(widths.all(|width| Some(width) == first), "{table}");
    assert_eq!(table.lines().count(), 3);
}

#[test]
fn processor_time_is_found_behind_any_name() {
    let stat = "4242 (na) ts (x) S 1 4242 4242 0 -1 4194560 2571 0 3 0 1234 66 0 0 20 0 9 0 118";
    assert_eq!(cpu_s(stat), Some(13.0));
    assert_eq!(cpu_s("4242 (nats-server) S 1 2"), None);
}
