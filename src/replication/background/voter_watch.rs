//! Whether the other voters could acknowledge writes without this node.
//!
//! A connection proves nothing about that, so each of them is asked regularly for its state, its disk and its progress.
//! A voter may have crashed since its last answer, so a stop is confirmed only by answers to later requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::background::lag::{CAUGHT_UP, Lag};
use crate::cluster::RosterEntry;
use crate::core::Core;
use crate::members::peer_rpc::{self, Fitness};
use crate::status::NodeState;
use quorate_domain::id::NodeId;
use quorate_domain::node::members::MemberRole;
use quorate_protocol::peer_message::Hello;

/// Pause between two rounds of requests.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit of one request, without the way.
const ASK_PATIENCE: Duration = Duration::from_secs(1);
/// An older answer does not count.
const ANSWER_VALID: Duration = Duration::from_secs(3);
/// Time limit for new answers, without the way. On a local network, a client that waits for 1 s gets the reason for a no.
const CONFIRM_PATIENCE: Duration = Duration::from_millis(800);
/// Round trips that the way may take: the request in progress and the next one, which take two each with an older version.
const CONFIRM_ROUND_TRIPS: u32 = 4;

/// The newest answers of the other voters.
#[derive(Debug, Default)]
pub(crate) struct VoterAnswers(watch::Sender<BTreeMap<NodeId, Answer>>);

#[derive(Debug)]
struct Answer {
    /// The run of the voter that has answered.
    incarnation: u64,
    /// When the request was sent.
    asked_at: Instant,
    at: Instant,
    /// A later request was not answered. The answer is kept only for its lag, which needs earlier observations.
    is_void: bool,
    fitness: Fitness,
    lag: Lag,
}

/// Why a voter does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Unfit {
    #[error("is not connected")]
    NotConnected,
    #[error("has not finished its start")]
    Starting,
    #[error("does not answer")]
    Silent,
    #[error("is {0}")]
    State(NodeState),
    #[error("cannot flush its log")]
    CannotFlush,
    #[error("is behind")]
    Behind,
    #[error("is not connected to all of the others")]
    NotLinked,
}

impl Answer {
    fn check(&self) -> Result<(), Unfit> {
        let Fitness { state, can_flush, .. } = self.fitness;
        if !matches!(state, NodeState::Ready | NodeState::Drained) {
            return Err(Unfit::State(state));
        }
        if !can_flush {
            return Err(Unfit::CannotFlush);
        }
        self.lag.is_within(CAUGHT_UP).then_some(()).ok_or(Unfit::Behind)
    }
}

/// Keeps the answers up to date; never returns. Each voter has one request at a time, and a silent one delays no other.
pub(crate) async fn run(core: Arc<Core>) {
    let (mut requests, mut asked) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        let voters = core.peers.connected_voters();
        core.voter_answers.0.send_modify(|answers| answers.retain(|id, _| voters.contains(id)));
        for id in voters {
            if asked.insert(id) {
                requests.push(ask(&core, id).map(move |()| id));
            }
        }
        let mut pause = std::pin::pin!(tokio::time::sleep(POLL_INTERVAL));
        loop {
            tokio::select! {
                biased;
                Some(id) = requests.next() => {
                    asked.remove(&id);
                }
                () = &mut pause => break,
            }
        }
    }
}

async fn ask(core: &Core, id: NodeId) {
    let Some(incarnation) = core.peers.hello(id).map(|hello| hello.incarnation) else { return };
    let (committed, asked_at) = (core.rpc_server.committed(), core.clock.now());
    let answered = peer_rpc::fitness(&core.peers, id.0, ASK_PATIENCE).await;
    let at = core.clock.now();
    core.voter_answers.0.send_modify(|answers| {
        let Ok(fitness) = answered else {
            answers.entry(id).and_modify(|before| before.is_void = true);
            return;
        };
        let before = answers.remove(&id).filter(|before| before.incarnation == incarnation);
        let (interval, mut lag) =
            before.map(|before| (at.duration_since(before.at), before.lag)).unwrap_or_default();
        // This node may be the one that knows less.
        lag.observe(interval, Some(committed.max(fitness.committed)), fitness.applied);
        answers.insert(id, Answer { incarnation, asked_at, at, is_void: false, fitness, lag });
    });
}

impl Core {
    /// See [`Replication::stop_obstacle`](crate::Replication::stop_obstacle).
    pub(crate) fn stop_obstacle(&self) -> Option<String> {
        self.obstacle_by(None)
    }

    /// See [`Replication::fresh_stop_obstacle`](crate::Replication::fresh_stop_obstacle).
    pub(crate) async fn fresh_stop_obstacle(&self) -> Option<String> {
        let began = self.clock.now();
        let way = self.peers.longest_round_trip() * CONFIRM_ROUND_TRIPS;
        let deadline = began + CONFIRM_PATIENCE + way;
        let mut answers = self.voter_answers.0.subscribe();
        loop {
            if let Some(obstacle) = self.stop_obstacle() {
                return Some(obstacle);
            }
            let unconfirmed = self.obstacle_by(Some(began))?;
            if self.clock.now() >= deadline {
                return Some(unconfirmed);
            }
            // The answers are checked once more at the deadline.
            let _late = tokio::time::timeout_at(deadline, answers.changed()).await;
        }
    }

