//! The work and the decisions of a round among many sleeping devices.

use bytes::Bytes;

use super::subscribers::Subscribers;
use super::waiter::{Surroundings, Taken, record_in};
use super::waiters::{Offer, Waiters, room_of};
use crate::names;
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::{
    ChangeSecurity, CloseSession, Command, DetachSession, FollowRules, OpenSession,
    PutBranchMapping, RecordReceipts, Subscribe,
};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::{Index, NodeId, Origin, Position, SessionId};
use quorate_domain::limits::ClientClass;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::session::messaging::SubscriptionOptions;
use quorate_domain::session::messaging::queue::QueuedMessage;
use quorate_domain::session::messaging::receipts::Receipts;
use quorate_domain::session::record::Session;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_gateway::delivery::interest::Interest;

/// The entry of the first message. The devices have subscribed before it.
const FIRST: u64 = 100_000;
const MESSAGES_MAX: u64 = 5;

#[derive(Debug)]
struct Node;

impl Surroundings for Node {
    fn access_of(&self, session: &Session) -> Interest {
        Interest::of(session)
    }

    fn class_of(&self, _: &str, _: Option<&Session>) -> ClientClass {
        ClientClass::Backend
    }

    fn is_present(&self, _: &QueuedMessage) -> bool {
        true
    }

    fn wall_ms(&self) -> u64 {
        1_000
    }

    fn taken_max(&self) -> Taken {
        Taken { messages: MESSAGES_MAX, bytes: u64::MAX }
    }
}

struct Fleet(Machine);

impl Fleet {
    /// Each device subscribes to `all`, and to its own branch in any site.
    fn of(devices: u64) -> Self {
        let mut fleet = Self(Machine::at_level(FeatureLevel::NEWEST));
        for device in 1..=devices {
            let open = OpenSession::plain(SessionId(device), NodeId(1), 1);
            let (principal, roles) = ("fleet".to_owned(), vec!["CLIENT".to_owned()]);
            let open = OpenSession { reconnect_timeout_ms: 60_000, principal, roles, ..open };
            fleet.apply(0, Command::OpenSession(open));
            fleet.subscribe(device, "all");
            fleet.subscribe(device, &format!("+/{device}/#"));
        }
        fleet.0.pass(FIRST + 100);
        fleet
    }

    /// Device 0 is the cluster.
    fn apply(&mut self, device: u64, command: Command) {
        let origin = self.0.session(SessionId(device)).map_or_else(Origin::default, |it| Origin {
            session: it.id(),
            epoch: it.epoch(),
            role_version: self.0.authority(it),
            request: it.answered().last() + 1,
            answered_below: 0,
        });
        let proposals = vec![Proposal { origin, command: command.encode() }];
        let applied =
            self.0.apply(self.0.applied() + 1, &Payload { proposals, ..Payload::default() });
        assert!(!applied.outcomes[0].outcome.is_rejected(), "{:?}", applied.outcomes);
    }

    fn subscribe(&mut self, device: u64, filter: &str) {
        let options = SubscriptionOptions { is_queued: true, is_shared: false, of_front: 1 };
        let subscribe = Subscribe {
            name: filter.to_owned(),
            wanted: names::selector_of(filter).map(|selector| (selector, options)),
            keeps_ended: false,
            unprefixed_max: None,
            limits: None,
        };
        self.apply(device, Command::Subscribe(subscribe));
    }

    fn run_script(&mut self, script: &str) {
        let change = ChangeSecurity {
            id: 0,
            expected: self.0.configuration().security().version(),
            replaces: false,
            principal: "admin".to_owned(),
            address: String::new(),
            script: script.to_owned(),
            asked_by: None,
        };
        self.apply(0, Command::ChangeSecurity(change));
    }

    fn log_in(&mut self, device: u64, principal: &str, role: &str) {
        let open = OpenSession {
            principal: principal.to_owned(),
            roles: vec![role.to_owned()],
            reconnect_timeout_ms: 60_000,
            seen: self.0.applied(),
            ..OpenSession::plain(SessionId(device), NodeId(1), 1)
        };
        self.apply(0, Command::OpenSession(open));
    }

    fn acknowledge(&mut self, device: u64, entry: u64) {
        let receipts = Receipts { position: Position::end_of_entry(entry), ..Receipts::default() };
        self.apply(device, Command::RecordReceipts(RecordReceipts(receipts)));
    }

    /// Offers messages in consecutive entries. Gives which are kept, the number of recorded overflows, and the work.
    async fn round(&self, paths: &[&str], headers: &[(&str, &str)]) -> (Vec<bool>, usize, usize) {
        let subscribers = Subscribers::updated(None, &self.0);
        let mut waiters = Waiters::new(&Node, &subscribers, room_of(&self.0));
        let mut kept = Vec::new();
        for (entry, path) in (FIRST..).zip(paths) {
            let message = message(entry, path, headers);
            kept.push(waiters.take(&message, Offer::New).await);
        }
        (kept, waiters.unrecorded.len(), waiters.work)
    }
}

fn message(entry: u64, path: &str, headers: &[(&str, &str)]) -> QueuedMessage {
    QueuedMessage {
        position: Position { index: Index::new(entry, 0), ordinal: 0 },
        path: TopicPath::parse(path).unwrap(),
        topic_type: TopicType::Binary,
        value: Some(Bytes::from_static(b"v")),
        headers: Headers::new(headers.iter().copied()).unwrap(),
        transient: false,
        dealt: Vec::new(),
    }
}

