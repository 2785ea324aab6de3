//! Runs: a world, its clients and its faults, driven by a seed and then judged.
//!
//! ```text
//! QUORATE_SEED=17 cargo simulate runs::replay     one seed
//! QUORATE_SEEDS=2000 cargo simulate seeds         many, with counts
//! ```
//!
//! `QUORATE_FIRST` is the first seed of many. Seeds that found a fault are kept in `regressions.txt`.

mod clocks;
mod early_commits;
mod fleet;
mod preferred_leader;
mod queues;
pub(crate) mod scarcity;
mod torn;
pub(crate) mod transfers;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use quorate::client::ClientConfig;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::simulated_host::Host;
use quorate::transport::simulated::Counts;
use tokio::sync::watch;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::dice::Dice;
use crate::history::{ClientId, History};
use crate::oracles::judge;
use crate::workload::{ClientFault, PROBE_STREAM, Phase, Workload};
use crate::world::{ADMIN_PASSWORD, Disks, Faults, Pace, Seeds, Shape, World, authority, turn};

/// Clients of a run, without the probe.
const CLIENTS: u16 = 4;
/// The client that inspects the devices at the end, on the machine that the probe uses as well.
const FLEET: ClientId = ClientId(CLIENTS + 1);
/// Under faults, and then without faults until nothing new is sent.
const STORM: Duration = Duration::from_secs(40);
const CALM: Duration = Duration::from_secs(8);
/// Time limit for settling after that.
const REST: Duration = Duration::from_secs(60);
/// Real time after which a seed counts as hanging. CI runs seeds at the lowest priority, beside other tests.
const HANGS_AFTER: Duration = Duration::from_secs(900);
/// Concurrent runs, each in a separate thread.
const THREADS: u64 = 2;
/// Newest deliveries that a failure shows.
const TAIL: usize = 60;

/// How often conditions were met and oracles had something to judge.
type Exercised = BTreeMap<&'static str, u64>;

/// Counts an event if it has happened, and lists its kind in any case.
fn count(exercised: &mut Exercised, what: &'static str, has_happened: bool) {
    *exercised.entry(what).or_default() += u64::from(has_happened);
}

/// Result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    seed: u64,
    /// The test that runs this seed again.
    test: &'static str,
    /// Hash of every delivery; two runs of a seed have the same.
    hash: u64,
    operations: usize,
    simulated: Duration,
    faults: BTreeMap<&'static str, u64>,
    network: Counts,
    exercised: Exercised,
    pub(crate) violations: Vec<String>,
    /// The incidents, and the newest deliveries.
    trace: Vec<String>,
}

impl Report {
    /// A run that did not complete.
    fn broken(seed: u64, what: String) -> Self {
        Self {
            seed,
            test: "runs::replay",
            hash: 0,
            operations: 0,
            simulated: Duration::ZERO,
            faults: BTreeMap::new(),
            network: Counts::default(),
            exercised: Exercised::new(),
            violations: vec![what],
            trace: Vec::new(),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, test, hash, operations, .. } = self;
        for line in &self.trace {
            writeln!(formatter, "{line}")?;
        }
        for violation in &self.violations {
            writeln!(formatter, "seed {seed}: {violation}")?;
        }
        writeln!(formatter, "seed {seed}: {operations} operations, trace {hash:016x}")?;
        write!(formatter, "QUORATE_SEED={seed} cargo simulate {test}")
    }
}

