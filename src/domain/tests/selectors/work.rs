//! The work of one command is bounded. The tests count work and look at outcomes; the benchmark `slowest_command` measures
//! the times of the same commands.

#[path = "../../../../benches/slowest_command/search.rs"]
pub(super) mod search;

use quorate_domain as domain;

use domain::command::{Command, ControlSessions, RemoveTopics, Sender, SessionControl, Subscribe};
use domain::effect::Effect;
use domain::id::SessionId;
use domain::limits::{COMMAND_WORK_MAX, COMPILING_WORK_MAX, PAGE_ITEMS_MAX, VIEW_WORK_MAX};
use domain::machine::Applied;
use domain::machine::cost::{check_compiling, compiling_work};
use domain::node::feature_level::FeatureLevel;
use domain::outcome::{Outcome, Rejection};
use domain::security::rights::Rights;
use domain::selector::Selector;
use domain::selector::compiling::Prices;
use domain::session::messaging::SubscriptionOptions;
use domain::views::Missing;
use search::commands::{SUBJECTS, mapping, path, selecting, setting, text_value};
use search::states::{SENDER, SLOW_EXPRESSION, State, deriving, json_array, random_path};
use search::{Random, climb};

const TOO_EXPENSIVE: Outcome = Outcome::Rejected(Rejection::TooExpensive);

fn at_level_7() -> State {
    State::at_level(FeatureLevel(7), 1)
}

#[test]
fn the_search_finds_no_command_that_exceeds_its_work() {
    let mut most = 0;
    for (subject, seed) in SUBJECTS.iter().zip(1..) {
        let state = (subject.state)(100);
        for (kind, make) in subject.kinds {
            climb(seed, if subject.is_bounded { 16 } else { 2 }, |genes| {
                let Some(command) = make(&state, genes) else { return 0 };
                let context = format!("{}: {kind}, genes {genes:?}", subject.name);
                let work = checked_work(&state, &command, &context);
                most = most.max(work.unwrap_or(0));
                work.unwrap_or(0) as u64
            });
        }
    }
    assert!(most > COMPILING_WORK_MAX / 2, "the search reaches the limits");
}

/// Applies a command to a clone of the state, and checks what it did. Returns the work that can be counted from outside, or none
/// if the command was refused as too expensive.
fn checked_work(before: &State, command: &Command, context: &str) -> Option<usize> {
    let mut state = before.clone();
    let sender = if command.sender() == Sender::Cluster { SessionId::CLUSTER } else { SENDER };
    let Applied { outcomes, events } = state.send(sender, command);
    let (outcome, compiling) = (&outcomes[0].outcome, compiling_work(command, Prices::Current));
    if check_compiling(command, before.machine.command_work()).is_err() {
        assert_eq!(*outcome, TOO_EXPENSIVE, "{context}: apply decides as the host does");
    }
    if *outcome == TOO_EXPENSIVE {
        assert_eq!(events, [], "{context}");
        assert_eq!(state.machine.topics().len(), before.machine.topics().len(), "{context}");
        return None;
    }
    // A view may finish one source after its work is spent, and a new topic has two events.
    assert!(events.len() <= 2 * (VIEW_WORK_MAX + PAGE_ITEMS_MAX), "{context}");
    let comparing = match (command, outcome) {
        (Command::RemoveTopics(remove), Outcome::Removed { next, .. }) => {
            let selector = Selector::parse(&remove.selector).unwrap();
            let topics = before.machine.topics();
            let in_ranges = selector.ranges().into_iter().flat_map(|range| topics.range(range));
            let paths = in_ranges.map(|topic| &topic.info().path);
            let page: Vec<_> = paths.take_while(|at| Some(*at) != next.as_ref()).collect();
            // A single comparison is never refused.
            if page.len() > 1 { page.iter().map(|at| selector.work(at)).sum() } else { 0 }
        }
        _ => 0,
    };
    assert!(comparing <= COMMAND_WORK_MAX, "{context}: the page takes {comparing}");
    Some(compiling + comparing)
}

