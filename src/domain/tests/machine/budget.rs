//! The limit of the state and the limit of a command's work, as clients meet them.

use proptest::prelude::*;
use quorate_domain::command::{
    AddMember, AddTopic, AppendEvent, Command, DeriveTopics, OpenSession, OpenStream, PutView,
    RemoveTopics, Select, SetCapacity, SetMemberRole, SetTopic, Update,
};
use quorate_domain::constraint::{Constraint, JsonCondition};
use quorate_domain::id::{CLIENT_ID, NodeId, SessionId};
use quorate_domain::limits::COMMAND_WORK_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::MemberRole;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::selector::Selector;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;

use crate::machine::fixture::{
    Fixture, ONE, json, opening, path, plain, set, string, update, with,
};

const ADMIN: SessionId = SessionId(9);
const FULL: Outcome = Outcome::Rejected(Rejection::StateLimit);
const TOO_EXPENSIVE: Outcome = Outcome::Rejected(Rejection::TooExpensive);
/// Selects nothing, and is slow to find that out.
const SLOW_SELECTOR: &str = "*(?:[ -~]?){400}[A-Z](?:[ -~]?){400}";

fn administered(mut fixture: Fixture) -> Fixture {
    let roles = vec!["ADMINISTRATOR".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(ADMIN) }));
    fixture
}

/// A cluster of one voter that can hold so much.
fn limited(state_bytes: u64) -> Fixture {
    let mut fixture = administered(Fixture::new());
    let node = member(&fixture, "n1");
    set_role(&mut fixture, node, Some(MemberRole::Voter));
    report(&mut fixture, node, state_bytes);
    fixture
}

fn member(fixture: &Fixture, name: &str) -> NodeId {
    fixture.machine.configuration().members().named(name).unwrap().0
}

fn set_role(fixture: &mut Fixture, node: NodeId, role: Option<MemberRole>) {
    let command = SetMemberRole { node, role, asked_by: None };
    assert_eq!(fixture.cluster(Command::SetMemberRole(command)).0, Outcome::Done);
}

fn report(fixture: &mut Fixture, node: NodeId, state_bytes: u64) {
    let command = Command::SetCapacity(SetCapacity { node, state_bytes });
    assert_eq!(fixture.cluster(command).0, Outcome::Done);
}

fn put(at: &str, bytes: usize) -> Command {
    Command::SetTopic(SetTopic {
        path: path(at),
        specification: Some(plain(TopicType::String)),
        constraint: Constraint::unconstrained(),
        value: string(&"x".repeat(bytes)),
    })
}

/// Adds topics below `fill` until not even an empty one fits.
fn fill(fixture: &mut Fixture) {
    let mut number = 0;
    for bytes in [100_000, 10_000, 1_000, 0] {
        while fixture.send(ADMIN, put(&format!("fill/{number}"), bytes)).0 != FULL {
            number += 1;
            assert!(number < 1_000, "nothing is refused");
        }
    }
}

