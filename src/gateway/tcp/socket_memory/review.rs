//! The thread that measures the sockets and enforces their limit. A burst of clients would delay a task on a worker.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::departures::Departures;
use super::giving_way::{self, Holding};
use super::measurement::{Large, Measurement};
use super::output_credit::OutputCredit;
use super::schedule::{Measured, Reading, Schedule, Step};
use super::{SocketMemory, lock};
use crate::context::GatewayContext;
use quorate_runtime::clock::{self, Clock};
use quorate_runtime::entropy::HashMap;
use quorate_runtime::memory::{Buffers, MemoryPlan, pressure};
use quorate_runtime::platform;
use quorate_runtime::telemetry::{event, metrics};

/// The kernel's records of one socket, which the resident memory does not include.
const RECORD_BYTES: u64 = 4 * 1024;
/// The sockets may take this much from the margin of the node's memory, so that 500 uploads can wait beside a full state.
const LIMIT_BYTES_LOW: u64 = 80 * 1024 * 1024;
/// The part of the margin that they leave free, and the limit if even that part is gone.
const MARGIN_BYTES_MIN: u64 = 24 * 1024 * 1024;
const LIMIT_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// The sockets may take this much of a whole margin while clients learn why they are disconnected.
const TOLERATED_BYTES: u64 = 40 * 1024 * 1024;
const RECLAIMING_PAUSE: Duration = Duration::from_millis(500);

struct Review {
    memory: Arc<SocketMemory>,
    buffers: Arc<Buffers>,
    clock: Clock,
    total_bytes: u64,
    schedule: Schedule,
    departures: Departures,
    measurements: u64,
    /// The first measurement that has found each of the present holdings.
    since: HashMap<u64, u64>,
    covered_bytes: u64,
    backlog_bytes: u64,
    backlog_max: usize,
    reserved_bytes: u64,
    /// The measured output, and the position in all output at that time. `None` while the measurement fails.
    output: Option<(u64, u64)>,
    reclaimed_at: Option<Instant>,
    has_warned: bool,
}

pub(super) fn start(context: &GatewayContext) {
    let limits = &context.limits.configured;
    let plan = MemoryPlan::of(limits);
    let mut review = Review {
        memory: Arc::clone(&context.sockets),
        buffers: Arc::clone(&context.buffers),
        clock: context.clock,
        total_bytes: plan.total_bytes.max(plan.needed_bytes(limits)),
        schedule: Schedule::default(),
        departures: Departures::default(),
        measurements: 0,
        since: HashMap::default(),
        covered_bytes: 0,
        backlog_bytes: 0,
        reserved_bytes: 0,
        backlog_max: platform::backlog_max().unwrap_or(usize::MAX),
        output: None,
        reclaimed_at: None,
        has_warned: false,
    };
    let (memory, mut stop) = (Arc::clone(&context.sockets), context.supervisor.stop_signal());
    context.supervisor.spawn("socket memory", async move {
        stop.stopped().await;
        memory.wake_review();
    });
    let started = context.supervisor.spawn_thread("socket-memory", move |stop| {
        review.memory.reviewer.get_or_init(std::thread::current);
        while !stop.is_stopped() {
            std::thread::park_timeout(review.step());
        }
    });
    if let Err(error) = started {
        warn(&error);
    }
}

fn warn(error: &dyn std::error::Error) {
    tracing::warn!(event = event::SOCKETS_UNMEASURED, %error, "the memory of TCP sockets cannot be measured");
}

impl Review {
    /// Returns the time until the next step.
    fn step(&mut self) -> Duration {
        let (mut written, mut reading) = (self.memory.output.written(), self.read());
        self.memory.input.resize(self.total_bytes, reading.limit_bytes);
        if self.schedule.estimate_bytes(reading) > Some(reading.room_bytes + TOLERATED_BYTES) {
            self.departures.reset_all();
        }
        let needs_output = self.held_output(written, reading).is_some_and(|(held, unmeasured)| {
            OutputCredit::needs_measurement(unmeasured, held, reading.limit_bytes)
        });
        // The listeners continue when these senders are dropped.
        let awaited = std::mem::take(&mut *lock(&self.memory.awaited));
        let step = self.schedule.step(reading, needs_output, self.clock.now());
        match if awaited.is_empty() { step } else { Step::Measure } {
            Step::Wait => {}
            Step::Forget => {
                self.output = self.output.map(|_| (0, written));
                self.take_on(&Measurement::default());
            }
            Step::Measure => {
                self.measure(written, reading);
                (written, reading) = (self.memory.output.written(), self.read());
            }
        }
        match self.held_output(written, reading) {
            Some((held, _)) => self.memory.output.renew(written, held, reading.limit_bytes),
            None => self.memory.output.stop_renewing(),
        }
        let used_bytes =
            self.schedule.estimate_bytes(reading).unwrap_or_else(|| self.memory.bytes());
        self.memory.logins.set_free_bytes(
            reading
                .limit_bytes
                .saturating_sub(used_bytes + self.backlog_bytes + self.reserved_bytes),
        );
        metrics::socket_memory(self.memory.bytes(), reading.limit_bytes);
        let (now, pause) = (self.clock.now(), self.schedule.pause(reading));
        if self.reclaimed_at.is_none_or(|at| now >= at + RECLAIMING_PAUSE) {
            self.reclaimed_at = Some(now);
            self.memory.reclaim_input(now);
        }
        self.departures.tidy(now).map_or(pause, |due| due.min(pause))
    }

