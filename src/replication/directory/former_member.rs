//! A member whose log or vote is lost beyond repair joins anew, under another identifier, and proves that the
//! name is its own.
//!
//! ```text
//! DIR/former = node u64 · directory nonce u64: the member that this node was
//! ```
//!
//! Its files are set aside only once the other members serve without it: if most of them had lost their logs,
//! what is left would be needed in place.
//!
//! The file remains once the node has joined: it names a member that no longer exists.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use futures::future::join_all;
use quorate_storage::Disk;
use quorate_storage::disk::{Folder, OpenMode};
use tokio::sync::mpsc;

use crate::background::waiting::Waiting;
use crate::bootstrap::phase::BootstrapPhase;
use crate::directory::data_dir::Directory;
use crate::error::StartError;
use crate::members::peer_rpc;
use crate::peer::IncomingStream;
use crate::repair::log_repair::Repair;
use crate::status::NodeState;
use quorate_domain::id::NodeId;
use quorate_domain::node::name::NodeName;
use quorate_runtime::clock::Clock;

const FILE: &str = "former";
/// How long a member may take to say whether it serves, and the pause before all are asked again.
const REPORT_PATIENCE: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// With fewer voters the others are no quorum without this one.
const VOTERS_MIN: usize = 3;
/// Bytes of the file, and of the same in a request.
pub(crate) const BYTES: usize = 16;

/// The member that a node was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FormerMember {
    pub(crate) node: NodeId,
    /// Identifies its directory.
    pub(crate) nonce: u64,
}

impl FormerMember {
    pub(crate) fn encode(self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        let (node, nonce) = bytes.split_at_mut(BYTES / 2);
        node.copy_from_slice(&self.node.0.to_le_bytes());
        nonce.copy_from_slice(&self.nonce.to_le_bytes());
        bytes
    }

    /// `None` unless it has the right length. A wrong content proves nothing to the members.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        (bytes.len() == BYTES)
            .then(|| Self { node: NodeId(bytes.get_u64_le()), nonce: bytes.get_u64_le() })
    }

    /// What an earlier start has stored.
    pub(crate) fn read(disk: &Arc<dyn Disk>, dir: &Path) -> Option<Self> {
        let folder = Folder::existing(Arc::clone(disk), dir);
        let file = folder.file_if_there(FILE, OpenMode::Read).ok()??;
        Self::decode(&file.read_up_to(BYTES + 1).ok()?)
    }

    /// Stores which member the directory belongs to. `None` if it does not say so, or if there are no other
    /// members that the node could join.
    pub(crate) fn store(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        name: &NodeName,
    ) -> Result<Option<Self>, StartError> {
        let directory = Directory::open(Arc::clone(disk), dir.to_owned())?;
        let BootstrapPhase::Formed { roster, .. } = directory.phase() else { return Ok(None) };
        let Some(node) = roster.id(name).filter(|_| directory.is_of(name)) else { return Ok(None) };
        if roster.members.len() == 1 {
            return Ok(None);
        }
        let former = Self { node, nonce: directory.nonce() };
        let folder = Folder::existing(Arc::clone(disk), dir);
        folder.replace(FILE, &former.encode())?;
        folder.sync()?;
        Ok(Some(former))
    }
}

/// Waits until the other members serve without this node, whose storage cannot be used for this reason; false at
/// once if they cannot be a quorum. `lease`: for how long a member may still claim a quorum that it has lost.
/// Meanwhile this node gives them what is intact of its log.
pub(crate) async fn others_serve(
    repair: &Repair,
    streams: &mut mpsc::Receiver<IncomingStream>,
    reason: &StartError,
    waiting: &Waiting,
    lease: Duration,
    clock: Clock,
) -> bool {
    if repair.peers.roster().voters().count() < VOTERS_MIN {
        return false;
    }
    let mut serving_since = None;
    let watching = async {
        loop {
            let ready = repair.peers.connected().into_iter().map(|member| async move {
                let report = peer_rpc::report(&repair.peers, member.0, REPORT_PATIENCE).await;
                report.is_ok_and(|report| report.state == NodeState::Ready)
            });
            if !join_all(ready).await.contains(&true) {
                serving_since = None;
            } else if clock.since(*serving_since.get_or_insert_with(|| clock.now())) > lease {
                return;
            }
            let text = format!("{reason}: for a quorum of the other members, to join them anew");
            waiting.set(clock, Some(text));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = watching => true,
        () = repair.serve_intact(streams) => false,
    }
}
