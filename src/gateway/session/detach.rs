//! Records the end of a connection in the log: the session waits for its client, or it is closed.

use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use quorate_domain::command::{CloseSession, Command, DetachSession};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_replication::log_state::{ProposeError, Refusal};

/// What one proposal may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two tries.
const PAUSE: Duration = Duration::from_secs(1);

/// Records that a session's client is disconnected. Proposed until it has been applied or the node stops; a
/// session that moves meanwhile has a higher epoch and is not affected.
pub(crate) fn detach(context: &Arc<GatewayContext>, session: SessionId, epoch: u32) {
    propose(context, Command::DetachSession(DetachSession { session, epoch }));
}

/// Records that a session is closed.
pub(crate) fn close(context: &Arc<GatewayContext>, session: SessionId, reason: CloseReason) {
    propose(context, Command::CloseSession(CloseSession { session, reason }));
}

fn propose(context: &Arc<GatewayContext>, command: Command) {
    let shared = Arc::clone(context);
    context.supervisor.spawn("detach", async move {
        let mut stop = shared.supervisor.stop_signal();
        tokio::select! {
            () = retry_until_applied(&shared, &command) => {}
            // Sessions of a stopped node are detached by its next start, or by its loss.
            () = stop.stopped() => {}
        }
    });
}

async fn retry_until_applied(context: &GatewayContext, command: &Command) {
    loop {
        match context.replication.propose(command, PATIENCE).await {
            Ok(_) | Err(ProposeError::Refused(Refusal::Stopped)) => return,
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}
