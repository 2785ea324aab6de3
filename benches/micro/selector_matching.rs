//! Speed of parsing and matching selectors: one path against each kind of selector, and a thousand
//! paths against the selections of a session. Also a session filter over all sessions.

use std::cell::LazyCell;
use std::hint::black_box;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use quorate::domain::command::entry::{Payload, Proposal};
use quorate::domain::command::{Command, OpenSession};
use quorate::domain::id::{NodeId, Origin, SessionId};
use quorate::domain::machine::Machine;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::selector::{Selections, Selector};
use quorate::domain::session::filter::{FilteredSession, SessionFilter};
use quorate::domain::topic::path::TopicPath;

const KINDS: [(&str, &str); 9] = [
    ("path", ">flights/EWR/UA/1545/2013-01-01"),
    ("everything", "?.*//"),
    ("branch", "?flights/EWR//"),
    ("other_branch", "?weather/EWR//"),
    ("segments", "?flights/.*/UA/.*/.*"),
    ("gaps", "?flights/E.*R/.*/1.*5/.*"),
    ("expression", "?flights/(EWR|JFK)/[A-Z]{2}/[0-9]+/2013-01-[0-9]{2}"),
    ("full", "*flights/.*/2013-01-01"),
    ("full_expression", "*flights/[A-Z]+/.*[0-9]{4}-01-01"),
];

fn matching(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("selector_matching");
    let path = TopicPath::parse("flights/EWR/UA/1545/2013-01-01").expect("a legal path");
    for (name, text) in KINDS {
        let selector = Selector::parse(text).expect("a legal selector");
        group.bench_function(name, |bench| {
            bench.iter(|| black_box(&selector).matches(black_box(&path)));
        });
    }
    group.finish();
}

fn parsing(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("selector_parsing");
    for (name, text) in KINDS {
        group.bench_function(name, |bench| bench.iter(|| Selector::parse(black_box(text))));
    }
    group.finish();
}

fn selections(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("selections");
    let paths: Vec<TopicPath> = (0..1_000)
        .map(|n| TopicPath::parse(&format!("topic/{}/{n}", n % 10)).expect("a legal path"))
        .collect();
    group.throughput(Throughput::Elements(paths.len() as u64));
    for count in [1_usize, 100] {
        let mut selections = Selections::default();
        for number in 0..count {
            let selector = Selector::parse(&format!("?topic/.*/{number}")).expect("legal");
            selections.add("", true, selector).expect("within the limits");
        }
        group.bench_function(format!("match_{count}"), |bench| {
            bench.iter(|| paths.iter().filter(|path| selections.matches(path)).count());
        });
        group.bench_function(format!("add_to_{count}"), |bench| {
            let selector = Selector::parse("?topic/.*/new").expect("legal");
            bench.iter_batched(
                || (selections.clone(), selector.clone()),
                |(mut selections, selector)| selections.add("", true, selector),
                BatchSize::SmallInput,
            );
        });
    }
    group.finish();
}

/// A state with so many sessions, of a thousand principals and ten regions.
fn with_sessions(count: u64) -> Machine {
    let open = |number: u64| {
        let open = OpenSession {
            principal: format!("user{}", number % 1_000),
            properties: [("Region".to_owned(), format!("r{}", number % 10))].into(),
            ..OpenSession::plain(SessionId(number), NodeId(1), 1)
        };
        Proposal { origin: Origin::default(), command: Command::OpenSession(open).encode() }
    };
    let mut machine = Machine::at_level(FeatureLevel::NEWEST);
    for (entry, first) in (1..).zip((1..=count).step_by(100)) {
        let proposals = (first..first + 100).map(open).collect();
        machine.apply(entry, &Payload { log_time_ms: 0, wall_time_ms: 0, proposals });
    }
    assert_eq!(machine.sessions().iter().count() as u64, count);
    machine
}

fn filters(criterion: &mut Criterion) {
    let is_test = !std::env::args().any(|argument| argument == "--bench");
    let mut group = criterion.benchmark_group("session_filter");
    let filter =
        SessionFilter::parse("Region is 'r3' and not $Principal is 'user3'").expect("legal");
    for count in [10_000, 100_000] {
        let machine = LazyCell::new(|| with_sessions(if is_test { count / 100 } else { count }));
        group.throughput(Throughput::Elements(count));
        group.bench_function(format!("over_{count}"), |bench| {
            let (sessions, members) = (machine.sessions(), machine.configuration().members());
            bench.iter(|| {
                let seen = sessions.iter().map(|session| FilteredSession::of(session, members));
                seen.filter(|session| filter.matches(session)).count()
            });
        });
    }
    group.finish();
}

criterion_group!(benches, matching, parsing, selections, filters);
criterion_main!(benches);
