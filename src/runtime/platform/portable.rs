//! Substitutes for the services that only Linux has.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::process::Command;

use rustix::time::ClockId;

/// Whether `/proc` reports the resources that other processes use.
pub const HAS_PROCESS_FILES: bool = false;
/// On macOS, this clock continues while the machine sleeps.
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// Reports nothing, because the library for these metrics cannot be cross-compiled for macOS.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProcessMetrics {}

impl ProcessMetrics {
    pub(crate) fn describe(&self) {}

    pub(crate) fn collect(&self) {}
}

/// This program's own file.
///
/// # Errors
/// If the system does not report the path.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Does nothing, because only Linux can kill a process when its parent ends.
///
/// # Errors
/// None on this system.
pub fn end_with_parent() -> io::Result<()> {
    Ok(())
}

/// Does nothing, because `nice` would lower the priority of the whole process.
pub(crate) fn lower_thread_priority(_steps: i32) {}

/// Asks a program, because the system call needs unsafe code.
pub(crate) fn machine_bytes() -> Option<u64> {
    printed_number(Command::new("/usr/sbin/sysctl").args(["-n", "hw.memsize"]))
}

/// Only the allocator for Linux needs this figure.
pub(crate) fn resident_bytes() -> Option<u64> {
    None
}

/// Only Linux measures the memory of sockets, which is the use of this and the following functions.
#[must_use]
pub fn allocated_bytes() -> Option<u64> {
    None
}

pub fn socket_cookie(_socket: impl AsFd) -> Option<u64> {
    None
}

/// # Errors
/// Always.
pub fn fix_receive_buffer(_socket: impl AsFd, _bytes: u64, _window_bytes: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// # Errors
/// Always.
pub fn tune_receive_buffer(_socket: impl AsFd, _is_tuned: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn round_trip(_socket: impl AsFd) -> Option<std::time::Duration> {
    None
}

pub fn peek_socket(_socket: impl AsFd, _buffer: &mut [u8]) -> &[u8] {
    &[]
}

pub fn unread_bytes(_socket: impl AsFd) -> u64 {
    0
}

#[must_use]
pub fn backlog_max() -> Option<usize> {
    None
}

#[must_use]
pub fn machine_socket_bytes() -> Option<u64> {
    None
}

/// # Errors
/// Always.
pub fn socket_usage(
    _listener: SocketAddr,
    _each: impl FnMut(super::SocketUsage),
) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// # Errors
/// Always.
pub fn reset_socket(_socket: impl AsFd) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// # Errors
/// As any write.
pub fn send_piece(socket: impl AsFd, piece: &[IoSlice<'_>]) -> io::Result<usize> {
    Ok(rustix::io::writev(socket, piece)?)
}

fn printed_number(command: &mut Command) -> Option<u64> {
    str::from_utf8(&command.output().ok()?.stdout).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_printed_number_counts() {
        assert_eq!(printed_number(Command::new("echo").arg("17179869184")), Some(16 << 30));
        assert_eq!(printed_number(&mut Command::new("false")), None);
    }
}
