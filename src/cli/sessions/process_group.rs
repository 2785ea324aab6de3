//! A program with all processes that it starts. A shell does not pass signals on, so they go to the whole group.

use std::cell::Cell;
use std::process::Child;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, waitpgid,
};

/// How long the processes that a program has left behind may take to exit.
const GRACE: Duration = Duration::from_secs(10);
/// Killed processes stay in their group until they are reaped, which the first process of some containers never does.
const REAPING_PATIENCE: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The group that a child leads.
#[derive(Debug)]
pub(super) struct ProcessGroup {
    leader: Pid,
    is_terminated: Cell<bool>,
}

/// Kills a group when it is dropped, unless the group has been taken out.
#[derive(Debug)]
pub(super) struct KilledOnDrop(pub(super) Option<ProcessGroup>);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(ProcessGroup::kill);
    }
}

impl ProcessGroup {
    pub(super) fn of(child: &Child) -> Self {
        Self::led_by(Pid::from_child(child))
    }

    pub(super) fn led_by(leader: Pid) -> Self {
        Self { leader, is_terminated: Cell::new(false) }
    }

    /// Sends SIGTERM once, because some programs skip their cleanup after a second one.
    pub(super) fn terminate(&self) {
        if !self.is_terminated.replace(true) {
            self.send(Signal::TERM);
        }
    }

    pub(super) fn kill(&self) {
        self.send(Signal::KILL);
    }

    /// Ends the processes that are left after the leader has been reaped.
    pub(super) async fn end_others(&self) {
        if self.is_empty() {
            return;
        }
        self.terminate();
        if !self.becomes_empty(GRACE).await {
            self.kill();
            self.becomes_empty(REAPING_PATIENCE).await;
        }
    }

    fn send(&self, signal: Signal) {
        // The leader may not have founded its group yet, or everything may have ended.
        let _ended =
            kill_process_group(self.leader, signal).or_else(|_| kill_process(self.leader, signal));
    }

    async fn becomes_empty(&self, patience: Duration) -> bool {
        let waiting = async {
            while !self.is_empty() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::time::timeout(patience, waiting).await.is_ok()
    }

    fn is_empty(&self) -> bool {
        // As the first process of a container, this command inherits the orphans.
        while let Ok(Some(_)) = waitpgid(self.leader, WaitOptions::NOHANG) {}
        test_kill_process_group(self.leader) == Err(Errno::SRCH)
    }
}
