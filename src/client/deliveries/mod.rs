//! The session's subscriptions: their topics, the position up to which events have been received, and
//! the routing of events to local streams.
//!
//! Plain state without I/O. It takes decoded frames of the event stream and of bulk streams, drops
//! duplicates, and queues the events of each local stream.

pub(super) mod backlog;
pub(super) mod batches;
pub(super) mod compaction;
pub(super) mod event;
mod event_queue;
mod event_stream;
mod local_streams;
#[cfg(test)]
mod tests;
mod topic_table;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use backlog::Backlog;
use event::{Event, Topic};
pub(super) use event_queue::Reader;
use event_queue::Role;
use event_stream::Stream;
use local_streams::LocalStreams;
pub(super) use local_streams::StreamKind;
use topic_table::{Known, KnownTopics};

use quorate_model::id::{Index, LOCAL, Lineage, Position, TopicId};
use quorate_model::topic::headers::Headers;
use quorate_protocol::delivery::{BulkMessage, EventMessage};
use quorate_protocol::handshake::{LocalPosition, ResetReason};
use quorate_runtime::entropy::HashMap;

/// The node broke the protocol; the connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("an event before the head of the event stream")]
    NoHead,
    #[error("a second head of the event stream")]
    SecondHead,
    #[error("a value of a topic that was never introduced")]
    UnknownTopic,
    // The next connection receives the value as a whole.
    #[error("a delta to a value that this session does not have")]
    Delta,
    #[error("a bulk stream that does not begin with its head, or continues after its end")]
    Bulk,
}

/// Position of the newest event when a selection was sent; `None`: events had not begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct SelectionMark(Option<Position>);

/// Result of taking an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Taken {
    /// It has been processed.
    Done,
    /// It refers to a bulk stream that has not been read far enough; the event is returned.
    Later(EventMessage),
    /// The initial values of these selections (0: of everything) are complete.
    Complete(Vec<u64>),
    /// The session was reset: later events follow this position.
    Reset(Position),
}

/// Announced initial values.
#[derive(Debug)]
struct Announced {
    /// The selection that they belong to.
    request: u64,
    /// The bulk stream that carries them; `None`: it is complete, or there was nothing to send.
    bulk: Option<u64>,
}

/// Whether the events are a replay from the start position that the session asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Replay {
    /// No, or no longer.
    Over,
    /// Yes; the end of the replay is not known yet.
    Started,
    /// Yes, up to this position.
    Until(Position),
}

/// The state of a session's events on the client.
#[derive(Debug)]
pub(super) struct SubscriptionState {
    retain_values: bool,
    /// Streams contain [`Event::Progress`].
    with_progress: bool,
    /// The events of the cluster's log; see [`Self::with_log`].
    log: LogEvents,
    /// The events of the local log of the node that serves the session.
    local: LogEvents,
    streams: LocalStreams,
    /// The reset that begins every local stream if the node could not start at the requested position.
    refused_start: Option<Event>,
}

/// The events of one log: the subscribed topics, and the position up to which events have been
/// received.
#[derive(Debug)]
struct LogEvents {
    lineage: Lineage,
    /// The newest event taken.
    newest: Position,
    /// The last listener notified at that position; listeners are notified in rising order.
    newest_listener: Option<u32>,
    /// Every event up to here has been taken; `None` before the first event stream has begun.
    complete: Option<Position>,
    /// Where the session's first event stream began.
    first: Option<Position>,
    replay: Replay,
    stream: Stream,
    /// Any event has been received.
    has_events: bool,
    topics: KnownTopics,
    /// Initial values that are not complete, in the order of their announcement.
    announced: VecDeque<Announced>,
    /// The positions at which topics were unsubscribed, for topics that an unfinished bulk stream may
    /// still contain.
    ended: HashMap<TopicId, Position>,
    /// Resets have discarded the bulk streams of this connection up to this number.
    void_bulks: u64,
    /// Topics that this node unsubscribed because the session was too slow. Other nodes do not know
    /// that: after a resume they would send these topics' updates without introducing the topics again.
    taken_too_slowly: BTreeSet<TopicId>,
}

impl LogEvents {
    fn new(lineage: Lineage, from: Option<Position>) -> Self {
        Self {
            lineage,
            newest: Position::START,
            newest_listener: None,
            complete: from,
            first: from,
            replay: if from.is_some() { Replay::Started } else { Replay::Over },
            stream: Stream::Headless { changes_owed: false },
            has_events: false,
            topics: KnownTopics::default(),
            announced: VecDeque::new(),
            ended: HashMap::default(),
            void_bulks: 0,
            taken_too_slowly: BTreeSet::new(),
        }
    }