    /// The voters that ask to lead, and could: they serve clients, are not leaving, are connected to all voters that this
    /// node is connected to, and find these enough for their own `cluster.quorum`.
    pub(crate) fn preferred_successors(&self) -> Vec<NodeId> {
        let (roster, voters) = (self.peers.roster(), self.peers.connected_voters());
        let hellos: Vec<Hello> = voters.iter().filter_map(|id| self.peers.hello(*id)).collect();
        let is_ready = |id: &NodeId| {
            let answers = self.voter_answers.0.borrow();
            answers.get(id).is_some_and(|answer| answer.fitness.state == NodeState::Ready)
        };
        let is_preferred = |hello: Hello| {
            hello.prefers_to_lead && hellos.iter().all(|other| are_linked(&hello, other))
        };
        let has_quorum = |id: &NodeId| {
            self.peers.quorum_of(roster.voters().count(), Some(*id)) <= voters.len() + 1
        };
        let staying = roster.voters().filter(|voter| voter.role == MemberRole::Voter);
        let ready = staying.map(|voter| voter.id).filter(is_ready).filter(has_quorum);
        ready.filter(|id| self.check_voter(*id, None).is_ok_and(is_preferred)).collect()
    }

    /// The obstacle by the valid answers; with `after`, only by the answers to later requests.
    fn obstacle_by(&self, after: Option<Instant>) -> Option<String> {
        let roster = self.peers.roster();
        let needed = self.quorum_of(roster.voters().count());
        let (mut fit, mut unfit) = (Vec::new(), Vec::new());
        for RosterEntry { id, name, .. } in roster.voters().filter(|it| it.id != self.member.id) {
            match self.check_voter(*id, after) {
                Ok(hello) => fit.push(hello),
                Err(reason) => unfit.push((name.clone(), reason)),
            }
        }
        while let Some(hello) = take_least_linked(&mut fit) {
            unfit.push((hello.name, Unfit::NotLinked));
        }
        (fit.len() < needed).then(|| {
            let reasons: Vec<String> =
                unfit.iter().map(|(name, reason)| format!("; {name} {reason}")).collect();
            let (count, reasons) = (fit.len(), reasons.concat());
            format!("a quorum needs {needed} of the voters, and {count} would remain{reasons}")
        })
    }

    /// The hello of a voter that can acknowledge writes.
    fn check_voter(&self, id: NodeId, after: Option<Instant>) -> Result<Hello, Unfit> {
        let hello = self.peers.hello(id).filter(|_| self.peers.connected().contains(&id));
        let hello = hello.ok_or(Unfit::NotConnected)?;
        // A member publishes its address for clients when it has caught up after its start.
        if hello.client_address.is_none() {
            return Err(Unfit::Starting);
        }
        let answers = self.voter_answers.0.borrow();
        let answer = answers.get(&id).filter(|answer| {
            answer.incarnation == hello.incarnation
                && !answer.is_void
                && self.clock.since(answer.at) <= ANSWER_VALID
                && after.is_none_or(|after| answer.asked_at > after)
        });
        answer.ok_or(Unfit::Silent)?.check()?;
        Ok(hello)
    }
}

/// Removes the voter that lacks the most connections to the others; `None` if all are connected to each other. Connections
/// to one common voter are not enough, because its log may be too short for it to be elected.
fn take_least_linked(voters: &mut Vec<Hello>) -> Option<Hello> {
    let missing = |one: &Hello| voters.iter().filter(|other| !are_linked(one, other)).count();
    let (place, count) = voters.iter().map(missing).enumerate().max_by_key(|(_, count)| *count)?;
    (count > 0).then(|| voters.remove(place))
}

fn are_linked(one: &Hello, other: &Hello) -> bool {
    one.name == other.name
        || one.is_linked_to(&other.name, other.incarnation)
            && other.is_linked_to(&one.name, one.incarnation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::node::name::NodeName;
    use quorate_protocol::peer_message::PeerLink;
    use quorate_runtime::clock::Clock;

    /// The voters among n1 to n4 that remain if the first of each pair does not list the second.
    fn linked(missing: &[(u8, u8)]) -> Vec<String> {
        let name = |number: u8| NodeName::parse(&format!("n{number}")).unwrap();
        let hello = |one: u8| {
            let others = (1..=4).filter(|other| *other != one && !missing.contains(&(one, *other)));
            let link = |other| PeerLink {
                name: name(other),
                incarnation: 1,
                address: None,
                reached_at: None,
            };
            Hello { links: Some(others.map(link).collect()), ..Hello::new(name(one), 7, 1) }
        };
        let mut voters: Vec<Hello> = (1..=4).map(hello).collect();
        while take_least_linked(&mut voters).is_some() {}
        voters.iter().map(|voter| voter.name.to_string()).collect()
    }

    #[test]
    fn only_voters_that_are_connected_to_each_other_count() {
        assert_eq!(linked(&[]), ["n1", "n2", "n3", "n4"]);
        assert_eq!(linked(&[(1, 2)]), ["n1", "n3", "n4"]);
        assert_eq!(linked(&[(1, 2), (1, 3), (4, 1)]), ["n2", "n3", "n4"]);
        assert_eq!(linked(&[(1, 2), (3, 4)]).len(), 2);
    }

    #[test]
    fn a_voter_counts_if_it_can_flush_and_has_caught_up() {
        let check = |state, can_flush, applied| {
            let fitness = Fitness { state, can_flush, committed: 9, applied };
            let mut lag = Lag::default();
            lag.observe(Duration::ZERO, Some(9), applied);
            let at = Clock::system().now();
            Answer { incarnation: 1, asked_at: at, at, is_void: false, fitness, lag }.check()
        };
        assert_eq!(check(NodeState::Ready, true, 9), Ok(()));
        assert_eq!(check(NodeState::Drained, true, 9), Ok(()));
        assert_eq!(check(NodeState::Ready, false, 9), Err(Unfit::CannotFlush));
        assert_eq!(check(NodeState::Ready, true, 8), Err(Unfit::Behind));
        for state in [NodeState::ReadOnly, NodeState::Inquorate, NodeState::CatchingUp] {
            assert_eq!(check(state, true, 9), Err(Unfit::State(state)));
        }
    }
}