/// Five nodes for every third seed, of which three or five form the cluster, three for the others; every fourth keeps little of its log, in
/// four of five a node receives missing entries in many small requests, and in three of eight the
/// nodes know few addresses of each other. In every seventh run the wall clocks are wrong, and in two of nine
/// the cluster is upgraded while it works. In every tenth run a branch of the topics is not replicated.
/// In every seventh the links are long and the disks slow from beginning to end. In about every tenth the disks are small,
/// in half of those with a local log; in every twentieth the local log has a disk of its own.
pub(crate) fn shape_of(seed: u64) -> Shape {
    let nodes = if seed.is_multiple_of(3) { 5 } else { 3 };
    let request_entries = if seed.is_multiple_of(5) { 1_024 } else { 4 };
    let seeds = match seed % 8 {
        1 => Seeds::First,
        3 => Seeds::Ring,
        5 => Seeds::Chain,
        _ => Seeds::All,
    };
    let founders = if seed.is_multiple_of(6) { 3 } else { nodes };
    let disks = match (seed % 19, seed % 20) {
        (4 | 9, _) => Disks::Small,
        (_, 17) => Disks::LocalApart,
        _ => Disks::Large,
    };
    let small_retention = seed.is_multiple_of(4) || disks == Disks::Small;
    let wall_jumps = seed.is_multiple_of(7);
    let older_level = older_level(seed);
    let local_branch = seed % 10 == 7 || seed % 19 == 9;
    let pace = if seed % 7 == 2 { Pace::slow(seed) } else { Pace::fast() };
    Shape {
        nodes,
        founders,
        small_retention,
        request_entries,
        seeds,
        wall_jumps,
        older_level,
        local_branch,
        workers: if seed % 6 == 1 { 3 } else { 1 },
        disks,
        pace,
    }
}

/// A fault of the product itself, injected to see it found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Planted {
    Nothing,
    /// Flushes report success and have no effect.
    LyingFlush,
    /// Flushes report success before they are done, each completed by the next one.
    LateFlush,
    /// A fault between the cluster and its recorded history.
    AtClients(ClientFault),
}

fn run(seed: u64) -> Report {
    run_with(seed, Planted::Nothing)
}

pub(crate) fn run_with(seed: u64, planted: Planted) -> Report {
    let extras = if planted == Planted::Nothing { Extras::of(seed) } else { Extras::default() };
    let living = async |world: World| report(&live(world, planted, extras).await);
    caught(seed, || turn(seed, shape_of(seed), living))
}

/// The report of a run, also if it panics.
fn caught(seed: u64, run: impl FnOnce() -> Report) -> Report {
    let outcome = std::panic::catch_unwind(AssertUnwindSafe(run));
    outcome.map_or_else(
        |panic| {
            let words = panic.downcast_ref::<String>().cloned();
            let words = words.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
            Report::broken(seed, format!("the world panicked: {}", words.unwrap_or_default()))
        },
        |report| Report { seed, ..report },
    )
}

/// The history of a run.
pub(crate) fn history_of(seed: u64) -> History {
    let living = async |world: World| {
        live(world, Planted::Nothing, Extras::of(seed)).await.recorder.history()
    };
    turn(seed, shape_of(seed), living)
}

/// The level to which the founders of a seed's run are pinned at first: that of the last release.
fn older_level(seed: u64) -> Option<FeatureLevel> {
    matches!(seed % 9, 1 | 5).then_some(FeatureLevel::SERVED)
}

/// What the clients of a run do beside the usual.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
#[derive(Debug, Clone, Copy, Default)]
struct Extras {
    locks: bool,
    control: bool,
    local: bool,
    requests: bool,
    views: bool,
    series: bool,
    devices: bool,
}

impl Extras {
    /// Requests, views and time series in about every fourth run each, independent of everything else that the seed decides.
    /// Seed 2 has all three. Devices in about every sixth run.
    fn of(seed: u64) -> Self {
        let has = |of: u64| seed % of % 4 == 2;
        Self {
            locks: seed.is_multiple_of(2),
            control: seed.is_multiple_of(3),
            local: true,
            requests: has(11),
            views: has(13),
            series: has(17),
            devices: seed % 23 % 4 == 3,
        }
    }
}

