//! How much memory the process may use, and how a node divides it.

mod buffers;
mod division;
mod express;
mod input_gate;
mod ledger;
mod pace;
pub mod pressure;
mod receive_window;
mod send_window;
mod shared_pool;
mod socket_account;

use std::path::Path;

use rustix::process::{Resource, getrlimit};

pub use self::buffers::{BufferAccount, Buffers, LARGE_BYTES, Reservation};
pub use self::division::{Division, Usage};
pub use self::input_gate::InputGate;
pub use self::receive_window::{FlowControl, NARROW_WINDOW_BYTES, WIDE_WINDOW_BYTES};
pub use self::send_window::SendWindow;
pub use self::shared_pool::{Holder, Share, SharedPool};
pub use self::socket_account::{Reset, SocketAccount};
use crate::config::settings::LimitSettings;
use crate::platform::control_group::Limit;

const MIB: u64 = 1 << 20;
/// What a node needs without any state: the program, the caches of log and index, and the commands in flight.
const BASE_BYTES: u64 = 192 * MIB;
/// The least that the state and the readers get, however little memory there is.
const SHARE_BYTES_MIN: u64 = 16 * MIB;
/// The memory for large messages that takes precedence over the journal.
const BUFFER_BYTES_LOW: u64 = 32 * MIB;
/// The least memory for connections.
const CONNECTION_BYTES_MIN: u64 = 64 * MIB;
/// A state can grow by a quarter and this much beside all connections.
const HEADROOM_BYTES: u64 = 8 * MIB;
/// Address space that `ulimit -d` and `ulimit -v` count beside the base, although it is not resident: the stacks of threads,
/// and what the allocator has returned to the system.
const RESERVED_BYTES: u64 = 96 * MIB;

/// How a node divides its memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPlan {
    /// All that the node may use.
    pub total_bytes: u64,
    /// The largest state that the node can hold.
    pub state_bytes: u64,
    /// The most that readers can get: former versions of the state, and what is rebuilt from the log.
    pub reader_bytes: u64,
}

impl MemoryPlan {
    /// The plan for these settings. What they leave open follows from the memory that the process may use.
    #[must_use]
    pub fn of(limits: &LimitSettings) -> Self {
        Self::within(limits.memory_bytes.unwrap_or_else(available_bytes), limits)
    }

    /// What a node with a full state and busy readers needs, without its connections.
    #[must_use]
    pub fn needed_bytes(&self, limits: &LimitSettings) -> u64 {
        let parts = [limits.journal_bytes, self.state_bytes, self.reader_bytes];
        parts.into_iter().fold(BASE_BYTES, u64::saturating_add)
    }

    /// The memory for connections beside a state of this size. They may use half of the base, which covers short peaks.
    #[must_use]
    pub fn connection_bytes(&self, state_bytes: u64) -> u64 {
        self.total_bytes
            .saturating_sub(state_bytes.saturating_add(BASE_BYTES / 2))
            .max(CONNECTION_BYTES_MIN)
    }

    /// The part of that memory which end users may fill. It leaves the base and the least [`Division`] free, because a crowd
    /// can make all its connections busy at once.
    #[must_use]
    pub fn end_user_connection_bytes(&self, state_bytes: u64, journal_bytes: u64) -> u64 {
        self.connection_bytes(state_bytes.saturating_add(journal_bytes + BASE_BYTES / 2))
    }

    /// The memory that new connections leave to a state of this size, so that it can still grow when they have taken the rest.
    #[must_use]
    pub fn with_headroom(&self, state_bytes: u64) -> u64 {
        // Topics cannot grow into the last sixteenth of the state limit.
        let most = self.state_bytes - self.state_bytes / 16;
        (state_bytes + state_bytes / 4 + HEADROOM_BYTES).min(most).max(state_bytes)
    }

