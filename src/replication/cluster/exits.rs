//! Notices that the process of a member has ended, before its connection times out.
//!
//! The TCP clients of such a process are disconnected at once, and arrive at the other members within milliseconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_domain::id::NodeId;
use quorate_transport::Connection;

/// A little longer than the keep-alive interval of peers.
const SILENCE: Duration = Duration::from_millis(300);

/// A connection, and the number of packets that it had received when its other end was found to be gone.
type Evidence = (usize, Option<u64>);

#[derive(Debug, Default)]
pub(super) struct Exits(Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<Option<Evidence>>>>>);

impl Exits {
    /// Completes when the process at the other end has ended. Only one of the callers for a member sends probes.
    pub(super) async fn wait(&self, node: NodeId, connection: &Connection) {
        let found = {
            let mut members = self.0.lock();
            Arc::clone(members.entry(node).or_default())
        };
        let mut found = found.lock().await;
        let evidence = || Some((connection.stable_id(), connection.packets_received()));
        if *found != evidence() {
            while !connection.has_remote_exited(SILENCE).await {}
            *found = evidence();
        }
    }
}
