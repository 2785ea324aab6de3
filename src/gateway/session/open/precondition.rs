//! What a front requires of a client that has logged in, before the client's former session is touched.

use tokio::time::Instant;

use super::{Admitted, catch_up};
use crate::context::GatewayContext;
use crate::session::refusal::OpenRefused;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::security::identity::Identity;
use quorate_domain::security::rights::Rights;

/// A client whose credentials have been accepted, and which has no session yet.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    /// Empty if the client is anonymous.
    pub principal: &'a str,
    /// What its session may do in `view`.
    pub rights: &'a Rights,
    /// The state of this node.
    pub view: &'a Machine,
    /// The connected session that the client would take over.
    pub connected: Option<SessionId>,
    /// Whether a refusal is final. Otherwise the node may be behind, and asks again when it has caught up.
    pub is_final: bool,
}

/// Refuses a client without any effect on the state.
pub type Precondition<'a> = &'a (dyn Fn(Candidate<'_>) -> Result<(), OpenRefused> + Sync);

pub(super) async fn check(
    context: &GatewayContext,
    admitted: &Admitted,
    client_id: Option<&str>,
    precondition: Precondition<'_>,
    deadline: Instant,
) -> Result<(), OpenRefused> {
    let ask = |is_final| {
        let view = context.replication.shared_view();
        let principal = admitted.principal.as_str();
        let identity = Identity::granted(principal, &admitted.roles, &admitted.given);
        let rights = context.credentials.rights.of_identity(&view, identity);
        let former = client_id.and_then(|id| view.sessions().of_client(id, principal));
        let connected = former.filter(|it| it.detached_at_ms().is_none()).map(|it| it.id());
        precondition(Candidate { principal, connected, rights: &rights, view: &view, is_final })
    };
    if ask(false).is_ok() {
        return Ok(());
    }
    catch_up(context, deadline).await?;
    ask(true)
}
