//! The local streams of events: which events each receives, and delivery to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::event_queue::{Chunk, Waiting};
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
    /// Notifications of the listener with the stream's own number.
    Listener,
}

/// State after a round of delivery.
#[derive(Debug, Default)]
pub(crate) struct Flushed {
    /// The channels of local streams that are full and have more events queued.
    pub(crate) stalled: Vec<mpsc::Sender<Chunk>>,
    /// One of them has so much queued that the client must stop reading from the node.
    pub(crate) blocked: bool,
}

/// One local stream of events.
#[derive(Debug)]
struct LocalStream {
    sort: StreamKind,
    sender: mpsc::Sender<Chunk>,
    waiting: Waiting,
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

/// The local streams of a session, by their numbers.
#[derive(Debug, Default)]
pub(super) struct LocalStreams {
    streams: BTreeMap<u64, LocalStream>,
    /// The number of the stream that was added last.
    last: u64,
    /// Scratch space for the routes of one topic.
    routes: Vec<u64>,
    /// The count of batch ends. A queue compares it when it is used, so an end costs nothing for idle streams.
    ends: u64,
}

impl LocalStreams {
    /// Adds a local stream; returns its number and its queue.
    pub(super) fn add(
        &mut self,
        sort: StreamKind,
        sender: mpsc::Sender<Chunk>,
    ) -> (u64, &mut Waiting) {
        self.last += 1;
        let listed = matches!(sort, StreamKind::Listener).then(BTreeSet::new);
        let (waiting, listed_locally) = (Waiting::default(), listed.clone());
        let stream = LocalStream { sort, sender, waiting, listed, listed_locally };
        let stream = self.streams.entry(self.last).or_insert(stream);
        (self.last, stream.waiting.after(self.ends))
    }

    /// Ends the open batch of every stream.
    pub(super) fn end_batch(&mut self) {
        self.ends += 1;
    }

    /// Removes a local stream; returns its kind if it existed.
    pub(super) fn remove(&mut self, number: u64) -> Option<StreamKind> {
        self.streams.remove(&number).map(|stream| stream.sort)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// The streams that receive events of the topic with this path.
    pub(super) fn routes(&mut self, path: &TopicPath) -> &[u64] {
        let receives = |stream: &LocalStream| match &stream.sort {
            StreamKind::Topics(selector) => selector.matches(path),
            StreamKind::Listener => false,
        };
        let receiving = self.streams.iter().filter(|(_, stream)| receives(stream));
        self.routes.clear();
        self.routes.extend(receiving.map(|(number, _)| *number));
        &self.routes
    }

    /// The queue of a local stream, if it exists.
    pub(super) fn waiting(&mut self, number: u64) -> Option<&mut Waiting> {
        self.streams.get_mut(&number).map(|stream| stream.waiting.after(self.ends))
    }

    /// Queues an event for these local streams; the last one gets it without a copy.
    pub(super) fn push(&mut self, routes: &[u64], event: Event) {
        let Some((last, others)) = routes.split_last() else { return };
        for number in others {
            if let Some(waiting) = self.waiting(*number) {
                waiting.push(event.clone());
            }
        }
        if let Some(waiting) = self.waiting(*last) {
            waiting.push(event);
        }
    }

    /// Queues an event for every local stream.
    pub(super) fn push_all(&mut self, event: &Event) {
        for stream in self.streams.values_mut() {
            stream.waiting.after(self.ends).push(event.clone());
        }
    }

    /// Queues an event for these local streams and for all listeners.
    pub(super) fn push_to_listeners_and(&mut self, numbers: &BTreeSet<u64>, event: &Event) {
        for (number, stream) in &mut self.streams {
            if matches!(stream.sort, StreamKind::Listener) || numbers.contains(number) {
                stream.waiting.after(self.ends).push(event.clone());
            }
        }
    }

    /// Queues `Current` for those of these streams that subscribe to topics.
    pub(super) fn push_current(&mut self, numbers: &[u64], position: Position) {
        for number in numbers {
            if let Some(LocalStream { sort: StreamKind::Topics(_), waiting, .. }) =
                self.streams.get_mut(number)
            {
                waiting.after(self.ends).push(Event::Current { position });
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

    /// Passes queued events to the local streams, as far as they have room.
    pub(super) fn flush(&mut self) -> Flushed {
        let mut flushed = Flushed::default();
        for stream in self.streams.values_mut() {
            let LocalStream { sender, waiting, .. } = stream;
            while waiting.after(self.ends).has_chunk() {
                match sender.try_reserve() {
                    Ok(room) => room.send(waiting.take_chunk()),
                    Err(TrySendError::Full(())) => {
                        flushed.stalled.push(sender.clone());
                        flushed.blocked |= waiting.is_full();
                        break;
                    }
                    // The stream was dropped: its events are discarded.
                    Err(TrySendError::Closed(())) => *waiting = Waiting::default(),
                }
            }
        }
        flushed
    }

    /// Every local stream ends after its queued events.
    pub(super) fn end(&mut self) {
        self.flush();
        // A full stream loses what is still queued, not its end.
        self.streams.clear();
    }
}