#[test]
fn level_7_accepts_ordinary_expressions_and_refuses_slow_ones() {
    let set = |member: &str| {
        let members = (0..256).map(|number| member.replace('N', &number.to_string()));
        format!("#{}", members.collect::<Vec<_>>().join("////"))
    };
    for (selector, expected) in [
        (r"?(?i)sensors/[^-]+/\d{4}-\d\d/(?i)[a-zäöü]+/\S+//".to_owned(), Outcome::Done),
        (r"*(?i)users/[^\W_]+".to_owned(), Outcome::Done),
        (r"?\p{L}+/\p{Lu}\p{Ll}*".to_owned(), Outcome::Done),
        (set("hosts/N.example/a.b"), Outcome::Done),
        (set("?N/[0-9]+"), Outcome::Done),
        (format!("?{}", vec![".*"; 500].join("/")), Outcome::Done),
        (set("*N/.*|.*|[A-Z]"), TOO_EXPENSIVE),
        (format!("?{}", vec!["a+"; 2_000].join("/")), TOO_EXPENSIVE),
        (format!("*(?i){}", r"[\W_]".repeat(4)), TOO_EXPENSIVE),
        (format!("?{}", vec![r"\w*".repeat(270); 9].join("/")), TOO_EXPENSIVE),
        (format!("*[{}]", r"\pL".repeat(2_000)), TOO_EXPENSIVE),
    ] {
        let applied = at_level_7().send(SENDER, &selecting(selector.clone()));
        assert_eq!(applied.outcomes[0].outcome, expected, "{selector:.100}");
    }
}

#[test]
fn slow_selectors_of_views_are_compared_in_several_commands() {
    for (mut state, is_skipped) in [(at_level_7(), true), (State::empty(1), false)] {
        for number in 0..6 {
            let selector = format!("*(?:{SLOW_EXPRESSION})|[ab]+//");
            state.put_view(&number.to_string(), format!("map '{selector}' to v/{number}"));
        }
        let references = |state: &State| state.machine.views().references();
        let finish = |state: &mut State| {
            for _ in 0..20 {
                state.must(SessionId::CLUSTER, deriving());
            }
            assert!(!state.machine.views().has_work());
        };
        // One comparison with this path is too much for a step. Level 7 skips it, and level 8 makes it a step by itself.
        let (mut deep, at) = (state.clone(), ["a"; 100].join("/"));
        deep.must(SENDER, setting(&at, text_value("1")));
        assert_eq!(references(&deep), usize::from(!is_skipped));
        finish(&mut deep);
        assert_eq!(references(&deep), if is_skipped { 0 } else { 6 });
        assert_eq!(reason_at(&deep, &at), is_skipped.then_some(Missing::SlowSelector));

        state.must(SENDER, setting("a", text_value("1")));
        assert_eq!(references(&state), 6);
        let removal = RemoveTopics { selector: ">a".into(), from: None };
        state.must(SENDER, Command::RemoveTopics(removal));
        state.must(SENDER, setting(&"a".repeat(1_000), text_value("1")));
        assert!((1..6).contains(&references(&state)));
        finish(&mut state);
        assert_eq!(references(&state), 6);
    }
}

#[test]
fn slow_filters_of_a_branch_mapping_neither_refuse_nor_drop_a_message() {
    let mut state = State::of_shares(100);
    let mut dealt = |at: &str| {
        let events = state.send(SENDER, &setting(at, text_value("1"))).events;
        let of_values = events.iter().filter_map(|event| match &event.effect {
            Effect::Value { dealt, .. } => dealt.as_ref().map(|dealt| dealt.len()),
            _ => None,
        });
        of_values.sum::<usize>()
    };
    assert_eq!([dealt("unmapped"), dealt("long/a"), dealt("deep/a")], [11; 3]);
}

