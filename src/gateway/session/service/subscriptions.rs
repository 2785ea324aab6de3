//! The subscriptions of a session: each log has a stream of events, which begins with the first selection.

use std::sync::Arc;

use super::{Response, Session};
use crate::context::heartbeats::Heartbeats;
use crate::delivery::event_source::EventSource;
use crate::delivery::item::Encoding;
use crate::delivery::journal_cursor::JournalCursor;
use crate::delivery::subscriber::{PastStart, Subscriber};
use quorate_domain::id::{Index, Position};
use quorate_protocol::handshake::ResetReason;

/// The session's subscriptions, and how its events begin.
#[derive(Debug)]
pub(in crate::session) struct Events {
    pub(in crate::session) subscriber: Arc<Subscriber>,
    /// The position at which events begin with the first selection, if the client asked for past ones.
    pub(in crate::session) past: Option<PastStart>,
    /// The client has the events that another session received up to `past`.
    pub(in crate::session) continues: bool,
    pub(in crate::session) have_begun: bool,
    /// Changes that others have made to its selections and that it follows.
    pub(in crate::session) selected_by_others: u32,
    pub(in crate::session) heartbeats: Arc<Heartbeats>,
    /// The last heartbeat has announced a longer interval.
    pub(in crate::session) is_announced_idle: bool,
    pub(in crate::session) encoding: Encoding,
}

impl Session {
    /// Follows a change of the session's interest. The answer does not wait until the items of the change
    /// have been sent, which takes as long as the client takes to read them.
    pub(super) fn follow(&mut self, request: u64, index: Index, out: &mut Vec<Response>) {
        let begin = !self.events.have_begun;
        let past = if begin { self.events.past.take() } else { None };
        self.events.subscriber.change(request, index, begin, past.as_ref());
        // Looked up in a state that is at least as new as that of the subscriber, or a change in between would go unseen.
        let sees_others = past.is_some() && self.events.continues && self.was_changed_by_others();
        let past = past.filter(|_| !sees_others);
        if sees_others {
            self.events.subscriber.start_over(ResetReason::SelectionsChanged);
        }
        if begin {
            let cursor = match past {
                Some(_) => {
                    let entry = self.context.replication.journal().applied_now();
                    JournalCursor::replaying_until(Position::end_of_entry(entry)).begun_by(index)
                }
                None => JournalCursor::default(),
            };
            self.start_events(cursor, out);
        }
        if let Some(local) = &self.local {
            let begin = !local.events_have_begun;
            // It takes effect there at once.
            local.subscriber.change(request, Index(u64::MAX), begin, None);
            if begin {
                self.start_local_events(JournalCursor::default(), out);
            }
        }
    }

    /// Whether what the session sees has changed in a way that it has not followed yet: its tree, or its rights.
    fn was_changed_by_others(&self) -> bool {
        let view = self.context.replication.view();
        let record = view.session(self.session);
        record.is_some_and(|it| view.changes_by_others(it) != self.events.selected_by_others)
    }

    pub(super) fn start_events(&mut self, cursor: JournalCursor, out: &mut Vec<Response>) {
        let Events { subscriber, heartbeats, encoding, .. } = &self.events;
        let source = EventSource::new(
            &self.context,
            subscriber,
            cursor,
            heartbeats,
            *encoding,
            &self.buffers,
        );
        self.events.have_begun = true;
        out.push(Response::Events(Box::new(source)));
    }

    pub(super) fn start_local_events(&mut self, cursor: JournalCursor, out: &mut Vec<Response>) {
        let Some(local) = &mut self.local else { return };
        let Events { heartbeats, encoding, .. } = &self.events;
        let source = EventSource::new(
            &self.context,
            &local.subscriber,
            cursor,
            heartbeats,
            *encoding,
            &self.buffers,
        );
        local.events_have_begun = true;
        out.push(Response::Events(Box::new(source)));
    }
}
