//! Answers one read without a session, as a node without a quorum cannot open one.

use std::sync::Arc;

use bytes::BytesMut;
use tokio::sync::Semaphore;

use crate::context::GatewayContext;
use crate::session::credentials::authenticate::{authenticate_even_if_behind, check_rules};
use crate::session::open::ClientAddress;
use crate::session::refusal::{self, OpenRefused};
use crate::session::request::reads::{self, Reader};
use quorate_domain::id::{Index, SessionId};
use quorate_domain::session::profile::CLIENT_ADDRESS;
use quorate_protocol::handshake::SessionlessRead;
use quorate_protocol::read::{Level, Query};
use quorate_protocol::{ErrorCode, ServerMessage};
use quorate_replication::NodeState;
use quorate_transport::FrameSender;

/// Answers the read and ends the stream.
///
/// # Errors
/// [`OpenRefused`], which is still to be sent to the client.
pub(crate) async fn answer(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    sender: &mut FrameSender,
    asked: &SessionlessRead,
) -> Result<(), OpenRefused> {
    let state = *context.replication.state().borrow();
    let is_status = matches!(asked.read.query, Query::ClusterStatus | Query::Ping);
    let shows = match asked.read.level {
        _ if is_status => true,
        Level::Stale => matches!(
            state,
            NodeState::Ready
                | NodeState::ReadOnly
                | NodeState::Inquorate
                | NodeState::CatchingUp
                | NodeState::Drained
                | NodeState::Draining
        ),
        _ => matches!(state, NodeState::Ready | NodeState::ReadOnly),
    };
    if !shows {
        let code = refusal::state(state).unwrap_or(ErrorCode::NotReady);
        return Err(OpenRefused::new(code, refusal::state_text(&context.replication, state)));
    }
    // The monitoring port shows the status without any credentials.
    if !is_status {
        check_rules(context)?;
    }
    let mut shown = authenticate_even_if_behind(context, client, &asked.credentials).await?;
    let seen = Some(shown.seen);
    let address = client.remote.ip().to_string();
    // A session would have it, and branch mappings may depend on it.
    shown.properties.insert(CLIENT_ADDRESS.to_owned(), address.clone());
    let reader = Reader {
        session: SessionId::CLUSTER,
        rights: context.credentials.rights.of_client(&context.replication.view(), &shown),
        principal: shown.principal.as_str().into(),
        address: address.into(),
        client: Arc::new(client.clone()),
        answered: Index::default(),
        fetches: Arc::new(Semaphore::new(1)),
        sessionless: Some(Arc::new(shown)),
        seen,
    };
    let found = Box::pin(reads::answer(context, &reader, &reads::in_one_reply(&asked.read))).await;
    let mut buffer = BytesMut::new();
    ServerMessage::ReadReply { correlation: 0, reply: found.reply }.put(&mut buffer);
    // A client that is gone needs no answer.
    let _ = sender.send_frames(buffer.freeze()).await;
    let _ = sender.finish().await;
    Ok(())
}
