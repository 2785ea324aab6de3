//! `quorate backup`: downloads a backup, verifies it, and writes it to a file or a pipe.
//!
//! The arguments and the form that reads a data directory need the server's code, and are in `quorate-node`.

mod destination;
mod download;
mod save;

pub use self::destination::Destination;
pub use self::download::download;
pub use self::save::{Saved, save};

use crate::failure::Failure;
use crate::runtime;
use quorate_runtime::supervisor::ExitCode;

/// Turns Ctrl-C and SIGTERM into an error, so that the caller removes its partial file.
///
/// # Errors
/// The signal, or the error of `work`.
pub async fn until_signal<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::select! {
        biased;
        () = runtime::stop_signal() => {
            Err(Failure::with(ExitCode::FAILED, "interrupted before the backup was complete"))
        }
        done = work => done,
    }
}