/// A run from its beginning to its end.
async fn live(mut world: World, planted: Planted, extras: Extras) -> World {
    let (phase, phases) = watch::channel(Phase::Busy);
    let fault = match planted {
        Planted::AtClients(fault) => Some(fault),
        Planted::Nothing | Planted::LyingFlush | Planted::LateFlush => None,
    };
    let workload = Workload::new(world.recorder.clone(), phases);
    let workload = workload.planted(fault).with_locks(extras.locks);
    let workload = workload.with_control(extras.control);
    let workload = workload.with_options(world.plan.older_level.is_some());
    let workload = workload.with_local_logs(world.plan.local_branch && extras.local);
    let workload = workload.with_requests(extras.requests).with_views(extras.views);
    let workload = workload.with_series(extras.series);
    let mut dice = Dice::new(world.random.next());
    world.start_all();
    for number in 1..=CLIENTS {
        let id = ClientId(number);
        let config = client_of(&world);
        let program = workload.clone().client(id, config, dice.fork());
        world.run_program(id, program);
    }
    if extras.devices {
        let (config, network) = (client_of(&world), world.network.clone());
        world.run_program(FLEET, workload.clone().fleet(config, network, dice.fork()));
    }
    world.storm(world.plan.pace.bootstrap()).await;
    // From here on: a node that has lost its identity would not start, and that must be reported.
    for disk in world.machines.iter().map(|machine| &machine.disk) {
        match planted {
            Planted::LyingFlush => disk.lie_about_flushes(),
            Planted::LateFlush => disk.flush_late(),
            Planted::Nothing | Planted::AtClients(_) => {}
        }
    }
    world.faults = Faults::mixed(&mut world.random);
    world.storm(STORM).await;
    world.calm();
    let probe = ClientId(CLIENTS + 1);
    world.probe = Some((probe, PROBE_STREAM));
    let config = client_of(&world);
    let program = workload.clone().probe(probe, config);
    world.run_program(probe, program);
    world.storm(CALM).await;
    phase.send_replace(Phase::Quiet);
    world.settle(REST, || workload.is_idle()).await;
    phase.send_replace(Phase::Over);
    world
}

/// Settings of a client. Only sessions of a principal may write.
fn client_of(world: &World) -> ClientConfig {
    ClientConfig::new(world.listen_addresses(), authority())
        .renew_session(false)
        .password("admin", ADMIN_PASSWORD)
}

fn report(world: &World) -> Report {
    let history = world.recorder.history();
    let often = |(what, count): (&String, &u64)| match count {
        1 => what.clone(),
        _ => format!("{what} ({count} times)"),
    };
    let mut violations: Vec<String> = world.trouble.iter().map(often).collect();
    violations.extend(judge(&history).iter().map(ToString::to_string));
    let mut trace = incidents(&history);
    let tail = world.network.trace_tail();
    trace.extend(tail.into_iter().rev().take(TAIL).rev());
    Report {
        seed: 0,
        test: "runs::replay",
        hash: world.network.trace_hash(),
        operations: history.operations.len()
            + history.local.len()
            + history.requests.len()
            + history.appends.len()
            + history.series.len(),
        simulated: Duration::from_micros(world.recorder.now().0),
        faults: world.faults_begun(),
        network: world.network.counts(),
        exercised: Exercised::new(),
        violations,
        trace,
    }
}

fn incidents(history: &History) -> Vec<String> {
    let line = |incident: &crate::history::Incident| format!("{} {:?}", incident.at, incident.what);
    history.incidents.iter().map(line).collect()
}

/// Runs seeds, and returns those that failed.
fn run_all(seeds: &[u64], check_twice: bool) -> Vec<u64> {
    run_each(seeds, check_twice, run).failed
}

/// Runs seeds concurrently and prints their combined statistics.
fn run_each(seeds: &[u64], check_twice: bool, run: fn(u64) -> Report) -> Total {
    let next = AtomicU64::new(0);
    let (reports, finished) = mpsc::sync_channel::<Report>(THREADS as usize);
    let mut total = Total::default();
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            let (next, reports) = (&next, reports.clone());
            scope.spawn(move || {
                while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let mut report = run(*seed);
                    if check_twice {
                        let again = run(*seed);
                        if again.hash != report.hash || again.operations != report.operations {
                            report.violations.push("two runs of it differ".to_owned());
                        }
                    }
                    reports.send(report).expect("the receiver lives until the last report");
                }
            });
        }
        drop(reports);
        loop {
            match finished.recv_timeout(HANGS_AFTER) {
                Ok(report) => total.add(&report),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {
                    let begun = next.load(Ordering::Relaxed);
                    println!("one of the last of {begun} started seeds does not end");
                    // A thread in an endless loop can only be ended with the process.
                    std::process::exit(101);
                }
            }
        }
    });
    println!("{total}");
    total
}

