//! Unfinished changes of selections and listeners. A resume reports them, and their local streams are
//! notified when they are complete.

use std::collections::BTreeMap;

use crate::deliveries::SelectionMark;
use quorate_model::id::{Index, Position};
use quorate_protocol::delivery::BY_OTHERS;

/// Changes of selections and listeners whose initial values or notifications have not all arrived.
#[derive(Debug, Default)]
pub(crate) struct Selects {
    open: BTreeMap<u64, OpenSelect>,
    /// The node sends everything that is new, after a resume or a reset.
    all_owed: bool,
    starting_over: StartingOver,
    /// The number of changes that other sessions made to this session's selections and that have
    /// arrived completely.
    by_others: u32,
}

#[derive(Debug)]
struct OpenSelect {
    /// The local stream of events that asked; 0 for none.
    subscription: u64,
    /// Position of the newest event when it was sent.
    begun: SelectionMark,
    /// The index at which it was applied.
    answered: Option<Index>,
    delivered: bool,
    /// Its values are part of those of a reset or resume.
    covered: bool,
}

/// State of a reset of the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum StartingOver {
    /// No reset is in progress.
    #[default]
    No,
    /// The welcome announced one, if anything is selected at all.
    Expected,
    /// It has begun and the initial values are not complete.
    Begun,
}

impl Selects {
    /// The command `request` changes the session's selections for a local stream of events or for none
    /// (0). `begun`: position of the newest event.
    pub(crate) fn sent(&mut self, request: u64, subscription: u64, begun: SelectionMark) {
        let (answered, delivered, covered) = (None, false, false);
        let select = OpenSelect { subscription, begun, answered, delivered, covered };
        self.open.insert(request, select);
    }

    /// The command has been answered; `None`: it was refused.
    pub(super) fn answered(&mut self, request: u64, index: Option<Index>) {
        if let Some(select) = self.open.get_mut(&request) {
            select.answered = index;
            if index.is_none() || select.delivered {
                self.open.remove(&request);
            }
        }
    }

    /// The session continues over another connection. `all_owed`: the node sends initial values of
    /// everything new since the resume position, which includes the changes up to the request `last`.
    pub(super) fn reconnected(&mut self, last: u64, all_owed: bool) {
        for (request, select) in &mut self.open {
            select.covered = all_owed && *request <= last;
        }
        self.all_owed = self.open.values().any(|select| select.covered);
    }

    /// A local stream of events has not received all initial values or notifications.
    pub(super) fn is_awaited_by(&self, subscription: u64) -> bool {
        self.open.values().any(|select| select.subscription == subscription && !select.delivered)
    }

    /// Initial values or notifications are still missing: a resume has to say so.
    pub(crate) fn is_any_unfinished(&self) -> bool {
        self.all_owed || self.starting_over == StartingOver::Begun || !self.open.is_empty()
    }

    /// The number of changes that other sessions made to this session's selections and that have
    /// arrived completely.
    pub(crate) fn by_others(&self) -> Option<u32> {
        Some(self.by_others).filter(|count| *count > 0)
    }

    /// Position before the oldest unfinished change.
    pub(crate) fn begun_before(&self) -> Option<SelectionMark> {
        self.open.values().map(|select| select.begun).min()
    }

    /// The session is being reset and has not received everything yet: its position cannot be resumed.
    pub(crate) fn is_starting_over(&self) -> bool {
        self.starting_over != StartingOver::No
    }

    /// A reset will follow, announced by the welcome or requested by the client. Until it has arrived,
    /// the session's position cannot be resumed.
    pub(crate) fn expect_reset(&mut self) {
        self.starting_over = StartingOver::Expected;
    }

    /// The node has reset the session and will send initial values of everything as of this position.
    pub(crate) fn reset(&mut self, position: Position) {
        self.all_owed = true;
        self.starting_over = StartingOver::Begun;
        for select in self.open.values_mut() {
            select.covered |= select.answered.is_some_and(|index| index <= position.index);
            // Positions before the reset may belong to another lineage.
            select.begun = SelectionMark::default();
        }
    }

    /// The initial values of this change, or (0) of everything, have all been delivered. Returns the
    /// local streams of events that are current now.
    pub(crate) fn delivered(&mut self, request: u64) -> Vec<u64> {
        if let Some(count) = request.checked_sub(BY_OTHERS) {
            self.by_others = u32::try_from(count).unwrap_or(u32::MAX);
        }
        if request == 0 {
            self.all_owed = false;
        }
        if request == 0 || self.starting_over == StartingOver::Expected {
            self.starting_over = StartingOver::No;
        }
        let mut ready = Vec::new();
        self.open.retain(|number, select| {
            // A node announces nothing new for a covered selection that is sent again: its values are
            // part of those of everything.
            let announced_by = if select.covered { 0 } else { *number };
            if announced_by == request {
                if !std::mem::replace(&mut select.delivered, true) {
                    ready.push(select.subscription);
                }
                return select.answered.is_none();
            }
            true
        });
        ready
    }
}
