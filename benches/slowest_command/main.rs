//! Searches for the commands that hold the apply thread longest, and fails if one takes more than 50 ms of CPU time.
//!
//! `cargo bench --bench slowest_command -- [SEED [TRIALS [FILTER]]]` needs Linux. Without `--bench`, as
//! under `cargo test`, it makes a short pass over small states and checks no time.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a benchmark prints its results, and stops at the first surprise"
)]

mod search;

use std::process::ExitCode;
use std::time::Duration;

use quorate::domain;

use domain::command::entry::Payload;
use domain::command::{Command, Sender};
use domain::id::SessionId;
use domain::outcome::Outcome;
use search::climb;
use search::commands::SUBJECTS;
use search::states::{SENDER, State, deriving, expiring};

const TIME_MAX: Duration = Duration::from_millis(50);
/// Commands of the leader that are measured after a command that leaves work for views or groups.
const CONTINUATIONS: usize = 2;

fn main() -> ExitCode {
    let is_test = !std::env::args().any(|argument| argument == "--bench");
    let arguments: Vec<String> =
        std::env::args().skip(1).filter(|it| !is_test && !it.starts_with("--")).collect();
    let seed = arguments.first().map_or(1, |seed| seed.parse().unwrap());
    let trials: usize = arguments.get(1).map_or(200, |trials| trials.parse().unwrap());
    let (divisor, trials): (usize, usize) = if is_test { (200, 2) } else { (1, trials) };
    let mut is_too_slow = false;
    for subject in SUBJECTS {
        let name = |kind: &str| format!("{}: {kind}", subject.name);
        let is_wanted = |kind: &str| arguments.get(2).is_none_or(|it| name(kind).contains(it));
        let kinds: Vec<_> = subject.kinds.iter().filter(|(kind, _)| is_wanted(kind)).collect();
        if kinds.is_empty() {
            continue;
        }
        let state = (subject.state)(divisor);
        let trials = if subject.is_bounded { trials } else { trials.div_ceil(8) };
        for (kind, make) in kinds {
            let time_of = |genes| make(&state, genes).map(|command| measure(&state, &command).0);
            let genes =
                climb(seed, trials, |genes| time_of(genes).map_or(0, |it| it.as_micros() as u64));
            let Some(command) = make(&state, genes) else { continue };
            // Other programs on the machine only ever add time.
            let runs = (0..3).map(|_| measure(&state, &command));
            let (time, outcome) = runs.min_by_key(|(time, _)| *time).unwrap();
            is_too_slow |= subject.is_bounded && time > TIME_MAX;
            let mark = if subject.is_bounded { "" } else { " (no bound)" };
            println!("{:8.1} ms  {}{mark}, genes {genes:?}", time.as_secs_f64() * 1e3, name(kind));
            println!(
                "{:13}{:.200}\n{0:13}{:.80}",
                "",
                format!("{command:?}"),
                format!("{outcome:?}")
            );
        }
    }
    if is_too_slow && !is_test {
        println!("A command took more than {TIME_MAX:?}.");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// The time to decode and apply a command to a clone of the state, or the time of a command that continues it if that is
/// longer.
fn measure(state: &State, command: &Command) -> (Duration, Outcome) {
    let mut state = state.clone();
    // Absent sessions and retained messages have expired by then.
    state.now_ms += 1;
    let mut timed = |command: &Command| {
        let sender = if command.sender() == Sender::Cluster { SessionId::CLUSTER } else { SENDER };
        let mut payload = state.entry(sender, command);
        // As after a change of the sender's rights, when apply checks them and compiles the selector for that too.
        payload.proposals[0].origin.role_version = 0;
        let bytes = payload.encode();
        let began = thread_time();
        let mut applied = state.apply(&Payload::decode(bytes).unwrap());
        let time = thread_time() - began;
        (time, applied.outcomes.remove(0).outcome, continuation(&state))
    };
    let (mut time, outcome, mut next) = timed(command);
    for _ in 0..CONTINUATIONS {
        if let Some(command) = next.take() {
            let continued = timed(&command);
            (time, next) = (time.max(continued.0), continued.2);
        }
    }
    (time, outcome)
}

/// The command with which the leader does the work that others have left.
fn continuation(state: &State) -> Option<Command> {
    let for_groups = || state.machine.sessions().has_ended_members().then(|| expiring(Vec::new()));
    state.machine.views().has_work().then(deriving).or_else(for_groups)
}

/// The CPU time of this thread; zero where the system does not report it.
fn thread_time() -> Duration {
    // The kernel updates the figure when the thread passes through the scheduler.
    std::thread::yield_now();
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(text.split(' ').next().and_then(|it| it.parse().ok()).unwrap_or(0))
}
