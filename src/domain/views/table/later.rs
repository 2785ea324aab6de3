//! What is left to do for views: topics that were not passed to all of them, and changes that wait for a log time.

use std::sync::Arc;

use super::items::{postponed_item, waiting_item};
use super::{Postponed, Progress, ViewTable};
use crate::id::Index;
use crate::topic::path::TopicPath;
use crate::views::timing::{Reading, Waiting, WaitingChange};

impl ViewTable {
    /// Views have not been applied to all topics, or not been given all values yet: the leader proposes commands that do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.backlog.is_empty()
            || !self.passing.is_empty()
            || self.unfinished.iter().any(|number| self.can_continue(*number))
    }

    /// As [`Self::has_work`], also for changes that are due at a log time.
    #[must_use]
    pub fn has_work_at(&self, log_time_ms: u64) -> bool {
        let first = self.waiting.get_min();
        self.has_work() || first.is_some_and(|((due_ms, _), _)| *due_ms <= log_time_ms)
    }

    /// A view that has found no room continues when a tenth of it is free. One with a delay also needs half of the room in
    /// which changes wait.
    pub(super) fn can_continue(&self, number: u64) -> bool {
        let Some(view) = self.views.get(&number) else { return false };
        let has_delay = view.definition.specification.options.delay_ms.is_some();
        let has_room = self.references < self.limits.references / 10 * 9
            && view.references < self.limits.references_of_view / 10 * 9
            && self.reference_bytes < self.limits.reference_bytes / 10 * 9
            && !self.room.is_crowded
            && !(has_delay && self.delayed_bytes > self.limits.waiting_bytes / 2);
        view.progress != Progress::Complete || view.is_full && has_room
    }

    /// Whether a topic is waiting to be passed to the views.
    pub(crate) fn is_postponed(&self, place: &(u8, TopicPath)) -> bool {
        self.backlog.contains_key(place)
    }

    /// A changed topic is to be passed to the views later. If there are too many, all views are applied to all topics again.
    pub(crate) fn postpone(&mut self, place: (u8, TopicPath), postponed: Postponed) {
        let before = self.backlog.get(&place).copied();
        let postponed = match before {
            Some(before) => {
                self.sum.remove(postponed_item(&place, before));
                let occasion = before.occasion.and(postponed.occasion);
                Postponed { again: true, occasion, ..before }
            }
            None if self.backlog.len() >= self.limits.backlog => return self.begin_again(),
            None => postponed,
        };
        self.sum.add(postponed_item(&place, postponed));
        self.backlog.insert(place, postponed);
    }

    /// Applies all views to all topics, in place of the changes that are to be passed to them.
    fn begin_again(&mut self) {
        while self.next_postponed().is_some() {}
        let numbers: Vec<u64> = self.iter().map(|view| view.definition.number).collect();
        for number in numbers {
            self.set_progress(number, Progress::Sources(None), false);
        }
    }

    /// Takes out the next of them.
    pub(in crate::views) fn next_postponed(&mut self) -> Option<((u8, TopicPath), Postponed)> {
        let place = self.backlog.get_min()?.0.clone();
        let postponed = self.backlog.remove(&place)?;
        self.sum.remove(postponed_item(&place, postponed));
        Some((place, postponed))
    }

    pub(crate) fn backlog(&self) -> impl Iterator<Item = (&(u8, TopicPath), Postponed)> {
        self.backlog.iter().map(|(place, postponed)| (place, *postponed))
    }

    /// Records a change that is due at a log time; false if there is no room.
    pub(in crate::views) fn wait(&mut self, due_ms: u64, waiting: Waiting) -> bool {
        if *self.bytes_like(&waiting.change) + waiting.bytes() > self.limits.waiting_bytes {
            return false;
        }
        self.newest_waiting += 1;
        self.restore_waiting((due_ms, self.newest_waiting), waiting)
    }

    /// Bytes of the waiting changes of the same kind: one kind does not take the room of the other.
    fn bytes_like(&mut self, change: &WaitingChange) -> &mut usize {
        match change {
            WaitingChange::Newest => &mut self.held_bytes,
            WaitingChange::Delayed(_) => &mut self.delayed_bytes,
        }
    }

    /// Whether the reference topics of a source show this reading, or will when the changes that wait have followed.
    pub(in crate::views) fn expects(
        &self,
        view: u64,
        put: Index,
        source: &TopicPath,
        reading: Option<&Arc<Reading>>,
    ) -> bool {
        if let Some(place) = self.delayed.get(&(view, put, source.clone())) {
            let newest = self.waiting.get(place).map(|waiting| &waiting.change);
            return matches!(newest, Some(WaitingChange::Delayed(one)) if one.as_ref() == reading);
        }
        let outputs = self.views.get(&view).and_then(|view| view.sources.get(source));
        let shown = outputs.and_then(|outputs| outputs.shown.as_ref());
        shown.filter(|(of, _)| *of == put).map(|(_, shown)| shown) == reading
    }

    /// Records a change under its number; false if there is one.
    pub(crate) fn restore_waiting(&mut self, place: (u64, u64), waiting: Waiting) -> bool {
        if place.1 > self.newest_waiting || self.waiting.contains_key(&place) {
            return false;
        }
        self.sum.add(waiting_item(place, &waiting));
        *self.bytes_like(&waiting.change) += waiting.bytes();
        if let WaitingChange::Delayed(_) = waiting.change {
            self.delayed.insert((waiting.view, waiting.put, waiting.source.clone()), place);
        }
        self.waiting.insert(place, waiting);
        true
    }

    /// Takes out the next change that is due.
    pub(in crate::views) fn next_waiting(&mut self, log_time_ms: u64) -> Option<Waiting> {
        let place = self.waiting.get_min()?.0;
        if place.0 > log_time_ms {
            return None;
        }
        let waiting = self.waiting.remove(&place)?;
        self.sum.remove(waiting_item(place, &waiting));
        *self.bytes_like(&waiting.change) -= waiting.bytes();
        let key = (waiting.view, waiting.put, waiting.source.clone());
        if self.delayed.get(&key) == Some(&place) {
            self.delayed.remove(&key);
        }
        Some(waiting)
    }

    pub(crate) fn waiting(&self) -> impl Iterator<Item = ((u64, u64), &Waiting)> {
        self.waiting.iter().map(|(place, waiting)| (*place, waiting))
    }

    /// The next view that has something to do, from a number on.
    pub(in crate::views) fn unfinished_from(&self, number: u64) -> Option<u64> {
        self.unfinished.range(number..).copied().find(|number| self.can_continue(*number))
    }
}
