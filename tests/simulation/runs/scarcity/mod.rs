//! Runs with a small state limit, a replica on a narrow link and slow look-ups of host names, beside the usual faults.
//!
//! ```text
//! QUORATE_SEEDS=100 cargo simulate scarcity::seeds
//! QUORATE_SEED=17 cargo simulate scarcity::one_seed
//! ```
//!
//! The usual oracles judge these runs, and three more: [`memory`], [`readiness`] and [`stops`].

mod joins;
mod memory;
mod readiness;
mod stops;

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::{
    Exercised, REST, Report, caught, client_of, log_lines, number_from, report, run_each, shape_of,
};
use crate::dice::Dice;
use crate::history::{ClientId, History, Node};
use crate::oracles::Violation;
use crate::oracles::session::lasting;
use crate::replay::Replay;
use crate::workload::{Ballast, PROBE_STREAM, Phase, Workload};
use crate::world::{Disks, Faults, NameServer, Pace, Shape, World, address_of, turn};

/// The usual clients, the one that fills the cluster, and the probe.
const CLIENTS: u16 = 2;
const HOARDER: ClientId = ClientId(CLIENTS + 1);
const PROBE: ClientId = ClientId(CLIENTS + 2);
const REPLICA: Node = Node(4);
/// The clients work for this long before the first fault, and after the probe has started.
const QUIET: Duration = Duration::from_secs(1);
/// Time limit for all nodes to serve without faults, beside the time of their look-ups.
const SERVES_AFTER: Duration = Duration::from_secs(60);
/// Look-ups in a row that this may take: a seed, an address that the seed reports, and both again after a removal.
const LOOK_UPS_IN_A_ROW: u32 = 4;
const POLL: Duration = Duration::from_millis(100);
const SEEDS: u64 = 300;

/// What a seed decides beside the [shape](shape_of) of its world.
#[derive(Debug, Clone, Copy)]
struct Conditions {
    state_bytes: Option<u64>,
    /// Bytes a second of each stream to the replica; without it there is no replica.
    replica_rate: Option<u32>,
    slowest_look_up: Option<Duration>,
    /// Faults are rarer by this factor. At their usual rates, a replica seldom runs long enough to fall far behind.
    rarity: u64,
    /// Each round has this long for faults, and then one trial of a stop.
    storm: Duration,
    rounds: u32,
    /// A planted fault: the operator ignores the answers of the nodes.
    is_reckless: bool,
}

impl Conditions {
    fn of(seed: u64) -> Self {
        let mut dice = Dice::new(seed ^ 0x5ca2_c17e).fork();
        let replica_rate = dice.percent(40).then(|| dice.within(4_000, 12_000) as u32);
        let slowest_look_up = dice.percent(35).then(|| Duration::from_secs(5 * dice.within(1, 6)));
        let has_neither = replica_rate.is_none() && slowest_look_up.is_none();
        Self {
            state_bytes: (dice.percent(60) || has_neither).then(|| dice.within(64, 160) << 10),
            replica_rate,
            slowest_look_up,
            rarity: if replica_rate.is_some() && dice.percent(65) { 6 } else { 1 },
            storm: Duration::from_secs(9),
            rounds: 2,
            is_reckless: false,
        }
    }

    /// The state limit needs the newest feature level, and a full state does not fit on the small disks.
    fn shape(self, seed: u64) -> Shape {
        let usual = shape_of(seed);
        let (nodes, founders) = match self.replica_rate {
            Some(_) => (REPLICA.0, REPLICA.0 - 1),
            None => (usual.nodes, usual.founders),
        };
        let (older_level, local_branch, disks) = (None, false, Disks::Large);
        Shape { nodes, founders, older_level, local_branch, disks, ..usual }
    }
}

/// Waits without new faults until something holds, and reports it if that takes too long.
async fn expect(world: &mut World, what: &str, most: Duration, holds: impl Fn(&World) -> bool) {
    let began = Instant::now();
    while !holds(world) {
        if began.elapsed() >= most {
            let (now, nodes) = (world.recorder.now(), world.unsettled());
            world.trouble.insert(format!("at {now}, waited {most:?} until {what}: {nodes}"), 1);
            return;
        }
        world.storm(POLL).await;
    }
}

