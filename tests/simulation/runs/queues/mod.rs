//! Runs in which workers take jobs from work queues and add their amounts to balances, under all faults.
//!
//! ```text
//! QUORATE_SEEDS=100 cargo simulate queues::seeds
//! QUORATE_SEED=17 cargo simulate queues::one_seed
//! ```
//!
//! The usual oracles judge these runs, and so does [`audit`], which compares the state machine with a [`reference`].

mod audit;
mod books;
mod clients;
mod reference;

use std::time::Duration;

use quorate::domain::work_queue::Queue;
use tokio::sync::watch;

use self::books::{Books, QUEUES, Terms};
use self::clients::Office;
use super::{REST, Report, caught, client_of, log_lines, number_from, report, run_each, shape_of};
use crate::dice::Dice;
use crate::history::ClientId;
use crate::replay::Replay;
use crate::workload::{PROBE_STREAM, Phase, Workload};
use crate::world::{Faults, Pace, Shape, World, turn};

const PRODUCERS: [ClientId; 2] = [ClientId(1), ClientId(2)];
const WORKERS: [ClientId; 4] = [ClientId(3), ClientId(4), ClientId(5), ClientId(6)];
const OPERATOR: ClientId = ClientId(7);
const PROBE: ClientId = ClientId(8);
const STORM: Duration = Duration::from_secs(15);
/// The clients work for this long before the first fault and after the last one.
const QUIET: Duration = Duration::from_secs(1);
/// Plain `cargo test` must end soon.
const SEEDS: u64 = 2;

/// A run from its beginning to its end.
async fn live(world: &mut World, storm: Duration, terms: Terms) -> Books {
    let mut dice = Dice::new(world.random.next());
    let (phase, phases) = watch::channel(Phase::Busy);
    let office = Office::new(client_of(world), phases.clone(), terms);
    world.start_all();
    world.run_program(OPERATOR, office.clone().operator(dice.fork()));
    for id in PRODUCERS {
        world.run_program(id, office.clone().producer(dice.fork()));
    }
    for (id, queue) in WORKERS.into_iter().zip(QUEUES.into_iter().cycle()) {
        world.run_program(id, office.clone().worker(queue, dice.fork()));
    }
    world.storm(world.plan.pace.bootstrap() + QUIET).await;
    world.faults = Faults::mixed(&mut world.random);
    world.storm(storm).await;
    world.calm();
    let workload = Workload::new(world.recorder.clone(), phases);
    world.probe = Some((PROBE, PROBE_STREAM));
    world.run_program(PROBE, workload.clone().probe(PROBE, client_of(world)));
    world.storm(QUIET).await;
    phase.send_replace(Phase::Quiet);
    // On slow links, the workers need long for the jobs that have piled up.
    let patience = REST + 10 * world.plan.pace.bootstrap();
    world.settle(patience, || workload.is_idle() && office.write(|books| books.is_drained)).await;
    phase.send_replace(Phase::Over);
    office.write(|books| books.clone())
}

fn run_in(seed: u64, shape: Shape, storm: Duration) -> Report {
    let judged = async |mut world: World| {
        let terms = Terms {
            attempts: 2 + world.random.below(3) as u32,
            max_jobs: if world.random.below(3) == 0 { 6 } else { 1_000 },
            // A leader whose clock is days ahead would postpone a job beyond the end of the run.
            has_delays: !shape.wall_jumps,
        };
        let books = live(&mut world, storm, terms).await;
        let mut report = report(&world);
        report.operations += books.orders.len() + books.deliveries.len();
        let history = world.recorder.history();
        // The usual oracles report a log that cannot be replayed.
        if let Ok(replay) = Replay::of(&history) {
            let found = audit::check(&books, terms, &history, &replay, &mut report.exercised);
            report.violations.extend(found.iter().map(ToString::to_string));
        }
        report
    };
    Report { test: "queues::one_seed", ..caught(seed, || turn(seed, shape, judged)) }
}

/// Work queues need the newest feature level. These runs write little, so only a small retention leads to snapshots.
fn run(seed: u64) -> Report {
    let usual = shape_of(seed);
    let small_retention = usual.small_retention || !seed.is_multiple_of(2);
    run_in(seed, Shape { small_retention, ..usual }, STORM)
}

#[test]
fn seeds() {
    let first = number_from("QUORATE_FIRST").unwrap_or(1);
    let count = number_from("QUORATE_SEEDS").unwrap_or(SEEDS);
    let total = run_each(&Vec::from_iter(first..first + count), false, run);
    assert!(total.failed.is_empty(), "seeds that failed: {:?}", total.failed);
    for what in audit::CASES.into_iter().filter(|_| count >= 20) {
        assert!(total.exercised.get(what) > Some(&0), "the runs prove too little: no {what}");
    }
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

/// Plants a fault in the state machine, and expects one of a few runs without other faults to report these words.
///
/// About one run in four finds it. Beginning with a seed that does saves time, and the others cover changes of the timing.
fn assert_found(plant: fn(bool), first_seed: u64, words: &str) {
    let shape = crate::slowness::shape(Pace::fast());
    plant(true);
    let found = (first_seed..first_seed + 40).find(|seed| {
        run_in(*seed, shape, Duration::ZERO).violations.iter().any(|it| it.contains(words))
    });
    plant(false);
    println!("{words}: found by seed {found:?}");
    assert!(found.is_some(), "no run has reported: {words}");
}

#[test]
fn a_planted_acceptance_of_stale_receipts_is_found() {
    assert_found(Queue::plant_stale_receipts, 5, "a stale receipt was accepted");
}

#[test]
fn a_planted_second_lease_of_an_ordered_path_is_found() {
    assert_found(Queue::plant_overtaking, 4, "has two leases");
}
