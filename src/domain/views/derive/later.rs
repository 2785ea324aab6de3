//! What follows later: changes that wait for a log time, and work that earlier commands have left.

use std::ops::Bound;
use std::sync::Arc;

use super::{COMMAND_WORK_PER_WORK, Derivation, comparison_work};
use crate::id::Index;
use crate::limits::PAGE_VISITS_MAX;
use crate::security::permission::PathPermission;
use crate::topic::path::TopicPath;
use crate::topic::path_range::PathRange;
use crate::views::map::Missing;
use crate::views::table::{Occasion, Outputs, Postponed, Progress, ViewDefinition, comparisons};
use crate::views::timing::{Reading, Waiting, WaitingChange, Window};

/// Sources that a view is applied to before its progress is recorded: few, since those that the work does not suffice for
/// are looked for again.
const PAGE_SOURCES_MAX: usize = 100;

impl Derivation<'_, '_> {
    /// Whether a throttle lets a change of a source pass. One that it holds back follows at the end of the period, unless
    /// it cannot wait.
    pub(super) fn admit(&mut self, number: u64, source: &TopicPath, can_wait: bool) -> bool {
        let Some(view) = self.views.get(number) else { return false };
        let Some(throttle) = view.definition.specification.options.throttle else { return true };
        let Some(outputs) = view.sources.get(source).cloned() else { return true };
        let (now_ms, put) = (self.context.log_time_ms, view.definition.put);
        let end_ms = |window: &Window| window.since_ms.saturating_add(throttle.period_ms);
        let window = outputs.window.filter(|window| now_ms < end_ms(window));
        let mut next = window.unwrap_or(Window { since_ms: now_ms, passed: 0, is_held: false });
        let passes = next.passed < throttle.updates;
        if passes {
            next.passed += 1;
        } else if !can_wait || next.is_held {
            return false;
        } else {
            let (source, change) = (source.clone(), WaitingChange::Newest);
            let waiting = Waiting { view: number, put, source, change };
            if !self.views.wait(end_ms(&next), waiting) {
                // There is no room to hold it back, and it must not be lost.
                return true;
            }
            next.is_held = true;
        }
        self.views.set_outputs(number, source, Some(Outputs { window: Some(next), ..outputs }));
        passes
    }

    /// What a view with a delay makes of a source now follows later. That it may no longer read it takes effect at once.
    pub(super) fn delay(
        &mut self,
        definition: &ViewDefinition,
        source: &TopicPath,
        former: Option<Outputs>,
        reading: Result<Reading, Missing>,
        delay_ms: u64,
        occasion: Occasion,
    ) {
        let (view, put) = (definition.number, definition.put);
        let shown = former.as_ref().map(|former| former.shown.as_ref().map(|(put, _)| *put));
        let is_denied = matches!(
            reading,
            Err(Missing::NotSelected | Missing::Unreadable | Missing::Forbidden(_))
        );
        if is_denied || shown.is_some_and(|shown| shown != Some(put)) {
            self.replace(view, source, former, Err(&Missing::NotSelected), occasion);
        } else if !occasion.has_value {
            self.show_again(view, source, former);
        }
        let preserves = definition.specification.options.preserves;
        if is_denied || preserves && reading.as_ref().is_err_and(Missing::is_of_value) {
            return;
        }
        let reading = reading.ok().map(Arc::new);
        if !occasion.has_value && self.views.expects(view, put, source, reading.as_ref()) {
            return;
        }
        let due_ms = self.context.log_time_ms.saturating_add(delay_ms);
        let change = WaitingChange::Delayed(reading);
        if !self.views.wait(due_ms, Waiting { view, put, source: source.clone(), change }) {
            self.views.set_full(view);
        }
    }

    /// Makes reference topics of a view with a delay that are missing: their paths have become free, or there was no room.
    fn show_again(&mut self, number: u64, source: &TopicPath, outputs: Option<Outputs>) {
        let shown = outputs.as_ref().and_then(|outputs| outputs.shown.clone());
        let (Some((_, reading)), Some(view)) = (shown, self.views.get(number)) else { return };
        let may = |path: &TopicPath| view.rights.may(PathPermission::ModifyTopic, path.as_str());
        match reading.topics.iter().all(|mapped| may(&mapped.path)) {
            true => self.replace(number, source, outputs, Ok(&reading), Occasion::NEW),
            false => {
                self.replace(number, source, outputs, Err(&Missing::Unreadable), Occasion::NEW)
            }
        };
    }

    /// Makes the changes that are due.
    fn follow_waiting(&mut self) {
        while self.work > 0
            && let Some(waiting) = self.views.next_waiting(self.context.log_time_ms)
        {
            let Waiting { view: number, put, source, change } = waiting;
            self.spend(1);
            // What a throttle has held back follows also if the view was put again.
            let is_newest = change == WaitingChange::Newest;
            let view = self.views.get(number).filter(|view| !view.is_leaving());
            let view = view.filter(|view| is_newest || view.definition.put == put);
            let Some(view) = view else { continue };
            let former = view.sources.get(&source).cloned();
            match change {
                WaitingChange::Newest => {
                    let window = former.as_ref().and_then(|former| former.window);
                    if let Some(outputs) = former
                        && let Some(window) = window.filter(|window| window.is_held)
                    {
                        // If the period is longer now, it is held back again.
                        let window = Some(Window { is_held: false, ..window });
                        let outputs = Outputs { window, ..outputs };
                        self.views.set_outputs(number, &source, Some(outputs));
                        self.evaluate(number, &source, None, Occasion::VALUE);
                    }
                }
                WaitingChange::Delayed(reading) => {
                    let may =
                        |permission, path: &TopicPath| view.rights.may(permission, path.as_str());
                    let reading = reading.filter(|reading| {
                        let mut topics = reading.topics.iter();
                        may(PathPermission::ReadTopic, &source)
                            && topics.all(|one| may(PathPermission::ModifyTopic, &one.path))
                    });
                    let occasion = Occasion::VALUE.and(Occasion::NEW);
                    let shown = reading.as_deref().ok_or(&Missing::NoTopic);
                    self.replace(number, &source, former, shown, occasion);
                    self.show(number, &source, reading.map(|reading| (put, reading)));
                }
            }
            self.run();
        }
    }