/// Removes page after page; the number of pages, or the refusal.
fn remove(fixture: &mut Fixture, selector: &str) -> Result<usize, Rejection> {
    let (mut from, mut pages): (Option<TopicPath>, _) = (None, 0);
    loop {
        let command = RemoveTopics { selector: selector.to_owned(), from: from.clone() };
        pages += 1;
        match fixture.send(ADMIN, Command::RemoveTopics(command)).0 {
            Outcome::Removed { next: None, .. } => return Ok(pages),
            Outcome::Removed { next, .. } => {
                assert!(next > from, "each page gets further");
                from = next;
            }
            Outcome::Rejected(reason) => return Err(reason),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_full_cluster_refuses_growth_and_accepts_everything_else() {
    let mut fixture = limited(1 << 20);
    let price = fixture.add("price", plain(TopicType::String));
    fixture.send(ADMIN, update(price, "9.5"));
    fill(&mut fixture);
    assert!(fixture.machine.state_bytes() <= (1 << 20) / 16 * 15);
    let before = fixture.machine.clone();
    let add = AddTopic { path: path("one/more"), specification: plain(TopicType::String) };
    for growing in [Command::AddTopic(add), put("one/more", 1), put("fill/0", 101_000)] {
        assert_eq!(fixture.send(ADMIN, growing).0, FULL);
    }
    assert!(
        fixture.machine.topics().iter().eq(before.topics().iter()),
        "a refusal leaves no trace"
    );

    let same_size = set("fill/0", string(&"y".repeat(100_000)));
    assert!(matches!(fixture.send(ADMIN, same_size).0, Outcome::Topic { .. }));
    assert_eq!(fixture.send(ADMIN, update(price, &"1".repeat(1_000))).0, Outcome::Done);
    assert_eq!(fixture.send(ADMIN, update(price, &"1".repeat(3_000))).0, FULL);
    assert_eq!(
        fixture.cluster(Command::OpenSession(opening(SessionId(20)))).0,
        Outcome::Session { epoch: 1 }
    );

    assert_eq!(remove(&mut fixture, "?fill//"), Ok(1));
    assert!(matches!(fixture.send(ADMIN, put("one/more", 500_000)).0, Outcome::Topic { .. }));
}

#[test]
fn a_refused_update_ends_its_stream() {
    let mut fixture = limited(1 << 20);
    let open = OpenStream {
        path: path("streamed"),
        specification: Some(plain(TopicType::String)),
        constraint: Constraint::unconstrained(),
        value: None,
    };
    let Outcome::Stream { id, topic, .. } = fixture.send(ADMIN, Command::OpenStream(open)).0 else {
        panic!()
    };
    let through =
        |text: &str| Command::Update(Update { topic, stream: Some(id), value: string(text) });
    assert_eq!(fixture.send(ADMIN, through(&"x".repeat(1 << 20))).0, FULL);
    assert_eq!(fixture.send(ADMIN, through("x")).0, Outcome::Rejected(Rejection::InvalidStream));
}

#[test]
fn a_time_series_that_has_its_length_continues_in_a_full_cluster() {
    let mut fixture = limited(1 << 20);
    for (at, range) in [("short", "limit 3"), ("long", "limit 1000")] {
        let properties = [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", range)];
        fixture.add(at, with(TopicType::String, &properties));
    }
    let append = |at: &str| {
        let value = string(&"x".repeat(2_000));
        Command::AppendEvent(AppendEvent { path: path(at), value, timestamp_ms: None })
    };
    for _ in 0..3 {
        fixture.send(ADMIN, append("short"));
    }
    fill(&mut fixture);
    assert!(matches!(fixture.send(ADMIN, append("short")).0, Outcome::Event { sequence: 3, .. }));
    assert_eq!(fixture.send(ADMIN, append("long")).0, FULL);
}

#[test]
fn a_cluster_that_is_above_a_new_limit_loses_nothing_and_admits_sessions() {
    let mut fixture = limited(4 << 20);
    let selection = |selector: &str, select| {
        Command::Select(Select { scope: String::new(), selector: selector.to_owned(), select })
    };
    fixture.send(ONE, selection("?a//", true));
    fill(&mut fixture);
    let (paths, node) = (fixture.paths(), member(&fixture, "n1"));
    report(&mut fixture, node, 1 << 20);
    assert_eq!(fixture.paths(), paths);
    assert_eq!(fixture.send(ADMIN, put("one/more", 1)).0, FULL);
    assert!(matches!(fixture.send(ADMIN, put("fill/0", 50)).0, Outcome::Topic { .. }));

    // Sessions that wait for their clients fill the reserve. Others still open after that.
    let open = |fixture: &mut Fixture, id, reconnect_timeout_ms| {
        let open = OpenSession { reconnect_timeout_ms, ..opening(SessionId(id)) };
        fixture.cluster(Command::OpenSession(open)).0
    };
    let refused = (100..1_000).find(|id| open(&mut fixture, *id, 60_000) == FULL).unwrap();
    assert!(refused > 110, "{refused}");
    assert_eq!(open(&mut fixture, refused, 0), Outcome::Session { epoch: 1 });
    assert_eq!(fixture.send(SessionId(refused), selection("?fill//", true)).0, Outcome::Done);
    assert_eq!(fixture.send(ONE, selection("?fill//", true)).0, FULL);
    assert_eq!(fixture.send(ONE, selection(">a/b", false)).0, Outcome::Done);

    // A client does not get a lasting session by replacing one that ends with its connection.
    let mut identified = |id, reconnect_timeout_ms| {
        let properties = [(CLIENT_ID.to_owned(), "pump".to_owned())].into();
        let (principal, seen) = ("ann".to_owned(), fixture.machine.applied());
        let open = OpenSession {
            reconnect_timeout_ms,
            properties,
            principal,
            seen,
            ..opening(SessionId(id))
        };
        fixture.log_time_ms += 1_000;
        fixture.cluster(Command::OpenSession(open)).0
    };
    assert_eq!(identified(2_000, 0), Outcome::Session { epoch: 1 });
    assert_eq!(identified(2_001, 60_000), FULL);
    assert_eq!(identified(2_002, 0), Outcome::Session { epoch: 1 });
}

#[test]
fn the_smallest_voter_decides_and_a_snapshot_keeps_the_limit() {
    let mut fixture = limited(8 << 20);
    let limit = |fixture: &Fixture| {
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert_eq!(restored.state_bytes(), fixture.machine.state_bytes());
        restored.configuration().state_limit().map(|limit| limit.bytes)
    };
    for (name, replica, state_bytes) in [("n2", false, 2 << 20), ("edge", true, 1 << 20)] {
        fixture.cluster(Command::AddMember(AddMember { name: name.to_owned(), nonce: 1, replica }));
        let node = member(&fixture, name);
        report(&mut fixture, node, state_bytes);
    }
    assert_eq!(limit(&fixture), Some(8 << 20));
    let n2 = member(&fixture, "n2");
    set_role(&mut fixture, n2, Some(MemberRole::Voter));
    assert_eq!(limit(&fixture), Some(2 << 20));
    set_role(&mut fixture, n2, Some(MemberRole::Leaving));
    set_role(&mut fixture, n2, None);
    assert_eq!(limit(&fixture), Some(8 << 20));
    assert_eq!(fixture.machine.configuration().capacities().of(n2), None);
}

#[test]
fn a_cluster_with_members_of_an_earlier_version_has_no_limit() {
    let mut fixture = Fixture::of_level(FeatureLevel(6));
    let report = SetCapacity { node: member(&fixture, "n1"), state_bytes: 1 };
    let refused = Outcome::Rejected(Rejection::Undecodable);
    assert_eq!(fixture.cluster(Command::SetCapacity(report)).0, refused);
}

#[test]
fn views_stop_at_the_limit_and_continue_when_there_is_room() {
    let mut fixture = limited(8 << 20);
    for number in 0..30 {
        fixture.send(ADMIN, put(&format!("source/{number}"), 100_000));
    }
    for number in 0..40 {
        fixture.send(ADMIN, put(&format!("other/{number}"), 100_000));
    }
    let settle = |fixture: &mut Fixture| {
        for _ in 0..20 {
            if !fixture.machine.views().has_work() {
                return fixture.paths().iter().filter(|path| path.starts_with("copy/")).count();
            }
            fixture.cluster(Command::DeriveTopics(DeriveTopics { work: 2_000 }));
        }
        panic!("the views never rest");
    };
    let specification = "map ?source// to copy/<path(1)>".to_owned();
    fixture.send(ADMIN, Command::PutView(PutView { name: "copies".to_owned(), specification }));
    let made = settle(&mut fixture);
    assert!((1..30).contains(&made));
    assert_eq!(fixture.machine.views().references(), made, "it counts only the topics that it has");
    assert!(fixture.machine.state_bytes() <= 8 << 20);
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert!(!restored.views().has_work());
    assert_eq!(remove(&mut fixture, "?other//"), Ok(1));
    assert_eq!(settle(&mut fixture), 30);
}

#[test]
fn a_slow_removal_takes_short_pages() {
    let pages = |level| {
        let mut fixture = administered(Fixture::of_level(level));
        let add = |number| put(&format!("orders/{number:064}/quantity"), 1);
        fixture.send_all(ADMIN, (0..100).map(add).chain([put("orders/Z", 1)]));
        let pages = remove(&mut fixture, SLOW_SELECTOR).unwrap();
        assert_eq!(fixture.paths().len(), 100);
        pages
    };
    assert!(pages(FeatureLevel(7)) > 1);
    assert_eq!(pages(FeatureLevel::NEWEST), pages(FeatureLevel(7)));
    assert_eq!(pages(FeatureLevel(6)), 1, "as members of earlier versions apply it");
}

#[test]
fn level_7_refuses_a_removal_whose_first_comparison_is_too_slow() {
    let mut fixture = administered(Fixture::of_level(FeatureLevel(7)));
    fixture.send(ADMIN, put(&["a"; 500].join("/"), 1));
    assert_eq!(remove(&mut fixture, &format!("{SLOW_SELECTOR}//")), Err(Rejection::TooExpensive));
    assert_eq!(remove(&mut fixture, "*[a-c]+//"), Ok(1));
    assert!(fixture.paths().is_empty());
}

#[test]
fn level_7_refuses_many_conditions_on_a_large_value() {
    let mut fixture = administered(Fixture::of_level(FeatureLevel(7)));
    fixture.add("document", plain(TopicType::Json));
    let conditional = |conditions: usize| {
        let absent = |number| JsonCondition::absent(format!("/k{number}").parse().unwrap());
        let constraint = Constraint::json((0..conditions).map(absent).collect::<Vec<_>>()).unwrap();
        let (path, value) = (path("document"), json("{}"));
        Command::SetTopic(SetTopic { path, specification: None, constraint, value })
    };
    for (bytes, conditions, is_refused) in
        [(50_000, 60, false), (1_000_000, 60, true), (1_000_000, 4, false)]
    {
        fixture.send(ADMIN, set("document", json(&format!("\"{}\"", "x".repeat(bytes)))));
        let outcome = fixture.send(ADMIN, conditional(conditions)).0;
        assert_eq!(outcome == TOO_EXPENSIVE, is_refused, "{outcome:?}");
    }
}

#[test]
fn a_slow_selection_is_compared_with_only_some_earlier_ones() {
    let mut fixture = administered(Fixture::new());
    let select =
        |selector: String| Command::Select(Select { scope: String::new(), selector, select: true });
    let at = |number: usize| format!("{number:0700}A");
    fixture.send_all(ADMIN, (0..50).map(|number| select(format!(">{}", at(number)))));
    // It covers all of them.
    let covering = "*(?:[ -~]?){400}(?:[ -~]?){400}[A-Z]";
    assert_eq!(fixture.send(ADMIN, select(covering.to_owned())).0, Outcome::Done);
    let compared = COMMAND_WORK_MAX / Selector::parse(covering).unwrap().work(&path(&at(0)));
    let selections = fixture.machine.session(ADMIN).unwrap().selections();
    assert_eq!(selections.len(), 51 - compared);
    assert!(compared < 10 && selections.matches(&path(&at(0))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// However a removal is cut into pages, it removes what its selector matches, and no page exceeds the limit.
    #[test]
    fn no_page_of_a_removal_takes_more_than_the_work_of_a_command(
        pieces in prop::collection::vec(
            prop::sample::select(vec![".*", "a", "/", "[a-c]+", "(?:[ab/]?){200}", "(?:a|b)*", ".{0,20}"]),
            1..4,
        ),
        reach in prop::sample::select(vec!["", "/", "//"]),
        paths in prop::collection::btree_set("[ab]{1,12}(/[ab]{1,12}){0,12}", 1..40),
    ) {
        let text = format!("*(?:{}){reach}", pieces.concat());
        let Ok(selector) = Selector::parse(&text) else { return Ok(()) };
        let mut fixture = administered(Fixture::new());
        fixture.send_all(ADMIN, paths.iter().map(|at| put(at, 1)));
        let work: usize = paths.iter().map(|at| selector.work(&path(at))).sum();
        let pages = remove(&mut fixture, &text).unwrap();
        prop_assert!(pages * COMMAND_WORK_MAX >= work);
        let kept = paths.iter().filter(|at| !selector.matches(&path(at)));
        let mut kept: Vec<&String> = kept.collect();
        kept.sort_by_key(|at| path(at));
        let left = fixture.paths();
        prop_assert_eq!(left.iter().collect::<Vec<_>>(), kept);
    }
}