#[test]
fn a_group_gets_a_message_also_if_the_filters_of_its_other_members_take_all_the_work() {
    let mut state = State::empty(1);
    let slow = (0..4).map(|_| format!("key matches '{SLOW_EXPRESSION}'"));
    state.must(SENDER, mapping("a", slow.chain(["key matches 'v+'".to_owned()])));
    let mut join = |session: u64, key: String| {
        state.open(SessionId(session), "group", key);
        let options = SubscriptionOptions { is_queued: false, is_shared: true, of_front: 0 };
        let (name, wanted) = ("g".to_owned(), Some(("?a//".to_owned(), options)));
        let subscribe =
            Subscribe { name, wanted, keeps_ended: false, unprefixed_max: None, limits: None };
        state.send(SessionId(session), &Command::Subscribe(subscribe)).outcomes[0].index
    };
    for session in 3..100 {
        join(session, "v".repeat(150));
    }
    let only_reader = join(2, "w".to_owned());
    for value in ["1", "2", "3"] {
        let events = state.send(SENDER, &setting("a/b", text_value(value))).events;
        let Effect::Value { dealt, .. } = &events.last().unwrap().effect else {
            panic!("{events:?}")
        };
        assert!(dealt.as_ref().unwrap().contains(&only_reader));
    }
}

#[test]
fn each_value_of_an_expanding_view_is_dealt_to_every_group() {
    let mut state = State::of_shares_and_views(100);
    let events = state.send(SENDER, &setting("json/will", json_array("2", 22))).events;
    let dealt = events.iter().filter_map(|event| match &event.effect {
        Effect::Value { dealt, .. } => Some(dealt.as_ref().map_or(0, |dealt| dealt.len())),
        _ => None,
    });
    assert_eq!(dealt.collect::<Vec<_>>(), [11; 11], "the source and its ten items");
}

#[test]
fn at_level_7_a_patch_counts_the_items_that_it_shifts_and_the_values_that_it_copies() {
    let (shift, copy) =
        (r#"{"op":"move","from":"/0","path":"/1"}"#, r#"{"op":"copy","from":"","path":"/0"}"#);
    for (operation, count, expected) in [
        (shift, 20, None),
        (shift, 128, Some(Missing::TooMuchWork)),
        (copy, 1, None),
        (copy, 4, Some(Missing::TooMuchWork)),
    ] {
        let mut state = at_level_7();
        state.must(SENDER, setting("a", json_array("0", 40_000)));
        state.put_view("v", format!("map a to b patch '[{}]'", vec![operation; count].join(",")));
        assert_eq!(state.machine.views().references(), usize::from(expected.is_none()));
        assert_eq!(reason_at(&state, "a"), expected, "{count} times {operation}");
    }
}

/// Why the first view that selects a topic makes nothing of it.
fn reason_at(state: &State, at: &str) -> Option<Missing> {
    let (views, topics) = (state.machine.views(), state.machine.topics());
    let work = state.machine.command_work();
    views.explain(topics, &path(at), &Rights::all(), 1, work).made.remove(0).topics.err()
}

#[test]
fn the_host_of_a_local_removal_compares_the_same_page_as_apply() {
    let mut state = State::empty(1);
    let mut random = Random(1);
    for _ in 0..20 {
        state.must(SENDER, setting(&random_path(&mut random, 1, 400), text_value("1")));
    }
    let remove = RemoveTopics { selector: format!("*(?:{SLOW_EXPRESSION})|[ab]+"), from: None };
    let page = remove.matching(state.machine.topics(), state.machine.command_work());
    assert!((1..20).contains(&page.len()));
    state.must(SENDER, Command::RemoveTopics(remove));
    assert!(page.iter().all(|id| state.machine.topic(*id).is_none()));
    assert_eq!(state.machine.topics().len(), 20 - page.len());
}

#[test]
fn at_level_7_a_deselection_for_others_may_not_compare_thousands_of_ranges_with_each_other() {
    let mut state = at_level_7();
    let set = |branch: usize| {
        let members = (0..256).map(|number| format!(">{}", path(&format!("{branch}/{number}"))));
        format!("#{}", members.collect::<Vec<_>>().join("////"))
    };
    for branch in 0..20 {
        state.must(SENDER, selecting(set(branch)));
    }
    let mut deselect = |selector: String| {
        let control = SessionControl::Select { scope: None, selector, select: false };
        let command = ControlSessions { sessions: [SENDER].into(), control };
        state.send(SENDER, &Command::ControlSessions(command)).outcomes.remove(0).outcome
    };
    assert_eq!(deselect(set(99)), TOO_EXPENSIVE);
    assert_eq!(deselect("?7//".to_owned()), Outcome::Sessions { count: 1, more: false });
}