/// A run from its beginning to its end; also gives the number of slow look-ups.
async fn live(mut world: World, conditions: Conditions) -> (World, u64) {
    let mut dice = Dice::new(world.random.next());
    let slowest = conditions.slowest_look_up.unwrap_or_default();
    let names = conditions.slowest_look_up.map(|slowest| NameServer::new(slowest, dice.fork()));
    world.machines.iter_mut().for_each(|machine| machine.names.clone_from(&names));
    let replica = conditions.replica_rate.map(|_| REPLICA);
    (world.plan.state_bytes, world.plan.replica) = (conditions.state_bytes, replica);
    world.recorder.write(|history| history.health.replica = replica);
    world.witness.samples_health = true;
    world.start_all();
    let all_serve = |world: &World| world.machines.iter().all(|it| it.running().is_some());
    let patience = SERVES_AFTER + slowest * LOOK_UPS_IN_A_ROW;
    expect(&mut world, "the cluster forms", patience, all_serve).await;

    let (phase, phases) = watch::channel(Phase::Busy);
    let workload = Workload::new(world.recorder.clone(), phases);
    let workload = workload.with_locks(dice.percent(50)).with_series(dice.percent(50));
    for id in (1..=CLIENTS).map(ClientId) {
        world.run_program(id, workload.clone().client(id, client_of(&world), dice.fork()));
    }
    let ballast = Ballast::default();
    if conditions.state_bytes.is_some() || replica.is_some() {
        let config = client_of(&world);
        let program = workload.clone().hoard(HOARDER, config, ballast.clone(), dice.fork());
        world.run_program(HOARDER, program);
    }
    if let Some(rate) = conditions.replica_rate {
        world.network.set_rate(address_of(REPLICA), rate);
    }
    world.storm(QUIET).await;
    world.faults = Faults::mixed(&mut world.random).rarer(conditions.rarity);
    for _ in 0..conditions.rounds {
        world.storm(conditions.storm).await;
        world.try_stop(conditions.is_reckless).await;
    }

    world.network.clear_rates();
    ballast.release();
    if let Some(names) = &names {
        // The usual time limits begin only once the cluster has recovered with slow look-ups.
        world.calm();
        expect(&mut world, "all nodes serve again", patience, all_serve).await;
        names.recover();
    }
    world.calm();
    if conditions.state_bytes.is_some() {
        let what = "a large value is accepted after the removals";
        expect(&mut world, what, SERVES_AFTER, |_| ballast.is_gone()).await;
    }
    world.probe = Some((PROBE, PROBE_STREAM));
    world.run_program(PROBE, workload.clone().probe(PROBE, client_of(&world)));
    world.storm(QUIET).await;
    phase.send_replace(Phase::Quiet);
    world.settle(REST, || workload.is_idle()).await;
    phase.send_replace(Phase::Over);
    (world, names.map_or(0, |names| names.slow_look_ups()))
}

/// The findings of the three oracles.
fn judge(history: &History, limit: Option<u64>, exercised: &mut Exercised) -> Vec<Violation> {
    // The usual oracles report a log that cannot be replayed.
    let of_memory =
        Replay::of(history).map(|replay| memory::check(history, &replay, limit, exercised));
    let of_health = [readiness::check(history, exercised), stops::check(history, exercised)];
    of_memory.into_iter().chain(of_health).filter_map(Result::err).collect()
}

fn history_of(seed: u64, conditions: Conditions) -> History {
    let living = async |world| live(world, conditions).await.0.recorder.history();
    turn(seed, conditions.shape(seed), living)
}

fn run(seed: u64) -> Report {
    run_in(seed, Conditions::of(seed), Conditions::of(seed).shape(seed)).0
}

