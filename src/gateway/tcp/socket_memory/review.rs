//! The thread that measures the sockets and enforces their limit. A burst of clients would delay a task on a worker.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::giving_way::{self, Holding};
use super::schedule::{Schedule, Step};
use super::stream::Socket;
use super::{SocketMemory, lock};
use crate::context::GatewayContext;
use quorate_domain::limits::Limit;
use quorate_runtime::clock::Clock;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::memory::{Buffers, MemoryPlan, pressure};
use quorate_runtime::platform::{self, SocketUsage};
use quorate_runtime::telemetry::{event, metrics};

/// The buffers of a socket up to this size are part of the estimate for its connection.
const COVERED_BYTES: u64 = 8 * 1024;
/// The kernel's records of one socket, which the resident memory does not include.
const RECORD_BYTES: u64 = 4 * 1024;
/// The least limit, with which some hundred uploads can wait.
const LIMIT_BYTES_MIN: u64 = 48 * 1024 * 1024;
/// One part in so many of the node's memory stays free for the input that arrives between two measurements.
const MARGIN_DIVISOR: u64 = 16;
/// The default size of a receive buffer. A smaller one would drop input for which the client already has credit.
const NARROW_BYTES_MIN: u64 = 128 * 1024;
/// The time in which a connection can tell its client why it ends.
const FAREWELL_TIME: Duration = Duration::from_millis(200);
/// The measures against scarcity last this much longer than the scarcity, which they end by themselves.
const CALMING_TIME: Duration = Duration::from_secs(5);

struct Review {
    memory: Arc<SocketMemory>,
    buffers: Arc<Buffers>,
    clock: Clock,
    total_bytes: u64,
    schedule: Schedule,
    measurements: u64,
    /// The first measurement that has found each of the present holdings.
    since: HashMap<u64, u64>,
    covered_bytes: u64,
    scarce_at: Option<Instant>,
    /// The narrowed sockets with the former sizes of their receive buffers.
    narrowed: HashMap<u64, u64>,
    leaving: Vec<(Instant, Weak<Socket>)>,
    has_warned: bool,
}

/// The result of one measurement.
#[derive(Default)]
struct Measurement {
    large: Vec<(SocketUsage, Arc<Socket>)>,
    covered_bytes: u64,
    /// The memory of closed sockets, which the node cannot free.
    closed_bytes: u64,
    leaving_bytes: u64,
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
        measurements: 0,
        since: HashMap::default(),
        covered_bytes: 0,
        scarce_at: None,
        narrowed: HashMap::default(),
        leaving: Vec::new(),
        has_warned: false,
    };
    let (running, stop) = mpsc::sync_channel::<()>(0);
    context.supervisor.spawn_until_stop("socket memory", async move {
        let _wakes_the_thread_when_dropped = running;
        std::future::pending().await
    });
    let started = context.supervisor.spawn_thread("socket-memory", move |_| {
        while stop.recv_timeout(review.step()) == Err(RecvTimeoutError::Timeout) {}
    });
    if let Err(error) = started {
        warn(&error);
    }
}

fn warn(error: &dyn std::error::Error) {
    tracing::warn!(event = event::SOCKETS_UNMEASURED, %error, "the memory of TCP sockets cannot be measured");
}

fn held_bytes(usage: &SocketUsage) -> u64 {
    usage.input_bytes + usage.output_bytes
}

impl Review {
    /// Returns the time until the next step.
    fn step(&mut self) -> Duration {
        let (now, machine_bytes) = (self.clock.now(), platform::machine_socket_bytes());
        self.reset_leaving(|since| now >= since + FAREWELL_TIME);
        match self.schedule.step(machine_bytes, self.limit_bytes(), now) {
            Step::Wait => {}
            Step::Forget => self.enforce(&Measurement::default(), now),
            Step::Measure => {
                let measured = self.measure();
                let ended = self.clock.now();
                match measured {
                    Ok(measurement) => self.enforce(&measurement, ended),
                    Err(error) if !std::mem::replace(&mut self.has_warned, true) => warn(&error),
                    Err(_) => {}
                }
                self.schedule.record(self.memory.bytes(), machine_bytes, now, ended);
            }
        }
        if self.scarce_at.take_if(|at| now >= *at + CALMING_TIME).is_some() {
            self.end_scarcity();
        }
        let limit_bytes = self.limit_bytes();
        metrics::socket_memory(self.memory.bytes(), limit_bytes);
        let pause = self.schedule.pause(limit_bytes);
        if self.leaving.is_empty() { pause } else { pause.min(FAREWELL_TIME) }
    }

    /// What the process and the ordinary sockets leave of the node's memory.
    fn limit_bytes(&self) -> u64 {
        let records = lock(&self.memory.by_cookie).len() as u64 * RECORD_BYTES;
        let taken = platform::allocated_bytes().unwrap_or(0) + records + self.covered_bytes;
        let usable = self.total_bytes - self.total_bytes / MARGIN_DIVISOR;
        usable.saturating_sub(taken).max(LIMIT_BYTES_MIN)
    }

