//! Submission, answers, gaps and refusals, without a log.

use futures::FutureExt as _;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::*;
use crate::log_state::error::Refusal;
use quorate_domain::id::Index;
use quorate_domain::limits::SESSION_IN_FLIGHT_MAX;
use quorate_domain::outcome::{Outcome, Rejection};

const SESSION: SessionId = SessionId(7);
const EPOCH: u32 = 1;
const ALL: Amount = Amount { commands: usize::MAX, bytes: usize::MAX };

fn table() -> (Arc<Pending>, SessionProposer, mpsc::Receiver<Vec<Answered>>) {
    let pending = Pending::new(1_000, 8);
    let (proposer, answers) = pending.attach(SESSION, EPOCH, 0);
    (pending, proposer, answers)
}

fn submit(proposer: &SessionProposer, request: u64) -> Result<(), Refusal> {
    proposer.submit(request, 1, Bytes::from_static(b"command"))
}

/// Takes everything that is queued: the request numbers, in order.
fn taken(pending: &Pending) -> Vec<u64> {
    let mut batch = Batch::default();
    pending.take(ALL, &mut batch);
    batch.proposals.iter().map(|proposal| proposal.origin.request).collect()
}

fn answered(session: SessionId, epoch: u32, request: u64, outcome: Outcome) -> Answered {
    let origin = Origin { session, epoch, request, ..Origin::default() };
    Answered { origin, index: Index::new(request, 0), outcome }
}

fn done(request: u64) -> Answered {
    answered(SESSION, EPOCH, request, Outcome::Done)
}

fn gap(request: u64) -> Answered {
    answered(SESSION, EPOCH, request, Outcome::Rejected(Rejection::Gap))
}

fn received(answers: &mut mpsc::Receiver<Vec<Answered>>) -> Vec<u64> {
    let mut requests = Vec::new();
    while let Ok(batch) = answers.try_recv() {
        requests.extend(batch.iter().map(|answered| answered.origin.request));
    }
    requests
}

#[test]
fn commands_are_queued_once_and_answered_once_in_order() {
    let (pending, proposer, mut answers) = table();
    for request in 1..=3 {
        submit(&proposer, request).unwrap();
    }
    // An unanswered number is not sent twice.
    submit(&proposer, 2).unwrap();
    assert_eq!(taken(&pending), [1, 2, 3]);
    pending.answer(vec![done(1), done(2)]);
    // A late copy's answer, another session's, another epoch's: none of them is awaited.
    pending.answer(vec![
        done(2),
        answered(SessionId(8), EPOCH, 3, Outcome::Done),
        answered(SESSION, EPOCH + 1, 3, Outcome::Done),
    ]);
    assert_eq!(received(&mut answers), [1, 2]);
    assert_eq!(pending.unanswered(), 1);
}

/// The machine never has a former version again, and so checks the command itself.
#[test]
fn a_command_that_its_host_could_not_decide_has_a_former_version_of_the_roles() {
    let pending = Pending::new(0, 8);
    let (proposer, _answers) = pending.attach(SESSION, EPOCH, 7);
    let command =
        |request, is_decided| NumberedCommand { request, bytes: Bytes::new(), is_decided };
    proposer.submit_all(1, [command(1, true), command(2, false), command(3, true)]).unwrap();
    let mut batch = Batch::default();
    pending.take(ALL, &mut batch);
    let versions: Vec<u32> = batch.proposals.iter().map(|one| one.origin.role_version).collect();
    assert_eq!(versions, [7, 6, 7]);
}

#[test]
fn everything_unanswered_is_queued_again_in_order_when_the_route_breaks() {
    let (pending, proposer, mut answers) = table();
    for request in 1..=4 {
        submit(&proposer, request).unwrap();
    }
    assert_eq!(taken(&pending), [1, 2, 3, 4]);
    let _unsent = own(&pending, Basis::State);
    pending.answer(vec![done(1)]);
    pending.requeue_all();
    assert_eq!(taken(&pending), [1_000, 2, 3, 4]);
    assert_eq!(received(&mut answers), [1]);
}

/// Submits a command of the cluster.
fn own(pending: &Pending, basis: Basis) -> oneshot::Receiver<Answered> {
    pending.submit_for_cluster(Bytes::from_static(b"own"), basis).unwrap().1
}

fn apply_own(pending: &Pending, correlation: u64) {
    pending.answer(vec![answered(SessionId::CLUSTER, 0, correlation, Outcome::Done)]);
}

