//! The events that wait for one session, and the position up to which it has been sent everything.
//!
//! A session is either *live*: the fan-out pushes references to batches as blocks are applied; or it
//! *catches up*: its event source reads the journal from the session's cursor, and joins the fan-out at
//! the end. A session starts by catching up, and returns to it when its queue is full, when its oldest
//! reference would outlive the journal's ring, when a block has more notifications for it than are encoded
//! for all sessions, or when its interest or its access may change. That loses no event: the cursor stays at the
//! last one that was handed out.
//!
//! Pure: no clock, no tasks, no journal. The event source reads the journal outside the lock and reports
//! with [`SessionQueue::advance`], which refuses a report that a change of interest or a restart has
//! overtaken.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::delivery::fanout::batch::Batch;
use crate::delivery::held_state::HeldState;
use crate::delivery::interest::Interest;
use crate::delivery::interest_transition::InterestTransition;
use crate::delivery::write_buffer::WriteBuffer;
use quorate_domain::id::{Index, Position, TopicId};
use quorate_domain::session::delivery_settings::{DeliverySettings, SessionConflation};
use quorate_runtime::entropy::HashMap;

/// Events that wait for a live session; with one more it has to catch up.
pub const QUEUE_EVENTS_MAX: usize = 4_096;
/// Bytes of blocks and of their notifications that may be fanned out while a reference waits: about what
/// the ring holds, so that a sleeping session does not keep alive what the ring has dropped.
pub const QUEUE_MARK_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Separate changes of interest ahead of a session's cursor; each holds a state in memory. A later one is
/// merged with the newest of them.
pub const TRANSITIONS_AHEAD_MAX: usize = 8;

/// After every event that will ever be.
const END: Position = Position { index: Index(u64::MAX), ordinal: u32::MAX };

/// One session's queue and cursor.
#[derive(Debug)]
pub struct SessionQueue {
    mode: Mode,
    /// Everything up to here has been handed out or is not wanted.
    cursor: Position,
    /// Holds from the cursor to the first switch.
    interest: Arc<Interest>,
    /// Changes of interest ahead, by entry. Only while the session catches up.
    switches: VecDeque<Switch>,
    /// Rises whenever a read that is under way has become invalid.
    version: u64,
    events_max: usize,
    /// Values of entries up to this one are sent whole: the session may lack the values before them.
    whole_until: u64,
    takes_deltas: bool,
    settings: DeliverySettings,
    /// It was too slow and has not received everything since.
    is_behind: bool,
    /// The reader waits for a change of interest, even for one that changes nothing.
    is_change_demanded: bool,
}

#[derive(Debug)]
enum Mode {
    Live {
        batches: VecDeque<Arc<Batch>>,
        events: usize,
    },
    /// Events after this position may be conflated.
    CatchUp {
        conflate_after: Position,
    },
}

#[derive(Debug)]
struct Switch {
    /// Everything up to here is sent first.
    after: Position,
    interest: Arc<Interest>,
    /// Boxed: most sessions change once, and a queue reserves memory for four.
    transition: Box<InterestTransition>,
}

/// What became of a pushed batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pushed {
    /// The first to wait: the event source must be woken.
    Wake,
    /// The event source has been woken already.
    Queued,
    /// The session has to catch up, and gets no more pushes until it joins again.
    Overflow,
    /// The same, but it is not too slow: the batch is incomplete, or its settings want what is the newest when
    /// it reads the journal.
    FromJournal,
}

/// What the event source does next.
#[derive(Debug)]
pub enum Next {
    /// Write what was put; `blocks` batches had come together.
    Write {
        /// How many batches were taken.
        blocks: usize,
    },
    /// Nothing waits.
    Idle,
    /// Read the journal.
    Read(ReadOrder),
    /// Send the items of a change of interest: its position has been reached.
    InterestTransition(Box<InterestTransition>),
}

/// An order to read the journal for a session that catches up.
#[derive(Debug, Clone)]
pub struct ReadOrder {
    /// Events after this.
    pub after: Position,
    /// Up to and including this, which is the end of an entry or of the log.
    pub until: Position,
    pub interest: Arc<Interest>,
    /// The interest after `until`, if a change of it is ahead.
    pub next: Option<Arc<Interest>>,
    /// The state at that change.
    pub next_state: Option<HeldState>,
    /// Values after this may be left out if a newer one of their topic follows.
    pub conflate_after: Position,
    /// What the session wants for itself.
    pub conflation: SessionConflation,
    /// What the session selects after its next own change: values of topics with `TIDY_ON_UNSUBSCRIBE` that are not
    /// among it are left out.
    pub later: Option<Arc<Interest>>,
    /// There is nothing that must be read before the session may join.
    pub may_join: bool,
    version: u64,
}