    fn measure(&self) -> io::Result<Measurement> {
        let mut found = Vec::new();
        let listeners = lock(&self.memory.listeners).clone();
        for listener in listeners {
            platform::socket_usage(listener, |usage| {
                if held_bytes(&usage) > 0 {
                    found.push(usage);
                }
            })?;
        }
        let mut measurement = Measurement::default();
        let sockets = lock(&self.memory.by_cookie);
        for usage in found {
            let bytes = held_bytes(&usage);
            match sockets.get(&usage.cookie) {
                None => measurement.closed_bytes += bytes,
                Some(socket) if socket.is_leaving() => measurement.leaving_bytes += bytes,
                Some(_) if bytes <= COVERED_BYTES => measurement.covered_bytes += bytes,
                Some(socket) => measurement.large.push((usage, Arc::clone(socket))),
            }
        }
        Ok(measurement)
    }

    fn enforce(&mut self, measurement: &Measurement, now: Instant) {
        let Measurement { large, covered_bytes, closed_bytes, leaving_bytes } = measurement;
        self.covered_bytes = *covered_bytes;
        let holdings = self.holdings(large);
        let bytes = holdings.iter().map(|it| it.bytes).sum::<u64>() + closed_bytes + leaving_bytes;
        self.publish(bytes, &holdings);
        let limit_bytes = self.limit_bytes();
        if bytes <= limit_bytes / 2 {
            return;
        }
        self.scarce_at = Some(now);
        self.memory.is_scarce.store(true, Ordering::Relaxed);
        self.narrow(large, limit_bytes / 2);
        let room = limit_bytes.saturating_sub(*closed_bytes).max(LIMIT_BYTES_MIN);
        for cookie in giving_way::refused(holdings, room, |it| self.buffers.used_by(it)) {
            if let Some(socket) = self.socket(cookie) {
                socket.begin_leaving(Limit::SocketBytes.at(limit_bytes));
                self.leaving.push((now, Arc::downgrade(&socket)));
            }
        }
        if bytes > limit_bytes + self.total_bytes / MARGIN_DIVISOR / 2 {
            self.reset_leaving(|_| true);
        }
    }

    fn holdings(&mut self, large: &[(SocketUsage, Arc<Socket>)]) -> Vec<Holding> {
        self.measurements += 1;
        let holding = |(usage, socket): &(SocketUsage, Arc<Socket>)| Holding {
            cookie: usage.cookie,
            holder: socket.holder(),
            bytes: held_bytes(usage),
            since: self.since.get(&usage.cookie).copied().unwrap_or(self.measurements),
        };
        let holdings: Vec<_> = large.iter().map(holding).collect();
        self.since = holdings.iter().map(|it| (it.cookie, it.since)).collect();
        holdings
    }

    fn publish(&self, bytes: u64, holdings: &[Holding]) {
        self.memory.bytes.store(bytes, Ordering::Relaxed);
        pressure::set_socket_bytes(bytes);
        let mut by_principal = HashMap::default();
        for Holding { holder, bytes, .. } in holdings {
            *by_principal.entry(Arc::clone(&holder.principal)).or_default() += bytes;
        }
        *lock(&self.memory.by_principal) = by_principal;
    }

    /// The kernel grows the receive buffer of a fast sender to many megabytes. A narrower one slows the sender down in time.
    fn narrow(&mut self, large: &[(SocketUsage, Arc<Socket>)], room_bytes: u64) {
        let share = (room_bytes / large.len().max(1) as u64).max(NARROW_BYTES_MIN);
        for (usage, socket) in large {
            if usage.input_bytes > share && usage.input_bytes_max > share + share / 4 {
                self.narrowed.entry(usage.cookie).or_insert(usage.input_bytes_max);
                socket.set_input_bytes_max(share);
            }
        }
        let sockets = lock(&self.memory.by_cookie);
        self.narrowed.retain(|cookie, _| sockets.contains_key(cookie));
    }

    fn end_scarcity(&mut self) {
        self.memory.is_scarce.store(false, Ordering::Relaxed);
        for (cookie, bytes) in std::mem::take(&mut self.narrowed) {
            if let Some(socket) = self.socket(cookie) {
                socket.set_input_bytes_max(bytes);
            }
        }
    }

    fn reset_leaving(&mut self, is_due: impl Fn(Instant) -> bool) {
        let due = self.leaving.extract_if(.., |(since, _)| is_due(*since));
        due.filter_map(|(_, socket)| socket.upgrade()).for_each(|socket| socket.reset());
    }

    fn socket(&self, cookie: u64) -> Option<Arc<Socket>> {
        lock(&self.memory.by_cookie).get(&cookie).cloned()
    }
}
