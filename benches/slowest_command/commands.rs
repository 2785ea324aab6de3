//! The kinds of commands whose cost depends on their content or on the state, each made from genes.

use bytes::Bytes;

use super::domain::collectors::{CollectorDefinition, Counted};
use super::domain::command::step::{Step, StepAction};
use super::domain::command::{
    AcquireLock, AddTopic, AppendEvent, Command, ControlSessions, EditEvent, HashReplacement,
    Listen, NodeLost, PublishMessage, PublishWill, PutBranchMapping, PutCollector, PutView,
    ReleaseLock, RemoveTopics, ReplaceHashes, Select, SessionControl, SetByPath, SetTopic, SetWill,
    TopicAction, Transact,
};
use super::domain::constraint::{Constraint, JsonCondition, Operator, Scalar};
use super::domain::limits;
use super::domain::machine::cost::policies_work;
use super::domain::selector::compiling::Prices;
use super::domain::session::locks::LockScope;
use super::domain::session::profile::ProfileChange;
use super::domain::session::wills::Will;
use super::domain::topic::path::TopicPath;
use super::domain::topic::specification::{Specification, TopicType};
use super::domain::topic::update_options::UpdateOptions;
use super::domain::topic::value::TypedValue;
use super::messaging::{close_sender, deselect, expire, queue, remove_spent, subscribe};
use super::states::{HASH, JSON_ITEMS, State, WILL_PATH, json_array, random_path};
use super::{Genes, Random};

/// Makes a command for a state. None: a host would refuse it.
type Make = fn(&State, Genes) -> Option<Command>;

/// A state, and the kinds of commands that are tried on it.
pub(crate) struct Subject {
    pub(crate) name: &'static str,
    pub(crate) state: fn(usize) -> State,
    pub(crate) kinds: &'static [(&'static str, Make)],
    /// False: the manual lists it among the costs that have no bound.
    pub(crate) is_bounded: bool,
}

pub(crate) const SUBJECTS: [Subject; 14] = [
    Subject {
        name: "empty",
        state: State::empty,
        kinds: &[
            ("select", select),
            ("listen", listen),
            ("removal policy", add_with_policy),
            ("transaction with policies", transact_with_policies),
            ("branch mapping", put_mapping),
            ("collector", put_collector),
            ("view", put_view),
            ("nested constraint", nested_constraint),
        ],
        is_bounded: true,
    },
    Subject {
        name: "topics",
        state: State::of_topics,
        kinds: &[
            ("remove", remove),
            ("view", put_view),
            ("view with a patch", put_patching_view),
            ("constraint", json_constraint),
            ("time series", change_series),
            ("transaction", transact),
            ("set", set),
        ],
        is_bounded: true,
    },
    Subject {
        name: "sessions",
        state: State::of_sessions,
        kinds: &[("select", select), ("control", control)],
        is_bounded: true,
    },
    Subject {
        name: "locks and wills",
        state: State::of_locks_and_wills,
        kinds: &[
            ("lock", lock),
            ("will", set_will),
            ("control", control),
            ("lost node", lose_node),
        ],
        is_bounded: true,
    },
    Subject {
        name: "absent locks and wills",
        state: State::of_absent_locks_and_wills,
        kinds: &[("expire", expire)],
        is_bounded: true,
    },
    Subject {
        name: "filters",
        state: State::of_filters,
        kinds: &[
            ("subscribe", subscribe),
            ("select", select),
            ("deselect", deselect),
            ("close", close_sender),
            ("control", control),
        ],
        is_bounded: true,
    },
    Subject {
        name: "groups",
        state: State::of_groups,
        kinds: &[
            ("subscribe", subscribe),
            ("close", close_sender),
            ("control", control),
            ("message", message),
        ],
        is_bounded: true,
    },
    Subject {
        name: "workers",
        state: State::of_workers,
        kinds: &[
            ("set", set),
            ("message", message),
            ("will", publish_will),
            ("transaction", transact),
            ("control", control),
            ("expire", expire),
        ],
        is_bounded: true,
    },
    Subject {
        name: "backlog",
        state: State::of_backlog,
        kinds: &[("queue", queue), ("spent topics", remove_spent)],
        is_bounded: true,
    },
    Subject {
        name: "shares",
        state: State::of_shares,
        kinds: &[("set", set), ("message", message), ("transaction", transact)],
        is_bounded: true,
    },
    Subject {
        name: "views",
        state: State::of_views,
        kinds: &[
            ("set", set),
            ("message", message),
            ("will", publish_will),
            ("transaction", transact),
        ],
        is_bounded: true,
    },
    Subject {
        name: "shares and views",
        state: State::of_shares_and_views,
        kinds: &[("set", set), ("message", message), ("will", publish_will)],
        is_bounded: true,
    },
    Subject {
        name: "fleet",
        state: State::of_fleet,
        kinds: &[("script", change_fleet)],
        is_bounded: true,
    },
    Subject {
        name: "security",
        state: State::of_security,
        kinds: &[("script", change_security), ("hashes", replace_hashes)],
        is_bounded: false,
    },
];

