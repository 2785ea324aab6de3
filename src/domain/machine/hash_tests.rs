//! Every field of the state counts in its hash.

use std::collections::BTreeSet;

use crate::apply::control_sessions::SessionControl;
use crate::apply::fixture::{Fixture, NODE, ONE, TWO, claim, opening, plain, update, with};
use crate::command::{
    AddMember, AnyUpdate, BeginLineage, BootstrapCluster, CloseSession, Command, ControlSessions,
    DetachSession, Listen, NodeStarted, OpenSession, Refused, Select, SetAnonymous, UpdateWith,
};
use crate::effect::CloseReason;
use crate::id::{ClusterId, Lineage, NodeId, Origin, SessionId, StreamId, TopicId};
use crate::machine::Machine;
use crate::node::feature_level::FeatureLevel;
use crate::node::members::{Member, MemberRole};
use crate::session::profile::ProfileChange;
use crate::topic::headers::Headers;
use crate::topic::record::StreamHold;
use crate::topic::specification::TopicType;
use crate::topic::update_options::UpdateOptions;

/// Two machines that differ in one field differ in their hash.
#[test]
fn every_field_counts() {
    type Change = fn(&mut Fixture);
    let bootstrap = |cluster, lineage, members: &[(u64, &str)], password: &str| {
        Command::BootstrapCluster(BootstrapCluster {
            cluster: ClusterId(cluster),
            lineage: Lineage(lineage),
            members: members.iter().map(|(node, name)| (NodeId(*node), founder(name))).collect(),
            admin_password: password.to_owned(),
            anonymous: false,
            feature_level: FeatureLevel::OLDEST,
        })
    };
    let added =
        |nonce, replica| Command::AddMember(AddMember { name: "a".to_owned(), nonce, replica });
    let mut hashes = Vec::new();
    let mut put = |what: &str, machine: &Machine| {
        let hash = machine.hash();
        let double = hashes.iter().find(|(_, other)| *other == hash);
        assert_eq!(double, None, "{what}");
        hashes.push((what.to_owned(), hash));
    };
    put("nothing", &Machine::new());
    for (what, command) in [
        ("identity", bootstrap(1, 2, &[(1, "a")], "p")),
        ("cluster", bootstrap(9, 2, &[(1, "a")], "p")),
        ("lineage", bootstrap(1, 9, &[(1, "a")], "p")),
        ("node", bootstrap(1, 2, &[(9, "a")], "p")),
        ("name", bootstrap(1, 2, &[(1, "z")], "p")),
        ("password", bootstrap(1, 2, &[(1, "a")], "z")),
        ("member", added(4, false)),
        ("directory", added(5, false)),
        ("role", added(4, true)),
        ("anonymous", Command::SetAnonymous(SetAnonymous { allowed: true })),
        ("lineage", Command::BeginLineage(BeginLineage { lineage: Lineage(77) })),
        (
            "incarnation",
            Command::NodeStarted(NodeStarted {
                node: NODE,
                incarnation: 2,
                feature_level: FeatureLevel::OLDEST,
            }),
        ),
        (
            "feature level",
            Command::NodeStarted(NodeStarted {
                node: NODE,
                incarnation: 2,
                feature_level: FeatureLevel(2),
            }),
        ),
        (
            "its node",
            Command::NodeStarted(NodeStarted {
                node: NodeId(12),
                incarnation: 2,
                feature_level: FeatureLevel::OLDEST,
            }),
        ),
        ("session", Command::OpenSession(opening(ONE))),
        ("id", Command::OpenSession(opening(TWO))),
    ] {
        let mut fixture = Fixture::empty();
        fixture.cluster(command);
        put(what, &fixture.machine);
    }
    let opened = |change: fn(&mut OpenSession)| {
        let mut opening = opening(ONE);
        change(&mut opening);
        let mut fixture = Fixture::empty();
        fixture.cluster(Command::OpenSession(opening));
        fixture.machine
    };
    put("secret", &opened(|open| open.secret_hash = [9; 32]));
    put("principal", &opened(|open| open.principal = "other".to_owned()));
    put("roles", &opened(|open| open.roles.push("other".to_owned())));
    put(
        "property key",
        &opened(|open| {
            open.properties = [("other".to_owned(), "OTHER".to_owned())].into();
        }),
    );
    put(
        "property value",
        &opened(|open| {
            open.properties = [("$Transport".to_owned(), "other".to_owned())].into();
        }),
    );
    put("reconnect timeout", &opened(|open| open.reconnect_timeout_ms += 1));
    put("host", &opened(|open| open.host = NodeId(12)));
    put("host's incarnation", &opened(|open| open.incarnation += 1));
    let changes: [(&str, Change); 22] = [
        ("log time", |fixture| fixture.machine.clock.log_time_ms += 1),
        ("wall time", |fixture| fixture.machine.clock.wall_time_ms += 1),
        ("topic counter", |fixture| fixture.machine.topics.restore_next_id(77)),
        ("topic", |fixture| _ = fixture.add("b", plain(TopicType::Json))),
        ("path", |fixture| _ = fixture.add("c", plain(TopicType::Json))),
        ("type", |fixture| _ = fixture.add("b", plain(TopicType::Binary))),
        ("property", |fixture| {
            _ = fixture.add("b", with(TopicType::Json, &[("PRIORITY", "high")]));
        }),
        ("value", |fixture| drop(fixture.send(ONE, update(TopicId(1), "x")))),
        ("headers", |fixture| drop(fixture.send(ONE, with_headers("x", "1")))),
        ("other headers", |fixture| drop(fixture.send(ONE, with_headers("x", "2")))),
        ("other value", |fixture| drop(fixture.send(ONE, update(TopicId(1), "y")))),
        ("empty value", |fixture| drop(fixture.send(ONE, update(TopicId(1), "")))),
        ("version", |fixture| {
            fixture.entry += 1;
            fixture.send(ONE, update(TopicId(1), "x"));
        }),
        ("unchanged answer", |fixture| {
            fixture.send(ONE, Command::Refused(Refused { code: 1 }));
        }),
        ("answer", |fixture| drop(fixture.send(ONE, Command::Refused(Refused { code: 401 })))),
        ("whose answer", |fixture| {
            drop(fixture.send(TWO, Command::Refused(Refused { code: 401 })))
        }),
        ("kept answers", |fixture| {
            let origin = Origin { answered_below: 2, ..fixture.origin(ONE) };
            fixture.propose(origin, Command::Refused(Refused { code: 401 }).encode());
        }),
        ("epoch and secrets", |fixture| drop(fixture.cluster(claim(50)))),
        ("next secret", |fixture| drop(fixture.cluster(claim(51)))),
        ("detached", |fixture| {
            fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
        }),
        ("closed", |fixture| {
            let reason = CloseReason::ByClient;
            fixture.cluster(Command::CloseSession(CloseSession { session: ONE, reason }));
        }),
        ("role version", |fixture| {
            fixture.send(TWO, change_role("other"));
            fixture.send(TWO, change_role("client"));
        }),
    ];
    for (what, change) in changes {
        let mut fixture = Fixture::new();
        fixture.add("a", plain(TopicType::String));
        change(&mut fixture);
        put(what, &fixture.machine);
    }
    let interests: [(&str, &[Command]); 9] = [
        ("selection", &[select("", ">a", true)]),
        ("other selector", &[select("", ">b", true)]),
        ("scope", &[select("s", ">a", true)]),
        ("deselection", &[select("", "?a//", true), select("", ">a/b", false)]),
        ("selection there", &[select("", "?a//", true), select("", ">b", true)]),
        ("listener", &[listen(1, ">a", true)]),
        ("other listener", &[listen(2, ">a", true)]),
        ("listener's selector", &[listen(1, ">b", true)]),
        ("listener's deselection", &[listen(1, "?a//", true), listen(1, ">a/b", false)]),
    ];
    for (what, commands) in interests {
        let mut fixture = Fixture::new();
        for command in commands {
            fixture.send(ONE, command.clone());
        }
        put(what, &fixture.machine);
    }
}

