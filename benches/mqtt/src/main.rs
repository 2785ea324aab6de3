//! Loads for the MQTT front. Each starts its own servers on loopback, in a temporary directory
//! (`TMPDIR` chooses the disk), and ends them. Linux only: costs are read from `/proc`.

mod attacks;
mod client;
mod fleet;
mod idle;
mod packet;
mod servers;
mod speed;

use anyhow::{Result, bail};
use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;

/// Loads for the MQTT front of Quorate
#[derive(Parser)]
enum Load {
    /// Rates and processor time of publishing and fan-out, beside other brokers
    Speed(speed::Options),
    /// Resident memory of a node for each idle connection
    Idle(idle::Options),
    /// Latency of a well-behaved client, without and with bad ones
    Attacks(attacks::Options),
    /// Devices lose their network while nodes are killed; fails if anything is lost
    Fleet(fleet::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let load = Load::parse();
    // The servers inherit this limit.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let run = async {
        match load {
            Load::Speed(options) => speed::run(&options).await,
            Load::Idle(options) => idle::run(&options).await,
            Load::Attacks(options) => attacks::run(&options).await,
            Load::Fleet(options) => fleet::run(&options).await,
        }
    };
    // A signal drops the load, and that ends its servers.
    let tasks = LocalSet::new();
    tokio::select! {
        outcome = tasks.run_until(run) => outcome,
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
    }
}