fn run_in(seed: u64, conditions: Conditions, shape: Shape) -> (Report, History) {
    let mut history = History::default();
    let mut report = caught(seed, || {
        turn(seed, shape, async |world| {
            let (world, slow_look_ups) = live(world, conditions).await;
            let mut report = report(&world);
            // A replica that is behind learns late that a session was detached, and so does a node whose pause is prolonged
            // by a trial.
            report.violations.retain(|violation| !violation.starts_with(lasting::NAME));
            report.exercised.extend([
                ("run with a state limit", conditions.state_bytes.is_some().into()),
                ("run with a narrow link", conditions.replica_rate.is_some().into()),
                ("run with slow look-ups", conditions.slowest_look_up.is_some().into()),
                ("slow look-up", slow_look_ups),
            ]);
            history = world.recorder.history();
            let found = judge(&history, conditions.state_bytes, &mut report.exercised);
            report.violations.extend(found.iter().map(ToString::to_string));
            report
        })
    });
    report.trace.push(format!("{conditions:?}, {shape:?}"));
    (Report { test: "scarcity::one_seed", ..report }, history)
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn seeds() {
    let first = number_from("QUORATE_FIRST").unwrap_or(1);
    let count = number_from("QUORATE_SEEDS").unwrap_or(SEEDS);
    let total = run_each(&Vec::from_iter(first..first + count), false, run);
    assert!(total.failed.is_empty(), "seeds that failed: {:?}", total.failed);
    let required = [memory::REACHED, memory::LEFT, readiness::HELD_BACK, stops::KEPT_WITH_FAULTS];
    for what in required.into_iter().chain(["slow look-up"]).filter(|_| count >= 100) {
        assert!(total.exercised.get(what) > Some(&0), "the runs prove too little: no {what}");
    }
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn a_restarted_leader_regains_its_quorum_before_it_has_applied_the_bootstrap() {
    assert!(run_each(&[219], false, run).failed.is_empty());
}

/// Runs one seed and prints all incidents.
#[test]
#[ignore = "a tool: name it, with QUORATE_SEED"]
fn one_seed() {
    log_lines();
    let report = run(number_from("QUORATE_SEED").unwrap_or(1));
    println!("{report}\n{:?}", report.exercised);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn two_runs_of_a_seed_are_identical() {
    let failed = run_each(&[1, 2, 3, 4], true, run).failed;
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
}

/// Short enough for a debug build. Its history also shows that each rule of the memory oracle finds a fault.
#[test]
fn a_short_run_reaches_the_limit_and_leaves_it() {
    const LIMIT: u64 = 48 << 10;
    let conditions = Conditions {
        state_bytes: Some(LIMIT),
        replica_rate: None,
        slowest_look_up: Some(Duration::from_secs(2)),
        rarity: 1,
        storm: Duration::ZERO,
        rounds: 0,
        is_reckless: false,
    };
    let (report, history) = run_in(1, conditions, crate::slowness::shape(Pace::fast()));
    assert!(report.violations.is_empty(), "{report}");
    for what in [memory::REACHED, memory::LEFT, "slow look-up"] {
        assert!(report.exercised.get(what) > Some(&0), "no {what}: {:?}", report.exercised);
    }
    memory::assert_finds_planted_faults(&history, LIMIT);
}

/// The first seed with these conditions in whose history an oracle finds a fault.
fn first_finding(
    conditions: impl Fn(Conditions) -> Option<Conditions>,
    finds: impl Fn(History) -> bool,
) -> Option<u64> {
    let history = |seed| Some(history_of(seed, conditions(Conditions::of(seed))?));
    (1..=100).find(|seed| history(*seed).is_some_and(&finds))
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn a_replica_that_always_says_ready_is_found() {
    let found = first_finding(
        |conditions| conditions.replica_rate.map(|_| conditions),
        |mut history| {
            readiness::plant_always_ready(&mut history);
            readiness::check(&history, &mut Exercised::new()).is_err()
        },
    );
    println!("always ready: found by seed {found:?}");
    assert!(found.is_some());
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn nodes_that_always_say_safe_to_stop_are_found() {
    let found = first_finding(
        |conditions| Some(Conditions { is_reckless: true, ..conditions }),
        |history| stops::check(&history, &mut Exercised::new()).is_err(),
    );
    println!("always safe to stop: found by seed {found:?}");
    assert!(found.is_some());
}
