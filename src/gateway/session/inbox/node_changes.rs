//! The changes of the node that every session waits for, and the notices of its registry.
//!
//! They are rare, and most of their watchers are shared by all sessions. So a session stays registered with them between its
//! turns, and polls them only when one has woken it.

use std::fmt;

use futures::StreamExt as _;
use futures::stream::{BoxStream, SelectAll};

use crate::context::GatewayContext;
use crate::session::registry::{Notice, Notices};
use quorate_domain::id::Lineage;

/// One change of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeChange {
    /// The lineage in which the session was attached has ended.
    LineageOver,
    /// The node stops; given once.
    Stops,
    /// The node's state or its view of the quorum may have changed.
    State,
    /// The registry has a notice for this session.
    Notice(Notice),
}

/// The changes from the session's attachment on.
pub(super) struct NodeChanges(SelectAll<BoxStream<'static, NodeChange>>);

impl NodeChanges {
    pub(super) fn new(context: &GatewayContext, lineage: Lineage, notices: Notices) -> Self {
        let replication = context.replication.clone();
        let stop = context.supervisor.stop_signal();
        let watchers = (replication.quorum(), replication.state(), stop, false, replication);
        let changes = futures::stream::unfold(watchers, move |mut watchers| async move {
            let (quorum, state, stop, has_stopped, replication) = &mut watchers;
            let change = tokio::select! {
                () = replication.lineage_over(lineage) => NodeChange::LineageOver,
                () = stop.stopped(), if !*has_stopped => NodeChange::Stops,
                Ok(()) = quorum.changed() => NodeChange::State,
                Ok(()) = state.changed() => NodeChange::State,
            };
            *has_stopped |= change == NodeChange::Stops;
            Some((change, watchers))
        });
        let notices = futures::stream::unfold(notices, |mut notices| async move {
            let notice = notices.next().await;
            Some((NodeChange::Notice(notice), notices))
        });
        Self(futures::stream::select_all([notices.boxed(), changes.boxed()]))
    }

    /// Waits for the next change. Cancel-safe.
    pub(super) async fn next(&mut self) -> NodeChange {
        self.0.next().await.expect("the stream does not end")
    }
}

impl fmt::Debug for NodeChanges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("NodeChanges")
    }
}