#[test]
fn a_stream_counts_in_the_hash() {
    let mut fixture = Fixture::new();
    fixture.add("a", plain(TopicType::String));
    let mut hashes = BTreeSet::from([fixture.machine.hash()]);
    for (id, session, epoch) in [(1, 1, 1), (2, 1, 1), (1, 2, 1), (1, 1, 2)] {
        let id = StreamId(id);
        let hold = StreamHold { id, session: SessionId(session), epoch };
        fixture.machine.topics.set_stream(TopicId(1), Some(hold));
        assert!(hashes.insert(fixture.machine.hash()));
    }
}

fn change_role(role: &str) -> Command {
    let control = SessionControl::Change(ProfileChange {
        add_roles: [role.to_owned()].into(),
        remove_roles: ["client", "other"]
            .iter()
            .filter(|one| **one != role)
            .map(|one| (*one).to_owned())
            .collect(),
        ..ProfileChange::default()
    });
    Command::ControlSessions(ControlSessions { sessions: [ONE].into(), control })
}

fn with_headers(text: &str, header: &str) -> Command {
    let Command::Update(plain) = update(TopicId(1), text) else { panic!() };
    let headers = Headers::new([("a", header)]).unwrap();
    let options = UpdateOptions { headers, ..UpdateOptions::default() };
    Command::UpdateWith(UpdateWith { update: AnyUpdate::ById(plain), options })
}

fn founder(name: &str) -> Member {
    Member { name: name.to_owned(), nonce: 0, role: MemberRole::Voter }
}

fn select(scope: &str, selector: &str, select: bool) -> Command {
    Command::Select(Select { scope: scope.to_owned(), selector: selector.to_owned(), select })
}

fn listen(listener: u32, selector: &str, select: bool) -> Command {
    Command::Listen(Listen { listener, selector: selector.to_owned(), select })
}
