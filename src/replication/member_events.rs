//! Lets a node read past events from the other members, if its own log begins later than theirs.
//!
//! ```text
//! request = lineage u64
//! answer  = entry u64, after which the member has all events
//!
//! request = lineage u64 · index u64 · ordinal u32 · last entry u64 · offset u64
//! answer  = length u64 · at most a frame of the encoded events after that position, from the offset on
//! ```
//!
//! A member of another lineage, or one whose state is known to be wrong, does not answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use futures::future::join_all;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::cluster::{CallPurpose, PeerFault};
use crate::core::Core;
use crate::log_state::replay::journal_reader::MemberLogs;
use crate::log_state::replay::outline::transfer::ANSWER_BYTES_MAX;
use crate::status::NodeState;
use quorate_domain::id::{Index, NodeId, Position};

/// How long a member may take to say where its log begins.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// How long those answers are used, so that a fleet's resumes share one question.
const STARTS_VALID: Duration = Duration::from_secs(1);
/// How long a member may take for one page. It may have to load a snapshot first.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the members are asked before events count as gone, while a member that may have them does not answer.
const ATTEMPTS: usize = 3;
/// How often the members are asked without a reader, so that the start of a member's log is known when the member fails.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long after its last answer the events of a member are awaited. This covers a reboot.
const ABSENCE_MAX: Duration = Duration::from_secs(300);

/// The entries after which the other members have all events.
#[derive(Debug, Default)]
pub(crate) struct MemberStarts(Mutex<Option<Answers>>);

#[derive(Debug, Clone)]
struct Answers {
    at: Instant,
    starts: Vec<(NodeId, Position)>,
    /// No connected member has been too slow to answer.
    are_complete: bool,
    /// The last answer of each member that is still awaited, with its time.
    last_starts: BTreeMap<NodeId, (Position, Instant)>,
}

/// Answers the other members from now on.
pub(crate) fn serve(core: &Arc<Core>) {
    let weak = Arc::downgrade(core);
    core.calls.handle(CallPurpose::Events, move |mut request: Bytes| {
        let lineage = request.try_get_u64_le().ok();
        let is_sound = |core: &Arc<Core>| {
            Some(core.lineage().0) == lineage && core.current_state() != NodeState::Quarantined
        };
        let history = weak.upgrade().filter(is_sound).map(|core| core.history.clone());
        async move {
            let history = history?;
            if request.is_empty() {
                return Some(Bytes::copy_from_slice(&history.first_readable().to_le_bytes()));
            }
            let index = Index(request.try_get_u64_le().ok()?);
            let after = Position { index, ordinal: request.try_get_u32_le().ok()? };
            let last = request.try_get_u64_le().ok()?;
            let offset = usize::try_from(request.try_get_u64_le().ok()?).ok()?;
            let events = history.export(after, last).await?;
            let rest = events.get(offset..)?;
            let part = rest.get(..ANSWER_BYTES_MAX).unwrap_or(rest);
            Some([&(events.len() as u64).to_le_bytes(), part].concat().into())
        }
    });
}

/// The oldest position after which another member has all events; `None` if no member answers. Slow members are asked again,
/// unless a member has the events after `wanted`.
pub(crate) async fn first_readable(core: &Arc<Core>, wanted: Position) -> Option<Position> {
    let mut first = None;
    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            tokio::time::sleep(STARTS_VALID).await;
        }
        let answers = answers(core).await?;
        first = answers.starts.iter().map(|(_, start)| *start).min();
        if answers.are_complete || first.is_some_and(|first| first <= wanted) {
            break;
        }
    }
    first
}

/// The oldest position after which a member had all events, by the last answers of the members.
pub(crate) async fn first_awaited(core: &Arc<Core>) -> Option<Position> {
    answers(core).await?.last_starts.into_values().map(|(start, _)| start).min()
}