/// What expressions are made of: each is slow to compile or to match in some way.
const ATOMS: [&str; 20] = [
    ".*",
    "a+",
    ".",
    "[ab/]?",
    "[ -~]?",
    "[a-j]",
    "[a-z/]*a",
    "a|b|ab",
    "(a)(b)?",
    ".*a",
    r"\b.?",
    r"\w*",
    r"\pL",
    r"[\pL\pN\pP]",
    r"[\pL&&a]",
    r"[\p{age=15.0}&&a]",
    r"[\p{Assigned}&&a]",
    r"[\W_]",
    r"\p{Any}",
    "[ -\u{2fff}]",
];
const BRANCHES: [&str; 4] = ["short/", "long/", "deep/", ""];

pub(super) fn pick<T: Copy>(among: &[T], gene: u8) -> T {
    among[usize::from(gene) % among.len()]
}

/// A number from 1 to `most`, spread evenly over the orders of magnitude.
pub(super) fn size(gene: u8, most: usize) -> usize {
    (most.max(1) as f64).powf(f64::from(gene) / 255.0).round() as usize
}

/// An expression of about `bytes_max` at most, from the first five genes.
fn expression([atom, other, count, repeat, form, ..]: Genes, bytes_max: usize) -> String {
    let piece = match (form % 4, size(repeat, 800)) {
        (0, _) => pick(&ATOMS, atom).to_owned(),
        (1, times) => format!("(?:{}){{{times}}}", pick(&ATOMS, atom)),
        (2, times) => {
            format!("{}(?:{}){{{}}}", pick(&ATOMS, other), pick(&ATOMS, atom), times % 32)
        }
        _ => format!("{}|", pick(&ATOMS, atom)),
    };
    let flags = pick(&["", "", "(?i)"], form / 4);
    // The last set keeps the matcher from rejecting a path by its end.
    format!(
        "{flags}{}{}",
        piece.repeat(size(count, bytes_max / piece.len())),
        pick(&["", "[A-Z]"], form / 12)
    )
}

/// Copies of a text with a separator between them: at most `bytes_max`, and one at least.
fn copies(gene: u8, bytes_max: usize, separator: &str, text: impl Fn(usize) -> String) -> String {
    let count = size(gene, bytes_max / (text(999).len() + separator.len()));
    (0..count).map(text).collect::<Vec<_>>().join(separator)
}

fn selector(genes @ [.., count, form, branch]: Genes, bytes_max: usize) -> String {
    let expression = expression(genes, bytes_max - 32);
    let (branch, reach) = (pick(&BRANCHES, branch), pick(&["", "/", "//"], branch / 4));
    match form % 4 {
        0 | 1 => format!("*{branch}{expression}{reach}"),
        2 => {
            let segments = copies(count, bytes_max - 16, "/", |_| expression.replace('/', "_"));
            format!("?{branch}{segments}{reach}")
        }
        _ => {
            let member = |number| format!("*{branch}{expression}(?:{number})?{reach}");
            format!("#{}", copies(count, bytes_max - 1, "////", member))
        }
    }
}

fn filter(genes @ [.., count, _, _]: Genes, bytes_max: usize) -> String {
    let expression = expression(genes, bytes_max / 2).replace('\\', r"\\");
    copies(count, bytes_max, " or ", |_| format!("key matches '{expression}'"))
}

fn select(state: &State, genes: Genes) -> Option<Command> {
    Some(selecting(selector(genes, text_bytes(state))))
}

fn listen(state: &State, genes: Genes) -> Option<Command> {
    let selector = selector(genes, text_bytes(state));
    Some(Command::Listen(Listen { listener: 1, selector, select: true }))
}

fn remove(state: &State, genes: Genes) -> Option<Command> {
    let selector = selector(genes, text_bytes(state));
    Some(Command::RemoveTopics(RemoveTopics { selector, from: None }))
}

