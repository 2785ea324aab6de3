//! Keeps the held states of a node within the readers' budget.
//!
//! States give way in this order, the oldest of each kind first, until the rest is within the bound:
//!
//! | reader | bound |
//! |---|---|
//! | can continue on a newer state, then silent | one and a half times the state, and the budget's limit |
//! | slow | the budget's limit |
//! | silent or slow, and has only its few topics left | the budget's ceiling |
//! | keeps up | the budget's ceiling |
//!
//! A quarter of the limit is reserved for readers that have only their few topics left. Such a reader gives way only if they
//! all exceed this reserve, and it holds more than an equal share of it. Otherwise its release would free next to nothing.
//!
//! One version never costs more than the state. So only the budget can take the state from a reader that is alone.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::ledger::{Ledger, Mark};
use super::{HeldState, Hold, Left, Need};
use crate::delivery::log_delivery::LogDelivery;
use crate::log::Log;
use quorate_domain::machine::Machine;
use quorate_domain::topic::record::Topic;
use quorate_replication::{Charge, ReaderBudget, ReaderMemory};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{StopSignal, Supervisor};
use quorate_runtime::telemetry::metrics;

/// The time between two reviews. What is replaced meanwhile can exceed the limit.
const REVIEW_EVERY: Duration = Duration::from_millis(100);
/// The same while no state is held.
const IDLE_REVIEW_EVERY: Duration = Duration::from_secs(1);
/// Silent readers, and those that can continue on a newer state, may hold this much, however small the state is.
const SLOW_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// A reader keeps up if it passes so many bytes in [`STEADY_TIME`].
const STEADY_BYTES: u64 = 256 * 1024;
const STEADY_TIME: Duration = Duration::from_secs(2);
/// A reader is silent if it passes nothing for this long.
const SILENT_TIME: Duration = Duration::from_secs(10);
/// A state of which less has been replaced is kept, since its release would free nothing worth a new start.
const REPLACED_BYTES_MIN: u64 = 1024 * 1024;
/// Topics that one review looks at before other tasks run.
const VISITS_PER_REVIEW: usize = 65_536;

/// Where states are handed to the keeper.
#[derive(Debug, Default)]
pub(crate) struct HeldStates {
    new: Mutex<Vec<Reader>>,
    added: Notify,
}

impl HeldStates {
    /// Puts the readers of these logs under one budget, and starts the keeper.
    pub(crate) fn start(
        budget: &ReaderBudget,
        logs: Vec<Arc<LogDelivery>>,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> Arc<Self> {
        for log in &logs {
            log.journal().limit_readers(budget);
        }
        let (states, keeper) = (Arc::new(Self::default()), Keeper::new(budget));
        let run = keeper.run(Arc::clone(&states), logs, clock, supervisor.stop_signal());
        supervisor.spawn("held states", run);
        states
    }

    /// Keeps `view`, the newest state of a log, for a reader.
    pub(crate) fn hold(
        &self,
        log: &LogDelivery,
        view: Machine,
        need: Need,
        now: Instant,
    ) -> HeldState {
        let mark = mark_of(log, &view);
        let state = HeldState::new(view);
        let reader = Reader::new(&state, log.log(), mark, need, now);
        self.new.lock().push(reader);
        self.added.notify_one();
        state
    }
}

fn mark_of(log: &LogDelivery, view: &Machine) -> Mark {
    Mark { written: log.journal().written(), state_bytes: view.state_bytes() }
}

/// What the keeper knows of one held state.
#[derive(Debug)]
struct Reader {
    hold: Weak<Hold>,
    log: Log,
    entry: u64,
    mark: Mark,
    need: Need,
    /// `None` while it has the whole state.
    left: Option<Left>,
    /// When its few topics were last compared with the state, and how many of their bytes had been replaced.
    compared: (Mark, u64),
    /// Its progress when that last changed, and the time.
    moved: (u64, Instant),
    /// Its progress when that had last risen by [`STEADY_BYTES`], and the time.
    kept_up: (u64, Instant),
}

/// The order in which readers give way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Movable,
    Silent,
    Slow,
    SlowWithPart,
    Steady,
    SteadyWithPart,
}