#[test]
fn a_command_of_the_cluster_is_sent_again_only_if_the_log_has_no_copy() {
    let (pending, proposer, _answers) = table();
    let (mut committed, mut lost) = (own(&pending, Basis::State), own(&pending, Basis::State));
    submit(&proposer, 1).unwrap();
    assert_eq!(taken(&pending), [1_000, 1_001, 1]);
    pending.requeue_all();
    let _later = own(&pending, Basis::State);
    assert_eq!(taken(&pending), [1_002, 1], "the marker; sessions do not wait for it");
    pending.requeue_all();
    assert_eq!(taken(&pending), [1_004, 1]);
    apply_own(&pending, 1_000);
    assert_eq!(committed.try_recv().unwrap().outcome, Outcome::Done);
    apply_own(&pending, 1_002);
    assert!(taken(&pending).is_empty(), "only the newest marker counts");
    apply_own(&pending, 1_004);
    assert_eq!(taken(&pending), [1_001, 1_003]);
    apply_own(&pending, 1_001);
    assert_eq!(lost.try_recv().unwrap().outcome, Outcome::Done);
    assert_eq!(pending.unanswered(), 2);
}

#[test]
fn no_command_waits_for_a_marker_after_those_that_were_sent_are_given_up() {
    let (pending, _proposer, _answers) = table();
    let _sent = own(&pending, Basis::State);
    taken(&pending);
    pending.requeue_all();
    let _later = own(&pending, Basis::State);
    assert_eq!(taken(&pending), [1_001]);
    pending.forget_for_cluster(1_000);
    assert_eq!(taken(&pending), [1_002]);
    apply_own(&pending, 1_001);
    assert!(taken(&pending).is_empty());
}

#[test]
fn a_leaders_decision_and_a_command_without_a_caller_end_with_their_route() {
    let (pending, _proposer, _answers) = table();
    let mut decision = own(&pending, Basis::Leadership);
    drop(own(&pending, Basis::State));
    pending.requeue_all();
    assert_eq!((taken(&pending), pending.unanswered()), (vec![], 0));
    assert_eq!(decision.try_recv().unwrap_err(), TryRecvError::Closed);
}

#[test]
fn a_command_of_the_cluster_that_a_snapshot_may_contain_is_not_sent_again() {
    let (pending, _proposer, _answers) = table();
    let mut sent = own(&pending, Basis::State);
    taken(&pending);
    let _unsent = own(&pending, Basis::State);
    pending.requeue_after_snapshot();
    assert_eq!(sent.try_recv().unwrap_err(), TryRecvError::Closed);
    assert_eq!((taken(&pending), pending.unanswered()), (vec![1_001], 1));
}

#[test]
fn a_gap_sends_again_from_the_first_unanswered_once_for_all_of_them() {
    let (pending, proposer, mut answers) = table();
    for request in 1..=4 {
        submit(&proposer, request).unwrap();
    }
    taken(&pending);
    // The first was lost on the way: the others come back as gaps.
    pending.answer(vec![gap(2), gap(3), gap(4)]);
    assert_eq!(taken(&pending), [1, 2, 3, 4]);
    assert_eq!(received(&mut answers), [0; 0]);
    pending.answer((1..=4).map(done).collect());
    assert_eq!(received(&mut answers), [1, 2, 3, 4]);
    // So does the next loss.
    for request in 5..=7 {
        submit(&proposer, request).unwrap();
    }
    taken(&pending);
    pending.answer(vec![gap(6), gap(7)]);
    assert_eq!(taken(&pending), [5, 6, 7]);
    pending.answer((5..=7).map(done).collect());
    assert_eq!(received(&mut answers), [5, 6, 7]);
    // A gap before the first unanswered number is caused by the client.
    submit(&proposer, 9).unwrap();
    pending.answer(vec![gap(9)]);
    assert_eq!(received(&mut answers), [9]);
    assert_eq!(pending.unanswered(), 0);
}