    /// Records what the reference topics of a view with a delay show, for a path that it gets later.
    fn show(&mut self, number: u64, source: &TopicPath, shown: Option<(Index, Arc<Reading>)>) {
        let outputs = self.views.get(number).and_then(|view| view.sources.get(source)).cloned();
        if let Some(outputs) = outputs {
            self.views.set_outputs(number, source, Some(Outputs { shown, ..outputs }));
        }
    }

    /// Continues what earlier commands have left.
    pub(super) fn catch_up(&mut self) {
        self.follow_waiting();
        while self.work > 0
            && let Some((place, postponed)) = self.views.next_postponed()
        {
            let Postponed { next, again, occasion } = postponed;
            match self.visit(&place.1, next, occasion) {
                Some(next) => self.views.postpone(place, Postponed { next, ..postponed }),
                None if again => {
                    self.views.postpone(place, Postponed { next: 0, again: false, occasion });
                }
                None => {}
            }
            self.run();
        }
        self.pass_values();
        let mut from = 0;
        while self.work > 0
            && let Some(number) = self.views.unfinished_from(from)
        {
            self.advance(number);
            from = number + 1;
        }
    }

    /// Applies a view to topics that were there before it.
    fn advance(&mut self, number: u64) {
        while self.work > 0 {
            let Some(view) = self.views.get(number) else { return };
            let (progress, is_full) = (view.progress.clone(), view.is_full);
            let next = match progress {
                Progress::Leaving => match view.sources.get_min().cloned() {
                    Some((source, outputs)) => {
                        self.spend(1);
                        let (former, reason) = (Some(outputs), Missing::NotSelected);
                        self.replace(number, &source, former, Err(&reason), Occasion::NEW);
                        Progress::Leaving
                    }
                    None => return self.views.forget(number),
                },
                Progress::Sources(after) => {
                    let after = after.map_or(Bound::Unbounded, Bound::Excluded);
                    let mut later = view.sources.range((after, Bound::Unbounded));
                    match later.next().map(|(source, _)| source.clone()) {
                        Some(source) => {
                            self.evaluate(number, &source, None, Occasion::NEW);
                            Progress::Sources(Some(source))
                        }
                        None => Progress::Topics(None),
                    }
                }
                Progress::Topics(from) => {
                    let next = self.page(number, from);
                    next.map_or(Progress::Complete, |next| Progress::Topics(Some(next)))
                }
                Progress::Complete if is_full => {
                    // There is room again, also for what was removed meanwhile.
                    self.views.set_progress(number, Progress::Sources(None), false);
                    continue;
                }
                Progress::Complete => return,
            };
            let is_full = self.views.get(number).is_some_and(|view| view.is_full);
            self.views.set_progress(number, next.clone(), is_full);
            self.run();
            if next == Progress::Complete {
                return;
            }
        }
    }

    /// Applies a view to a page of the topics that it selects. Gives the first one of the next page.
    fn page(&mut self, number: u64, from: Option<TopicPath>) -> Option<TopicPath> {
        let start = from.map_or(Bound::Unbounded, Bound::Included);
        let rest = PathRange::new(start, Bound::Unbounded);
        let selector = self.views.get(number)?.definition.specification.selector().clone();
        let (mut sources, mut next, mut visits) = (Vec::new(), None, 0);
        let mut compared = 0;
        let work_of = |visits: usize, compared: usize| {
            (visits * comparisons(&selector) / 100).max(compared / COMMAND_WORK_PER_WORK)
        };
        'all: for range in selector.ranges() {
            for topic in self.topics.range(range.intersection(&rest)) {
                let path = &topic.info().path;
                let is_enough = visits == PAGE_VISITS_MAX || sources.len() == PAGE_SOURCES_MAX;
                if is_enough || work_of(visits, compared) > self.work {
                    next = Some(path.clone());
                    break 'all;
                }
                visits += 1;
                let work = comparison_work(&selector, path, self.context.work());
                // To count the work reads the path too.
                compared += work.unwrap_or(COMMAND_WORK_PER_WORK);
                if work.is_some() && selector.matches(path) {
                    sources.push((topic.info().id, path.clone()));
                }
            }
        }
        self.spend(work_of(visits, compared));
        for (done, (id, source)) in sources.into_iter().enumerate() {
            // One at least, so that there is an end.
            if self.work == 0 && done > 0 {
                return Some(source);
            }
            self.evaluate(number, &source, Some(id), Occasion::NEW);
        }
        next
    }

    /// Records what is left for later commands.
    pub(super) fn postpone_rest(&mut self) {
        for (place, occasion) in std::mem::take(&mut self.open) {
            self.views.postpone(place, Postponed { next: 0, again: false, occasion });
        }
    }
}