fn add_with_policy(_: &State, genes: Genes) -> Option<Command> {
    let quoted = |text: String| text.replace('\\', r"\\");
    let policy = match genes[7] % 2 {
        0 => format!("when no updates for 1s remove \"{}\"", quoted(selector(genes, 900))),
        _ => format!("when no session has \"{}\"", quoted(filter(genes, 900))),
    };
    let specification = Specification::new(TopicType::String, [("REMOVAL", policy)]).ok()?;
    Some(Command::AddTopic(AddTopic { path: path("new"), specification }))
}

fn put_mapping(state: &State, genes @ [.., form, rows]: Genes) -> Option<Command> {
    let filter = match form % 3 {
        0 => copies(genes[5], text_bytes(state), " or ", |_| "has a".to_owned()),
        _ => filter(genes, text_bytes(state)),
    };
    let most = (state.scaled(limits::MAPPING_BYTES_MAX) - 1) / (filter.len() + 1);
    let rows = size(rows, most.min(limits::MAPPING_ROWS_MAX));
    Some(mapping("m", std::iter::repeat_n(filter, rows)))
}

fn put_collector(state: &State, genes: Genes) -> Option<Command> {
    let filter = filter(genes, text_bytes(state));
    let counted = Counted::Sessions { filter, by: Vec::new(), drops_empty: false };
    let definition = CollectorDefinition { counted, groups_max: 1, is_exported: false };
    Some(Command::PutCollector(PutCollector { name: "c".to_owned(), definition }))
}

fn put_view(state: &State, genes: Genes) -> Option<Command> {
    let selector = selector(genes, text_bytes(state) - 64);
    let specification = format!("map \"{selector}\" to v/<path(1)>");
    Some(Command::PutView(PutView { name: "v".to_owned(), specification }))
}

fn put_patching_view(
    _: &State,
    [source, large, operation, count, target, ..]: Genes,
) -> Option<Command> {
    let operation = pick(
        &[
            r#"{"op":"copy","from":"","path":"/0"}"#,
            r#"{"op":"add","path":"/0","value":1}"#,
            r#"{"op":"move","from":"/0","path":"/1"}"#,
            r#"{"op":"remove","path":"/0"}"#,
        ],
        operation,
    );
    let patch = vec![operation; size(count, 128)].join(",");
    let (source, target) = (json_path(source, large), pick(&["v", "v/<expand()>"], target));
    let specification = format!("map {source} to {target} patch '[{patch}]'");
    Some(Command::PutView(PutView { name: "v".to_owned(), specification }))
}

fn json_constraint(_: &State, [source, large, count, ..]: Genes) -> Option<Command> {
    let absent =
        |number| JsonCondition::absent(format!("/{}", 9_000_000 + number).parse().unwrap());
    let conditions = (0..size(count, limits::CONSTRAINT_NODES_MAX - 1)).map(absent);
    let constraint = Constraint::json(conditions.collect()).ok()?;
    let (path, value) = (path(&json_path(source, large)), json_array("0", 0));
    Some(Command::SetTopic(SetTopic { path, specification: None, constraint, value }))
}

/// Conditions on one place, which decoding compares with each other.
fn nested_constraint(
    state: &State,
    [item, bytes, equal, others, depth, ..]: Genes,
) -> Option<Command> {
    let equal = size(equal, 30);
    let bytes = (state.scaled(limits::VALUE_BYTES_MAX) / equal) >> (bytes % 3);
    let text = match item % 3 {
        0 => format!("[{}]", "0,".repeat(bytes / 2) + "0"),
        1 => format!("\"{}\"", r"\n".repeat(bytes / 2)),
        _ => format!("\"{}\"", "1".repeat(bytes)),
    };
    let place = || "/a".parse().unwrap();
    let differs =
        |number| JsonCondition::compare(place(), Operator::NotEqual, Scalar::Integer(number));
    let mut conditions = vec![JsonCondition::is(place(), &text).ok()?; equal];
    conditions.extend((0..size(others, 30) as i64).flat_map(differs));
    let mut constraint = Constraint::json(conditions).ok()?;
    for _ in 1..size(depth, 16) {
        match Constraint::all([constraint.clone(), Constraint::unconstrained()]) {
            Ok(nested) => constraint = nested,
            Err(_) => break,
        }
    }
    let (path, value) = (path("new"), text_value("1"));
    Some(Command::SetTopic(SetTopic { path, specification: None, constraint, value }))
}

