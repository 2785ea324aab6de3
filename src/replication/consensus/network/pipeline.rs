//! The leader's end of an append lane.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::time::Instant;

use super::announcements::Announcer;
use super::spacing::{Spacing, reach};
use super::unanswered::{Form, Unanswered};
use super::{
    AppendAnswer, FRAME_ACCEPTED, FRAME_FLUSHED, FRAME_NOTICE, PeerClient, RETRY, garbled,
    queue_append, unreachable,
};
use crate::cluster::{Lane, PeerFault, Peers};
use crate::consensus::append_frame::{append_head_bytes, take_accepted};
use crate::consensus::log_agreement::{LogAgreement, TailProbe};
use crate::consensus::raft_types::{LogId, Types};
use crate::members::feed::leader::without_fed_entries;
use crate::peer::{ABANDONED, FrameReceiver, FrameSender, transfer_time_max};
use quorate_domain::id::NodeId;
use quorate_runtime::clock::Clock;

/// Unanswered append requests per follower on a short link; [`Spacing`] adds to them on a long one. More would only fill
/// the receiver with requests of one entry each; fewer leave the wire idle during a flush.
const APPENDS_IN_FLIGHT: usize = 4;
/// A follower that answers nothing for this long after its requests have had time to arrive gets them again on a new
/// stream.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Before a stream ends, so that the engine has prepared the next step of its search in the follower's log. Otherwise the
/// library sends the commit index first, and waits a round trip for the answer.
const END_PAUSE: Duration = Duration::from_millis(1);
/// How long an append stream waits for its peer to connect before it reports it unreachable again.
/// The library pauses between requests of a stream, not between streams that never opened: without
/// this wait the leader would try a dead follower thousands of times a second.
const CONNECT_WAIT: Duration = Duration::from_millis(250);

impl PeerClient {
    /// Opens a lane for these requests, and gives their answers.
    pub(super) async fn open_pipeline(
        &mut self,
        input: BoxStream<'static, AppendEntriesRequest<Types>>,
    ) -> Result<BoxStream<'_, AppendAnswer>, RPCError<Types>> {
        let run = || self.peers.hello(NodeId(self.target)).map(|hello| hello.incarnation);
        let run_before = run();
        let (sender, receiver) = match self.peers.open(self.target, Lane::Append).await {
            Ok(lane) => lane,
            Err(fault) => {
                tokio::time::sleep(RETRY).await;
                self.peers.wait_connected(self.target, CONNECT_WAIT).await;
                return Err(unreachable(fault));
            }
        };
        // Another run may have answered meanwhile.
        let run = run().filter(|run| run_before == Some(*run));
        let pipeline = Pipeline {
            input: without_fed_entries(
                input,
                &self.peers,
                &self.log,
                NodeId(self.target),
                self.clock,
            ),
            sender,
            receiver,
            unanswered: Unanswered::new(self.reads.clone()),
            announcer: Announcer::new(&self.announcements, &self.peers, self.target),
            peers: &self.peers,
            follower: self.target,
            sent_at: self.clock.now(),
            state: PipelineState::Open,
            clock: self.clock,
            agreement: &mut self.agreement,
            run,
            held: None,
            probe: None,
            is_used: false,
        };
        let pause = futures::stream::unfold((), async |()| {
            tokio::time::sleep(END_PAUSE).await;
            None
        });
        Ok(futures::stream::unfold(pipeline, Pipeline::step).chain(pause).boxed())
    }
}

/// One append stream to one follower.
struct Pipeline<'s> {
    input: BoxStream<'static, AppendEntriesRequest<Types>>,
    sender: FrameSender,
    receiver: FrameReceiver,
    unanswered: Unanswered,
    announcer: Announcer,
    peers: &'s Peers,
    follower: u64,
    /// When the last request that needs an answer was sent.
    sent_at: Instant,
    state: PipelineState,
    clock: Clock,
    agreement: &'s mut LogAgreement,
    /// The follower's run, if it is certain.
    run: Option<u64>,
    /// Waits for the answers to the questions of the agreement.
    held: Option<AppendEntriesRequest<Types>>,
    /// The request that was sent right behind questions, until it is answered.
    probe: Option<TailProbe>,
    /// Something was sent to the follower.
    is_used: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PipelineState {
    Open,
    /// The library has no more requests for this stream; answers are still missing.
    Finishing,
    /// The last answer, or an error, was returned.
    Ended,
}

