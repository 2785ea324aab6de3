//! Adapts the parts of a node's memory as its state and its connections grow and shrink.

use std::sync::Arc;
use std::time::Duration;

use super::admission::Admission;
use crate::delivery::log_delivery::LogDelivery;
use crate::tcp::SocketMemory;
use quorate_domain::node::members::MemberRole;
use quorate_replication::{ReaderBudget, Replication};
use quorate_runtime::config::settings::LimitSettings;
use quorate_runtime::memory::{Division, MemoryPlan, Usage, pressure};

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Balance {
    pub(super) plan: MemoryPlan,
    pub(super) limits: LimitSettings,
    pub(super) budget: ReaderBudget,
    pub(super) admission: Arc<Admission>,
    pub(super) sockets: Arc<SocketMemory>,
}

impl Balance {
    /// The pool of buffers calls this while it is locked, so it takes no lock.
    pub(super) fn division(&self) -> Division {
        let usage = Usage {
            state_bytes: self.budget.state_bytes(),
            connection_bytes: self.admission.bytes()
                + self.admission.aside_bytes()
                + self.sockets.charged_bytes(),
            reader_bytes: self.budget.used(),
        };
        self.plan.divide(&self.limits, usage)
    }

    pub(super) async fn keep(
        self: Arc<Self>,
        replication: Replication,
        logs: Vec<Arc<LogDelivery>>,
    ) {
        pressure::set_limit(self.plan.total_bytes);
        loop {
            let division = self.division();
            self.budget.set_room(division.reader_bytes);
            for log in &logs {
                log.journal().set_capacity(division.journal_bytes as usize / logs.len());
            }
            self.admission.set_replica(is_replica(&replication));
            self.budget.set_lent(self.admission.review(self.budget.state_bytes()));
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

fn is_replica(replication: &Replication) -> bool {
    let view = replication.shared_view();
    let member = view.configuration().members().get(replication.member().id);
    member.is_some_and(|it| it.role == MemberRole::Replica)
}
