//! Reads the event stream and the bulk streams of one connection and passes events to local streams.
//!
//! A full backlog stops the reading of events, which flow control then holds back at the node. Bulk streams are still
//! read: a node can open only a few of them, and ends the connection of a client that leaves one unread.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use super::end::End;
use super::failure_detector::LastSeen;
use crate::deliveries::{SubscriptionState, Taken, Violation};
use crate::shared::Shared;
use quorate_model::id::Position;
use quorate_protocol::delivery::{BulkMessage, BulkPurpose, EventMessage};
use quorate_protocol::{DecodeError, ErrorCode, kind};
use quorate_transport::{Connection, Frame, FrameReceiver, ReceiveError};

/// Frames taken from one stream before the others are served.
const TURN_FRAMES_MAX: usize = 1_024;
/// Limit of deltas among those frames: a delta of a few bytes expands to a whole value.
const TURN_DELTAS_MAX: u32 = 32;

/// Content of a one-way stream of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// Unknown until its first frame.
    New,
    Events,
    Initial(u64, Position),
    Rows(u64),
}

/// The next step for a stream whose frames were processed.
enum Next {
    /// Read more.
    Read(Source),
    /// Wait with this event for a bulk stream.
    Hold(EventMessage),
    /// It has ended.
    Finished,
}

type Arrival = (Source, FrameReceiver, Result<Option<Frame>, ReceiveError>);

/// The streams of one connection.
struct Streams<'a> {
    shared: &'a Shared,
    arriving: FuturesUnordered<BoxFuture<'static, Arrival>>,
    /// Streams of events that are read again when the backlog has room.
    resting: Vec<(Source, FrameReceiver)>,
    /// Events that wait for a bulk stream; at most one of each log.
    held: Vec<(EventMessage, FrameReceiver)>,
    /// What has arrived of bulk streams before their announcement, since it may belong after a reset.
    early: BTreeMap<u64, (Position, Vec<BulkMessage>)>,
}

/// Delivers until the connection ends.
pub(crate) async fn deliver(shared: &Shared, last_seen: &LastSeen, connection: &Connection) -> End {
    let arriving = FuturesUnordered::new();
    let mut streams =
        Streams { shared, arriving, resting: Vec::new(), held: Vec::new(), early: BTreeMap::new() };
    loop {
        shared.deliveries().flush(shared.age_ms());
        let blocked = shared.backlog.is_full();
        if !blocked {
            streams.wake();
        }
        tokio::select! {
            accepted = connection.accept_uni() => match accepted {
                Ok(receiver) => streams.read(Source::New, receiver),
                Err(_) => return End::Lost,
            },
            Some((source, receiver, result)) = streams.arriving.next() => {
                let Ok(Some(frame)) = result else { return End::Lost };
                last_seen.now(shared.clock.now());
                shared.is_delivering().await;
                if let Err(end) = streams.turn(source, receiver, frame) {
                    return end;
                }
            }
            () = shared.backlog.until_not_full(), if blocked => {}
            () = shared.to_deliver.notified() => {}
        }
    }
}

