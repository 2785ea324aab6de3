//! NATS: its servers as child processes, the part of its protocol that the scenarios need, and the
//! loads.

pub(crate) mod batch;
pub(crate) mod connection;
mod fanout;
pub(crate) mod protocol;
mod publish;
pub(crate) mod queue;
mod requests;
pub(crate) mod server;
mod stream;
mod tree;

use std::path::Path;
use std::time::Duration;

use crate::figures::Figures;
use crate::scenario::Load;

use self::server::Program;

/// How long a load runs before it is measured.
const WARM_UP: Duration = Duration::from_secs(1);

/// The load as NATS runs it: its servers have no setting for polling.
pub(crate) fn equivalent(load: Load) -> Load {
    match load {
        Load::Requests { is_remote, window, .. } => {
            Load::Requests { is_remote, window, is_polling: false }
        }
        Load::Publish { .. } | Load::Fanout { .. } | Load::Tree | Load::Queue(_) => load,
    }
}

/// Starts servers in `dir`, measures for `time`, ends them, and removes `dir`. Returns the figures of each phase.
///
/// # Errors
/// When a server does not start or ends, or refuses something.
pub(crate) async fn run(
    program: &Program,
    dir: &Path,
    load: &Load,
    time: Duration,
) -> anyhow::Result<Vec<Figures>> {
    let figures = match *load {
        Load::Queue(load) => return queue::run(program, dir, load, time).await,
        Load::Publish { window, value_bytes, is_batched } => {
            publish::run(program, dir, window, value_bytes as usize, is_batched, time).await
        }
        Load::Fanout { subscribers, rate } => {
            fanout::run(program, dir, subscribers, rate, time).await
        }
        Load::Tree => tree::run(program, dir, time).await,
        Load::Requests { is_remote, window, .. } => {
            requests::run(program, dir, is_remote, window as usize, time).await
        }
    };
    Ok(vec![figures?])
}
