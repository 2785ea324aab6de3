//! The local streams of events: which events each receives, and delivery to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::backlog::Backlog;
use super::event_queue::{Inbox, Reader, Role, Waiting};
use crate::deliveries::event::Event;
use quorate_model::id::{Position, TopicId};
use quorate_model::selector::Selector;
use quorate_model::topic::path::TopicPath;
use quorate_protocol::delivery::NotifiedChange;

/// Which events a local stream receives.
#[derive(Debug, Clone)]
pub(crate) enum StreamKind {
    /// Events of the subscribed topics that the selector matches.
    Topics(Arc<Selector>),
    /// Events of all subscribed topics. The stream selects nothing.
    Session,
    /// Notifications of the listener with the stream's own number.
    Listener,
}

impl StreamKind {
    /// The branches that contain all of its topics; the empty text is the root.
    pub(super) fn branches(&self) -> Vec<String> {
        match self {
            Self::Topics(selector) => selector.prefixes().collect(),
            Self::Session => vec![String::new()],
            Self::Listener => Vec::new(),
        }
    }

    /// Whether the stream receives the events of a subscribed topic.
    pub(super) fn receives(&self, path: &TopicPath) -> bool {
        match self {
            Self::Topics(selector) => selector.matches(path),
            Self::Session => true,
            Self::Listener => false,
        }
    }
}

/// One local stream of events.
#[derive(Debug)]
struct LocalStream {
    sort: StreamKind,
    inbox: Arc<Inbox>,
    waiting: Waiting,
    /// Its number is in the list of the next flush.
    is_due: bool,
    /// Topics that a listener was notified of during an unfinished change, as another node would repeat
    /// them.
    listed: Option<BTreeSet<TopicId>>,
    /// The same for topics of the node's local log.
    listed_locally: Option<BTreeSet<TopicId>>,
}

impl LocalStream {
    fn listed(&mut self, is_local: bool) -> &mut Option<BTreeSet<TopicId>> {
        if is_local { &mut self.listed_locally } else { &mut self.listed }
    }
}

impl Drop for LocalStream {
    fn drop(&mut self) {
        self.inbox.close();
    }
}

/// The local streams of a session, by their numbers.
#[derive(Debug)]
pub(super) struct LocalStreams {
    streams: BTreeMap<u64, LocalStream>,
    /// The streams by their branches, so that a new topic is not compared with every selector.
    by_branch: BTreeMap<String, BTreeSet<u64>>,
    /// The streams that have events, or the end of a batch, to pass on. Others cost a flush nothing.
    due: Vec<u64>,
    backlog: Arc<Backlog>,
    /// The number of the stream that was added last.
    last: u64,
    /// Scratch space for the routes of one topic.
    routes: Vec<u64>,
    /// The count of batch ends. A queue compares it when it is used, so an end costs nothing for idle streams.
    ends: u64,
    has_ended: bool,
}

impl LocalStreams {
    pub(super) fn new(backlog: Arc<Backlog>) -> Self {
        Self {
            streams: BTreeMap::new(),
            by_branch: BTreeMap::new(),
            due: Vec::new(),
            backlog,
            last: 0,
            routes: Vec::new(),
            ends: 0,
            has_ended: false,
        }
    }

    /// Adds a local stream; returns its number and the program's end of it.
    pub(super) fn add(&mut self, sort: StreamKind) -> (u64, Reader) {
        self.last += 1;
        let listed = matches!(sort, StreamKind::Listener).then(BTreeSet::new);
        let (waiting, listed_locally) = (Waiting::default(), listed.clone());
        let inbox = Inbox::new(Arc::clone(&self.backlog));
        let reader = Reader::new(Arc::clone(&inbox));
        let stream = LocalStream { sort, inbox, waiting, is_due: false, listed, listed_locally };
        if !self.has_ended {
            for branch in stream.sort.branches() {
                self.by_branch.entry(branch).or_default().insert(self.last);
            }
            self.streams.insert(self.last, stream);
        }
        (self.last, reader)
    }

    /// Ends the open batch of every stream.
    pub(super) fn end_batch(&mut self) {
        self.ends += 1;
    }

