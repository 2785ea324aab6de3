//! Records the receipts of all sessions of a node in common commands.
//!
//! Only receipts that nothing waits for come here. If they are lost with the node, a client gets those messages with QoS 1 again,
//! as it does with receipts that were not recorded yet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use quorate_domain::command::{AdvanceReceipts, Command, ReceiptsAdvance};
use quorate_domain::id::SessionId;
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_gateway::context::GatewayContext;

/// How long receipts are collected for one command.
const COLLECTING_TIME: Duration = Duration::from_millis(100);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The newest unrecorded receipts of each session.
#[derive(Debug, Default)]
pub(crate) struct Advances {
    waiting: Mutex<BTreeMap<SessionId, ReceiptsAdvance>>,
    added: Notify,
}

impl Advances {
    /// Starts the task of this node.
    pub(crate) fn start(context: &Arc<GatewayContext>) -> Arc<Self> {
        let advances = Arc::<Self>::default();
        let task = Arc::clone(&advances).run(Arc::clone(context));
        context.supervisor.spawn_until_stop("MQTT receipts", task);
        advances
    }

    pub(super) fn add(&self, advance: ReceiptsAdvance) {
        self.lock().insert(advance.session, advance);
        self.added.notify_one();
    }

    async fn run(self: Arc<Self>, context: Arc<GatewayContext>) {
        loop {
            self.added.notified().await;
            tokio::time::sleep(COLLECTING_TIME).await;
            let all: Vec<_> = std::mem::take(&mut *self.lock()).into_values().collect();
            let pages = all.chunks(PAGE_ITEMS_MAX).map(|page| self.record(&context, page));
            futures::future::join_all(pages).await;
        }
    }

    async fn record(&self, context: &GatewayContext, advances: &[ReceiptsAdvance]) {
        let command = Command::AdvanceReceipts(AdvanceReceipts { advances: advances.to_vec() });
        if context.replication.propose(&command, COMMAND_TIMEOUT).await.is_ok() {
            return;
        }
        // A second copy does no harm, because positions only rise.
        let mut waiting = self.lock();
        for advance in advances {
            waiting.entry(advance.session).or_insert(*advance);
        }
        self.added.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SessionId, ReceiptsAdvance>> {
        self.waiting.lock()
    }
}