impl Reader {
    fn new(state: &HeldState, log: Log, mark: Mark, need: Need, now: Instant) -> Self {
        let (hold, entry) = (Arc::downgrade(&state.0), state.applied());
        Self {
            hold,
            log,
            entry,
            mark,
            need,
            left: None,
            compared: (mark, 0),
            moved: (0, now),
            kept_up: (0, now),
        }
    }

    /// Looks at the reader's progress. False: it holds nothing any more.
    fn observe(&mut self, now: Instant) -> bool {
        let Some(hold) = self.hold.upgrade() else { return false };
        let progress = hold.progress.load(Ordering::Relaxed);
        if progress != self.moved.0 {
            self.moved = (progress, now);
        }
        if progress >= self.kept_up.0 + STEADY_BYTES {
            self.kept_up = (progress, now);
        }
        !matches!(self.left, Some(Left::Nothing | Left::Part { topics: 0, .. }))
    }

    fn rank(&self, now: Instant) -> Rank {
        let is_steady = now < self.kept_up.1 + STEADY_TIME;
        match (self.left.is_some(), is_steady) {
            _ if self.need == Need::Preferred => Rank::Movable,
            (true, true) => Rank::SteadyWithPart,
            (true, false) => Rank::SlowWithPart,
            (false, true) => Rank::Steady,
            (false, false) if now < self.moved.1 + SILENT_TIME => Rank::Slow,
            (false, false) => Rank::Silent,
        }
    }

    /// The memory of the topics that it has kept. It shares their values with the state until they are replaced.
    fn part_bytes(&self, present: Mark) -> u64 {
        let Some(Left::Part { topics, bytes }) = self.left else { return 0 };
        let own = topics * size_of::<Topic>() as u64;
        let (mark, replaced) = self.compared;
        bytes.min((own + replaced).saturating_add(mark.replaced_until(present)))
    }

    /// Corrects the estimate of its topics, which takes every write in the cluster for a write to them.
    fn compare(&mut self, present: Mark, view: Option<&Machine>, visits: &mut usize) {
        if let (Some(Left::Part { .. }), Some(hold), Some(view)) =
            (self.left, self.hold.upgrade(), view)
        {
            self.compared = (present, hold.replaced_bytes(view, visits));
        }
    }
}

/// One value for each log.
#[derive(Debug, Clone, Copy, Default)]
struct PerLog<T> {
    cluster: T,
    node: T,
}

impl<T> PerLog<T> {
    fn of(&mut self, log: Log) -> &mut T {
        match log {
            Log::Cluster => &mut self.cluster,
            Log::Node => &mut self.node,
        }
    }
}

#[derive(Debug)]
struct Keeper {
    readers: Vec<Reader>,
    charge: Charge,
}

impl Keeper {
    fn new(budget: &ReaderBudget) -> Self {
        Self { readers: Vec::new(), charge: budget.charge(ReaderMemory::HeldStates, 0) }
    }