#[test]
fn a_refused_number_refuses_all_above_it_until_it_is_sent_again() {
    let (pending, proposer, mut answers) = table();
    for request in 1..=8 {
        submit(&proposer, request).unwrap();
    }
    let overloaded = Err(Refusal::Overloaded { retry_ms: RETRY_MS });
    assert_eq!(submit(&proposer, 9), overloaded);
    pending.answer(vec![done(1), done(2)]);
    assert_eq!(submit(&proposer, 10), overloaded, "9 must come first");
    assert_eq!(submit(&proposer, 9), Ok(()));
    assert_eq!(submit(&proposer, 10), Ok(()));
    assert_eq!(received(&mut answers), [1, 2]);
    pending.set_admission_state(AdmissionState::Inquorate);
    assert_eq!(submit(&proposer, 11), Err(Refusal::Inquorate));
    pending.set_admission_state(AdmissionState::Open);
    assert_eq!(submit(&proposer, 11), overloaded);
    // Waiting commands continue to wait through all of it.
    assert_eq!(pending.unanswered(), 8);
}

#[test]
fn answers_that_are_not_taken_count_as_in_flight() {
    let pending = Pending::new(0, usize::MAX);
    let (proposer, _answers) = pending.attach(SESSION, EPOCH, 0);
    for request in 1..=SESSION_IN_FLIGHT_MAX as u64 {
        submit(&proposer, request).unwrap();
        pending.answer(vec![done(request)]);
    }
    let next = SESSION_IN_FLIGHT_MAX as u64 + 1;
    assert!(matches!(submit(&proposer, next), Err(Refusal::Overloaded { .. })));
}

#[test]
fn a_new_attachment_and_the_end_close_the_former_one() {
    let (pending, proposer, mut answers) = table();
    submit(&proposer, 1).unwrap();
    let (next, mut its_answers) = pending.attach(SESSION, EPOCH + 1, 0);
    assert_eq!(submit(&proposer, 2), Err(Refusal::Stopped));
    assert!(matches!(answers.try_recv(), Err(mpsc::error::TryRecvError::Disconnected)));
    assert_eq!(pending.unanswered(), 0);
    // The end of the former proposer does not affect its successor.
    drop(proposer);
    submit(&next, 1).unwrap();
    pending.set_admission_state(AdmissionState::Stopped);
    pending.set_admission_state(AdmissionState::Open);
    assert_eq!(submit(&next, 2), Err(Refusal::Stopped));
    assert!(matches!(its_answers.try_recv(), Err(mpsc::error::TryRecvError::Disconnected)));
}

#[test]
fn a_quarantine_ends_every_wait_and_can_end() {
    let (pending, proposer, mut answers) = table();
    submit(&proposer, 1).unwrap();
    let (_, mut answer) =
        pending.submit_for_cluster(Bytes::from_static(b"own"), Basis::State).unwrap();
    pending.set_admission_state(AdmissionState::Quarantined);
    assert_eq!((taken(&pending), pending.unanswered()), (vec![], 0));
    assert!(matches!(answers.try_recv(), Err(mpsc::error::TryRecvError::Disconnected)));
    assert!(answer.try_recv().is_err());
    assert_eq!(submit(&proposer, 2), Err(Refusal::Quarantined));
    let refused = pending.submit_for_cluster(Bytes::from_static(b"own"), Basis::State);
    assert!(matches!(refused, Err(Refusal::Quarantined)));
    assert!(pending.submit_for_cluster(Bytes::from_static(b"farewell"), Basis::Nothing).is_ok());
    pending.set_admission_state(AdmissionState::Quarantined);
    assert_eq!(taken(&pending).len(), 1, "one that says it is quarantined, however often");
    let (early, mut its_answers) = pending.attach(SESSION, EPOCH, 0);
    pending.set_admission_state(AdmissionState::Open);
    assert_eq!(submit(&early, 2), Err(Refusal::Stopped), "it attached by the wrong state");
    assert!(matches!(its_answers.try_recv(), Err(mpsc::error::TryRecvError::Disconnected)));
    let (next, mut answers) = pending.attach(SESSION, EPOCH + 1, 0);
    submit(&next, 2).unwrap();
    assert!(next.is_waiting() && !proposer.is_waiting());
    assert_eq!(taken(&pending), [2]);
    pending.answer(vec![answered(SESSION, EPOCH + 1, 2, Outcome::Done)]);
    assert_eq!(received(&mut answers), [2]);
    assert!(!next.is_waiting());
    assert!(pending.submit_for_cluster(Bytes::from_static(b"own"), Basis::State).is_ok());
}

fn session_of(
    pending: &Arc<Pending>,
    session: u64,
    principal: &str,
) -> (SessionProposer, mpsc::Receiver<Vec<Answered>>) {
    let attached = pending.attach(SessionId(session), EPOCH, 0);
    attached.0.set_principal(principal);
    attached
}

