//! Operators over HTTP: `/v1/queues/{name}/jobs` lists, shows, retries and deletes jobs in every state.

use std::sync::Arc;

use axum::extract::Path;
use axum::http::Uri;
use axum::response::Response;
use serde::Serialize;

use super::with_queue;
use crate::pool::Requester;
use crate::problem::Problem;
use crate::rest::target::Parameters;
use crate::rest::{json, json_text, paced};
use quorate_domain::id::Position;
use quorate_domain::work_queue::QueueAction;
use quorate_gateway::queues::listed_jobs;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::queues::{JobListing, ListedJob};
use quorate_protocol::server_message::Reply;

#[derive(Serialize)]
struct Page {
    jobs: Vec<ListedJob>,
}

pub(crate) async fn list(
    mut requester: Requester,
    Path(queue): Path<String>,
    uri: Uri,
) -> Result<Response, Problem> {
    let parameters = Parameters::read(uri.query(), &["state", "after"])?;
    let (state, after) = (parameters.one("state")?, parameters.one("after")?);
    let jobs = read(&mut requester, &JobListing { queue, state, after, position: None }).await?;
    Ok(large_json(&requester, Page { jobs }))
}

pub(crate) async fn show(
    mut requester: Requester,
    Path((queue, position)): Path<(String, String)>,
    uri: Uri,
) -> Result<Response, Problem> {
    let position = position_of(&position, &uri)?;
    let mut jobs = read(&mut requester, &JobListing::of_one(&queue, position)).await?;
    let job = jobs.pop().ok_or_else(|| missing(position))?;
    Ok(large_json(&requester, job))
}

pub(crate) async fn retry(
    requester: Requester,
    Path((queue, position)): Path<(String, String)>,
    uri: Uri,
) -> Result<Response, Problem> {
    change(&requester, &queue, position_of(&position, &uri)?, QueueAction::Retry).await
}

pub(crate) async fn remove(
    requester: Requester,
    Path((queue, position)): Path<(String, String)>,
    uri: Uri,
) -> Result<Response, Problem> {
    change(&requester, &queue, position_of(&position, &uri)?, QueueAction::Drop).await
}

async fn read(requester: &mut Requester, listing: &JobListing) -> Result<Vec<ListedJob>, Problem> {
    requester.open().await?;
    requester.catch_up().await?;
    let gateway = Arc::clone(&requester.context().gateway);
    with_queue(requester, &listing.queue, |queue| listed_jobs(&gateway, queue, listing)).await
}

async fn change(
    requester: &Requester,
    name: &str,
    position: Position,
    action: fn(Option<Position>) -> QueueAction,
) -> Result<Response, Problem> {
    let command =
        ClientCommand::ManageQueue { name: name.to_owned(), action: action(Some(position)) };
    let answer = requester.command(&command, None).await?;
    if matches!(answer.reply, Some(Reply::Jobs { count: 1.., .. })) {
        return Ok(json(&serde_json::json!({ "index": answer.index.to_string() })));
    }
    let view = requester.context().gateway.replication.shared_view();
    if view.queues().get(name).is_some_and(|queue| queue.job(position).is_some()) {
        let text = "the job is not dead, and the cluster can change other jobs only from feature level 9: finish the \
                    upgrade of all nodes";
        return Err(Problem::new(ErrorCode::FeatureLevel, text));
    }
    Err(missing(position))
}

fn large_json(requester: &Requester, body: impl Serialize) -> Response {
    let body = serde_json::to_vec(&body).unwrap_or_default();
    json_text(paced(requester, body.into(), None))
}

fn position_of(text: &str, uri: &Uri) -> Result<Position, Problem> {
    Parameters::read(uri.query(), &[])?;
    text.parse().map_err(|_| {
        let text = format!("{text:.64} is not the position of a job, such as 78.3.1");
        Problem::new(ErrorCode::InvalidFetch, text)
    })
}

fn missing(position: Position) -> Problem {
    let text = format!("the queue has no job at {position}; it may be finished or deleted");
    Problem::new(ErrorCode::NoSuchJob, text)
}