impl Streams<'_> {
    /// Waits for the next frame of a stream.
    fn read(&self, source: Source, mut receiver: FrameReceiver) {
        self.arriving.push(Box::pin(async move {
            let result = receiver.next().await;
            (source, receiver, result)
        }));
    }

    /// The backlog has room: paused streams are read again.
    fn wake(&mut self) {
        for (source, receiver) in std::mem::take(&mut self.resting) {
            self.read(source, receiver);
        }
    }

    /// Processes a frame and those that have arrived after it.
    fn turn(&mut self, source: Source, receiver: FrameReceiver, frame: Frame) -> Result<(), End> {
        let shared = self.shared;
        let mut released = Vec::new();
        let mut next = Some((source, receiver, frame));
        while let Some((source, mut receiver, frame)) = next {
            match self.take(source, frame, &mut receiver)? {
                Next::Read(source @ (Source::New | Source::Rows(_))) => self.read(source, receiver),
                // Retained values do not count in the backlog.
                Next::Read(source @ Source::Initial(..)) if shared.config.retain_values => {
                    self.read(source, receiver);
                }
                Next::Read(source) => self.resting.push((source, receiver)),
                Next::Hold(event) => self.held.push((event, receiver)),
                Next::Finished => {}
            }
            // A bulk stream has advanced: it may have introduced the topic of the waiting event.
            let has_advanced = self.take_announced()? || source != Source::Events;
            let held = if has_advanced { std::mem::take(&mut self.held) } else { Vec::new() };
            for (event, mut receiver) in held {
                let waits = take_event(shared, &mut shared.deliveries(), event)?;
                match waits {
                    Some(event) => self.held.push((event, receiver)),
                    None => match receiver.buffered().map_err(|_| End::Lost)? {
                        Some(frame) => released.push((Source::Events, receiver, frame)),
                        None => self.resting.push((Source::Events, receiver)),
                    },
                }
            }
            next = released.pop();
        }
        Ok(())
    }

    /// Processes the early bulk streams whose announcement has arrived, and returns whether there were any.
    fn take_announced(&mut self) -> Result<bool, End> {
        if self.early.is_empty() {
            return Ok(false);
        }
        let mut deliveries = self.shared.deliveries();
        let announced: Vec<_> =
            self.early.extract_if(.., |bulk, _| !deliveries.is_early(*bulk)).collect();
        let has_any = !announced.is_empty();
        for (bulk, (position, messages)) in announced {
            for message in messages {
                take_initial(self.shared, &mut deliveries, bulk, position, message)?;
            }
        }
        Ok(has_any)
    }

    fn take(
        &mut self,
        mut source: Source,
        frame: Frame,
        receiver: &mut FrameReceiver,
    ) -> Result<Next, End> {
        let shared = self.shared;
        let mut deliveries = shared.deliveries();
        let mut next = Some(frame);
        let mut deltas = 0;
        for _ in 0..TURN_FRAMES_MAX {
            let Some(Frame { kind, body }) = next else { break };
            deltas += u32::from(kind == kind::DELTA);
            match self.frame(source, kind, body, &mut deliveries)? {
                Next::Read(now) => source = now,
                other => return Ok(other),
            }
            if deltas == TURN_DELTAS_MAX {
                return Ok(Next::Read(source));
            }
            next = receiver.buffered().map_err(|_| End::Lost)?;
        }
        if let Some(Frame { kind, body }) = next {
            // The limit is reached; the frame that was taken out last still has to be processed.
            return self.frame(source, kind, body, &mut deliveries);
        }
        Ok(Next::Read(source))
    }

    fn frame(
        &mut self,
        source: Source,
        kind: u8,
        body: Bytes,
        deliveries: &mut SubscriptionState,
    ) -> Result<Next, End> {
        let shared = self.shared;
        match source {
            Source::New if kind == kind::EVENTS => {
                let begin = EventMessage::decode(kind, body).map_err(broken)?;
                take_event(shared, deliveries, begin)?;
                Ok(Next::Read(Source::Events))
            }
            Source::New => match BulkMessage::decode(kind, body).map_err(broken)? {
                BulkMessage::Begin(begin) => Ok(match begin.purpose {
                    BulkPurpose::Initial(_) => {
                        if deliveries.is_early(begin.bulk) {
                            self.early.insert(begin.bulk, (begin.position, Vec::new()));
                        }
                        Next::Read(Source::Initial(begin.bulk, begin.position))
                    }
                    BulkPurpose::Fetch(correlation) => Next::Read(Source::Rows(correlation)),
                }),
                _ => Err(End::Broken(ErrorCode::UnexpectedMessage)),
            },
            Source::Events => {
                let event = EventMessage::decode(kind, body).map_err(broken)?;
                Ok(match take_event(shared, deliveries, event)? {
                    Some(held) => Next::Hold(held),
                    None => Next::Read(source),
                })
            }
            Source::Initial(bulk, position) => {
                let message = BulkMessage::decode(kind, body).map_err(broken)?;
                let is_end = matches!(message, BulkMessage::End { .. });
                match self.early.get_mut(&bulk) {
                    Some((_, messages)) => messages.push(message),
                    None => take_initial(shared, deliveries, bulk, position, message)?,
                }
                Ok(if is_end { Next::Finished } else { Next::Read(source) })
            }
            Source::Rows(correlation) => {
                let message = BulkMessage::decode(kind, body).map_err(broken)?;
                let is_end = matches!(message, BulkMessage::End { .. });
                shared.outbox().read_bulk(correlation, message);
                Ok(if is_end { Next::Finished } else { Next::Read(source) })
            }
        }
    }
}

fn take_initial(
    shared: &Shared,
    deliveries: &mut SubscriptionState,
    bulk: u64,
    position: Position,
    message: BulkMessage,
) -> Result<(), End> {
    let taken = deliveries.bulk(bulk, position, message).map_err(|_| out_of_place())?;
    settle(shared, deliveries, &taken, position.index.is_local());
    Ok(())
}

/// Returns the event if it has to wait.
fn take_event(
    shared: &Shared,
    deliveries: &mut SubscriptionState,
    event: EventMessage,
) -> Result<Option<EventMessage>, End> {
    let is_local = event.position().index.is_local();
    let taken = deliveries.event(event).map_err(|violation| match violation {
        // The next connection sends the value as a whole.
        Violation::Delta => End::Lost,
        _ => out_of_place(),
    });
    match taken? {
        Taken::Later(event) => Ok(Some(event)),
        taken => {
            settle(shared, deliveries, &taken, is_local);
            Ok(None)
        }
    }
}

/// Updates the selections. Lock order: the outbox is locked inside the deliveries, never the other way.
fn settle(shared: &Shared, deliveries: &mut SubscriptionState, taken: &Taken, is_local: bool) {
    match taken {
        Taken::Complete(requests) => {
            let mut outbox = shared.outbox();
            let current = outbox.delivered(requests, is_local);
            let finished = !outbox.selects_of(is_local).is_any_unfinished();
            drop(outbox);
            deliveries.mark_current(&current, finished, is_local);
        }
        Taken::Reset(position) => shared.outbox().selects_of(is_local).reset(*position),
        Taken::Done | Taken::Later(_) => {}
    }
}

fn broken(error: DecodeError) -> End {
    End::Broken(error.code())
}

fn out_of_place() -> End {
    End::Broken(ErrorCode::UnexpectedMessage)
}