    /// Beyond the base and the journal, two thirds are for the state and a quarter for readers. The rest is for connections.
    fn within(total_bytes: u64, limits: &LimitSettings) -> Self {
        let spare = total_bytes.saturating_sub(BASE_BYTES + limits.journal_bytes);
        Self {
            total_bytes,
            state_bytes: limits.state_bytes.unwrap_or_else(|| (spare / 3 * 2).max(SHARE_BYTES_MIN)),
            reader_bytes: limits.reader_bytes.unwrap_or_else(|| (spare / 4).max(SHARE_BYTES_MIN)),
        }
    }
}

/// The smallest of the machine's memory, the limits of the process's control groups, and its resource limits.
fn available_bytes() -> u64 {
    let read = |path: &Path| std::fs::read_to_string(path).ok();
    let rlimits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    smallest_limit(rlimits, [crate::platform::machine_bytes(), control_group_bytes(&read)])
}

fn smallest_limit(of_address_space: [Option<u64>; 2], of_resident: [Option<u64>; 2]) -> u64 {
    let usable = of_address_space.map(|limit| Some(limit?.saturating_sub(RESERVED_BYTES)));
    usable.into_iter().chain(of_resident).flatten().min().unwrap_or(u64::MAX)
}

fn control_group_bytes(read: &impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let memory = Limit {
        controller: "memory",
        in_version_1: &["memory.limit_in_bytes"],
        in_version_2: &["memory.max", "memory.high"],
    };
    memory.smallest(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(files: &'static [(&str, &str)]) -> impl Fn(&Path) -> Option<String> {
        |path| files.iter().find(|(name, _)| Path::new(name) == path).map(|file| file.1.to_owned())
    }

    #[test]
    fn the_smallest_limit_of_a_control_group_and_its_parents_counts() {
        let service = files(&[
            ("/proc/self/cgroup", "0::/system.slice/quorate.service\n"),
            ("/sys/fs/cgroup/system.slice/quorate.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/quorate.service/memory.high", "900\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "700\n"),
        ]);
        assert_eq!(control_group_bytes(&service), Some(700));
        let container_of_version_1 = files(&[
            ("/proc/self/cgroup", "5:cpu,cpuacct:/docker/ab\n4:memory:/docker/ab\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "512\n"),
        ]);
        assert_eq!(control_group_bytes(&container_of_version_1), Some(512));
        let unlimited =
            files(&[("/proc/self/cgroup", "0::/\n"), ("/sys/fs/cgroup/memory.max", "max\n")]);
        assert_eq!(control_group_bytes(&unlimited), None);
    }

    #[test]
    fn the_memory_of_the_machine_is_read() {
        assert!((BASE_BYTES..u64::MAX).contains(&available_bytes()));
    }

    #[test]
    fn a_limit_of_the_address_space_gives_less_than_the_same_limit_of_resident_memory() {
        let limit = Some(512 * MIB);
        assert_eq!(smallest_limit([None, None], [Some(900 * MIB), limit]), 512 * MIB);
        assert_eq!(smallest_limit([limit, None], [Some(900 * MIB), limit]), 416 * MIB);
        assert_eq!(smallest_limit([None, Some(MIB)], [None, None]), 0);
    }

    /// The examples of the sizing table in `docs/operate/sizing.md`.
    #[test]
    fn the_shares_follow_from_the_memory_unless_they_are_set() {
        let shares = |total_mib, limits: &LimitSettings| {
            let plan = MemoryPlan::within(total_mib * MIB, limits);
            (plan.state_bytes / MIB, plan.reader_bytes / MIB)
        };
        let defaults = LimitSettings::default();
        assert_eq!(shares(128, &defaults), (16, 16));
        assert_eq!(shares(512, &defaults), (170, 64));
        assert_eq!(shares(2_048, &defaults), (1_194, 448));
        assert_eq!(shares(8_192, &defaults), (5_290, 1_984));
        let set = LimitSettings { state_bytes: Some(900 * MIB), ..defaults };
        assert_eq!(shares(512, &set), (900, 64));
    }
}
