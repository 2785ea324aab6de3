//! A process that kills the program of `quorate locks run` when its lease ends, also while the command is suspended.
//!
//! The command sends each new end of the lease to the watchdog's standard input. If that socket closes, the command has
//! been killed, and the watchdog kills the program too.
//!
//! ```text
//! message = the program's process u64 · end of the lease u64, in milliseconds since the machine's start
//! ```

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Pid;

use super::process_group::{KilledOnDrop, ProcessGroup};
use quorate_runtime::clock::{milliseconds, since_boot};

/// Between two readings of the clock: a timer does not count the time that the machine sleeps.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The command's end of a watchdog. Dropping it ends the watchdog, and leaves the program alone.
#[derive(Debug)]
pub(super) struct Watchdog {
    process: Child,
    socket: UnixStream,
    /// The newest end of the lease that the watchdog was sent, as time since the machine's start.
    end: Option<Duration>,
}

impl Watchdog {
    /// Starts `command`, which calls [`watch`].
    pub(super) fn start(mut command: Command) -> io::Result<Self> {
        let (socket, input) = UnixStream::pair()?;
        // A watchdog that is suspended must not stop the command.
        socket.set_nonblocking(true)?;
        command.stdin(OwnedFd::from(input)).stdout(Stdio::null()).stderr(Stdio::null());
        // Ctrl-Z suspends the command's group of processes.
        let process = command.process_group(0).spawn()?;
        Ok(Self { process, socket, end: None })
    }

    /// Lets the program run until this time since the machine's start.
    pub(super) fn allow(&mut self, program: u32, end: Duration) {
        if self.has_fired() {
            return;
        }
        self.end = Some(end);
        let message = [u64::from(program), milliseconds(end)].map(u64::to_le_bytes);
        // Without its watchdog the command still ends the program, unless it is suspended.
        let _gone = self.socket.write_all(message.as_flattened());
    }

    /// Whether the lease has ended without a renewal.
    pub(super) fn has_fired(&self) -> bool {
        self.end.is_some_and(|end| since_boot() >= end)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// A process group that is killed when this value is dropped, or when this process ends. A watchdog leads the group, so a program
/// that joins it is guarded from its start.
#[derive(Debug)]
pub(crate) struct GuardedGroup {
    group: KilledOnDrop,
    watchdog: Watchdog,
}

impl GuardedGroup {
    pub(super) fn led_by(mut watchdog: Watchdog) -> Self {
        watchdog.allow(watchdog.process.id(), Duration::from_millis(u64::MAX));
        Self { group: KilledOnDrop(Some(ProcessGroup::of(&watchdog.process))), watchdog }
    }

    pub(crate) fn id(&self) -> i32 {
        Pid::from_child(&self.watchdog.process).as_raw_nonzero().get()
    }

    /// Ends the watchdog, and leaves the other processes alone.
    pub(crate) fn release(mut self) {
        self.group.0.take();
    }
}

/// The watchdog's process: kills the program's process group when the lease or the command has ended.
pub(super) fn watch() -> io::Result<()> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.set_read_timeout(Some(CHECK_INTERVAL))?;
    let mut lease: Option<(Pid, Duration)> = None;
    loop {
        let mut message = [[0; 8]; 2];
        match socket.read_exact(message.as_flattened_mut()) {
            Ok(()) => {
                let [program, end_ms] = message.map(u64::from_le_bytes);
                let program = i32::try_from(program).ok().and_then(Pid::from_raw);
                lease = program.map(|program| (program, Duration::from_millis(end_ms)));
            }
            // Only when all renewals have been read.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                if lease.is_some_and(|(_, end)| since_boot() >= end) {
                    break;
                }
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
            Err(error) => return Err(error),
        }
    }
    if let Some((program, _)) = lease {
        ProcessGroup::led_by(program).kill();
    }
    Ok(())
}
