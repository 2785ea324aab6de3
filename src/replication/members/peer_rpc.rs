//! Requests between members: a read index, a report for `cluster status`, a state hash.
//!
//! ```text
//! read index   ask 1 · –            answer entry u64
//! report       ask 2 · –            answer version u8 · state u8 · role u8 · last u64 · committed u64
//!                                          · applied u64 · topics u64 · sessions u64
//!                                          · snapshot bytes received u64 · of u64, 0 without a transfer
//!                                          · [sessions behind u64 · oldest ms u64 · logins u64 · oldest ms u64
//!                                          · congested ms u64 · retained ms u64 · clock offset ms i64],
//!                                          which earlier releases omit
//! state hash   ask 3 · entry u64    answer hash u64
//! records      ask 4 · see records  answer see records
//! extent       ask 5 · –            answer see records
//! hand over    ask 6 · node u64     answer node u64: who is to lead; in the request 0 for any
//! fitness      ask 7 · –            answer state u8 · can flush u8 · committed u64 · applied u64
//!                                          · [machine µs i64 · common µs i64 · known u8 · majority u8],
//!                                          which earlier releases omit
//! ```
//!
//! A member that cannot answer ends the stream without one.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::async_runtime::WatchReceiver;
use openraft::{ReadPolicy, ServerState};
use parking_lot::Mutex;
use quorate_storage::Log;
use quorate_storage::snapshot::Catalogue;
use tokio::sync::watch;

use crate::background::clock_comparison::Standing;
use crate::background::oldest_entry::OldestEntry;
use crate::background::quorum_watch::QuorumView;
use crate::backlog::{Backlog, WaitingClients};
use crate::cluster::{Lane, PeerFault, Peers};
use crate::consensus::network::announcements::Announcements;
use crate::consensus::network::unanswered::WaitingReads;
use crate::consensus::raft_codec::{CodecError, need};
use crate::consensus::state_store::Raft;
use crate::log_state::LogHealth;
use crate::log_state::state::AppliedState;
use crate::members::contacts;
use crate::repair::records::{self, LogBounds};
use crate::status::{DrainPlans, NodeReport, NodeState, Role, Transfer};
use quorate_domain::id::NodeId;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

const READ_INDEX: u8 = 1;
const REPORT: u8 = 2;
const HASH: u8 = 3;
pub(crate) const RECORDS: u8 = 4;
pub(crate) const EXTENT: u8 = 5;
const HAND_OVER: u8 = 6;
const FITNESS: u8 = 7;
const FITNESS_BYTES: usize = 18;
const TIME_BYTES: usize = 18;
const REPORT_VERSION: u8 = 2;
const REPORT_BYTES: usize = 59;
/// Entries that a member may lack to become the leader on request. It receives them in a moment.
const LAG_MAX: u64 = 100;
/// How long it may take to answer before that.
const ANSWER_PATIENCE: Duration = Duration::from_millis(150);

/// What the answers are computed from.
#[derive(Debug, Clone)]
pub(crate) struct RpcServer {
    pub(crate) raft: Raft,
    pub(crate) reads: WaitingReads,
    pub(crate) announcements: Announcements,
    pub(crate) applied: AppliedState,
    pub(crate) state: watch::Receiver<NodeState>,
    pub(crate) drain_plans: DrainPlans,
    pub(crate) quorum: QuorumView,
    pub(crate) own: NodeId,
    pub(crate) peers: Peers,
    pub(crate) log: Log,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) supervisor: Supervisor,
    /// The health of the replicated log.
    pub(crate) health: LogHealth,
    /// The health of the node's local log, if it has one.
    pub(crate) local_log: Arc<OnceLock<LogHealth>>,
    pub(crate) waiting_clients: WaitingClients,
    pub(crate) oldest_entry: OldestEntry,
    pub(crate) clock: Clock,
    pub(crate) time_standing: Arc<Mutex<Standing>>,
}