impl SessionQueue {
    /// The queue of a session that has been sent everything up to `cursor`, catches up, and gets every
    /// event up to `conflate_after`.
    #[must_use]
    pub fn new(cursor: Position, interest: Arc<Interest>, conflate_after: Position) -> Self {
        Self {
            mode: Mode::CatchUp { conflate_after },
            cursor,
            interest,
            switches: VecDeque::new(),
            version: 0,
            events_max: QUEUE_EVENTS_MAX,
            whole_until: 0,
            takes_deltas: false,
            settings: DeliverySettings::default(),
            is_behind: false,
            is_change_demanded: false,
        }
    }

    /// The same with another bound.
    #[must_use]
    pub(crate) fn bounded(self, events_max: usize) -> Self {
        Self { events_max, ..self }
    }

    /// Delivers events in this way from now on.
    pub fn set_delivery(&mut self, settings: DeliverySettings) {
        self.settings = settings;
    }

    /// How many events the session receives per second at most, if there is a limit.
    #[must_use]
    pub fn events_per_second(&self) -> Option<u32> {
        self.settings.events_per_second
    }

    /// Whether the session was too slow and has received everything now; true once.
    pub fn has_caught_up(&mut self) -> bool {
        self.is_live() && std::mem::take(&mut self.is_behind)
    }

    /// Everything up to here has been handed out.
    #[must_use]
    pub fn cursor(&self) -> Position {
        self.cursor
    }

    /// The session's client takes deltas, which begin after this entry.
    pub fn send_deltas_after(&mut self, entry: u64) {
        self.takes_deltas = true;
        self.whole_until = self.whole_until.max(entry);
    }

    /// Whether the session's client takes deltas.
    #[must_use]
    pub fn takes_deltas(&self) -> bool {
        self.takes_deltas
    }

    /// The session gets pushes.
    #[must_use]
    pub fn is_live(&self) -> bool {
        matches!(self.mode, Mode::Live { .. })
    }