impl Pipeline<'_> {
    /// The next answer; sends requests while it waits.
    async fn step(mut self) -> Option<(AppendAnswer, Self)> {
        if self.state == PipelineState::Ended {
            return None;
        }
        let mut due = self.clock.now() + PROGRESS_TIMEOUT;
        let stalled = tokio::time::sleep_until(due);
        tokio::pin!(stalled);
        let fault = loop {
            let open = self.state == PipelineState::Open;
            if open
                && let Some(index) = self.announcer.take_due()
                && self.sender.queue(FRAME_FLUSHED, &index.to_le_bytes()).is_err()
            {
                break unreachable(PeerFault::Closed);
            }
            let in_flight = self.unanswered.count();
            let busy = self.sender.queued_bytes() > 0;
            let room_at = (open && !busy && self.held.is_none()).then(|| self.room_at()).flatten();
            let room = room_at.is_some_and(|at| at <= self.clock.now());
            tokio::select! {
                biased;
                frame = self.receiver.next() => match frame {
                    Ok(Some(frame)) if frame.kind == FRAME_ACCEPTED => {
                        let answer = match take_accepted(frame.body) {
                            Ok(answer) => answer,
                            Err(error) => break garbled(error),
                        };
                        let is_passed = self.unanswered.answered(&answer);
                        if let Some(probe) = &mut self.probe {
                            let Some(answer) = probe.answered(answer) else { continue };
                            self.probe = None;
                            return Some((Ok(answer), self));
                        }
                        let Some(request) = self.held.take() else {
                            if !is_passed {
                                continue;
                            }
                            return Some((Ok(answer), self));
                        };
                        match self.question_answered(answer, request) {
                            Ok(Some(answer)) => return Some((Ok(answer), self)),
                            Ok(None) => {}
                            Err(fault) => break unreachable(fault),
                        }
                    }
                    Ok(None) if in_flight == 0 && !open => return None,
                    _ => break unreachable(PeerFault::Closed),
                },
                sent = self.sender.flush(), if busy => {
                    if sent.is_err() {
                        break unreachable(PeerFault::Closed);
                    }
                }
                request = self.input.next(), if room => match request {
                    Some(request) if self.agreement.is_stuck(&request) => {
                        break unreachable(PeerFault::Closed);
                    }
                    Some(mut request) => {
                        self.announcer.guard(&mut request);
                        if in_flight == 0 {
                            // Only the wait for an answer counts, not the wait for work.
                            due = self.clock.now() + PROGRESS_TIMEOUT;
                        }
                        match self.send(request) {
                            Ok(Some(answer)) => return Some((Ok(answer), self)),
                            Ok(None) => {}
                            Err(_) => break unreachable(PeerFault::Closed),
                        }
                    }
                    None if !self.is_used => return None,
                    None => {
                        self.state = PipelineState::Finishing;
                        if self.sender.finish().await.is_err() {
                            break unreachable(PeerFault::Closed);
                        }
                    }
                },
                () = self.announcer.flush_completed(), if open => {}
                () = reach(room_at), if !room => {}
                () = &mut stalled, if in_flight > 0 => {
                    let deadline = due + transfer_time_max(self.unanswered.bytes());
                    if self.clock.now() >= deadline {
                        break unreachable(PeerFault::Deadline);
                    }
                    stalled.as_mut().reset(deadline);
                }
            }
        };
        // What has not been sent would share the link with its repetition.
        self.sender.reset(ABANDONED);
        if !self.is_used {
            // A member that repairs its log ends each stream at once, and with it the library's pause.
            tokio::time::sleep(RETRY).await;
        }
        self.state = PipelineState::Ended;
        Some((Err(fault), self))
    }

    /// From when on the next request may be sent; `None` if that needs an answer first.
    fn room_at(&self) -> Option<Instant> {
        let Some(further) = self.unanswered.count().checked_sub(APPENDS_IN_FLIGHT) else {
            return Some(self.sent_at);
        };
        let spacing = Spacing::of(self.peers.round_trip(self.follower));
        let at = spacing.next_after(self.sent_at, further)?;
        (self.unanswered.bytes() < spacing.bytes()).then_some(at)
    }

    /// Takes the answer to a question before `request`; gives the answer for the library, if that is known now.
    fn question_answered(
        &mut self,
        answer: AppendResult<Types>,
        request: AppendEntriesRequest<Types>,
    ) -> Result<Option<AppendResult<Types>>, PeerFault> {
        self.agreement.answered(&answer, self.run);
        if matches!(answer, Err(AppendError::HigherVote(_))) {
            return Ok(Some(answer));
        }
        if answer.is_ok() && self.unanswered.count() > 0 {
            self.held = Some(request);
            return Ok(None);
        }
        if let Some(last) = self.agreement.answer(&request, self.run) {
            // The follower's end of the lane would take another round trip.
            self.state = PipelineState::Ended;
            return Ok(Some(Ok(Some(last))));
        }
        // The follower has ended the lane after a negative answer.
        answer.map_err(|_| PeerFault::Closed)?;
        self.queue(&request).map(|()| None).map_err(|_| PeerFault::Closed)
    }

    /// Sends a request, or questions before it; or answers it, if the follower holds its entries.
    fn send(
        &mut self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<Option<AppendResult<Types>>, crate::peer::SendError> {
        if self.unanswered.count() == 0 {
            if let Some(last) =
                answer_for_follower(&self.unanswered, self.agreement, &request, self.run)
            {
                return Ok(Some(Ok(Some(last))));
            }
            if let Some((questions, probe)) = self.agreement.tail_probe(&request) {
                self.probe = Some(probe);
                questions.iter().try_for_each(|question| self.queue(question))?;
                return self.queue(&request).map(|()| None);
            }
            let questions = self.agreement.questions(&request);
            if !questions.is_empty() {
                self.held = Some(request);
                return questions
                    .iter()
                    .try_for_each(|question| self.queue(question))
                    .map(|()| None);
            }
        }
        self.queue(&request).map(|()| None)
    }

    fn queue(
        &mut self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<(), crate::peer::SendError> {
        if self.unanswered.sent(request) == Form::Notice {
            return self.sender.queue(FRAME_NOTICE, &append_head_bytes(request));
        }
        self.is_used = true;
        self.sent_at = self.clock.now();
        self.announcer.sent(request);
        queue_append(&mut self.sender, request)
    }
}

/// The answer to a request that need not be sent, because the follower's run `run` is known to hold its entries.
///
/// The library takes any answer for a sign that the follower follows this leader now, and would confirm a waiting read by
/// it. The answers to the questions may be older than that read, so the request is sent then.
fn answer_for_follower(
    unanswered: &Unanswered,
    agreement: &mut LogAgreement,
    request: &AppendEntriesRequest<Types>,
    run: Option<u64>,
) -> Option<LogId> {
    if unanswered.is_read_waiting() { None } else { agreement.answer(request, run) }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use openraft::entry::RaftEntry;
    use quorate_storage::disk::SimulatedDisk;
    use quorate_storage::{Log, LogOptions};

    use super::super::unanswered::WaitingReads;
    use super::*;
    use crate::consensus::raft_types::{Entry, Leader, Vote, log_id};

    #[test]
    fn no_request_is_answered_for_the_follower_while_a_read_waits() {
        let disk = Arc::new(SimulatedDisk::new());
        let (log, _writer, _) = Log::open(disk, Path::new("log"), LogOptions::new(1, 2)).unwrap();
        let request = AppendEntriesRequest {
            vote: Vote { leader_id: Leader { term: 2, voted_for: 1 }, committed: true },
            prev_log_id: Some(log_id(1, 9)),
            entries: vec![Entry::new_blank(log_id(1, 10))],
            leader_commit: None,
        };
        let (mut agreement, run) = (LogAgreement::new(log), Some(7));
        agreement.questions(&request);
        agreement.answered(&Ok(Some(log_id(1, 50))), run);

        // The follower may have voted for another leader between its answer and this read.
        let reads = WaitingReads::default();
        let lane = Unanswered::new(reads.clone());
        let read = reads.begin();
        assert_eq!(answer_for_follower(&lane, &mut agreement, &request, run), None);
        drop(read);
        assert_eq!(answer_for_follower(&lane, &mut agreement, &request, run), Some(log_id(1, 9)));
    }
}