/// A member's clock and its common time, in microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemberTime {
    pub(crate) machine_us: i64,
    pub(crate) common_us: i64,
    pub(crate) standing: Standing,
}

/// What decides whether a voter can acknowledge writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fitness {
    pub(crate) state: NodeState,
    /// Its disk is not full, and no flush is stalled.
    pub(crate) can_flush: bool,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
}

impl RpcServer {
    /// The node's state as others are to see it: this node still serves what is replicated if only its
    /// local log lacks space, and whoever can choose uses another.
    pub(crate) fn reported_state(&self) -> NodeState {
        let lacks = |health: &LogHealth| health.lacks().is_some();
        let state = *self.state.borrow();
        match self.drain_plans.reported(state) {
            NodeState::Ready if self.local_log.get().is_some_and(lacks) => NodeState::ReadOnly,
            state => state,
        }
    }

    /// This node's report on itself.
    pub(crate) fn report(&self) -> NodeReport {
        let (machine, state) = (self.applied.view(), self.reported_state());
        let committed_index = self.committed();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        NodeReport {
            state,
            role: match metrics.state {
                // A leader that no quorum follows has been deposed, or will be.
                ServerState::Leader if self.quorum.is_quorate() => Role::Leader,
                ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                ServerState::Leader | ServerState::Follower | ServerState::Shutdown => {
                    Role::Follower
                }
            },
            last_index: metrics.last_log_index.unwrap_or(0),
            committed_index,
            applied_index: machine.applied(),
            topics: machine.topics().len() as u64,
            sessions: machine.sessions_hosted_by(self.own).count() as u64,
            transfer: self.catalogue.receiving().map(|receiving| Transfer {
                received_bytes: receiving.received,
                file_bytes: receiving.file_bytes,
            }),
            backlog: Some(self.waiting_clients.backlog()),
            retained_ms: Some(self.oldest_entry.age_ms(self.clock.wall_ms())),
            clock_offset_ms: Some(self.clock.offset_ms()),
        }
    }

    /// The newest entry that this node knows to be committed.
    pub(crate) fn committed(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // The commit index of the cluster is unknown for a moment after each election.
        let committed = metrics.cluster_committed.as_ref().max(metrics.local_committed.as_ref());
        committed.map_or(0, |id| id.index())
    }

    fn fitness(&self) -> Fitness {
        let state = *self.state.borrow();
        let (can_flush, committed) = (self.health.trouble().is_none(), self.committed());
        Fitness { state, can_flush, committed, applied: self.applied.view().applied() }
    }

    fn time(&self) -> MemberTime {
        let standing = *self.time_standing.lock();
        MemberTime {
            machine_us: self.clock.machine_us(),
            common_us: self.clock.wall_us(),
            standing,
        }
    }

    /// Lets a voter lead in place of this node: `to`, or with 0 the one with the longest log. Returns
    /// which; `None` if there is none, it is behind or does not answer, or this node does not lead: from the request
    /// on nothing is written until somebody is elected.
    pub(crate) async fn hand_over(&self, to: u64) -> Option<u64> {
        let (successor, last) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
            let live = contacts::live(&metrics, &self.peers);
            let last = metrics.last_log_index.unwrap_or(0);
            let logs = metrics.replication.as_ref()?.iter();
            let others = logs.filter(|(id, _)| voters.contains(id) && live.contains(id));
            let meant = others.filter(|(id, _)| to == 0 || **id == to);
            (*meant.max_by_key(|(_, log)| log.as_ref().map(|id| id.index()))?.0, last)
        };
        // The request travels behind the entries, so those that are only on their way to a distant voter are no lag.
        let report = report(&self.peers, successor, ANSWER_PATIENCE).await.ok();
        report.filter(|report| last.saturating_sub(report.last_index) <= LAG_MAX)?;
        self.raft.trigger().transfer_leader(successor).await.ok()?;
        Some(successor)
    }

    /// The leader's read index, confirmed by a quorum; `None` if this node does not lead. It includes what a follower may
    /// have acknowledged before this node knows of the commit, so its entry may not be committed yet.
    pub(crate) async fn read_index(&self) -> Option<u64> {
        let _waiting = self.reads.begin();
        let announced = self.announcements.newest();
        let confirmed = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
        announced.max(Some(*confirmed.read_log_id().log_id())).map(|id| id.index())
    }
}

