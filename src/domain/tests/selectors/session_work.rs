//! Commands for many sessions or many members of groups do a bounded amount of work, and further commands do the rest.

use quorate_domain as domain;

use domain::command::{CloseSession, Command, ControlSessions, ExpireSessions, SessionControl};
use domain::effect::{CloseReason, Effect};
use domain::id::{Index, SessionId};
use domain::limits::PAGE_ITEMS_MAX;
use domain::machine::{Machine, invariants};
use domain::node::feature_level::FeatureLevel;
use domain::outcome::{Outcome, Rejection};
use domain::session::profile::ProfileChange;

use super::work::search::commands::{leaving, locking, losing_node, setting, text_value};
use super::work::search::messaging::subscribing;
use super::work::search::states::{SENDER, State, WILL_PATH, json_array};

/// Sessions with 64 locks of long names each, of which a command can end about 55.
fn with_many_locks(level: FeatureLevel) -> (State, Vec<SessionId>) {
    let mut state = State::at_level(level, 1);
    let sessions = state.others(70);
    for &session in &sessions {
        state.open_persistent(session, "others");
        for number in 0..64 {
            state.must(session, locking(&format!("{number}/{}", "n".repeat(1_000))));
        }
    }
    (state, sessions)
}

fn control(state: &mut State, sessions: &[SessionId], control: SessionControl) -> Outcome {
    let command = ControlSessions { sessions: sessions.iter().copied().collect(), control };
    state.send(SENDER, &Command::ControlSessions(command)).outcomes.remove(0).outcome
}

/// Repeats a command of the cluster as long as it asks for that, and returns how many sessions each one has changed.
fn pages(state: &mut State, command: &Command) -> Vec<u32> {
    let mut counts = Vec::new();
    loop {
        let outcome = state.send(SessionId::CLUSTER, command).outcomes.remove(0).outcome;
        let Outcome::Sessions { count, more } = outcome else { panic!("{outcome:?}") };
        counts.push(count);
        if !more {
            return counts;
        }
        assert!(count > 0, "every command makes progress");
    }
}

#[test]
fn level_8_closes_a_page_of_sessions_with_many_locks_as_level_6_did() {
    let (mut state, sessions) = with_many_locks(FeatureLevel::NEWEST);
    let outcome = control(&mut state.clone(), &sessions, SessionControl::Close);
    assert_eq!(outcome, Outcome::Sessions { count: 70, more: false });
    let command = losing_node(&state);
    assert_eq!(pages(&mut state, &command).len(), 2, "the cluster's own commands stay short");
}

#[test]
fn sessions_with_many_locks_are_closed_detached_and_expired_in_smaller_pages() {
    let (state, sessions) = with_many_locks(FeatureLevel(7));
    let mut controlled = state.clone();
    let remove_roles = ["ADMINISTRATOR".to_owned()].into();
    let demote = SessionControl::Change(ProfileChange { remove_roles, ..ProfileChange::default() });
    for refused in [SessionControl::Close, demote] {
        let outcome = control(&mut controlled, &sessions, refused);
        assert_eq!(outcome, Outcome::Rejected(Rejection::TooExpensive));
        assert_eq!(controlled.machine.sessions().len(), 71);
    }
    for half in sessions.chunks(35) {
        let outcome = control(&mut controlled, half, SessionControl::Close);
        assert_eq!(outcome, Outcome::Sessions { count: 35, more: false });
    }
    assert_eq!(controlled.machine.sessions().locks().after(None).count(), 0);

    let mut lost = state;
    let command = losing_node(&lost);
    let detached = pages(&mut lost, &command);
    assert_eq!((detached.len(), detached.iter().sum::<u32>()), (2, 71));
    lost.now_ms = 1;
    let sessions = [sessions, vec![SENDER]].concat();
    let expired = pages(&mut lost, &Command::ExpireSessions(ExpireSessions { sessions }));
    assert!(expired.len() > 1 && expired.iter().sum::<u32>() == 71, "{expired:?}");
}

