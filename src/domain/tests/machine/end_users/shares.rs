//! End users take all that they can of each resource, and others still get some.

use quorate_domain::command::{
    Command, PutQueue, RegisterHandler, RequestKey, Subscribe, SubscriptionLimits,
};
use quorate_domain::limits::Limit;
use quorate_domain::limits::table::Scope;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::messaging::SubscriptionOptions;
use quorate_domain::work_queue::QueueOptions;

use super::{Public, put};
use crate::machine::fixture::path;

fn subscribe(name: u64, selector: String, is_shared: bool) -> Command {
    let options = SubscriptionOptions { is_queued: true, is_shared, of_front: 0 };
    let limits = Some(SubscriptionLimits { of_session: 100, shared: 1_000, overlapping: 512 });
    Command::Subscribe(Subscribe {
        name: name.to_string(),
        wanted: Some((selector, options)),
        keeps_ended: false,
        unprefixed_max: None,
        limits,
    })
}

/// Opens a session that takes up to `count` items of a resource.
fn take(
    public: &mut Public,
    limit: Limit,
    principal: &str,
    role: &str,
    count: usize,
) -> Result<(), Outcome> {
    let session = public.open(principal, role)?;
    for _ in 0..count {
        let number = public.0.entry;
        let command = match limit {
            Limit::SessionBytes => subscribe(number, format!(">{number:0900}"), false),
            Limit::ClusterSharedSubscriptions => subscribe(number, format!(">{number}"), true),
            Limit::ClusterSharedOverlap => subscribe(number, "?.*//".to_owned(), true),
            Limit::ClusterHandlers => Command::RegisterHandler(RegisterHandler {
                path: path(&number.to_string()),
                kind: quorate_domain::session::handlers::HandlerKind::Requests,
                properties: Vec::new(),
            }),
            Limit::IdempotencyKeys => put("team/a", 1),
            Limit::JobBytes => put("team/a", 2_000 + number as usize % 100),
            other => panic!("the test does not know how to take {other:?}"),
        };
        let mut bytes = command.encode();
        if limit == Limit::IdempotencyKeys {
            let owner = xxhash_rust::xxh3::xxh3_64(principal.as_bytes());
            bytes = RequestKey { owner, name: number.into(), request: 0 }.wrap(&bytes);
        }
        let outcome = public.apply_bytes(Some(session), bytes);
        if outcome.is_rejected() {
            return Err(outcome);
        }
    }
    Ok(())
}

fn limit_of(outcome: &Outcome) -> Limit {
    let Outcome::Rejected(reason) = outcome else { panic!("{outcome:?}") };
    reason.exceeded().unwrap_or_else(|| panic!("{reason:?} names no limit")).limit
}

#[test]
fn one_and_then_a_hundred_users_leave_some_of_every_pool() {
    let pools = Limit::ALL.iter().copied().filter(|it| it.row().scope == Scope::ClusterPool);
    for limit in pools {
        let mut public = Public::new();
        public.limit_state(match limit {
            Limit::SessionBytes | Limit::IdempotencyKeys => 64 << 20,
            Limit::JobBytes => 32 << 20,
            _ => 4 << 30,
        });
        if limit == Limit::JobBytes {
            let admin = public.open("admin", "ADMINISTRATOR").ok();
            let queue = PutQueue { name: "q".to_owned(), options: QueueOptions::new("?team//") };
            assert_eq!(public.apply(admin, &Command::PutQueue(queue)), Outcome::Done);
        }
        for user in 1..=100 {
            let principal = format!("app:{user}");
            let refusal = loop {
                if let Err(refusal) = take(&mut public, limit, &principal, "USER", 64) {
                    break refusal;
                }
            };
            assert!(user < 100 || limit_of(&refusal) == limit, "{limit:?}: {refusal:?}");
            if user == 1 || user == 100 {
                for role in ["USER", "TOPIC_CONTROL", "ADMINISTRATOR"] {
                    let taken = take(&mut public, limit, &format!("app:{role}{user}"), role, 1);
                    assert_eq!(taken, Ok(()), "{limit:?} for {role} after {user} users");
                }
            }
        }
        let backend = public.open("app:service", "TOPIC_CONTROL").unwrap();
        assert!(!public.apply(Some(backend), &put("a", 1)).is_rejected());
    }
}