/// Answers a request; `None` where there is no answer.
pub(crate) async fn answer(rpc_server: &RpcServer, ask: u8, mut question: Bytes) -> Option<Bytes> {
    let number = |number: u64| Bytes::copy_from_slice(&number.to_le_bytes());
    match ask {
        READ_INDEX => rpc_server.read_index().await.map(number),
        REPORT => Some(report_bytes(&rpc_server.report())),
        FITNESS => Some(fitness_bytes(rpc_server.fitness(), rpc_server.time())),
        HASH if question.len() == 8 => {
            rpc_server.applied.hash_at(question.get_u64_le()).map(number)
        }
        RECORDS => {
            let log = rpc_server.log.clone();
            let read = move || records::answer(&log, question);
            rpc_server.supervisor.blocking("records", read).await.ok()?
        }
        EXTENT => {
            let leads = rpc_server.read_index().await.is_some();
            let committed_next = rpc_server.applied.last().map_or(0, |last| last.index + 1);
            let (last_term, next) = match rpc_server.log.last() {
                Some((index, term)) => (term, index + 1),
                None => (0, rpc_server.log.next_index()),
            };
            Some(LogBounds { committed_next, leads, next, last_term }.encode())
        }
        HAND_OVER if question.len() == 8 => {
            rpc_server.hand_over(question.get_u64_le()).await.map(number)
        }
        _ => None,
    }
}

/// Requests a read index from the leader.
pub(crate) async fn read_index(
    peers: &Peers,
    leader: u64,
    patience: Duration,
) -> Result<u64, PeerFault> {
    let answer = peers.call(leader, Lane::Ask, Bytes::from_static(&[READ_INDEX]), patience).await?;
    take_number(answer)
}

/// Requests a member's report.
pub(crate) async fn report(
    peers: &Peers,
    member: u64,
    patience: Duration,
) -> Result<NodeReport, PeerFault> {
    let answer = peers.call(member, Lane::Ask, Bytes::from_static(&[REPORT]), patience).await?;
    take_report(answer).map_err(|_| PeerFault::Closed)
}

/// Requests a member's fitness.
pub(crate) async fn fitness(
    peers: &Peers,
    member: u64,
    patience: Duration,
) -> Result<Fitness, PeerFault> {
    let answer = peers.call(member, Lane::Ask, Bytes::from_static(&[FITNESS]), patience).await?;
    take_fitness(answer).ok_or(PeerFault::Closed)
}

/// Requests a member's time, which comes with its fitness. `None` if the member runs an earlier release.
pub(crate) async fn time(
    peers: &Peers,
    member: u64,
    patience: Duration,
) -> Result<Option<MemberTime>, PeerFault> {
    let answer = peers.call(member, Lane::Ask, Bytes::from_static(&[FITNESS]), patience).await?;
    Ok(take_time(&answer))
}

/// Requests a member's state hash after `entry`.
pub(crate) async fn hash_at(
    peers: &Peers,
    member: u64,
    entry: u64,
    patience: Duration,
) -> Result<u64, PeerFault> {
    let mut question = BytesMut::with_capacity(9);
    question.put_u8(HASH);
    question.put_u64_le(entry);
    take_number(peers.call(member, Lane::Ask, question.freeze(), patience).await?)
}