#[test]
fn a_full_page_of_ordinary_sessions_is_closed_by_one_command() {
    let mut state = State::empty(1);
    state.must(SENDER, setting(WILL_PATH, json_array("0", 0)));
    let sessions = state.others(PAGE_ITEMS_MAX);
    for &session in &sessions {
        state.open(session, "others", String::new());
        state.must(session, leaving(json_array("1", 1_000)));
        state.must(session, locking("leader"));
    }
    for number in 0..30 {
        let (scope, selector) = (Some(String::new()), format!("?site/{number}//"));
        control(&mut state, &sessions, SessionControl::Select { scope, selector, select: true });
    }
    let outcome = control(&mut state, &sessions, SessionControl::Close);
    assert_eq!(outcome, Outcome::Sessions { count: 1_000, more: false });
}

/// The subscriptions that get each value of a command.
fn dealt(state: &mut State, command: &Command) -> Vec<Vec<Index>> {
    let events = state.send(SENDER, command).events.into_iter();
    let of_values = events.filter_map(|event| match event.effect {
        Effect::Value { dealt, .. } => Some(dealt.map_or_else(Vec::new, |it| it.to_vec())),
        _ => None,
    });
    of_values.collect()
}

#[test]
fn a_member_of_many_groups_ends_at_once_and_leaves_them_in_further_commands() {
    let (mut state, session) = (State::empty(1), SessionId(2));
    state.open(session, "worker", String::new());
    state.must(session, subscribing("alone", ">a".to_owned(), false));
    for number in 0..600 {
        state.must(session, subscribing(&format!("g{number}"), format!(">{number}"), true));
    }
    let other = state.send(SENDER, &subscribing("g99", ">99".to_owned(), true)).outcomes[0].index;
    let close = CloseSession { session, reason: CloseReason::ByClient };
    state.must(session, Command::CloseSession(close));
    assert!(state.machine.session(session).is_none());
    for value in ["1", "2", "3", "4"] {
        assert_eq!(dealt(&mut state, &setting("99", text_value(value))), [[other]]);
    }
    assert_eq!(dealt(&mut state, &setting("98", text_value("1"))), [Vec::new()]);
    let remainders = state.machine.sessions().all_remainders().map(|it| &*it.name);
    assert_eq!(remainders.collect::<Vec<_>>(), ["g99"]);

    let mut restored = state.clone();
    restored.machine = Machine::from_records(state.machine.to_records()).unwrap();
    let rest = Command::ExpireSessions(ExpireSessions { sessions: Vec::new() });
    for has_more in [true, false] {
        for one in [&mut state, &mut restored] {
            one.must(SessionId::CLUSTER, rest.clone());
            assert_eq!(one.machine.sessions().has_ended_members(), has_more);
            invariants::check(&one.machine).unwrap();
        }
        assert_eq!(state.machine.hash(), restored.machine.hash());
    }
}

#[test]
fn a_client_that_repeats_its_subscriptions_makes_the_room_for_them() {
    let mut state = State::empty(1);
    let join = |state: &mut State, session: SessionId| {
        state.open(session, "worker", String::new());
        for number in 0..600 {
            let mut command = subscribing(&format!("g{number}"), format!(">{number}"), true);
            let Command::Subscribe(subscribe) = &mut command else { panic!("{command:?}") };
            subscribe.limits.as_mut().unwrap().shared = 600;
            state.must(session, command);
        }
    };
    join(&mut state, SessionId(2));
    control(&mut state, &[SessionId(2)], SessionControl::Close);
    assert!(state.machine.sessions().has_ended_members());
    join(&mut state, SessionId(3));
    assert!(!state.machine.sessions().has_ended_members());
}

#[test]
fn further_values_go_to_the_same_members_when_choosing_has_taken_its_work() {
    let mut state = State::empty(1);
    state.put_view("items", "map source to items/<expand()>".to_owned());
    for session in state.others(400) {
        state.join_and_leave(session, "workers", "?items//");
    }
    let chosen = dealt(&mut state, &setting("source", json_array("1", 2_002)));
    let [source, items @ ..] = chosen.as_slice() else { panic!("{chosen:?}") };
    assert_eq!((source.len(), items.len()), (0, 1_000));
    assert!(items.iter().all(|members| members.len() == 1));
    assert!(items[..100].iter().any(|members| *members != items[0]));
    assert!(items[500..].iter().all(|members| *members == items[500]));
}