    /// Removes a local stream; returns its kind if it existed.
    pub(super) fn remove(&mut self, number: u64) -> Option<StreamKind> {
        let sort = self.streams.remove(&number)?.sort.clone();
        for branch in sort.branches() {
            if let Some(numbers) = self.by_branch.get_mut(&branch)
                && numbers.remove(&number)
                && numbers.is_empty()
            {
                self.by_branch.remove(&branch);
            }
        }
        Some(sort)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// The streams that receive events of the topic with this path.
    pub(super) fn routes(&mut self, path: &TopicPath) -> &[u64] {
        let text = path.as_str();
        let above = text.match_indices('/').filter_map(|(end, _)| text.get(..end));
        let near = above.chain(["", text]).filter_map(|branch| self.by_branch.get(branch));
        self.routes.clear();
        self.routes.extend(near.flatten());
        self.routes.sort_unstable();
        self.routes.dedup();
        self.routes.retain(|it| self.streams.get(it).is_some_and(|it| it.sort.receives(path)));
        &self.routes
    }

    /// The queue of a local stream, if it exists.
    pub(super) fn waiting(&mut self, number: u64) -> Option<&mut Waiting> {
        let stream = self.streams.get_mut(&number)?;
        if !std::mem::replace(&mut stream.is_due, true) {
            self.due.push(number);
        }
        Some(stream.waiting.after(self.ends))
    }

    /// Queues an event for these local streams; the last one gets it without a copy.
    pub(super) fn push(&mut self, routes: &[u64], event: Event, role: Role) {
        let Some((last, others)) = routes.split_last() else { return };
        for number in others {
            if let Some(waiting) = self.waiting(*number) {
                waiting.push(event.clone(), role);
            }
        }
        if let Some(waiting) = self.waiting(*last) {
            waiting.push(event, role);
        }
    }

    /// Queues an event for every local stream.
    pub(super) fn push_all(&mut self, event: &Event) {
        let all: Vec<u64> = self.streams.keys().copied().collect();
        self.push(&all, event.clone(), Role::Plain);
    }

    /// Queues an event for these local streams and for all listeners.
    pub(super) fn push_to_listeners_and(&mut self, numbers: &BTreeSet<u64>, event: &Event) {
        let concerned = self.streams.iter().filter(|(number, stream)| {
            matches!(stream.sort, StreamKind::Listener) || numbers.contains(number)
        });
        let concerned: Vec<u64> = concerned.map(|(number, _)| *number).collect();
        self.push(&concerned, event.clone(), Role::Plain);
    }

    /// Queues `Current` for those of these streams that subscribe to topics.
    pub(super) fn push_current(&mut self, numbers: &[u64], position: Position) {
        for number in numbers {
            if self.streams.get(number).is_some_and(|it| matches!(it.sort, StreamKind::Topics(_)))
                && let Some(waiting) = self.waiting(*number)
            {
                waiting.push(Event::Current { position }, Role::Current);
                waiting.awaits_current = false;
            }
        }
    }

    /// Records a notification; returns whether it is new to the listener. Several nodes may send the
    /// initial notifications of one unfinished change, and each topic is reported once.
    pub(super) fn list(&mut self, number: u64, change: NotifiedChange, topic: TopicId) -> bool {
        let stream = self.streams.get_mut(&number);
        let listed = stream.and_then(|one| one.listed(topic.is_local()).as_mut());
        let Some(listed) = listed else { return true };
        match change {
            NotifiedChange::Added | NotifiedChange::Selected => listed.insert(topic),
            NotifiedChange::Removed | NotifiedChange::Deselected => listed.remove(&topic),
            NotifiedChange::Unknown => false,
        }
    }

    /// The node sends the initial notifications of all listeners anew, for the topics of one of the logs.
    pub(super) fn list_again(&mut self, is_local: bool) {
        for stream in self.streams.values_mut() {
            if let StreamKind::Listener = stream.sort {
                *stream.listed(is_local) = Some(BTreeSet::new());
            }
        }
    }

    /// No node will repeat initial notifications of one of the logs.
    pub(super) fn end_of_lists(&mut self, is_local: bool) {
        for stream in self.streams.values_mut() {
            *stream.listed(is_local) = None;
        }
    }

    /// Passes the waiting events to the program.
    pub(super) fn flush(&mut self, now_ms: u64) {
        self.due.retain(|number| {
            self.streams.get_mut(number).is_some_and(|stream| {
                stream.is_due = stream.waiting.after(self.ends).move_to(&stream.inbox, now_ms);
                stream.is_due
            })
        });
    }

    /// The inboxes that a compaction may help, and whose oldest event has waited since before this time.
    pub(super) fn stalled(&self, since_ms: u64) -> Vec<Arc<Inbox>> {
        let inboxes = self.streams.values().map(|stream| &stream.inbox);
        inboxes.filter(|inbox| inbox.is_stalled(since_ms)).cloned().collect()
    }

    /// Every local stream ends after its queued events.
    pub(super) fn end(&mut self) {
        self.flush(u64::MAX);
        self.streams.clear();
        self.by_branch.clear();
        self.has_ended = true;
    }
}
