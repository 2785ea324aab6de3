//! Large legal states. They are made by commands, at the newest feature level.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Random;
use super::commands::{
    appending, leaving, locking, losing_node, mapping, path, selecting, setting, text_value,
};
use super::domain::command::entry::{Payload, Proposal};
use super::domain::command::{
    AddMember, AddTopic, ChangeSecurity, CloseSession, Command, ControlSessions, DeriveTopics,
    ExpireSessions, NodeStarted, OpenSession, PutView, SessionControl, SetCapacity, Subscribe,
};
use super::domain::effect::CloseReason;
use super::domain::id::{NodeId, Origin, SessionId};
use super::domain::limits;
use super::domain::machine::{Applied, Machine};
use super::domain::node::feature_level::FeatureLevel;
use super::domain::outcome::Outcome;
use super::domain::session::messaging::SubscriptionOptions;
use super::domain::session::profile::granted;
use super::domain::topic::specification::{Specification, TopicType};
use super::domain::topic::value::TypedValue;

/// The session that sends the commands.
pub(crate) const SENDER: SessionId = SessionId(1);
/// Selects nothing, and is slow to find that out.
pub(crate) const SLOW_EXPRESSION: &str = "(?:[ -~]?){400}[A-Z](?:[ -~]?){400}";
/// Items of the JSON arrays `json/0`, `json/1` and so on.
pub(crate) const JSON_ITEMS: [&str; 5] = ["0", "[]", r#"{"a":{}}"#, r#""\n\n""#, "1.5e10"];
/// The topic of all wills.
pub(crate) const WILL_PATH: &str = "json/will";

/// The password hash of all principals.
pub(super) const HASH: &str = "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$aGFzaA";

/// A state, and the next request number of each session.
#[derive(Clone)]
pub(crate) struct State {
    pub(crate) machine: Machine,
    requests: BTreeMap<SessionId, u64>,
    /// The log time and the wall time of the next entry.
    pub(crate) now_ms: u64,
    /// All numbers and sizes are this many times smaller than the limits allow.
    divisor: usize,
}

impl State {
    /// It has only the [`SENDER`], which may do everything.
    pub(crate) fn empty(divisor: usize) -> Self {
        Self::at_level(FeatureLevel::NEWEST, divisor)
    }

    pub(crate) fn at_level(feature_level: FeatureLevel, divisor: usize) -> Self {
        let mut state =
            Self { machine: Machine::new(), requests: BTreeMap::new(), now_ms: 0, divisor };
        let add = AddMember { name: "n1".to_owned(), nonce: 1, replica: false };
        state.must(SessionId::CLUSTER, Command::AddMember(add));
        let node = state.node();
        let started = NodeStarted { node, incarnation: 1, feature_level };
        state.must(SessionId::CLUSTER, Command::NodeStarted(started));
        let capacity = SetCapacity { node, state_bytes: 8 << 30 };
        state.must(SessionId::CLUSTER, Command::SetCapacity(capacity));
        // With a rule for one path, permissions are looked up for each.
        let rule = state.changing("set \"CLIENT\" path \"private\" permissions []".to_owned());
        state.must(SessionId::CLUSTER, rule);
        state.open(SENDER, "admin", String::new());
        state
    }

    /// Topics with short, long and deep paths, large JSON values, and a full time series.
    pub(crate) fn of_topics(divisor: usize) -> Self {
        let mut state = Self::empty(divisor);
        let mut random = Random(1);
        for (branch, count, segments, letters) in
            [("short", 12_000, 2, 12), ("long", 1_200, 1, 1_000), ("deep", 1_200, 250, 3)]
        {
            for _ in 0..state.scaled(count) {
                let at = format!("{branch}/{}", random_path(&mut random, segments, letters));
                state.must(SENDER, setting(&at, text_value("1")));
            }
        }
        for (number, item) in JSON_ITEMS.into_iter().enumerate() {
            for (size, bytes) in [("large", limits::VALUE_BYTES_MAX), ("small", 64 * 1024)] {
                let value = json_array(item, state.scaled(bytes));
                state.must(SENDER, setting(&format!("json/{size}/{number}"), value));
            }
        }
        let range = format!("limit {}", limits::SERIES_EVENTS_MAX);
        let properties = [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", &range)];
        let specification = Specification::new(TopicType::String, properties).unwrap();
        state.must(SENDER, Command::AddTopic(AddTopic { path: path("series"), specification }));
        for _ in 0..state.scaled(limits::SERIES_EVENTS_MAX) {
            state.must(SENDER, appending(&"e".repeat(400)));
        }
        state
    }

    /// A page of sessions with many selections. The sender has selected long paths and slow expressions.
    pub(crate) fn of_sessions(divisor: usize) -> Self {
        let mut state = Self::empty(divisor);
        let sessions = state.others(limits::PAGE_ITEMS_MAX);
        for session in &sessions {
            state.open(*session, "others", "v".repeat(4_000));
        }
        for number in 0..state.scaled(200) {
            let (scope, selector) = (Some(String::new()), format!("?a/{number}//"));
            let control = SessionControl::Select { scope, selector, select: true };
            let sessions = sessions.iter().copied().collect();
            state.must(SENDER, Command::ControlSessions(ControlSessions { sessions, control }));
        }
        let mut random = Random(2);
        for number in 0..state.scaled(300) {
            let selector = match number % 100 {
                99 => format!("*{SLOW_EXPRESSION}{number}?"),
                0..50 => format!(">long/{}", random_path(&mut random, 1, 1_000)),
                _ => format!("?deep/{}//", random_path(&mut random, 250, 3)),
            };
            state.must(SENDER, selecting(selector));
        }
        state
    }

    /// Far more sessions than a page. Half of them share a principal, and each of the others has its own.
    pub(crate) fn of_fleet(divisor: usize) -> Self {
        let mut state = Self::empty(divisor);
        let add = format!(r#"add principal "fleet" hash "{HASH}" ["ADMINISTRATOR"]"#);
        state.must(SessionId::CLUSTER, state.changing(add));
        for session in state.others(100_000) {
            let principal =
                if session.0 % 2 == 0 { "fleet".to_owned() } else { format!("device {session}") };
            let (seen, opening) = (state.machine.applied(), state.opening(session, &principal));
            state.must(SessionId::CLUSTER, Command::OpenSession(OpenSession { seen, ..opening }));
        }
        state
    }

    /// A page of sessions with the largest wills. Each waits for nearly as many locks as it may, which the sender holds.
    pub(crate) fn of_locks_and_wills(divisor: usize) -> Self {
        let mut state = Self::empty(divisor);
        state.must(SENDER, setting(WILL_PATH, json_array("0", 0)));
        let will = leaving(json_array("1.5e10", state.scaled(limits::WILL_BYTES_MAX)));
        let others = state.others(limits::LOCK_WAITERS_MAX - 1);
        for session in &others {
            state.open_persistent(*session, "others");
        }
        for session in [SENDER].into_iter().chain(others) {
            state.must(session, will.clone());
            for number in 1..limits::LOCKS_MAX {
                state.must(session, locking(&format!("locks/{number}")));
            }
        }
        state
    }

    /// The same after the loss of their node.
    pub(crate) fn of_absent_locks_and_wills(divisor: usize) -> Self {
        let mut state = Self::of_locks_and_wills(divisor);
        while state.machine.sessions().hosted_by(state.node()).next().is_some() {
            state.must(SessionId::CLUSTER, losing_node(&state));
        }
        state.must(SessionId::CLUSTER, expiring(vec![SENDER]));
        state
    }

    /// Adds a view that makes many topics of one, and a large will for such a topic that is due.
    pub(super) fn add_expanding_view(&mut self) {
        let session = SessionId(1_000_000);
        self.open(session, "lost", String::new());
        self.must(session, setting(WILL_PATH, json_array("0", 0)));
        self.must(session, leaving(json_array("1", self.scaled(limits::WILL_BYTES_MAX))));
        let close = CloseSession { session, reason: CloseReason::Expired };
        self.must(SessionId::CLUSTER, Command::CloseSession(close));
        self.put_view("items", "map ?json// to items/<expand()>".to_owned());
    }

    /// As many groups of shared subscriptions as there may be, under branch mappings that have no row for their members.
    pub(crate) fn of_shares(divisor: usize) -> Self {
        let mut state = Self::empty(divisor);
        let rows = (0..state.scaled(limits::MAPPING_ROWS_MAX)).map(|row| format!("key is '{row}'"));
        state.must(SENDER, mapping("long", rows));
        let rows = (0..4).map(|_| format!("key matches '{SLOW_EXPRESSION}'"));
        state.must(SENDER, mapping("deep", rows));
        for session in state.others(limits::SHARED_SUBSCRIPTIONS_MAX) {
            state.open(session, &format!("group {}", session.0 % 4), "v".repeat(150));
            let levels = if session.0 % 2 == 0 { 1 } else { 250 };
            let selector = format!("?{}/", ".*/".repeat(levels));
            let options = SubscriptionOptions { is_queued: false, is_shared: true, of_front: 0 };
            let (name, wanted) = (session.to_string(), Some((selector, options)));
            let subscribe =
                Subscribe { name, wanted, keeps_ended: false, unprefixed_max: None, limits: None };
            state.must(session, Command::Subscribe(subscribe));
        }
        state
    }

    /// Those shared subscriptions, and a view that makes many topics of one.
    pub(crate) fn of_shares_and_views(divisor: usize) -> Self {
        let mut state = Self::of_shares(divisor);
        state.add_expanding_view();
        state
    }

    /// Thousands of views whose selectors have to be compared with every path, some of them slow.
    pub(crate) fn of_views(divisor: usize) -> Self {
        let mut state = Self::empty(divisor);
        for number in 0..state.scaled(limits::VIEWS_MAX - 8) {
            let selector = match number % 64 {
                0 => format!("*{SLOW_EXPRESSION}"),
                1 => format!("*{SLOW_EXPRESSION}//"),
                2..16 => "*[a-z/]*a[a-z/]{12}[A-Z]//".to_owned(),
                _ => format!("?.*/.*x{number}y.*//"),
            };
            state.put_view(&format!("v{number}"), format!("map \"{selector}\" to v/{number}"));
        }
        state.add_expanding_view();
        state
    }

    /// A security store with thousands of path permissions, tokens and principals.
    pub(crate) fn of_security(divisor: usize) -> Self {
        let mut state = Self::empty(divisor);
        for statement in 0..3 {
            let change = state.script(statement, 0..state.scaled(5_000));
            state.must(SessionId::CLUSTER, change);
        }
        state
    }

    /// A script with one kind of statement for each number.
    pub(crate) fn script(&self, statement: u8, numbers: std::ops::Range<usize>) -> Command {
        let line = |number: usize| match statement % 5 {
            0 => {
                format!("set \"R{}\" path \"p/{number}\" permissions [READ_TOPIC]\n", number % 500)
            }
            1 => format!("add principal \"u{number}\" hash \"{HASH}\"\n"),
            2 => format!("add token \"{number:064x}\" for \"u0\" until \"1\"\n"),
            3 => "remove tokens of \"u1\"\n".to_owned(),
            _ => "trust client proposed property \"k\" if value matches \"[a-z]{1,999}\"\n"
                .to_owned(),
        };
        self.changing(numbers.map(line).collect())
    }

    pub(super) fn changing(&self, script: String) -> Command {
        Command::ChangeSecurity(ChangeSecurity {
            id: 0,
            expected: self.machine.configuration().security().version(),
            replaces: false,
            principal: "admin".to_owned(),
            address: String::new(),
            script,
            asked_by: None,
        })
    }

    /// The size that takes the place of a limit.
    pub(crate) fn scaled(&self, limit: usize) -> usize {
        limit.div_ceil(self.divisor)
    }

    /// So many sessions beside the sender, scaled.
    pub(crate) fn others(&self, count: usize) -> Vec<SessionId> {
        (2..).map(SessionId).take(self.scaled(count)).collect()
    }

    /// The next entry, with one command.
    pub(crate) fn entry(&mut self, session: SessionId, command: &Command) -> Payload {
        let request = self.requests.entry(session).or_default();
        *request += 1;
        let origin = self.machine.session(session).map_or_else(Origin::default, |known| Origin {
            session,
            epoch: known.epoch(),
            role_version: self.machine.authority(known),
            request: *request,
            answered_below: *request,
        });
        let proposals = vec![Proposal { origin, command: command.encode() }];
        Payload { proposals, log_time_ms: self.now_ms, wall_time_ms: self.now_ms }
    }

    pub(crate) fn apply(&mut self, payload: &Payload) -> Applied {
        self.machine.apply(self.machine.applied() + 1, payload)
    }

    pub(crate) fn send(&mut self, session: SessionId, command: &Command) -> Applied {
        let payload = self.entry(session, command);
        self.apply(&payload)
    }

    /// Sends a command that must be accepted.
    pub(crate) fn must(&mut self, session: SessionId, command: Command) {
        let outcome = self.send(session, &command).outcomes.remove(0).outcome;
        let phrase = || command.describe(self.machine.topics());
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{}: {outcome:?}", phrase());
    }

    pub(crate) fn put_view(&mut self, name: &str, specification: String) {
        self.must(SENDER, Command::PutView(PutView { name: name.to_owned(), specification }));
        while self.machine.views().has_work() {
            self.must(SessionId::CLUSTER, deriving());
        }
    }

    pub(crate) fn open(&mut self, session: SessionId, principal: &str, property: String) {
        let properties = granted([("key".to_owned(), property)].into());
        let opening = OpenSession { properties, ..self.opening(session, principal) };
        self.must(SessionId::CLUSTER, Command::OpenSession(opening));
    }

    /// Opens a session that outlives its connection by a millisecond.
    pub(crate) fn open_persistent(&mut self, session: SessionId, principal: &str) {
        let opening = OpenSession { reconnect_timeout_ms: 1, ..self.opening(session, principal) };
        self.must(SessionId::CLUSTER, Command::OpenSession(opening));
    }

    fn opening(&self, session: SessionId, principal: &str) -> OpenSession {
        OpenSession {
            principal: principal.to_owned(),
            roles: vec!["ADMINISTRATOR".to_owned()],
            ..OpenSession::plain(session, self.node(), 1)
        }
    }

    pub(super) fn node(&self) -> NodeId {
        self.machine.configuration().members().iter().next().unwrap().0
    }
}

/// The command with which the leader continues the work of views.
pub(crate) fn deriving() -> Command {
    Command::DeriveTopics(DeriveTopics { work: limits::VIEW_WORK_MAX as u32 })
}

/// Without sessions, it is the command with which the leader removes ended sessions from their groups.
pub(crate) fn expiring(sessions: Vec<SessionId>) -> Command {
    Command::ExpireSessions(ExpireSessions { sessions })
}

/// A path of the letters a and b, which defeats the cache of a matcher.
pub(crate) fn random_path(random: &mut Random, segments: usize, letters: usize) -> String {
    let mut segment = || (0..letters).map(|_| ['a', 'b'][random.below(2)]).collect::<String>();
    (0..segments).map(|_| segment()).collect::<Vec<_>>().join("/")
}

/// An array of at most `bytes`, with one item at least.
pub(crate) fn json_array(item: &str, bytes: usize) -> TypedValue {
    let items = vec![item; (bytes.saturating_sub(2) / (item.len() + 1)).max(1)];
    let bytes = Bytes::from(format!("[{}]", items.join(",")));
    TypedValue { value_type: TopicType::Json, bytes: Some(bytes) }
}