    /// Whether no part of a command, and no initial value, is outstanding. `next`: the position of the event that
    /// follows, which shows the end of a command whose last event is not for this session.
    fn is_whole(&self, next: Option<Position>) -> bool {
        let has_ended = self.complete.is_none_or(|complete| complete >= self.newest)
            || next.is_some_and(|next| next.index > self.newest.index);
        let is_steady =
            matches!(self.stream, Stream::Flowing | Stream::Headless { changes_owed: false });
        // The bulk stream that begins a replay has no values.
        let without_values = usize::from(self.replay == Replay::Started);
        has_ended && is_steady && self.announced.len() <= without_values
    }

    /// The next event stream begins anew, mostly on another node.
    fn begin_again(&mut self) {
        let (topics, has_events) = (std::mem::take(&mut self.topics), self.has_events);
        *self = Self { topics, has_events, ..Self::new(self.lineage, None) };
    }
}

impl SubscriptionState {
    /// `from`: position at which the events start; `None`: with current values.
    pub(super) fn new(
        retain_values: bool,
        lineage: Lineage,
        from: Option<Position>,
        backlog: Arc<Backlog>,
    ) -> Self {
        Self {
            retain_values,
            with_progress: false,
            log: LogEvents::new(lineage, from),
            local: LogEvents::new(Lineage::default(), None),
            streams: LocalStreams::new(backlog),
            refused_start: None,
        }
    }

    /// Streams contain [`Event::Progress`] from now on.
    pub(super) fn pass_progress_on(&mut self) {
        self.with_progress = true;
    }

    /// Runs `act` on the state of one of the logs, which is swapped into the field `log` for the call.
    fn with_log<T>(&mut self, is_local: bool, act: impl FnOnce(&mut Self) -> T) -> T {
        if !is_local {
            return act(self);
        }
        std::mem::swap(&mut self.log, &mut self.local);
        let result = act(self);
        std::mem::swap(&mut self.log, &mut self.local);
        result
    }

    /// The session starts here with current values, not where it asked to.
    pub(super) fn refuse_start(&mut self, position: Position, reason: ResetReason) {
        self.log.complete = None;
        self.log.first = None;
        self.log.replay = Replay::Over;
        self.refused_start = Some(Event::Reset { position, reason, lineage: self.log.lineage });
    }

    /// The position to resume from. `None` asks for current values, as after a topic was unsubscribed
    /// for slowness: only then does a new node introduce it again. `unfinished`: position before the
    /// oldest unfinished change of selections; the node has to know what the session was subscribed to
    /// before it.
    pub(super) fn resume_position(
        &self,
        unfinished: Option<SelectionMark>,
    ) -> (Lineage, Option<Position>) {
        let held = match unfinished {
            None => self.log.complete,
            Some(SelectionMark(Some(position))) => Some(position),
            Some(SelectionMark(None)) => self.log.first,
        };
        let position = self.log.complete.min(held).filter(|_| self.log.taken_too_slowly.is_empty());
        (self.log.lineage, position)
    }

    /// How far the events of the node's local log have arrived, if they can continue there.
    pub(super) fn local_position(&self) -> Option<LocalPosition> {
        let LogEvents { lineage, complete, announced, taken_too_slowly, .. } = &self.local;
        let is_whole = announced.is_empty() && taken_too_slowly.is_empty();
        let position = complete.filter(|_| is_whole)?;
        Some(LocalPosition { lineage: *lineage, position })
    }

    /// Replayed events are still missing; a resume has to say so.
    pub(super) fn is_replaying(&self) -> bool {
        match self.log.replay {
            Replay::Over => false,
            Replay::Started => true,
            Replay::Until(end) => self.log.complete < Some(end),
        }
    }

    /// The end of the replay: `Position::START` if there is no replay, `None` if its end is not known
    /// yet.
    #[cfg(feature = "server")]
    pub(super) fn past_end(&self) -> Option<Position> {
        match self.log.replay {
            Replay::Over => Some(Position::START),
            Replay::Started => None,
            Replay::Until(end) => Some(end),
        }
    }

    /// The newest position, recorded when a change of selections is sent.
    pub(super) fn begun(&self) -> SelectionMark {
        SelectionMark(self.log.complete)
    }

    /// The index of the newest event received. The next node must have applied at least this index.
    pub(super) fn newest(&self) -> Index {
        self.log.newest.index
    }

