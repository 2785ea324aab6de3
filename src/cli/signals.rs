//! Ctrl-C and SIGTERM end every command.
//!
//! A command that has something to finish waits for [`stop_signal`]; any other one is ended by the kernel. A thread
//! covers the two cases in which neither happens. The kernel ignores signals without a handler for process 1, as in a
//! container. And a command that is blocked on a pipe does not notice the signal that it waits for.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Once, mpsc};
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

use quorate_runtime::supervisor::Supervisor;

/// How long a command has to notice a signal.
const NOTICE_TIME: Duration = Duration::from_secs(3);
/// As shells report a process that a signal has ended: 128 and the number of the signal.
const INTERRUPTED: i32 = 130;
const TERMINATED: i32 = 143;

/// The command may be ended at any point.
static IS_ABORTABLE: AtomicBool = AtomicBool::new(false);
/// The command has begun to wait for a signal.
static IS_AWAITED: AtomicBool = AtomicBool::new(false);
/// The command has noticed one.
static IS_NOTICED: AtomicBool = AtomicBool::new(false);

/// What happens to a command that waits for a signal and does not notice it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unnoticed {
    /// The process exits.
    Exit,
    /// Nothing: the command must stop a node or child processes first.
    Wait,
}

/// Called once, before the command begins.
pub fn prepare(unnoticed: Unnoticed) {
    IS_ABORTABLE.store(unnoticed == Unnoticed::Exit, Ordering::SeqCst);
    if std::process::id() == 1 {
        start_watcher();
    }
}

/// Completes at Ctrl-C or SIGTERM.
pub async fn stop_signal() {
    // Without handlers the signals end the process anyway.
    let Some(mut signals) = Signals::new() else { return std::future::pending().await };
    IS_AWAITED.store(true, Ordering::SeqCst);
    if IS_ABORTABLE.load(Ordering::SeqCst) {
        start_watcher();
    }
    signals.next().await;
    IS_NOTICED.store(true, Ordering::SeqCst);
}

/// Returns when the thread receives signals.
fn start_watcher() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let (starting, started) = mpsc::sync_channel::<()>(0);
        // Without the thread, signals have only their usual effect.
        let _refused = Supervisor::new("signals").spawn_thread("signals", move |_| {
            let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return };
            runtime.block_on(async move {
                let Some(signals) = Signals::new() else { return };
                drop(starting);
                watch(signals).await;
            });
        });
        // The sender is only ever dropped.
        let _ = started.recv();
    });
}

async fn watch(mut signals: Signals) {
    let code = signals.next().await;
    if IS_AWAITED.load(Ordering::SeqCst) {
        tokio::time::sleep(NOTICE_TIME).await;
        if IS_NOTICED.load(Ordering::SeqCst) || !IS_ABORTABLE.load(Ordering::SeqCst) {
            return;
        }
    }
    std::process::exit(code);
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> Option<Self> {
        let interrupt = signal(SignalKind::interrupt()).ok()?;
        Some(Self { interrupt, terminate: signal(SignalKind::terminate()).ok()? })
    }

    /// Waits for a signal, and gives the exit code for it.
    async fn next(&mut self) -> i32 {
        tokio::select! {
            _ = self.interrupt.recv() => INTERRUPTED,
            _ = self.terminate.recv() => TERMINATED,
        }
    }
}
