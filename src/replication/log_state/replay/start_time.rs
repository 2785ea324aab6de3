//! Estimates how long a start would take, and calls for a snapshot before that is too long.
//!
//! A start loads the newest snapshot and applies the log after it. The load is estimated from the size of the state. The
//! replay is taken to last as long as those entries took when they were applied, which accounts for the machine and for
//! the kind of the commands. Only the moment of a snapshot depends on these times, never the state.

use std::time::Duration;

use tokio::time::Instant;

use quorate_domain::machine::Machine;

/// The estimate at which a snapshot is due. A start can take about a second longer: the log grows until the snapshot is
/// complete, and the node has to be elected.
const START_TIME_MAX: Duration = Duration::from_millis(1_500);
/// Assumed time to load a topic, and a byte of the state.
const LOAD_NS_PER_TOPIC: u64 = 800;
const LOAD_NS_PER_BYTE: u64 = 1;
/// The same for a session, besides its bytes. Most of it goes to the indexes, which a snapshot does not contain.
const LOAD_NS_PER_SESSION: u64 = 6_000;
/// The replay may always take this part of the load's time: a snapshot cannot shorten such a start by much.
const REPLAY_PART_MIN: u32 = 2;
/// A snapshot for the start follows at least this part of the last one's length in commands, which bounds the write
/// amplification,
const LOG_PART_MIN: u64 = 4;
/// and at least this length.
const LOG_BYTES_MIN: u64 = 16 << 20;
/// Any time beyond the estimate for writing a snapshot is spent waiting for a core or for the
/// disk, which the writes of clients need too. In a cluster, the pause after the snapshot is longer by so many times that
/// waiting, since other members serve while this one starts. The start of a single node is an outage, so it comes first.
const PAUSE_PER_WAITING: u32 = 8;

/// The work of applying entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Effort {
    time: Duration,
    /// Of their commands.
    bytes: u64,
}

/// What a start would have to apply again.
#[derive(Debug, Default)]
pub(crate) struct ReplayBacklog {
    since_snapshot: Effort,
    /// Since the state was cloned for a snapshot, which may take long or fail.
    since_clone: Effort,
    /// The end of the pause after the last snapshot.
    rests_until: Option<Instant>,
}

/// The estimated time to load a snapshot of this state.
pub(crate) fn load_time(machine: &Machine) -> Duration {
    let of_sessions = (machine.sessions().len() as u64).saturating_mul(LOAD_NS_PER_SESSION);
    write_time(machine) + Duration::from_nanos(of_sessions)
}

/// The estimated time to write it on an idle machine.
fn write_time(machine: &Machine) -> Duration {
    let of_topics = (machine.topics().len() as u64).saturating_mul(LOAD_NS_PER_TOPIC);
    let of_bytes = machine.state_bytes().saturating_mul(LOAD_NS_PER_BYTE);
    Duration::from_nanos(of_topics.saturating_add(of_bytes))
}

/// The pause after a snapshot of this state, whose writing `took` so long.
pub(crate) fn pause_after(machine: &Machine, took: Duration) -> Duration {
    pause(took, write_time(machine), machine.configuration().members().len())
}

fn pause(took: Duration, idle: Duration, members: usize) -> Duration {
    match members {
        0 | 1 => took,
        _ => took + took.saturating_sub(idle) * PAUSE_PER_WAITING,
    }
}

impl ReplayBacklog {
    /// Adds the time in which so many bytes of commands were applied.
    pub(crate) fn record(&mut self, time: Duration, bytes: usize) {
        for effort in [&mut self.since_snapshot, &mut self.since_clone] {
            effort.time = effort.time.saturating_add(time);
            effort.bytes = effort.bytes.saturating_add(bytes as u64);
        }
    }

    pub(crate) fn snapshot_begins(&mut self) {
        self.since_clone = Effort::default();
    }

    pub(crate) fn snapshot_is_written(&mut self, pause: Duration, now: Instant) {
        self.since_snapshot = self.since_clone;
        self.rests_until = Some(now + pause);
    }

    /// Whether a snapshot is due for the sake of the next start. `load` is the [`load_time`] of the present state, and
    /// `snapshot_bytes` is the length of the newest snapshot.
    pub(crate) fn is_due(&self, load: Duration, snapshot_bytes: u64, now: Instant) -> bool {
        let Effort { time, bytes } = self.since_snapshot;
        time >= START_TIME_MAX.saturating_sub(load).max(load / REPLAY_PART_MIN)
            && bytes >= LOG_BYTES_MIN.max(snapshot_bytes / LOG_PART_MIN)
            && self.rests_until.is_none_or(|until| now >= until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    const MIB: usize = 1 << 20;

    fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn is_due(replay_ms: u64, log_mib: usize, load_ms: u64, snapshot_mib: u64) -> bool {
        let mut backlog = ReplayBacklog::default();
        backlog.record(ms(replay_ms), log_mib * MIB);
        backlog.is_due(ms(load_ms), snapshot_mib << 20, Clock::system().now())
    }

    #[test]
    fn the_replay_may_take_what_the_load_leaves_and_always_half_as_long_as_the_load() {
        for (load_ms, replay_ms) in [(0, 1_500), (800, 700), (2_000, 1_000), (12_000, 6_000)] {
            assert!(!is_due(replay_ms - 1, 100, load_ms, 200), "{load_ms}");
            assert!(is_due(replay_ms, 100, load_ms, 200), "{load_ms}");
        }
    }

    #[test]
    fn slow_commands_do_not_cause_more_than_four_times_their_bytes_in_snapshots() {
        assert!(!is_due(60_000, 249, 1_000, 1_000) && is_due(60_000, 250, 1_000, 1_000));
        assert!(!is_due(60_000, 15, 0, 0) && is_due(60_000, 16, 0, 0));
    }

    #[test]
    fn what_is_applied_during_a_snapshot_counts_for_the_next_one_which_waits_for_a_pause() {
        let (mut backlog, now) = (ReplayBacklog::default(), Clock::system().now());
        let is_due_at = |backlog: &ReplayBacklog, at| backlog.is_due(ms(0), 0, now + ms(at));
        backlog.record(ms(5_000), 100 * MIB);
        backlog.snapshot_begins();
        backlog.record(ms(1_499), 100 * MIB);
        assert!(is_due_at(&backlog, 0), "the snapshot may still fail");
        backlog.snapshot_is_written(ms(700), now);
        assert!(!is_due_at(&backlog, 9_000));
        backlog.record(ms(1), 0);
        assert!(!is_due_at(&backlog, 699) && is_due_at(&backlog, 700));
    }

    #[test]
    fn a_member_of_a_cluster_pauses_longer_after_a_snapshot_that_waited_for_a_busy_machine() {
        assert_eq!(pause(ms(700), ms(1_000), 3), ms(700));
        assert_eq!(pause(ms(3_000), ms(1_000), 3), ms(19_000));
        assert_eq!(pause(ms(3_000), ms(1_000), 1), ms(3_000));
    }
}