    /// Adds a local stream of events. It starts with the matching topics that the session is subscribed
    /// to already.
    pub(super) fn subscribe(&mut self, sort: &StreamKind) -> (u64, Reader) {
        let (number, reader) = self.streams.add(sort.clone());
        if !matches!(sort, StreamKind::Listener)
            && let Some(waiting) = self.streams.waiting(number)
        {
            if let Some(reset) = &self.refused_start {
                waiting.push(reset.clone(), Role::Plain);
            }
            for log in [&mut self.log, &mut self.local] {
                log.topics.add_route(number, sort, |known| known.introduce(waiting, Role::Current));
            }
        }
        (number, reader)
    }

    /// The first batch of this local stream lasts until its [`Event::Current`], unless the stream replays the past.
    pub(super) fn await_current(&mut self, number: u64) {
        if let Some(waiting) = self.streams.waiting(number) {
            waiting.awaits_current = self.log.replay != Replay::Started;
        }
    }

    /// Reports these streams as current without any topic, because their selections were denied.
    pub(super) fn report_current(&mut self, numbers: &[u64]) {
        self.streams.push_current(numbers, self.log.newest);
    }

    /// Ends the batches of the local streams, unless that would split a command or initial values.
    fn end_batch_before(&mut self, next: Option<Position>) {
        if self.log.is_whole(next) && self.local.is_whole(None) {
            self.streams.end_batch();
        }
    }

    /// Removes a local stream of events; returns its kind if it existed.
    pub(super) fn unsubscribe(&mut self, number: u64) -> Option<StreamKind> {
        let removed = self.streams.remove(number)?;
        if !matches!(removed, StreamKind::Listener) {
            self.log.topics.remove_route(number, &removed);
            self.local.topics.remove_route(number, &removed);
        }
        Some(removed)
    }

    /// Whether the session has any subscription or listener, so that the node must send heartbeats.
    pub(super) fn is_listening(&self) -> bool {
        !self.streams.is_empty()
    }

    /// The session continues over a new connection, served by this node. `changes_owed`: the node sends
    /// unfinished changes of selections again.
    /// `local`: the lineage of that node's local log.
    pub(super) fn reconnected(
        &mut self,
        node: &Arc<str>,
        changes_owed: bool,
        local: Option<Lineage>,
    ) {
        self.end_batch_before(None);
        self.log.stream = Stream::Headless { changes_owed };
        (self.log.void_bulks, self.local.void_bulks) = (0, 0);
        self.forget_bulks();
        match local == Some(self.local.lineage) {
            true => self.with_log(true, |state| {
                state.log.stream = Stream::Headless { changes_owed: false };
                state.forget_bulks();
            }),
            false => self.local.begin_again(),
        }
        let position = self.log.newest;
        self.streams.push_all(&Event::Moved { position, node: Arc::clone(node) });
    }

    /// Forgets the topics of a lost session, and gives every local stream a reset.
    pub(super) fn renew(&mut self, lineage: Lineage, is_same_history: bool) {
        self.end_batch_before(None);
        let (position, reason) = match is_same_history {
            true => (self.log.newest, ResetReason::SelectionsChanged),
            false => (Position::START, ResetReason::OtherLineage),
        };
        self.log = LogEvents::new(lineage, None);
        self.local = LogEvents::new(Lineage::default(), None);
        self.refused_start = None;
        self.streams.push_all(&Event::Reset { position, reason, lineage });
        self.streams.list_again(false);
        self.streams.list_again(true);
    }

    /// These local streams have received all initial values or all initial notifications. `finished`: no
    /// change is unfinished in one of the logs, so no other node will repeat its notifications.
    pub(super) fn mark_current(&mut self, numbers: &[u64], finished: bool, is_local: bool) {
        self.streams.push_current(numbers, self.log.newest);
        if finished && (is_local || !self.is_replaying()) {
            self.streams.end_of_lists(is_local);
        }
    }

    /// Processes the next frame of an event stream. Its position shows which log it belongs to.
    pub(super) fn event(&mut self, message: EventMessage) -> Result<Taken, Violation> {
        let is_local = message.position().index.is_local();
        self.with_log(is_local, |state| state.event_of_log(message))
    }

    fn forget_bulks(&mut self) {
        self.log.announced.clear();
        self.log.ended.clear();
    }

    /// An announced bulk stream of initial values is not complete.
    fn awaits_bulk(&self) -> bool {
        self.log.announced.iter().any(|announced| announced.bulk.is_some())
    }