/// Requests that the leader hands over; see [`RpcServer::hand_over`].
pub(crate) async fn hand_over(
    peers: &Peers,
    leader: u64,
    to: u64,
    patience: Duration,
) -> Result<u64, PeerFault> {
    let mut question = BytesMut::with_capacity(9);
    question.put_u8(HAND_OVER);
    question.put_u64_le(to);
    take_number(peers.call(leader, Lane::Ask, question.freeze(), patience).await?)
}

fn take_number(mut answer: Bytes) -> Result<u64, PeerFault> {
    if answer.len() == 8 { Ok(answer.get_u64_le()) } else { Err(PeerFault::Closed) }
}

/// Indexed by the number that encodes them between members; new ones are appended.
const STATES: [NodeState; 12] = [
    NodeState::Starting,
    NodeState::Replaying,
    NodeState::Joining,
    NodeState::CatchingUp,
    NodeState::Ready,
    NodeState::Inquorate,
    NodeState::Quarantined,
    NodeState::Poisoned,
    NodeState::Draining,
    NodeState::Stopped,
    NodeState::ReadOnly,
    NodeState::Drained,
];
const ROLES: [Role; 4] = [Role::Leader, Role::Follower, Role::Candidate, Role::Learner];

fn fitness_bytes(fitness: Fitness, time: MemberTime) -> Bytes {
    let state = STATES.iter().position(|state| *state == fitness.state).unwrap_or(0);
    let mut buffer = BytesMut::with_capacity(FITNESS_BYTES + TIME_BYTES);
    buffer.put_u8(state as u8);
    buffer.put_u8(fitness.can_flush.into());
    buffer.put_u64_le(fitness.committed);
    buffer.put_u64_le(fitness.applied);
    buffer.put_i64_le(time.machine_us);
    buffer.put_i64_le(time.common_us);
    buffer.put_u8(time.standing.is_known.into());
    buffer.put_u8(time.standing.has_majority.into());
    buffer.freeze()
}

fn take_time(answer: &[u8]) -> Option<MemberTime> {
    let mut buffer = answer.get(FITNESS_BYTES..FITNESS_BYTES + TIME_BYTES)?;
    Some(MemberTime {
        machine_us: buffer.get_i64_le(),
        common_us: buffer.get_i64_le(),
        standing: Standing { is_known: buffer.get_u8() != 0, has_majority: buffer.get_u8() != 0 },
    })
}

fn take_fitness(mut buffer: Bytes) -> Option<Fitness> {
    need(&buffer, FITNESS_BYTES, "fitness").ok()?;
    Some(Fitness {
        state: *STATES.get(usize::from(buffer.get_u8()))?,
        can_flush: buffer.get_u8() != 0,
        committed: buffer.get_u64_le(),
        applied: buffer.get_u64_le(),
    })
}

pub(crate) fn report_bytes(report: &NodeReport) -> Bytes {
    let state = STATES.iter().position(|state| *state == report.state).unwrap_or(0);
    let role = ROLES.iter().position(|role| *role == report.role).unwrap_or(0);
    let mut buffer = BytesMut::with_capacity(REPORT_BYTES);
    buffer.put_u8(REPORT_VERSION);
    buffer.put_u8(state as u8);
    buffer.put_u8(role as u8);
    for number in [
        report.last_index,
        report.committed_index,
        report.applied_index,
        report.topics,
        report.sessions,
        report.transfer.map_or(0, |transfer| transfer.received_bytes),
        report.transfer.map_or(0, |transfer| transfer.file_bytes),
    ] {
        buffer.put_u64_le(number);
    }
    if let Some(backlog) = report.backlog {
        buffer.put_u64_le(backlog.sessions_behind);
        buffer.put_u64_le(backlog.oldest_behind_ms);
        buffer.put_u64_le(backlog.logins_waiting);
        buffer.put_u64_le(backlog.oldest_login_ms);
        buffer.put_u64_le(backlog.congested_ms);
        report.retained_ms.into_iter().for_each(|ms| buffer.put_u64_le(ms));
        report.clock_offset_ms.into_iter().for_each(|ms| buffer.put_i64_le(ms));
    }
    buffer.freeze()
}