/// Keeps the answers of the members recent.
pub(crate) async fn refresh(core: Arc<Core>) {
    loop {
        answers(&core).await;
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

/// The access of a journal reader to the other members.
pub(crate) fn logs(core: &Arc<Core>) -> MemberLogs {
    let core = Arc::clone(core);
    MemberLogs(Arc::new(move |after, last| Box::pin(fetch(Arc::clone(&core), after, last))))
}

async fn fetch(core: Arc<Core>, after: Position, last: u64) -> Option<Bytes> {
    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            tokio::time::sleep(STARTS_VALID).await;
        }
        let Answers { mut starts, are_complete, .. } = answers(&core).await?;
        starts.retain(|(_, start)| *start <= after);
        if starts.is_empty() && are_complete {
            break;
        }
        for (member, _) in starts {
            if let Some(events) = fetch_from(&core, member, after, last).await {
                return Some(events);
            }
        }
    }
    None
}

async fn fetch_from(core: &Core, member: NodeId, after: Position, last: u64) -> Option<Bytes> {
    let mut events = Vec::new();
    loop {
        let mut request = core.lineage().0.to_le_bytes().to_vec();
        request.put_u64_le(after.index.0);
        request.put_u32_le(after.ordinal);
        request.put_u64_le(last);
        request.put_u64_le(events.len() as u64);
        let mut part =
            core.calls.call(member, CallPurpose::Events, &request, PAGE_TIMEOUT).await.ok()?;
        let length = part.try_get_u64_le().ok().filter(|_| !part.is_empty())?;
        events.extend_from_slice(&part);
        if events.len() as u64 >= length {
            return Some(events.into());
        }
    }
}

/// The recent answers of the members; `None` if the node stops. A task asks them, so that a caller which is no longer polled
/// holds up no other.
async fn answers(core: &Arc<Core>) -> Option<Answers> {
    let recent = |core: &Core, known: &Option<Answers>| {
        known.clone().filter(|answers| core.clock.since(answers.at) < STARTS_VALID)
    };
    if let Some(answers) = core.member_starts.0.try_lock().ok().and_then(|it| recent(core, &it)) {
        return Some(answers);
    }
    let shared = Arc::clone(core);
    let asking = async move {
        let mut known = shared.member_starts.0.lock().await;
        match recent(&shared, &known) {
            Some(answers) => answers,
            None => {
                let answers = ask_members(&shared, known.as_ref()).await;
                known.insert(answers).clone()
            }
        }
    };
    core.rpc_server.supervisor.complete("starts of the members' logs", asking).await.ok()
}

async fn ask_members(core: &Core, former: Option<&Answers>) -> Answers {
    let request = core.lineage().0.to_le_bytes();
    let ask = |member| async move {
        (member, core.calls.call(member, CallPurpose::Events, &request, START_TIMEOUT).await)
    };
    let answers = join_all(core.peers.connected().into_iter().map(ask)).await;
    let are_complete = !answers.iter().any(|(_, it)| matches!(it, Err(PeerFault::Deadline)));
    let start = |(member, answer): (NodeId, Result<Bytes, PeerFault>)| {
        Some((member, Position::end_of_entry(answer.ok()?.try_get_u64_le().ok()?)))
    };
    let starts: Vec<_> = answers.into_iter().filter_map(start).collect();
    let at = core.clock.now();
    let roster = core.peers.roster();
    let mut last_starts = former.map(|it| it.last_starts.clone()).unwrap_or_default();
    if former.is_none() {
        // A voter that has been absent since this node started may have any event.
        let others = roster.voters().filter(|voter| voter.id != core.member.id);
        last_starts.extend(others.map(|voter| (voter.id, (Position::START, at))));
    }
    last_starts.extend(starts.iter().map(|(member, start)| (*member, (*start, at))));
    last_starts.retain(|member, (_, answered)| {
        roster.name(*member).is_some() && at < *answered + ABSENCE_MAX
    });
    Answers { at, starts, are_complete, last_starts }
}
