//! Level 7 refuses expensive commands that the levels before and after it accept.

use quorate_domain::command::{
    Command, DeriveTopics, NodeStarted, OpenSession, PutBranchMapping, PutView, RemoveTopics,
    Select, SetCapacity, SetTopic,
};
use quorate_domain::constraint::{Constraint, JsonCondition};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::work::Work;

use crate::machine::fixture::{Fixture, json, opening, path, plain};

const ADMIN: SessionId = SessionId(9);
const LEVELS: [FeatureLevel; 4] =
    [FeatureLevel(6), FeatureLevel(7), FeatureLevel(8), FeatureLevel::NEWEST];
const TOO_EXPENSIVE: Outcome = Outcome::Rejected(Rejection::TooExpensive);
const FOLDING: &str = r"?docs/(?i)[\p{Alpha}_]+-[\p{Alnum}-]+";
const SLOW_ON_DEEP_PATHS: &str = "*(?:[ -~]?){400}z$|a(?:/a){200}$//";
const COPYING: &str =
    r#"map wave to shown patch '[{"op":"copy","from":"/samples","path":"/raw"}]'"#;

fn cluster(level: FeatureLevel) -> Fixture {
    let mut fixture = Fixture::of_level(level);
    let roles = vec!["ADMINISTRATOR".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(ADMIN) }));
    fixture
}

fn raise(fixture: &mut Fixture, feature_level: FeatureLevel) {
    let node = fixture.machine.configuration().members().iter().next().unwrap().0;
    let incarnation = feature_level.0.into();
    fixture.cluster(Command::NodeStarted(NodeStarted { node, incarnation, feature_level }));
}

fn put(at: &str, value: &str, constraint: Constraint) -> Command {
    let specification = Some(plain(TopicType::Json));
    Command::SetTopic(SetTopic { path: path(at), specification, constraint, value: json(value) })
}

fn store(fixture: &mut Fixture, at: &str, value: &str) {
    assert!(!fixture.send(ADMIN, put(at, value, Constraint::unconstrained())).0.is_rejected());
    while fixture.machine.views().has_work() {
        fixture.cluster(Command::DeriveTopics(DeriveTopics { work: 2_000 }));
    }
}

fn view(specification: &str) -> Command {
    Command::PutView(PutView { name: "v".to_owned(), specification: specification.to_owned() })
}

fn select(selector: &str) -> Command {
    Command::Select(Select { scope: String::new(), selector: selector.to_owned(), select: true })
}

fn mapping(rows: usize, expression: &str) -> Command {
    let row = |number| (format!("$Principal matches '{expression}{number}'"), path("tenant"));
    let rows = (0..rows).map(row).collect();
    Command::PutBranchMapping(PutBranchMapping { branch: path("mine"), rows })
}

fn wave(sample: u8) -> String {
    format!(r#"{{"samples":[{}{sample}]}}"#, format!("{sample},").repeat(180_000))
}

fn deep_path() -> String {
    ["a"; 500].join("/")
}

#[test]
fn only_level_7_refuses_expensive_commands() {
    let members: Vec<String> = (0..256).map(|number| format!("?prices/S{number}/.+")).collect();
    let absent = |number| JsonCondition::absent(format!("/k{number}").parse().unwrap());
    let conditions = Constraint::json((0..60).map(absent).collect()).unwrap();
    let removal = RemoveTopics { selector: SLOW_ON_DEEP_PATHS.to_owned(), from: None };
    let commands = [
        select(FOLDING),
        select(&format!("#{}", members.join("////"))),
        select(&format!("*(?i){}", r"[\W_]".repeat(40))),
        view(&format!("map '{FOLDING}' to shown")),
        mapping(300, ".*@customer"),
        put("document", "1", conditions),
        Command::RemoveTopics(removal),
    ];
    for level in LEVELS {
        let mut fixture = cluster(level);
        store(&mut fixture, "document", &format!("\"{}\"", "x".repeat(1_000_000)));
        store(&mut fixture, &deep_path(), "1");
        for command in &commands {
            let outcome = fixture.send(ADMIN, command.clone()).0;
            let refusal = outcome.is_rejected().then_some(outcome);
            let expected = (level == FeatureLevel(7)).then_some(TOO_EXPENSIVE);
            assert_eq!(refusal, expected, "level {level}: {:.200}", format!("{command:?}"));
        }
        let is_removed = fixture.machine.topic_at(&path(&deep_path())).is_none();
        assert_eq!(is_removed, level != FeatureLevel(7));
    }
}

#[test]
fn expressions_that_would_compile_for_seconds_are_still_refused() {
    let named_sets = format!("[{}&&a]", r"\\pL".repeat(150));
    assert_eq!(
        cluster(FeatureLevel::NEWEST).send(ADMIN, mapping(300, &named_sets)).0,
        TOO_EXPENSIVE
    );
}

#[test]
fn views_keep_their_topics_from_level_6_to_level_8() {
    let selecting = format!("map '{SLOW_ON_DEEP_PATHS}' to shown");
    for (specification, source) in [(COPYING, "wave".to_owned()), (&selecting, deep_path())] {
        let mut fixture = cluster(FeatureLevel(6));
        assert!(!fixture.send(ADMIN, view(specification)).0.is_rejected());
        store(&mut fixture, &source, &wave(1));
        let shown = |fixture: &Fixture| {
            let value = fixture.machine.topic_at(&path("shown"))?.value()?;
            value.iter().copied().find(u8::is_ascii_digit)
        };
        let mut stepwise = fixture.clone();
        raise(&mut fixture, FeatureLevel(8));
        store(&mut fixture, &source, &wave(2));
        assert_eq!(shown(&fixture), Some(b'2'), "{specification}");

        raise(&mut stepwise, FeatureLevel(7));
        store(&mut stepwise, &source, &wave(2));
        assert_eq!(shown(&stepwise), None, "logs of level 7 replay as they were applied");
        raise(&mut stepwise, FeatureLevel(8));
        store(&mut stepwise, &source, &wave(3));
        assert_eq!(shown(&stepwise), Some(b'3'), "{specification}");
    }
}

#[test]
fn a_local_log_adopts_the_rules_of_level_8_once_and_keeps_them_in_a_snapshot() {
    let mut fixture = Fixture::of_level(FeatureLevel::LOCAL);
    fixture.entry = quorate_domain::id::Index(quorate_domain::id::LOCAL).entry();
    let node = fixture.machine.configuration().members().iter().next().unwrap().0;
    fixture.cluster(Command::SetCapacity(SetCapacity { node, state_bytes: 1 << 30 }));
    assert_eq!(fixture.machine.adoption_of(FeatureLevel(7)), None);
    let adoption = fixture.machine.adoption_of(FeatureLevel(8)).unwrap();
    assert!(!fixture.cluster(adoption).0.is_rejected());
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(restored.command_work(), Work::PACED);
    assert_eq!(restored.configuration().feature_level(), FeatureLevel::LOCAL);
    assert_eq!(restored.adoption_of(FeatureLevel(8)), None);
}