pub(crate) fn take_report(mut buffer: Bytes) -> Result<NodeReport, CodecError> {
    need(&buffer, REPORT_BYTES, "report")?;
    let version = buffer.get_u8();
    if version != REPORT_VERSION {
        return Err(CodecError::Illegal { what: "report version", value: u64::from(version) });
    }
    let state = buffer.get_u8();
    let illegal = CodecError::Illegal { what: "state", value: u64::from(state) };
    let state = *STATES.get(usize::from(state)).ok_or(illegal)?;
    let role = buffer.get_u8();
    let illegal = CodecError::Illegal { what: "role", value: u64::from(role) };
    let role = *ROLES.get(usize::from(role)).ok_or(illegal)?;
    let mut number = || buffer.get_u64_le();
    Ok(NodeReport {
        state,
        role,
        last_index: number(),
        committed_index: number(),
        applied_index: number(),
        topics: number(),
        sessions: number(),
        transfer: {
            let (received_bytes, file_bytes) = (number(), number());
            (file_bytes > 0).then_some(Transfer { received_bytes, file_bytes })
        },
        backlog: take_backlog(&mut buffer),
        retained_ms: buffer.try_get_u64_le().ok(),
        clock_offset_ms: buffer.try_get_i64_le().ok(),
    })
}

fn take_backlog(buffer: &mut Bytes) -> Option<Backlog> {
    let mut number = || buffer.try_get_u64_le().ok();
    Some(Backlog {
        sessions_behind: number()?,
        oldest_behind_ms: number()?,
        logins_waiting: number()?,
        oldest_login_ms: number()?,
        congested_ms: number()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fitness_has_fixed_bytes_and_cut_ones_are_refused() {
        let fitness =
            Fitness { state: NodeState::Ready, can_flush: true, committed: 3, applied: 2 };
        let standing = Standing { is_known: true, has_majority: false };
        let time = MemberTime { machine_us: 5, common_us: -6, standing };
        let whole = fitness_bytes(fitness, time);
        assert_eq!((take_fitness(whole.clone()), take_time(&whole)), (Some(fitness), Some(time)));
        assert!((0..whole.len()).all(|cut| take_time(&whole[..cut]).is_none()));
        // The answer of an earlier release.
        let bytes = whole.slice(..FITNESS_BYTES);
        assert_eq!(bytes[..], [4, 1, 3, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(take_fitness(bytes.clone()), Some(fitness));
        assert!((0..bytes.len()).all(|cut| take_fitness(bytes.slice(..cut)).is_none()));
        assert_eq!(take_fitness(vec![99; FITNESS_BYTES].into()), None);
    }

    #[test]
    fn reports_come_back_in_every_state_and_role() {
        for state in STATES {
            for role in ROLES {
                let report = NodeReport {
                    state,
                    role,
                    last_index: 1,
                    committed_index: 2,
                    applied_index: 3,
                    topics: 4,
                    sessions: 5,
                    transfer: (role == Role::Learner)
                        .then_some(Transfer { received_bytes: 0, file_bytes: 6 }),
                    backlog: Some(Backlog { logins_waiting: 7, ..Backlog::default() }),
                    retained_ms: Some(8),
                    clock_offset_ms: Some(-9),
                };
                let bytes = report_bytes(&report);
                assert_eq!(take_report(bytes.clone()), Ok(report.clone()));
                let of_earlier_release = NodeReport {
                    backlog: None,
                    retained_ms: None,
                    clock_offset_ms: None,
                    ..report
                };
                assert_eq!(take_report(bytes.slice(..REPORT_BYTES)), Ok(of_earlier_release));
                for cut in 0..REPORT_BYTES {
                    assert!(take_report(bytes.slice(..cut)).is_err(), "cut at {cut}");
                }
            }
        }
        assert!(take_report(vec![1, 99, 0].into()).is_err());
    }
}