#[tokio::test]
async fn the_work_of_a_round_does_not_grow_with_the_sleeping_devices() {
    let (small, large) = (Fleet::of(100), Fleet::of(1_000));
    let paths = ["other/topic", "site/7/command", "all", "all", "site/70", "site/0"];
    for (headers, is_kept) in
        [(&[][..], true), (&[("mqtt-qos", "0")], false), (&[("mqtt-expires", "5")], false)]
    {
        let round = large.round(&paths, headers).await;
        assert_eq!(round.0, [false, is_kept, is_kept, is_kept, is_kept, false]);
        assert_eq!(round, small.round(&paths, headers).await);
    }
}

#[tokio::test]
async fn a_crowd_keeps_what_any_of_its_devices_has_room_for_and_records_the_rest() {
    let mut fleet = Fleet::of(500);
    fleet.acknowledge(300, FIRST + 6);
    fleet.acknowledge(400, FIRST + 1);
    let (kept, overflows, _) = fleet.round(&["all"; 12], &[]).await;
    assert_eq!((kept, overflows), (vec![true; 12], 0));
    let (kept, overflows, work) = fleet.round(&["all"; 14], &[]).await;
    assert_eq!((&kept[11..], overflows), (&[true, false, false][..], 500));
    // Devices that take no more are not looked at again.
    assert!(fleet.round(&["all"; 24], &[]).await.2 < work + 10 * 100);
}

#[tokio::test]
async fn the_messages_of_a_crowd_count_towards_the_limit_of_each_device() {
    let paths = ["all", "all", "all", "s/450", "s/450", "s/450", "s/451"];
    let (kept, overflows, _) = Fleet::of(500).round(&paths, &[]).await;
    assert_eq!((kept, overflows), (vec![true, true, true, true, true, false, true], 1));
}

#[tokio::test]
async fn a_message_stays_until_the_last_device_has_acknowledged_it() {
    let mut fleet = Fleet::of(200);
    (1..200).for_each(|device| fleet.acknowledge(device, FIRST));
    assert_eq!(fleet.round(&["all"], &[]).await.0, [true]);
    fleet.acknowledge(200, FIRST);
    let (kept, overflows, _) = fleet.round(&["all", "all"], &[]).await;
    assert_eq!((kept, overflows), (vec![false, true], 0));
}

#[test]
fn the_index_visits_only_the_sessions_that_have_changed() {
    let mut fleet = Fleet::of(1_000);
    let index = Subscribers::updated(None, &fleet.0);
    let index = Subscribers::updated(Some(index), &fleet.0);
    assert_eq!(index.visited, 0);
    fleet.subscribe(5, "new/+");
    let close = CloseSession { session: SessionId(900), reason: CloseReason::ByController };
    fleet.apply(0, Command::CloseSession(close));
    let index = Subscribers::updated(Some(index), &fleet.0);
    assert!(index.visited <= 4, "{}", index.visited);
    let found = |path| {
        let keys = index.matching(&message(FIRST, path, &[]));
        keys.into_iter().filter_map(|key| index.next(key, None)).collect::<Vec<_>>()
    };
    assert_eq!(found("new/x"), [SessionId(5)]);
    assert_eq!((found("s/900"), found("s/901")), (vec![], vec![SessionId(901)]));
}

#[test]
fn a_sleeping_device_has_the_tree_of_its_new_role_before_and_after_its_turn() {
    const LAST: u64 = 4_000;
    let mut fleet = Fleet(Machine::at_level(FeatureLevel::NEWEST));
    fleet.run_script(r#"add principal "fleet" hash "$argon2id$x" ["CLIENT"]"#);
    fleet.log_in(LAST + 1, "admin", "ADMINISTRATOR");
    let path = |text: &str| TopicPath::parse(text).unwrap();
    let rows = vec![("hasRoles 'NEW'".to_owned(), path("new")), ("all".to_owned(), path("old"))];
    fleet
        .apply(LAST + 1, Command::PutBranchMapping(PutBranchMapping { branch: path("cmd"), rows }));
    for device in 1..=LAST {
        fleet.log_in(device, "fleet", "CLIENT");
        if device == LAST {
            fleet.subscribe(device, "cmd/a");
        }
        fleet.apply(
            0,
            Command::DetachSession(DetachSession { session: SessionId(device), epoch: 1 }),
        );
    }
    let found = |index: &Subscribers| {
        ["old/a", "new/a"].map(|at| !index.matching(&message(FIRST, at, &[])).is_empty())
    };
    let index = Subscribers::updated(None, &fleet.0);
    assert_eq!(found(&index), [true, false]);

    fleet.run_script(r#"assign roles "fleet" ["CLIENT" "NEW"]"#);
    let earlier = fleet.0.session(SessionId(LAST)).unwrap().clone();
    assert_eq!(earlier.roles(), ["CLIENT"]);
    let index = Subscribers::updated(Some(index), &fleet.0);
    assert_eq!(found(&index), [false, true]);

    while fleet.0.sessions().pending_changes() > 0 {
        fleet.apply(0, Command::FollowRules(FollowRules::default()));
    }
    assert_eq!(found(&Subscribers::updated(Some(index), &fleet.0)), [false, true]);
    assert_eq!(record_in(&fleet.0, &earlier).roles(), ["CLIENT", "NEW"]);
}