    async fn run(
        mut self,
        states: Arc<HeldStates>,
        logs: Vec<Arc<LogDelivery>>,
        clock: Clock,
        mut stop: StopSignal,
    ) {
        loop {
            self.readers.append(&mut states.new.lock());
            let mut present = PerLog::<Mark>::default();
            let mut views = PerLog::<Option<Arc<Machine>>>::default();
            for log in &logs {
                *present.of(log.log()) =
                    mark_of(log, views.of(log.log()).insert(Arc::new(log.view())));
            }
            if !self.review(present, views, clock.now()) {
                tokio::task::yield_now().await;
                continue;
            }
            let budget = self.charge.budget();
            metrics::reader_memory(budget.used(), budget.limit());
            let is_idle = self.readers.is_empty();
            let pause = async {
                if is_idle {
                    let _or_not =
                        tokio::time::timeout(IDLE_REVIEW_EVERY, states.added.notified()).await;
                }
                tokio::time::sleep(REVIEW_EVERY).await;
            };
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = pause => {}
            }
        }
    }

    /// Counts the held states, and takes away what is too much. False: it has to be called again to finish.
    fn review(
        &mut self,
        mut present: PerLog<Mark>,
        mut views: PerLog<Option<Arc<Machine>>>,
        now: Instant,
    ) -> bool {
        self.readers.retain_mut(|reader| reader.observe(now));
        let budget = self.charge.budget();
        let state_bytes = present.cluster.state_bytes + present.node.state_bytes;
        budget.set_state_bytes(state_bytes);
        let past = budget.used_for_past();
        let [limit, ceiling] =
            [budget.limit(), budget.ceiling()].map(|it| it.min(budget.room()).saturating_sub(past));
        let slow_max = SLOW_BYTES_MIN.max(state_bytes + state_bytes / 2);

        let ledger = |log: Log, present: Mark| {
            let whole = self.readers.iter().filter(|it| it.log == log && it.left.is_none());
            Ledger::new(present, whole.map(|it| (it.entry, it.mark)))
        };
        let mut ledgers = PerLog {
            cluster: ledger(Log::Cluster, present.cluster),
            node: ledger(Log::Node, present.node),
        };
        let mut parts: u64 = self.readers.iter().map(|it| it.part_bytes(*present.of(it.log))).sum();

        if ledgers.cluster.bytes() + ledgers.node.bytes() + parts > limit {
            self.readers.sort_by_key(|reader| reader.compared.0.written);
            let mut visits = 0;
            for reader in &mut self.readers {
                let present = *present.of(reader.log);
                if visits < VISITS_PER_REVIEW {
                    parts -= reader.part_bytes(present);
                    reader.compare(present, views.of(reader.log).as_deref(), &mut visits);
                    parts += reader.part_bytes(present);
                }
            }
        }

        self.readers.sort_by_key(|reader| (reader.rank(now), reader.entry));
        let reserve = budget.limit() / 4;
        let share = reserve / self.readers.len().max(1) as u64;
        let mut visits = 0;
        for reader in &mut self.readers {
            let present = *present.of(reader.log);
            let wholes = ledgers.cluster.bytes() + ledgers.node.bytes();
            let is_over = match reader.rank(now) {
                Rank::Movable | Rank::Silent => wholes > slow_max || wholes + parts > limit,
                Rank::Slow => wholes + parts > limit,
                Rank::Steady => wholes + parts > ceiling,
                Rank::SlowWithPart | Rank::SteadyWithPart => {
                    wholes + parts > ceiling
                        && parts > reserve
                        && reader.part_bytes(present) > share
                }
            };
            if !is_over || reader.mark.replaced_until(present) < REPLACED_BYTES_MIN {
                continue;
            }
            if visits >= VISITS_PER_REVIEW {
                return false;
            }
            match reader.left {
                None => ledgers.of(reader.log).remove(reader.entry),
                Some(_) => parts -= reader.part_bytes(present),
            }
            reader.left = Some(
                reader.hold.upgrade().map_or(Left::Nothing, |hold| hold.give_way(&mut visits)),
            );
            reader.compare(present, views.of(reader.log).as_deref(), &mut visits);
            parts += reader.part_bytes(present);
        }
        self.charge.set(ledgers.cluster.bytes() + ledgers.node.bytes() + parts);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::held_state::GaveWay;
    use crate::delivery::held_state::topic_walk::TopicWalk;
    use quorate_domain::command::entry::{Payload, Proposal};
    use quorate_domain::command::{AddTopic, Command, OpenSession};
    use quorate_domain::id::{NodeId, Origin, SessionId};
    use quorate_domain::topic::path::TopicPath;
    use quorate_domain::topic::path_range::PathRange;
    use quorate_domain::topic::specification::{Specification, TopicType};

    const MIB: u64 = 1 << 20;
    const STATE: u64 = 100 * MIB;

    /// A node whose state is counted as [`STATE`] bytes.
    struct Scenario {
        keeper: Keeper,
        budget: ReaderBudget,
        machine: Machine,
        written: u64,
        now: Instant,
    }

    impl Scenario {
        fn new(limit: u64, state_share: u64) -> Self {
            let budget = ReaderBudget::new(limit, state_share);
            let (keeper, now) = (Keeper::new(&budget), Clock::system().now());
            Self { keeper, budget, machine: Machine::new(), written: 0, now }
        }

        fn mark(&self) -> Mark {
            Mark { written: self.written, state_bytes: STATE }
        }

        fn hold(&mut self, need: Need) -> HeldState {
            let state = HeldState::new(self.machine.clone());
            self.keeper.readers.push(Reader::new(
                &state,
                Log::Cluster,
                self.mark(),
                need,
                self.now,
            ));
            state
        }

        /// The whole state is replaced in so many seconds, in which these readers keep up.
        fn rewrite(&mut self, seconds: u64, reading: &[&HeldState]) {
            self.machine.pass(self.machine.applied() + 1);
            self.written += STATE;
            self.now += Duration::from_secs(seconds);
            for state in reading {
                state.add_progress(STEADY_BYTES as usize);
            }
            let present = PerLog { cluster: self.mark(), node: Mark::default() };
            let views = PerLog { cluster: Some(Arc::new(self.machine.clone())), node: None };
            assert!(self.keeper.review(present, views, self.now));
        }
    }

    #[test]
    fn stalled_readers_give_way_far_below_the_limit_and_others_do_not() {
        let mut scenario = Scenario::new(100 * STATE, 0);
        let first = scenario.hold(Need::Exact);
        scenario.rewrite(60, &[]);
        assert!(!first.is_released(), "it is alone");
        let reading = scenario.hold(Need::Exact);
        for _ in 0..5 {
            scenario.rewrite(3, &[&reading]);
            assert_eq!(scenario.budget.used(), STATE);
        }
        assert!(first.is_released() && !reading.is_released());
        drop(reading);
        scenario.rewrite(1, &[]);
        assert_eq!(scenario.budget.used(), 0);
    }

    #[test]
    fn slow_readers_keep_their_states_while_the_budget_has_room() {
        let mut scenario = Scenario::new(3 * STATE, 0);
        let mut readers = Vec::new();
        for released in [0, 0, 0, 1] {
            readers.push(scenario.hold(Need::Exact));
            readers.iter().for_each(|reader| reader.add_progress(1));
            scenario.rewrite(3, &[]);
            assert_eq!(readers.iter().filter(|reader| reader.is_released()).count(), released);
        }
        assert!(readers[0].is_released());
    }

    #[test]
    fn a_reader_that_can_continue_on_a_newer_state_gives_way_first() {
        let mut scenario = Scenario::new(100 * STATE, 0);
        let silent = scenario.hold(Need::Exact);
        scenario.rewrite(60, &[]);
        let movable = scenario.hold(Need::Preferred);
        scenario.rewrite(0, &[&movable]);
        assert!(movable.is_released() && !silent.is_released());
    }

    #[test]
    fn readers_that_keep_up_borrow_from_the_state_and_take_no_more() {
        let mut scenario = Scenario::new(16 * MIB, 10 * STATE);
        let first = scenario.hold(Need::Exact);
        scenario.rewrite(3, &[&first]);
        assert!(!first.is_released());
        let second = scenario.hold(Need::Exact);
        scenario.rewrite(3, &[&first, &second]);
        assert!(first.is_released() && !second.is_released());
        scenario.rewrite(3, &[]);
        assert!(second.is_released(), "a slow reader borrows nothing");
    }

    fn path(text: &str) -> TopicPath {
        TopicPath::parse(text).unwrap()
    }

    fn with_topics(limit: u64) -> Scenario {
        let session = SessionId(1);
        let open = Command::OpenSession(OpenSession::plain(session, NodeId(1), 1));
        let mut proposals = vec![Proposal { origin: Origin::default(), command: open.encode() }];
        for (request, at) in (1..).zip(["a", "b/1", "b/2", "c"]) {
            let origin = Origin { session, epoch: 1, role_version: 1, request, answered_below: 0 };
            let specification = Specification::plain(TopicType::String);
            let command = Command::AddTopic(AddTopic { path: path(at), specification }).encode();
            proposals.push(Proposal { origin, command });
        }
        let mut scenario = Scenario::new(limit, 0);
        scenario.machine.apply(1, &Payload { proposals, ..Payload::default() });
        scenario
    }

    #[test]
    fn readers_of_few_topics_pay_only_when_these_are_replaced() {
        let mut scenario = with_topics(200 * size_of::<Topic>() as u64);
        let readers: Vec<_> = (0..100).map(|_| scenario.hold(Need::Exact)).collect();
        for reader in &readers {
            reader.will_visit(|| vec![PathRange::branch(&path("b"))]);
        }
        (0..3).for_each(|_| scenario.rewrite(60, &[]));
        assert!(!readers.iter().any(HeldState::is_released));
        scenario.machine = with_topics(0).machine;
        scenario.rewrite(60, &[]);
        assert!(readers.iter().any(HeldState::is_released));
    }

    #[test]
    fn readers_of_few_topics_do_not_pay_for_a_snapshot() {
        let mut scenario = with_topics(16 * MIB);
        let _snapshot = scenario.budget.charge(ReaderMemory::Snapshots, 16 * MIB);
        let (steady, slow) = (scenario.hold(Need::Exact), scenario.hold(Need::Exact));
        for reader in [&steady, &slow] {
            reader.will_visit(|| vec![PathRange::branch(&path("b"))]);
        }
        (0..3).for_each(|_| scenario.rewrite(3, &[&steady]));
        assert_eq!([steady.is_released(), slow.is_released()], [false, false]);
    }

    #[test]
    fn a_reader_of_one_topic_does_not_pay_for_readers_of_more() {
        let mut scenario = with_topics(20 * size_of::<Topic>() as u64);
        let _snapshot = scenario.budget.charge(ReaderMemory::Snapshots, MIB);
        let readers: Vec<_> = (0..4).map(|_| scenario.hold(Need::Exact)).collect();
        for (reader, branch) in readers.iter().zip(["a", "b", "b", "b"]) {
            reader.will_visit(move || vec![PathRange::branch(&path(branch))]);
        }
        (0..3).for_each(|_| scenario.rewrite(60, &[]));
        let released: Vec<_> = readers.iter().map(HeldState::is_released).collect();
        assert_eq!(released, [false, true, false, false]);
    }

    #[test]
    fn held_states_give_way_to_connections() {
        let mut scenario = Scenario::new(3 * STATE, 0);
        let reader = scenario.hold(Need::Exact);
        scenario.rewrite(3, &[&reader]);
        assert!(!reader.is_released());
        scenario.budget.set_room(STATE / 2);
        scenario.rewrite(3, &[&reader]);
        assert!(reader.is_released());
    }

    #[test]
    fn a_reader_of_few_topics_keeps_them() {
        let mut scenario = with_topics(16 * MIB);
        let ranges = move || vec![PathRange::branch(&path("b"))];
        let (small, unknown) = (scenario.hold(Need::Exact), scenario.hold(Need::Exact));
        small.will_visit(ranges);
        scenario.rewrite(60, &[]);
        let large = scenario.hold(Need::Exact);
        scenario.rewrite(60, &[&large]);
        assert!(large.is_released());
        assert!(scenario.budget.used() < 1_024);
        let (mut walk, mut seen) = (TopicWalk::new(ranges()), Vec::new());
        let mut one = |topic: &Topic| {
            seen.push(topic.info().path.to_string());
            false
        };
        while walk.page(&small, &mut one).unwrap() {}
        assert_eq!(seen, ["b/1", "b/2"]);
        assert_eq!(TopicWalk::new(ranges()).page(&unknown, |_| true), Err(GaveWay));
    }
}
