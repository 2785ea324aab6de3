//! Atomic changes of several topics: `POST /v1/transactions`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Extension;
use axum::http::{HeaderMap, Method, Uri, header};
use axum::response::Response;
use bytes::Bytes;

use crate::client_stream::ClientConnection;
use crate::pool::{Requester, in_turn};
use crate::problem::Problem;
use crate::rest::body_encoding::check_charset;
use crate::rest::idempotency::{adopt_key, first_answer};
use crate::rest::target::Parameters;
use crate::rest::topic::applied;
use crate::rest::whole;
use quorate_domain::limits::Limit;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::json::{DocumentError, TransactionDocument};

/// Applies the transaction in the body.
pub(super) async fn apply(
    mut requester: Requester,
    Extension(connection): Extension<Arc<ClientConnection>>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    Parameters::read(uri.query(), &[])?;
    if headers.contains_key(header::IF_MATCH) || headers.contains_key(header::IF_NONE_MATCH) {
        let text =
            "a transaction has no conditional headers: use ifVersion or ifMissing in its steps";
        return Err(Problem::new(ErrorCode::InvalidConstraint, text));
    }
    let in_memory = connection.take_body(&body)?;
    let account = requester.account().ok_or_else(|| Problem::of(ErrorCode::Internal))?;
    let (upload, place) = requester.upload_in_turn(in_memory.is_some()).await?;
    let gateway = &requester.context().gateway;
    let bytes_max = TransactionDocument::BYTES_MAX;
    let reading = whole(upload, gateway.limits.body_timeout, body, bytes_max);
    let body = reading.await?.ok_or_else(|| {
        let text = format!("the JSON of a transaction can have at most {bytes_max} bytes");
        Problem::new(ErrorCode::ValueTooLarge, text)
    })?;
    check_charset(&headers, &body)?;
    let room = in_turn(Limit::HttpValueBytes, account.room(body.len())).await?;
    drop(place);
    adopt_key(&mut requester, &Method::POST, &uri, &headers, &body).await?;
    let outcome = match command_of(&mut requester, body).await {
        Ok(command) => requester.command(&command, room).await,
        Err(refused) => Err(refused),
    };
    Ok(applied(&outcome.or_else(|refused| first_answer(&requester, refused))?))
}

/// Parses the body, and gives its values the types of their topics.
async fn command_of(requester: &mut Requester, body: Bytes) -> Result<ClientCommand, Problem> {
    let text = str::from_utf8(&body).map_err(|error| {
        Problem::new(
            ErrorCode::InvalidTransaction,
            format!("the body must be JSON in UTF-8: {error}"),
        )
    })?;
    let document = TransactionDocument::parse(text).map_err(refused)?;
    let has_unknown_type = document.untyped_paths().any(|path| requester.type_at(path).is_none());
    if has_unknown_type {
        // The topic may just have been added through another node.
        requester.catch_up().await?;
    }
    // The session may have ended while the body arrived, and without a session no type is known.
    requester.open().await?;
    let steps = document.into_steps(|path| requester.type_at(path)).map_err(refused)?;
    Ok(ClientCommand::Transact { steps })
}

fn refused(error: DocumentError) -> Problem {
    Problem { step: error.step, ..Problem::new(error.code, error) }
}