/// Combined statistics of many runs.
#[derive(Debug, Default)]
struct Total {
    seeds: u64,
    operations: usize,
    simulated: Duration,
    faults: BTreeMap<&'static str, u64>,
    network: Counts,
    exercised: Exercised,
    failed: Vec<u64>,
}

impl Total {
    fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.operations += report.operations;
        self.simulated += report.simulated;
        for (kind, count) in &report.faults {
            *self.faults.entry(kind).or_default() += count;
        }
        for (what, count) in &report.exercised {
            *self.exercised.entry(what).or_default() += count;
        }
        self.network.add(&report.network);
        if !report.violations.is_empty() {
            println!("{report}");
            self.failed.push(report.seed);
        }
    }
}

impl fmt::Display for Total {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seeds, operations, simulated, network, failed, .. } = self;
        let hours = simulated.as_secs_f64() / 3_600.0;
        write!(formatter, "{seeds} seeds, {hours:.2} simulated hours, {operations} operations;")?;
        let faults = self.faults.iter().map(|(kind, count)| format!(" {count} × {kind}"));
        write!(formatter, "{};", faults.collect::<Vec<_>>().join(","))?;
        for (what, count) in &self.exercised {
            write!(formatter, " {count} × {what};")?;
        }
        write!(formatter, " {network}; {} failed", failed.len())?;
        if failed.is_empty() { Ok(()) } else { write!(formatter, ": {failed:?}") }
    }
}

pub(crate) fn number_from(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Seeds without `QUORATE_SEEDS`: plain `cargo test` must end soon.
const SEEDS: u64 = 2;

#[test]
fn seeds() {
    let first = number_from("QUORATE_FIRST").unwrap_or(1);
    let count = number_from("QUORATE_SEEDS").unwrap_or(SEEDS);
    let seeds: Vec<u64> = (first..first + count).collect();
    let failed = run_all(&seeds, false);
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}

/// The seeds of a list: one a line, its finding after a `#`.
fn listed(text: &str) -> Vec<u64> {
    text.lines()
        .filter_map(|line| line.split('#').next())
        .filter(|line| !line.trim().is_empty())
        .map(|line| line.trim().parse().expect("each line begins with a seed"))
        .collect()
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn two_runs_of_a_seed_are_identical() {
    let seeds: Vec<u64> = (1_000_001..1_000_011).collect();
    let failed = run_all(&seeds, true);
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn regressions() {
    let failed = run_all(&listed(include_str!("../regressions.txt")), false);
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}

/// The node and the simulated time of a log line.
struct Moment(tokio::time::Instant);

impl FormatTime for Moment {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        let name = Host::current().map(|host| host.name().to_owned()).unwrap_or_default();
        // The run's clock starts after this one, which does not advance meanwhile.
        write!(line, "{:9.3} {name}", self.0.elapsed().as_secs_f64())
    }
}

/// Prints the log of the nodes if `QUORATE_LOG` is a filter, such as `info`.
pub(crate) fn log_lines() {
    if let Ok(filter) = std::env::var("QUORATE_LOG") {
        let moment = Moment(tokio::time::Instant::now());
        let lines = tracing_subscriber::fmt().with_env_filter(filter).with_timer(moment);
        lines.with_ansi(false).with_writer(std::io::stdout).init();
    }
}

/// Runs one seed and prints all incidents.
#[test]
#[ignore = "a tool: name it, with QUORATE_SEED"]
fn replay() {
    log_lines();
    let report = run(number_from("QUORATE_SEED").unwrap_or(1));
    println!("{report}");
    assert!(report.violations.is_empty(), "{:?}", report.violations);
}