    fn read(&self) -> Reading {
        let taken_bytes = self.taken_bytes();
        Reading {
            machine_bytes: platform::machine_socket_bytes(),
            taken_bytes,
            room_bytes: pressure::usable_bytes(self.total_bytes).saturating_sub(taken_bytes),
            limit_bytes: self.limit_beside(taken_bytes, LIMIT_BYTES_LOW),
            reserved_bytes: self.reserved_bytes,
        }
    }

    /// Up to `low_bytes` may come from the margin.
    fn limit_beside(&self, taken_bytes: u64, low_bytes: u64) -> u64 {
        let most = self.total_bytes.saturating_sub(taken_bytes + MARGIN_BYTES_MIN);
        let room = pressure::usable_bytes(self.total_bytes).saturating_sub(taken_bytes);
        room.max(most.clamp(LIMIT_BYTES_MIN, low_bytes))
    }

    /// The memory of the process and of the ordinary sockets.
    fn taken_bytes(&self) -> u64 {
        let records = lock(&self.memory.by_cookie).len() as u64 * RECORD_BYTES;
        platform::allocated_bytes().unwrap_or(0) + records + self.covered_bytes
    }

    /// The most output that the kernel can hold now, and the output since the last measurement.
    fn held_output(&self, written: u64, reading: Reading) -> Option<(u64, u64)> {
        let (measured, position) = self.output?;
        let most = self.schedule.estimate_bytes(reading).unwrap_or(u64::MAX);
        Some(((measured + written - position).min(most), written - position))
    }

    fn measure(&mut self, written: u64, base: Reading) {
        let began = clock::thread_cpu_time();
        let measured = Measurement::take(&self.memory);
        let cpu_time = clock::thread_cpu_time().saturating_sub(began);
        self.output = measured.as_ref().ok().map(|it| (it.output_bytes, written));
        let has_refused = match measured {
            Ok(measurement) => self.enforce(&measurement, base),
            Err(error) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    warn(&error);
                }
                false
            }
        };
        let (bytes, ended) = (self.memory.bytes(), self.clock.now());
        self.schedule.record(Measured { bytes, ended, cpu_time, has_refused, base });
    }

    /// Returns whether any socket had to give way.
    fn enforce(&mut self, measurement: &Measurement, base: Reading) -> bool {
        let backlog_growth = measurement.backlog_bytes.saturating_sub(self.backlog_bytes);
        let (holdings, now) = (self.take_on(measurement), self.clock.now());
        let Measurement { large, closed_bytes, bytes, .. } = measurement;
        // The measurement has missed a part of the input that arrived during it, and as much arrives during the next one.
        // Other programs on the machine add to this figure, so it counts only as far as the buffers can take it.
        let arrived = platform::machine_socket_bytes().zip(base.machine_bytes);
        let coming_bytes =
            2 * arrived.map_or(0, |(after, before)| after.saturating_sub(before + backlog_growth));
        let coming_bytes = coming_bytes.min(measurement.unfilled_bytes);
        let taken_bytes = self.taken_bytes() + coming_bytes;
        // The holdings include memory of the process, which must not count twice.
        let process_bytes =
            large.iter().map(|it| it.process_bytes).sum::<u64>() + self.departures.process_bytes();
        // The memory of known clients in the process grows only at the node's pace, so it needs less of a margin.
        let known = large.iter().zip(&holdings).filter(|(_, holding)| holding.is_known);
        let low_bytes = LIMIT_BYTES_LOW + known.map(|(it, _)| it.process_bytes).sum::<u64>();
        let room = self
            .limit_beside((taken_bytes + closed_bytes).saturating_sub(process_bytes), low_bytes);
        let refused = giving_way::refused(holdings, room, &self.buffers.used_by_all());
        if !refused.is_empty() {
            let is_urgent =
                taken_bytes + bytes > pressure::usable_bytes(self.total_bytes) + TOLERATED_BYTES;
            self.departures.begin(&self.memory, &refused, base.limit_bytes, is_urgent, now);
        }
        !refused.is_empty()
    }

    /// Publishes the figures, and returns the holdings.
    fn take_on(&mut self, measurement: &Measurement) -> Vec<Holding> {
        self.measurements += 1;
        self.covered_bytes = measurement.covered_bytes;
        self.backlog_bytes = measurement.backlog_bytes;
        self.reserved_bytes = measurement.reserved_bytes;
        let holding = |Large { socket, usage, has_input, bytes, .. }: &Large| {
            let (holder, is_known) = socket.holder();
            let since = self.since.get(&usage.cookie).copied().unwrap_or(self.measurements);
            Holding {
                cookie: usage.cookie,
                number: socket.number,
                holder,
                is_known,
                credentials: (!is_known).then(|| socket.credentials(*has_input)).flatten(),
                is_refused: socket.is_refused(),
                bytes: *bytes,
                since,
            }
        };
        let holdings: Vec<_> = measurement.large.iter().map(holding).collect();
        self.since = holdings.iter().map(|it| (it.cookie, it.since)).collect();
        self.memory.logins.set_backlog(measurement.backlog, self.backlog_max);
        let mut by_principal = HashMap::default();
        for Holding { holder, bytes, .. } in &holdings {
            *by_principal.entry(Arc::clone(&holder.principal)).or_default() += bytes;
        }
        *lock(&self.memory.by_principal) = by_principal;
        self.memory.bytes.store(measurement.bytes, Ordering::Relaxed);
        let process_bytes = measurement.large.iter().map(|it| it.process_bytes).sum();
        self.memory.process_bytes.store(process_bytes, Ordering::Relaxed);
        pressure::set_socket_bytes(measurement.bytes);
        holdings
    }
}