fn change_series(state: &State, [bytes, edits, original, ..]: Genes) -> Option<Command> {
    let text = "e".repeat(size(bytes, state.scaled(limits::VALUE_BYTES_MAX)));
    let original = size(original, state.scaled(limits::SERIES_EVENTS_MAX)) as u64 - 1;
    let edit = EditEvent { path: path("series"), original, value: text_value(&text) };
    Some(if edits % 2 == 0 { appending(&text) } else { Command::EditEvent(edit) })
}

/// Adds a topic with a value.
fn set(state: &State, [branch, segments, letters, item, bytes, ..]: Genes) -> Option<Command> {
    let segments = size(segments, 500);
    let letters = size(letters, 1_000 / segments - 1);
    let rest = random_path(&mut Random(3), segments, letters);
    let branch = pick(&["short", "long", "deep", "json"], branch);
    let bytes = size(bytes, state.scaled(limits::VALUE_BYTES_MAX));
    Some(setting(&format!("{branch}/{rest}"), json_array(pick(&JSON_ITEMS, item), bytes)))
}

/// The same as an MQTT message, retained or not.
fn message(state: &State, genes @ [.., retained, exact, _]: Genes) -> Option<Command> {
    let Command::SetTopic(SetTopic { path, value, .. }) = set(state, genes)? else { return None };
    Some(Command::PublishMessage(PublishMessage {
        update: SetByPath { path, value: TypedValue { value_type: TopicType::Binary, ..value } },
        options: UpdateOptions { transient: retained % 2 == 0, ..UpdateOptions::default() },
        number: (exact % 2 == 0).then_some(1),
        is_will: false,
        topic: TopicAction::Add { topics_max: u32::MAX },
    }))
}

/// Adds many topics with values. Neighbouring steps are in one branch, or in different ones.
fn transact(state: &State, genes @ [.., alternates, count]: Genes) -> Option<Command> {
    let (mut steps, mut bytes) = (Vec::new(), 0);
    for number in 0..size(count, state.scaled(limits::TRANSACTION_STEPS_MAX)) {
        let mut genes = genes;
        genes[0] ^= if number % 2 == 0 { 0 } else { alternates };
        let Command::SetTopic(SetTopic { path: at, specification, constraint, value }) =
            set(state, genes)?
        else {
            return None;
        };
        bytes += at.as_str().len() + value.bytes.as_ref().map_or(0, Bytes::len);
        if bytes > limits::VALUE_BYTES_MAX {
            break;
        }
        let action = StepAction::Set { specification, value };
        steps.push(Step { path: path(&format!("{at}{number}")), constraint, action });
    }
    Transact::new(steps).ok().map(Command::Transact)
}

/// Adds as many topics with a removal policy as a host accepts in one transaction.
fn transact_with_policies(state: &State, genes: Genes) -> Option<Command> {
    let Command::AddTopic(AddTopic { specification, .. }) = add_with_policy(state, genes)? else {
        return None;
    };
    let work = policies_work(specification.removal().into_iter(), Prices::Current);
    let count = limits::COMPILING_WORK_MAX / work.max(1);
    let steps = (0..count.min(state.scaled(limits::TRANSACTION_STEPS_MAX))).map(|number| Step {
        path: path(&format!("new/{number}")),
        constraint: Constraint::unconstrained(),
        action: StepAction::Set {
            specification: Some(specification.clone()),
            value: text_value("1"),
        },
    });
    Transact::new(steps.collect()).ok().map(Command::Transact)
}

/// Asks for a lock or releases it: one for which many sessions wait, or a new one with a long name.
fn lock(_: &State, [action, name, segments, ..]: Genes) -> Option<Command> {
    let name = match name % 2 {
        0 => path("locks/1"),
        _ => path(&random_path(&mut Random(4), size(segments, 500), 1)),
    };
    Some(match action % 2 {
        0 => Command::AcquireLock(AcquireLock { name, scope: LockScope::Session, wait: true }),
        _ => Command::ReleaseLock(ReleaseLock { name, request: None }),
    })
}

fn set_will(state: &State, [item, bytes, ..]: Genes) -> Option<Command> {
    Some(leaving(json_array(
        pick(&JSON_ITEMS, item),
        size(bytes, state.scaled(limits::WILL_BYTES_MAX)),
    )))
}

fn publish_will(state: &State, _: Genes) -> Option<Command> {
    let (session, will) = state.machine.sessions().wills().due(u64::MAX).next()?;
    Some(Command::PublishWill(PublishWill { session, will: Will::clone(will) }))
}

