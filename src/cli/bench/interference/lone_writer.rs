//! A client with one update in flight. It has a separate thread, so that it does not wait for the other clients of the
//! benchmark.

use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::{mpsc, oneshot};

use crate::bench::workload::closed_loop::{ClosedLoop, Measured};
use crate::profile;
use crate::runtime::{Threads, block_on_threads};
use quorate_client::{ClientConfig, Target};
use quorate_runtime::supervisor::Supervisor;

/// What the writer does.
pub(super) struct Plan {
    pub(super) config: ClientConfig,
    /// The name of the node that serves it.
    pub(super) node: String,
    pub(super) targets: Vec<Target>,
    pub(super) value_bytes: usize,
    pub(super) warm_up: Duration,
    pub(super) time: Duration,
}

/// The connected writer. Its session and its thread end after this value is dropped.
pub(super) struct LoneWriter {
    orders: mpsc::Sender<oneshot::Sender<anyhow::Result<Measured>>>,
}

impl LoneWriter {
    /// Starts the thread, and waits until it has a session.
    ///
    /// # Errors
    /// When the thread cannot be started or cannot connect.
    pub(super) async fn connect(plan: Plan) -> anyhow::Result<Self> {
        let (orders, ordered) = mpsc::channel(1);
        let (tell, connected) = oneshot::channel();
        Supervisor::new("bench").spawn_thread("lone writer", move |_stop| {
            // Without a runtime `tell` is dropped, which is reported.
            let _ended = block_on_threads(Threads::One, serve(plan, tell, ordered));
        })?;
        connected.await.context("the lone writer did not start")??;
        Ok(Self { orders })
    }

    /// Writes for the warm-up, and then for the time that is measured.
    ///
    /// # Errors
    /// When an update is refused or the session ends.
    pub(super) async fn measure(&self) -> anyhow::Result<Measured> {
        let (tell, measured) = oneshot::channel();
        self.orders.send(tell).await.ok().context("the lone writer has ended")?;
        measured.await.context("the lone writer has ended")?
    }
}

async fn serve(
    plan: Plan,
    connected: oneshot::Sender<anyhow::Result<()>>,
    mut orders: mpsc::Receiver<oneshot::Sender<anyhow::Result<Measured>>>,
) {
    let client = match profile::connect(plan.config, Some(&plan.node)).await {
        Ok(client) => client,
        Err(error) => {
            let _gone = connected.send(Err(error));
            return;
        }
    };
    let _gone = connected.send(Ok(()));
    while let Some(tell) = orders.recv().await {
        let mut updates = ClosedLoop::new(&client, &plan.targets, 1, plan.value_bytes);
        let _gone = tell.send(updates.measure(plan.warm_up, plan.time, None).await);
    }
    client.close().await;
}
