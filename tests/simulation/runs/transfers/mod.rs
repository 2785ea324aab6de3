//! Runs in which clients transfer money between 100 accounts in transactions, under all faults.
//!
//! ```text
//! QUORATE_SEEDS=100 cargo simulate transfers::seeds
//! QUORATE_SEED=17 cargo simulate transfers::one_seed
//! ```
//!
//! [`bank`] has the clients. The usual oracles judge these runs, and so does [`ledger`].

mod bank;
mod ledger;

use std::time::Duration;

use tokio::sync::watch;

use self::bank::{Bank, PartialApply};
use self::ledger::Books;
use super::{REST, Report, caught, client_of, log_lines, number_from, report, run_each, shape_of};
use crate::dice::Dice;
use crate::history::ClientId;
use crate::replay::Replay;
use crate::workload::{PROBE_STREAM, Phase, Workload};
use crate::world::{Faults, Pace, Shape, World, turn};

const TELLERS: [ClientId; 2] = [ClientId(1), ClientId(2)];
/// The last event of a transfer is its receipt, which only one of them selects.
const SUBSCRIBERS: [(ClientId, &str); 2] =
    [(ClientId(3), bank::ALL_ACCOUNTS), (ClientId(4), "?bank//")];
const PROBE: ClientId = ClientId(5);
const STORM: Duration = Duration::from_secs(20);
/// The clients work for this long before the first fault and after the last one.
const QUIET: Duration = Duration::from_secs(1);
const SEEDS: u64 = 300;

/// A run from its beginning to its end.
async fn live(world: &mut World, storm: Duration, planted: Option<PartialApply>) -> Books {
    let mut dice = Dice::new(world.random.next());
    let (phase, phases) = watch::channel(Phase::Busy);
    let bank = Bank::new(client_of(world), phases.clone(), planted);
    world.start_all();
    for id in TELLERS {
        world.run_program(id, bank.clone().teller(dice.fork()));
    }
    for (id, selector) in SUBSCRIBERS {
        world.run_program(id, bank.clone().subscriber(selector, dice.fork()));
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
    world.settle(REST, || workload.is_idle() && bank.is_idle()).await;
    phase.send_replace(Phase::Over);
    bank.books()
}

fn run_in(seed: u64, shape: Shape, storm: Duration, planted: Option<PartialApply>) -> Report {
    let judged = async |mut world: World| {
        let books = live(&mut world, storm, planted).await;
        let mut report = report(&world);
        report.operations += books.transfers.len();
        // The usual oracles report a log that cannot be replayed.
        if let Ok(replay) = Replay::of(&world.recorder.history()) {
            let found = ledger::check(&books, &replay, &mut report.exercised);
            report.violations.extend(found.iter().map(ToString::to_string));
        }
        report
    };
    Report { test: "transfers::one_seed", ..caught(seed, || turn(seed, shape, judged)) }
}

fn run(seed: u64) -> Report {
    run_in(seed, shape_of(seed), STORM, None)
}

/// A run without faults, which is short enough for a debug build.
fn short_run(planted: Option<PartialApply>) -> Report {
    run_in(1, crate::slowness::shape(Pace::fast()), Duration::ZERO, planted)
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn seeds() {
    let first = number_from("QUORATE_FIRST").unwrap_or(1);
    let count = number_from("QUORATE_SEEDS").unwrap_or(SEEDS);
    let total = run_each(&Vec::from_iter(first..first + count), false, run);
    assert!(total.failed.is_empty(), "seeds that failed: {:?}", total.failed);
    for what in ledger::ALWAYS.into_iter().chain(ledger::WITH_FAULTS).filter(|_| count >= 20) {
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

#[test]
fn a_short_run_keeps_the_sum() {
    let report = short_run(None);
    assert!(report.violations.is_empty(), "{report}");
    for what in ledger::ALWAYS {
        assert!(report.exercised.get(what) > Some(&0), "no {what}: {:?}", report.exercised);
    }
}

#[test]
fn a_planted_partial_apply_is_found() {
    for (planted, observers) in [
        (PartialApply::LostCredit, &[ledger::FETCH, ledger::BATCH][..]),
        (PartialApply::LateCredit, &[ledger::BATCH]),
    ] {
        let violations = short_run(Some(planted)).violations;
        for observer in observers {
            let finding = format!("a {observer} has the sum");
            assert!(
                violations.iter().any(|it| it.contains(&finding)),
                "{planted:?}: {violations:?}"
            );
        }
    }
}