    /// Selections that are complete now. Initial values leave out what was announced before them, so the
    /// earlier ones have to be complete as well.
    fn completed(&mut self) -> Taken {
        let mut requests = Vec::new();
        while let Some(first) = self.log.announced.pop_front_if(|first| first.bulk.is_none()) {
            requests.push(first.request);
        }
        if requests.is_empty() { Taken::Done } else { Taken::Complete(requests) }
    }

    fn log_of_bulk(&self, bulk: u64) -> &LogEvents {
        if bulk & LOCAL == 0 { &self.log } else { &self.local }
    }

    /// The bulk stream of initial values with this number has been announced, and no reset has followed.
    fn is_announced(&self, bulk: u64) -> bool {
        self.log_of_bulk(bulk).announced.iter().any(|announced| announced.bulk == Some(bulk))
    }

    /// The announcement of this bulk stream is still to come. Their numbers rise within a connection.
    pub(super) fn is_early(&self, bulk: u64) -> bool {
        bulk > self.log_of_bulk(bulk).void_bulks && !self.is_announced(bulk)
    }

    /// Takes a frame of this bulk stream of initial values, as of this position, after its head and its
    /// announcement. Frames from before a reset are ignored.
    pub(super) fn bulk(
        &mut self,
        bulk: u64,
        as_of: Position,
        message: BulkMessage,
    ) -> Result<Taken, Violation> {
        let is_one = matches!(message, BulkMessage::Item { .. } | BulkMessage::End { .. });
        if is_one && !self.is_announced(bulk) {
            return Ok(Taken::Done);
        }
        self.with_log(bulk & LOCAL != 0, |state| state.bulk_of_log(bulk, as_of, message))
    }

    fn bulk_of_log(
        &mut self,
        bulk: u64,
        as_of: Position,
        message: BulkMessage,
    ) -> Result<Taken, Violation> {
        match message {
            BulkMessage::Item { version, topic, specification, path, value, headers } => {
                // The event stream is ahead of the bulk stream for a topic that is known.
                let has_ended = self.log.ended.get(&topic).is_some_and(|end| *end > as_of);
                if !self.log.topics.contains(topic) && !has_ended {
                    let set = Position { index: version, ordinal: 0 };
                    let position = if value.is_some() { set } else { as_of };
                    let topic = self.log.topics.describe(topic, specification, path);
                    // Without retained values, the backlog is all that limits the memory of a large selection.
                    let role = if self.retain_values { Role::Current } else { Role::Plain };
                    self.introduce(topic, version, position, (value, headers), role);
                }
                Ok(Taken::Done)
            }
            BulkMessage::End { .. } => {
                for announced in self.log.announced.iter_mut().filter(|one| one.bulk == Some(bulk))
                {
                    announced.bulk = None;
                }
                if !self.awaits_bulk() {
                    self.log.ended.clear();
                }
                if self.is_replaying() {
                    self.log.replay = Replay::Until(as_of);
                    // Events after it may have come already.
                    self.advance(self.log.newest, false);
                }
                Ok(self.completed())
            }
            BulkMessage::Begin(_) | BulkMessage::Row(_) => Err(Violation::Bulk),
        }
    }

    fn introduce(
        &mut self,
        topic: Topic,
        version: Index,
        position: Position,
        (value, headers): (Option<Bytes>, Headers),
        role: Role,
    ) {
        let id = topic.id;
        let routes = self.log.topics.share_routes(self.streams.routes(&topic.path));
        // A retained value has its own allocation, which the events share, so that the frame's memory is not kept.
        let own =
            |bytes: Bytes| if self.retain_values { Bytes::copy_from_slice(&bytes) } else { bytes };
        let value = value.map(own).map(Some);
        let topic = Arc::new(topic);
        // One command can set a topic more than once; an initial value is the last one.
        let version = Position { index: version, ordinal: u32::MAX };
        let mut known = Known { topic, version, position, value, headers, routes };
        for number in &*known.routes {
            if let Some(waiting) = self.streams.waiting(*number) {
                known.introduce(waiting, role);
            }
        }
        known.value.take_if(|_| !self.retain_values);
        self.log.taken_too_slowly.remove(&id);
        self.log.topics.insert(known);
    }

    /// Passes the waiting events to the program. `now_ms` is the client's age.
    pub(super) fn flush(&mut self, now_ms: u64) {
        self.end_batch_before(None);
        self.streams.flush(now_ms);
    }

    /// The session is over: every local stream ends after its queued events.
    pub(super) fn end(&mut self) {
        self.end_batch_before(None);
        self.streams.end();
        self.log.topics.clear();
        self.local.topics.clear();
    }
}
