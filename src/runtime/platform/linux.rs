//! The services of Linux.

use std::io;
use std::path::{Path, PathBuf};

pub(crate) use metrics_process::Collector as ProcessMetrics;
use rustix::process::Signal;
use rustix::time::ClockId;

/// Whether `/proc` reports the resources that other processes use.
pub const HAS_PROCESS_FILES: bool = true;
/// The clock that continues while the machine sleeps.
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Boottime;

/// This program's own file, even after an upgrade has replaced it.
///
/// # Errors
/// If the system does not report the path.
pub fn own_program() -> io::Result<PathBuf> {
    let open = Path::new("/proc/self/exe");
    if open.exists() { Ok(open.to_owned()) } else { std::env::current_exe() }
}

/// Makes the system kill this process when its parent ends.
///
/// # Errors
/// If the system refuses the request.
pub fn end_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// If the system refuses, the thread keeps its priority.
pub(crate) fn lower_thread_priority(steps: i32) {
    let _refused = rustix::process::nice(steps);
}

pub(crate) fn machine_bytes() -> Option<u64> {
    reported_bytes(&std::fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

pub(crate) fn resident_bytes() -> Option<u64> {
    reported_bytes(&std::fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// The resident memory without mapped files, which the kernel can drop.
#[must_use]
pub fn allocated_bytes() -> Option<u64> {
    reported_bytes(&std::fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

fn reported_bytes(text: &str, label: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_reported_in_kibibytes() {
        let text = "MemTotal:        2048 kB\nMemFree: 1 kB\n";
        assert_eq!(reported_bytes(text, "MemTotal:"), Some(2 << 20));
        assert!(machine_bytes().unwrap() > resident_bytes().unwrap());
    }
}