fn control(state: &State, genes @ [action, count, ..]: Genes) -> Option<Command> {
    let control = match action % 5 {
        0 => SessionControl::Close,
        1 => {
            let property = |number| (format!("p{number}"), "v".repeat(size(genes[2], 4_000)));
            let set = (0..size(count, limits::PROPERTIES_MAX - 1)).map(property).collect();
            SessionControl::Change(ProfileChange { set, ..ProfileChange::default() })
        }
        2 => {
            let members = copies(count, 2_560, "////", |number| format!(">b/{number}"));
            SessionControl::Select { scope: None, selector: format!("#{members}"), select: false }
        }
        other => {
            let (scope, selector) = (Some(String::new()), selector(genes, text_bytes(state)));
            SessionControl::Select { scope, selector, select: other == 3 }
        }
    };
    let mut sessions = state.others(limits::PAGE_ITEMS_MAX);
    sessions.truncate(size(genes[7], sessions.len()));
    let sessions = sessions.into_iter().collect();
    Some(Command::ControlSessions(ControlSessions { sessions, control }))
}

fn lose_node(state: &State, _: Genes) -> Option<Command> {
    Some(losing_node(state))
}

fn replace_hashes(_: &State, [count, ..]: Genes) -> Option<Command> {
    let replacement = |number| HashReplacement {
        principal: format!("u{number}"),
        former: HASH.to_owned(),
        hash: HASH.replace("t=1", "t=2"),
    };
    let replacements = (0..size(count, ReplaceHashes::REPLACEMENTS_MAX)).map(replacement).collect();
    Some(Command::ReplaceHashes(ReplaceHashes { replacements }))
}

/// The command does as large a page of sessions as those that continue it.
fn change_fleet(state: &State, [statement, ..]: Genes) -> Option<Command> {
    let scripts = [
        r#"assign roles "fleet" ["OPERATOR"]"#,
        r#"remove principal "fleet""#,
        r#"set roles for named sessions ["CLIENT"]"#,
        r#"set "CLIENT" path "other" permissions []"#,
    ];
    Some(state.changing((*scripts.get(statement as usize % scripts.len())?).to_owned()))
}

fn change_security(state: &State, [statement, count, ..]: Genes) -> Option<Command> {
    // Each removal of tokens visits all of them, so thousands would make the search take minutes.
    let most = state.scaled(if statement % 5 == 3 { 200 } else { 4_900 });
    Some(state.script(statement, 5_000..5_000 + size(count, most)))
}

/// The longest selector or filter.
fn text_bytes(state: &State) -> usize {
    state.scaled(limits::SELECTOR_BYTES_MAX).max(512)
}

fn json_path(source: u8, large: u8) -> String {
    format!("json/{}/{}", pick(&["small", "large"], large), usize::from(source) % JSON_ITEMS.len())
}

pub(crate) fn path(text: &str) -> TopicPath {
    TopicPath::parse(text).unwrap()
}

pub(crate) fn text_value(text: &str) -> TypedValue {
    TypedValue { value_type: TopicType::String, bytes: Some(Bytes::from(text.to_owned())) }
}

/// Sets a topic, and adds it if there is none.
pub(crate) fn setting(at: &str, value: TypedValue) -> Command {
    let specification = Some(Specification::plain(value.value_type));
    let constraint = Constraint::unconstrained();
    Command::SetTopic(SetTopic { path: path(at), specification, constraint, value })
}

/// Sets a will for the topic at [`WILL_PATH`].
pub(crate) fn leaving(value: TypedValue) -> Command {
    let (path, options) = (path(WILL_PATH), UpdateOptions::default());
    let will = Will { path, value, delay_ms: 0, options, removes_topic: false };
    Command::SetWill(SetWill { will: Some(will) })
}

/// Waits for a lock until the session ends.
pub(crate) fn locking(name: &str) -> Command {
    Command::AcquireLock(AcquireLock { name: path(name), scope: LockScope::Session, wait: true })
}

pub(crate) fn losing_node(state: &State) -> Command {
    Command::NodeLost(NodeLost { node: state.node(), incarnation: 1 })
}

pub(crate) fn selecting(selector: String) -> Command {
    Command::Select(Select { scope: String::new(), selector, select: true })
}

pub(crate) fn appending(text: &str) -> Command {
    let (path, value) = (path("series"), text_value(text));
    Command::AppendEvent(AppendEvent { path, value, timestamp_ms: None })
}

/// Maps a branch to the branch `t` for sessions that match one of these filters.
pub(crate) fn mapping(branch: &str, filters: impl Iterator<Item = String>) -> Command {
    let rows = filters.map(|filter| (filter, path("t"))).collect();
    Command::PutBranchMapping(PutBranchMapping { branch: path(branch), rows })
}
