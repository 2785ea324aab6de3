//! The wait for a state that is new enough for a read or for a request to another client.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;

use super::refused;
use crate::context::{GatewayContext, READ_TIMEOUT};
use crate::session::refusal;
use quorate_domain::id::Index;
use quorate_domain::machine::Machine;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Answer, Level, Read};

/// The state that a client asks for, and the time that it allows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Freshness {
    level: Level,
    /// The entry of the cluster's log that the state must include.
    entry: u64,
    /// The time for the wait and the answer together.
    pub(crate) patience: Duration,
}

impl Freshness {
    /// `answered` is the index of the session's newest answered command.
    pub(crate) fn of(read: &Read, answered: Index, timeout_max: Duration) -> Self {
        // This node has applied all of its local log, and nothing of another's.
        let at_least = read.at_least.filter(|index| !index.is_local());
        let asked = read.deadline_ms.map(|ms| Duration::from_millis(ms.into()));
        Self {
            level: read.level,
            entry: at_least.unwrap_or_default().max(answered).entry(),
            patience: asked.map_or(READ_TIMEOUT, |asked| asked.min(timeout_max)),
        }
    }

    /// Whether the state is new enough already, so that [`view`](Self::view) would neither wait nor refuse.
    pub(crate) fn is_reached(self, context: &GatewayContext) -> bool {
        let replication = &context.replication;
        self.level != Level::Linearizable
            && replication.is_quorate()
            && replication.journal().applied_now() >= self.entry
    }

    /// Waits until the state is new enough, and returns it.
    ///
    /// # Errors
    /// The refusal.
    pub(crate) async fn view(self, context: &GatewayContext) -> Result<Machine, Answer> {
        let Self { level, entry, patience } = self;
        let replication = &context.replication;
        if !replication.is_quorate() && level != Level::Stale {
            let text = "the node does not see a quorum; it answers only stale reads";
            return Err(refused(ErrorCode::Inquorate, text, Some(refusal::SUSPENDED_RETRY_MS)));
        }
        if level == Level::Linearizable {
            replication.read_index(patience).await.map_err(|error| {
                let (code, retry_ms) = refusal::read_error(error);
                refused(code, &error.to_string(), Some(retry_ms))
            })?;
        }
        if !replication.applied(entry, patience).await {
            let text = format!("this node has not applied entry {entry} in time");
            return Err(refused(ErrorCode::Deadline, &text, Some(refusal::RETRY_MS)));
        }
        Ok(replication.view())
    }
}

/// Limits the waits that come before the evaluation. It is no async function, whose future would keep `wait` twice.
pub(crate) fn begin_by<T>(
    deadline: Instant,
    wait: impl Future<Output = Result<T, Answer>>,
) -> impl Future<Output = Result<T, Answer>> {
    let late = |_| Err(refused(ErrorCode::Deadline, "the read could not begin in time", None));
    tokio::time::timeout_at(deadline, wait).map(move |begun| begun.unwrap_or_else(late))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::LOCAL;
    use quorate_protocol::read::Query;

    const TIMEOUT_MAX: Duration = Duration::from_secs(60);

    fn freshness(at_least: Option<Index>, deadline_ms: Option<u32>) -> Freshness {
        let read = Read { level: Level::Local, at_least, deadline_ms, query: Query::Ping };
        Freshness::of(&read, Index::new(5, 1), TIMEOUT_MAX)
    }

    #[test]
    fn the_state_includes_the_answered_commands_and_the_index_asked_for() {
        assert_eq!(freshness(None, None).entry, 5);
        assert_eq!(freshness(Some(Index::new(3, 0)), None).entry, 5);
        assert_eq!(freshness(Some(Index::new(8, 0)), None).entry, 8);
        assert_eq!(freshness(Some(Index(Index::new(8, 0).0 | LOCAL)), None).entry, 5);
    }

    #[test]
    fn a_deadline_has_a_default_and_a_limit() {
        assert_eq!(freshness(None, None).patience, READ_TIMEOUT);
        assert_eq!(freshness(None, Some(30_000)).patience, Duration::from_secs(30));
        assert_eq!(freshness(None, Some(u32::MAX)).patience, TIMEOUT_MAX);
    }
}