/// Submits commands of this size until one is refused, and returns how many were accepted.
fn fill(proposer: &SessionProposer, bytes: usize) -> usize {
    let command = Bytes::from(vec![0; bytes]);
    (1..2_000).take_while(|request| proposer.submit(*request, 1, command.clone()).is_ok()).count()
}

#[test]
fn a_heavy_principal_leaves_a_reserve_for_others_and_for_the_node() {
    let pending = Pending::new(0, 512);
    let (heavy, _answers) = session_of(&pending, 1, "heavy");
    assert_eq!(fill(&heavy, 10), 512);
    assert_eq!(fill(&session_of(&pending, 2, "heavy").0, 10), 0);
    let _own = own(&pending, Basis::State);
    let light: Vec<_> = (10..110).map(|id| session_of(&pending, id, &id.to_string())).collect();
    let accepted: Vec<usize> = light.iter().map(|(proposer, _)| fill(proposer, 10)).collect();
    assert_eq!((accepted[0], accepted[99], pending.unanswered()), (1, 0, 512 + 64));
    drop((heavy, light));
    assert_eq!(pending.unanswered(), 1);
    assert_eq!(pending.lock().usage.of(&"heavy".into()), Amount::default());
}

#[test]
fn unanswered_commands_are_shared() {
    let pending = Pending::new(0, 16_384);
    let name = |id: u64| id.saturating_sub(16).to_string();
    let crowd: Vec<_> = (1..=116).map(|id| session_of(&pending, id, &name(id))).collect();
    assert!(crowd.iter().all(|(proposer, _)| fill(proposer, 10) > 0));
    let accepted =
        [ClientClass::EndUser, ClientClass::Backend, ClientClass::Administrator].map(|class| {
            let (proposer, _answers) = session_of(&pending, 200, "new");
            proposer.set_class(class);
            fill(&proposer, 10)
        });
    assert!(matches!(accepted, [1..32, 1_024, 1_024]), "{accepted:?}");
}

#[test]
fn large_commands_leave_a_reserve_of_bytes() {
    let pending = Pending::new(0, PERMITS);
    let (heavy, _answers) = session_of(&pending, 1, "heavy");
    assert_eq!(fill(&heavy, 1024 * 1024 - ORIGIN_BYTES), 64);
    assert_eq!(fill(&session_of(&pending, 2, "light").0, 1024 * 1024), 1);
}

#[test]
fn a_heavy_principal_is_forwarded_as_it_is_answered_and_a_light_one_at_once() {
    let pending = Pending::new(0, PERMITS);
    let (heavy, _answers) = session_of(&pending, SESSION.0, "heavy");
    fill(&heavy, 1024 * 1024);
    let forwarded = || {
        let next = || {
            let mut batch = Batch::default();
            pending.take_to_forward(Amount { commands: 1, ..ALL }, &mut batch);
            batch.proposals.pop().map(|one| one.origin.request)
        };
        std::iter::from_fn(next).collect::<Vec<_>>()
    };
    assert_eq!(forwarded(), [1, 2, 3, 4, 5, 6]);
    let (light, _its_answers) = session_of(&pending, 2, "light");
    submit(&light, 100).unwrap();
    assert_eq!(forwarded(), [100]);
    assert!(pending.queued().now_or_never().is_some() && pending.queued().now_or_never().is_none());
    pending.answer(vec![done(1)]);
    assert!(pending.queued().now_or_never().is_some());
    assert_eq!(forwarded(), [7]);
    pending.requeue_all();
    assert_eq!(forwarded().len(), 7, "what was sent on a broken lane does not count");
}

#[test]
fn a_session_changes_its_principal_when_nothing_is_unanswered() {
    let pending = Pending::new(0, PERMITS);
    let (proposer, _answers) = session_of(&pending, SESSION.0, "former");
    let unanswered =
        || ["former", "later"].map(|name| pending.lock().usage.of(&name.into()).commands);
    submit(&proposer, 1).unwrap();
    proposer.set_principal("later");
    submit(&proposer, 2).unwrap();
    assert_eq!(unanswered(), [2, 0]);
    pending.answer(vec![done(1), done(2)]);
    submit(&proposer, 3).unwrap();
    assert_eq!(unanswered(), [0, 1]);
}
