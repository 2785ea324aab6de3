//! Reads: answered from an immutable state, outside of the session's task.
//!
//! A read waits until the state is new enough (`freshness.rs`) and is then evaluated (`evaluate.rs`), within the limits
//! that `rules.rs` lists for its query. A session's requests to other clients arrive as reads too, but take another
//! path: see `calls/request_job.rs`.

mod branches;
pub(super) mod configure;
pub mod console_login;
mod evaluate;
pub(crate) mod freshness;
mod job;
pub(crate) mod reply;
mod revocation;
pub(crate) mod rules;
mod topics;

pub(crate) use self::job::in_one_reply;
pub use self::job::{ReadJob, RowsOrder};
pub use self::reply::ReadDone;
pub(crate) use self::reply::{has_ended, refused};

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::evaluate::evaluate;
use self::freshness::Freshness;
use self::reply::{hold_if_large, reply_at, reply_refusing};
use self::rules::QueryRules;
use crate::context::GatewayContext;
use crate::session::credentials::authenticate::Authenticated;
use crate::session::open::ClientAddress;
use crate::session::refusal::RETRY_MS;
use quorate_domain::id::{Index, SessionId};
use quorate_domain::security::rights::Rights;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Answer, Read, ReadReply};
use quorate_replication::NodeState;
use quorate_runtime::memory::Share;

/// The client that a read is answered for.
#[derive(Debug, Clone)]
pub struct Reader {
    pub session: SessionId,
    pub rights: Arc<Rights>,
    /// Its principal; empty is anonymous.
    pub principal: Arc<str>,
    /// Where it was opened from, as text; empty if that is not known.
    pub address: Arc<str>,
    /// Where its client is.
    pub client: Arc<ClientAddress>,
    /// Index of its newest answered command: the state that is read is at least as new.
    pub answered: Index,
    /// Permits for fetches.
    pub fetches: Arc<Semaphore>,
    /// The identity of a client that reads topics without a session.
    pub sessionless: Option<Arc<Authenticated>>,
    /// The newest entry that the node had applied before it checked the credentials, if they came with the read.
    pub seen: Option<u64>,
}

/// The result of a read, and the permits of its rows.
#[derive(Debug)]
pub struct Found {
    /// The reply, whose answer is replaced when rows are many.
    pub reply: ReadReply,
    /// Permit of the session, held until the rows of a fetch have been sent.
    fetch_permit: Option<OwnedSemaphorePermit>,
    /// Permit of the node for a large answer.
    node_permit: Option<Share>,
}

/// Answers a read. Never fails: a refusal is an answer.
pub async fn answer(context: &Arc<GatewayContext>, reader: &Reader, read: &Read) -> Found {
    let rules = QueryRules::of(&read.query);
    let freshness = Freshness::of(read, reader.answered, rules.timeout_max);
    let deadline = context.clock.now() + freshness.patience;
    let begun = freshness::begin_by(deadline, async {
        let fetch_permit = match rules.needs_fetch_permit {
            // The semaphore is never closed.
            true => Arc::clone(&reader.fetches).acquire_owned().await.ok(),
            false => None,
        };
        Ok((freshness.view(context).await?, fetch_permit))
    });
    let (view, fetch_permit) = match begun.await {
        Ok(begun) => begun,
        Err(refusal) => {
            let reply = reply_refusing(context, refusal);
            return Found { reply, fetch_permit: None, node_permit: None };
        }
    };
    let entry = view.applied();
    let left = deadline.saturating_duration_since(context.clock.now());
    let evaluated = evaluate(context, reader, &read.query, view, left);
    let answer = if rules.is_cancelled_at_deadline {
        let late = |_| Err(refused(ErrorCode::Deadline, "the read timed out", None));
        tokio::time::timeout_at(deadline, evaluated).await.unwrap_or_else(late)
    } else {
        evaluated.await
    };
    let mut reply = match check_quarantine(context, rules).and(answer) {
        Ok(answer) => reply_at(context, entry, answer),
        Err(refusal) => reply_refusing(context, refusal),
    };
    let node_permit = hold_if_large(context, reader, &mut reply.answer);
    Found { reply, fetch_permit, node_permit }
}

/// Refuses a read of topics or events if the node's state was found to be wrong while the read was evaluated.
fn check_quarantine(context: &GatewayContext, rules: QueryRules) -> Result<(), Answer> {
    if rules.needs_sound_state && *context.replication.state().borrow() == NodeState::Quarantined {
        let text = "the node's state is wrong and is being replaced";
        return Err(refused(ErrorCode::Quarantined, text, Some(RETRY_MS)));
    }
    Ok(())
}