    /// Live, and nothing waits.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        matches!(&self.mode, Mode::Live { batches, .. } if batches.is_empty())
    }

    /// The events that wait; `None` while the session reads them from the journal.
    pub(crate) fn waiting_events(&self) -> Option<usize> {
        match &self.mode {
            Mode::Live { events, .. } => Some(*events),
            Mode::CatchUp { .. } => self.newest_interest().is_empty().then_some(0),
        }
    }

    /// The interest at the cursor.
    #[must_use]
    pub fn interest(&self) -> &Arc<Interest> {
        &self.interest
    }

    /// Appends a block's batch; only for live sessions, in entry order.
    pub fn push(&mut self, batch: &Arc<Batch>) -> Pushed {
        let Mode::Live { batches, events } = &mut self.mode else { return Pushed::Overflow };
        let stale = batches
            .front()
            .is_some_and(|oldest| batch.mark() - oldest.mark() > QUEUE_MARK_BYTES_MAX);
        // One batch may be larger than the bound; an empty queue takes it.
        if stale || !batches.is_empty() && *events + batch.events() > self.events_max {
            self.fall_behind();
            return Pushed::Overflow;
        }
        if batches.is_empty() {
            // No event between the cursor and this entry was wanted.
            let before = Position::end_of_entry(batch.entry().saturating_sub(1));
            self.cursor = self.cursor.max(before);
        }
        let reads_journal = match self.settings {
            _ if batch.is_incomplete() => true,
            // Read event by event.
            DeliverySettings { events_per_second: Some(most), .. } => {
                *events + batch.events() > most as usize
            }
            DeliverySettings { conflation: SessionConflation::Always, .. } => !batches.is_empty(),
            _ => false,
        };
        if reads_journal {
            self.read_from_journal(batch.entry());
            return Pushed::FromJournal;
        }
        *events += batch.events();
        batches.push_back(Arc::clone(batch));
        if batches.len() == 1 { Pushed::Wake } else { Pushed::Queued }
    }

    /// Blocks up to `entry` have been fanned out: if nothing waits, the session wanted none of their events after its
    /// cursor.
    pub fn pass(&mut self, entry: u64) {
        if self.is_drained() {
            self.cursor = self.cursor.max(Position::end_of_entry(entry));
        }
    }

    /// The oldest waiting reference would outlive the ring, now that blocks up to `mark` have been
    /// fanned out.
    #[must_use]
    pub fn is_stale(&self, mark: u64, reduced_ring_bytes: Option<usize>) -> bool {
        let bytes_max =
            reduced_ring_bytes.map_or(u64::MAX, |it| it as u64).min(QUEUE_MARK_BYTES_MAX);
        match &self.mode {
            Mode::Live { batches, .. } => {
                batches.front().is_some_and(|oldest| mark.saturating_sub(oldest.mark()) > bytes_max)
            }
            Mode::CatchUp { .. } => false,
        }
    }

    /// Appends the next events, at most one full buffer, or returns what else is to be done.
    pub fn next(&mut self, write_buffer: &mut WriteBuffer) -> Next {
        let conflation = self.settings.conflation;
        let newest = self.newest_of_replaceable();
        match &mut self.mode {
            Mode::Live { batches, events } => {
                let mut blocks = 0;
                while !write_buffer.is_full() {
                    let plain = *write_buffer.encoding();
                    let next = batches.pop_front_if(|it| write_buffer.admits(|| it.bytes(&plain)));
                    let Some(batch) = next else { break };
                    *events -= batch.events();
                    let encoding = match batch.entry() > self.whole_until {
                        true => *write_buffer.encoding().deltas(),
                        false => *write_buffer.encoding(),
                    };
                    if batch.pieces().is_empty() {
                        batch.put_all(write_buffer, &encoding);
                    } else {
                        for (number, piece) in batch.pieces().iter().enumerate() {
                            let place = (batch.entry(), number);
                            let newer = piece
                                .replaceable
                                .is_some_and(|topic| newest.get(&topic) != Some(&place));
                            if !newer || conflation == SessionConflation::Off {
                                batch.put_piece(piece, write_buffer, &encoding);
                            }
                        }
                    }
                    self.cursor = Position::end_of_entry(batch.entry());
                    blocks += 1;
                }
                if blocks == 0 { Next::Idle } else { Next::Write { blocks } }
            }
            Mode::CatchUp { conflate_after } => {
                let conflate_after = *conflate_after;
                let until = self.switches.front().map_or(END, |switch| switch.after);
                if self.cursor >= until
                    && let Some(switch) = self.switches.pop_front()
                {
                    self.version += 1;
                    self.interest = switch.interest;
                    return Next::InterestTransition(switch.transition);
                }
                for switch in self.switches.iter().take(TRANSITIONS_AHEAD_MAX) {
                    switch.transition.approach();
                }
                // The client of an own change says when it has not received all of it.
                let own = self.switches.front().filter(|switch| !switch.transition.is_by_others());
                let later = own.map(|switch| Arc::clone(&switch.interest));
                Next::Read(ReadOrder {
                    after: self.cursor,
                    until,
                    interest: Arc::clone(&self.interest),
                    next: self.switches.front().map(|switch| Arc::clone(&switch.interest)),
                    next_state: self
                        .switches
                        .front()
                        .map(|switch| switch.transition.state().clone()),
                    conflate_after,
                    conflation,
                    later,
                    may_join: until == END,
                    version: self.version,
                })
            }
        }
    }

    /// Entry and item of the newest waiting value of each replaceable topic.
    fn newest_of_replaceable(&self) -> HashMap<TopicId, (u64, usize)> {
        let mut newest = HashMap::default();
        if let Mode::Live { batches, .. } = &self.mode {
            for batch in batches {
                for (number, piece) in batch.pieces().iter().enumerate() {
                    if let Some(topic) = piece.replaceable {
                        newest.insert(topic, (batch.entry(), number));
                    }
                }
            }
        }
        newest
    }

    /// Reports that an order was carried out up to `to`, and the remaining interest if the session is too
    /// slow for some topics. False: the order was overtaken, and what was read must be
    /// thrown away.
    #[must_use]
    pub fn advance(
        &mut self,
        order: &ReadOrder,
        to: Position,
        narrowed: Option<Arc<Interest>>,
    ) -> bool {
        let until = self.switches.front().map_or(END, |switch| switch.after);
        if self.version != order.version || self.is_live() || order.until != until {
            return false;
        }
        self.cursor = self.cursor.max(to);
        if let Some(interest) = narrowed {
            self.interest = interest;
            self.version += 1;
        }
        true
    }

    /// The session reads the block of `entry` from the journal. It is not slow before as many events wait as for any other.
    pub(super) fn read_from_journal(&mut self, entry: u64) {
        self.demote(Position::end_of_entry(entry + self.events_max as u64));
    }

    /// The session is too slow: it catches up, and what may be left out is.
    pub fn fall_behind(&mut self) {
        self.demote(self.cursor);
        self.is_behind = true;
    }

    /// From now on the session catches up from its cursor; events after `conflate_after` may be
    /// conflated.
    pub fn demote(&mut self, conflate_after: Position) {
        if self.is_live() {
            self.mode = Mode::CatchUp { conflate_after };
            self.version += 1;
        }
    }

    /// After `entry` the session's interest is another one; the items of `transition` are sent when the
    /// cursor has reached that entry. Only for sessions that catch up. False: an event after the entry has
    /// been handed out already, so a later entry must be chosen.
    #[must_use]
    pub fn switch(
        &mut self,
        entry: u64,
        interest: Arc<Interest>,
        transition: InterestTransition,
    ) -> bool {
        if self.is_live() || self.cursor > Position::end_of_entry(entry) {
            return false;
        }
        self.is_change_demanded = false;
        // A read that is under way does not know of it: `advance` refuses it.
        let (after, transition) = (Position::end_of_entry(entry), Box::new(transition));
        self.switches.push_back(Switch { after, interest, transition });
        true
    }

    /// Sends the items of `transition` at the cursor, before anything else; from there on the interest is
    /// `interest`. Only for sessions that catch up and have no change ahead.
    pub fn switch_now(&mut self, interest: Arc<Interest>, transition: InterestTransition) {
        debug_assert!(!self.is_live() && self.switches.is_empty(), "not at a beginning");
        self.switches.push_back(Switch {
            after: self.cursor,
            interest,
            transition: Box::new(transition),
        });
    }

    /// Records that the reader needs a change of interest ahead. False if there is one.
    pub(crate) fn demand_change(&mut self) -> bool {
        self.is_change_demanded = self.switches.is_empty();
        self.is_change_demanded
    }

    pub(crate) fn is_change_demanded(&self) -> bool {
        self.is_change_demanded
    }

    /// Replaces the interest at the cursor, and returns the next queued change. Without one, nothing happens.
    pub(crate) fn change_early(
        &mut self,
        interest: Arc<Interest>,
    ) -> Option<&mut InterestTransition> {
        let switch = self.switches.front_mut()?;
        self.interest = interest;
        self.version += 1;
        Some(&mut switch.transition)
    }

    /// Starts over at `cursor`, whatever the session has missed. Changes of interest that were ahead are
    /// dropped and returned: `interest` must contain them, and the caller sends what they announce.
    pub fn restart(
        &mut self,
        cursor: Position,
        interest: Arc<Interest>,
        conflate_after: Position,
    ) -> Vec<InterestTransition> {
        self.version += 1;
        self.mode = Mode::CatchUp { conflate_after };
        self.cursor = cursor;
        self.interest = interest;
        self.switches.drain(..).map(|switch| *switch.transition).collect()
    }

    /// Takes back the newest change that is ahead, if there are as many as may be: the next one is merged
    /// with it.
    #[must_use]
    pub fn take_newest_transition(&mut self) -> Option<InterestTransition> {
        if self.switches.len() < TRANSITIONS_AHEAD_MAX {
            return None;
        }
        self.switches.pop_back().map(|switch| *switch.transition)
    }

    /// The change that [`Self::take_newest_transition`] would take.
    pub(crate) fn mergeable_transition(&mut self) -> Option<&mut InterestTransition> {
        let is_full = self.switches.len() >= TRANSITIONS_AHEAD_MAX;
        self.switches.back_mut().filter(|_| is_full).map(|switch| &mut *switch.transition)
    }

    /// Requests whose changes of interest are ahead.
    #[must_use]
    pub fn requests_ahead(&self) -> usize {
        self.switches.iter().map(|switch| switch.transition.requests()).sum()
    }

    /// Requests that the next change of interest announces.
    #[must_use]
    pub(crate) fn requests_of_next_change(&self) -> usize {
        self.switches.front().map_or(0, |switch| switch.transition.requests())
    }

    /// Separate changes of interest that are ahead.
    #[must_use]
    pub(crate) fn transitions_ahead(&self) -> usize {
        self.switches.len()
    }

    /// A change of interest is ahead.
    #[must_use]
    pub fn has_changes_ahead(&self) -> bool {
        !self.switches.is_empty()
    }

    /// The interest after all changes that are ahead.
    #[must_use]
    pub fn newest_interest(&self) -> &Arc<Interest> {
        self.switches.back().map_or(&self.interest, |switch| &switch.interest)
    }

    /// The session has caught up through `entry` and gets pushes of all later ones from here on.
    /// False: a change of interest is ahead, or its read was overtaken.
    #[must_use]
    pub fn join(&mut self, order: &ReadOrder, entry: u64) -> bool {
        if self.version != order.version || self.is_live() || !self.switches.is_empty() {
            return false;
        }
        self.cursor = self.cursor.max(Position::end_of_entry(entry));
        self.mode = Mode::Live { batches: VecDeque::new(), events: 0 };
        true
    }
}