#[test]
fn a_fleet_with_one_principal_fills_the_memory_and_leaves_room_for_others() {
    let mut public = Public::new();
    let limit = 64 << 20;
    public.limit_state(limit);
    let refusal = loop {
        match public.open("app:fleet", "TOPIC_CONTROL") {
            Ok(session) => public.detach(session),
            Err(refusal) => break refusal,
        }
    };
    assert_eq!(limit_of(&refusal), Limit::SessionBytes);
    assert!(public.0.machine.sessions().usage().detached > 32_768);
    // The rest below the topics' part of the limit is for queued messages.
    assert!((limit / 100 * 81..limit / 100 * 83).contains(&public.0.machine.state_bytes()));
    let last = public.0.machine.sessions().iter().last().unwrap().id();
    assert_eq!(public.apply(Some(last), &subscribe(1, ">team/a".to_owned(), false)), Outcome::Done);
    // Topics take that rest too.
    let is_added =
        |n: &u32| !public.apply(Some(last), &put(&format!("team/{n}"), 50_000)).is_rejected();
    assert!((0..200).filter(is_added).count() > 100);
    for role in ["TOPIC_CONTROL", "ADMINISTRATOR"] {
        assert!(public.open(&format!("app:{role}"), role).is_ok(), "{role}");
    }
}

#[test]
fn a_fleet_with_a_principal_for_each_site_leaves_room_for_queued_messages() {
    let mut public = Public::new();
    let limit = 64 << 20;
    public.limit_state(limit);
    for site in (0..600).cycle() {
        let Ok(session) = public.open(&format!("app:site{site}"), "TOPIC_CONTROL") else { break };
        public.detach(session);
    }
    assert!((limit / 100 * 81..limit / 100 * 85).contains(&public.0.machine.state_bytes()));
}

#[test]
fn a_role_limits_each_identity_also_after_a_snapshot_but_no_administrator() {
    let rule = r#"limit each identity with role "CLIENT" to 2 sessions 16 KiB"#;
    assert_eq!(
        Public::at(FeatureLevel(7)).change(rule),
        Outcome::Rejected(Rejection::InvalidScript)
    );
    let mut public = Public::new();
    assert_eq!(public.change(rule), Outcome::Done);
    public.change(r#"limit each identity with role "PAID" to 3 sessions"#);
    public.restore();
    for (role, most) in [("USER", 2), ("PAID", 3), ("ADMINISTRATOR", 9)] {
        assert_eq!((0..9).filter(|_| public.open(role, role).is_ok()).count(), most);
    }
    assert_eq!(limit_of(&public.open("USER", "USER").unwrap_err()), Limit::RoleSessions);
    let refusal = take(&mut public, Limit::SessionBytes, "app:ann", "USER", 64).unwrap_err();
    assert_eq!(limit_of(&refusal), Limit::RoleSessionBytes);
    public.change(r#"remove limit for role "CLIENT""#);
    assert!(public.open("USER", "USER").is_ok());
}

#[test]
fn the_topics_of_end_users_leave_room_for_a_backend() {
    let mut public = Public::new();
    public.limit_state(8 << 20);
    let counts = ["USER", "TOPIC_CONTROL"].map(|role| {
        let session = public.open("app:any", role).ok();
        (0..1_000)
            .filter(|n| {
                !public.apply(session, &put(&format!("team/{role}/{n}"), 10_000)).is_rejected()
            })
            .count()
    });
    assert!(counts[0] > 700 && (10..15).contains(&counts[1]), "{counts:?}");
}
