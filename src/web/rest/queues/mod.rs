//! Workers over HTTP: `POST /v1/queues/{name}/take` and `/settle`.

pub(super) mod jobs;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Extension, Path};
use axum::http::Uri;
use axum::response::Response;
use serde::{Deserialize, Serialize};

use super::target::Parameters;
use super::{json, json_text, paced, whole};
use crate::client_stream::ClientConnection;
use crate::pool::Requester;
use crate::problem::Problem;
use quorate_domain::id::Index;
use quorate_domain::work_queue::{BATCH_JOBS_MAX, JobResult, Queue, Settlement};
use quorate_gateway::queues::{await_jobs, leased_jobs, queue_for};
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::queues::WireJob;
use quorate_protocol::server_message::Reply;
use quorate_runtime::config::parse_duration;

const BODY_BYTES_MAX: usize = 256 * 1024;
/// Many proxies end a silent request after a minute.
const WAIT_MAX: Duration = Duration::from_secs(50);

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Asked {
    max: Option<u16>,
    wait: Option<String>,
    done: Vec<Report>,
    retry: Vec<Report>,
    extend: Vec<Report>,
    reject: Vec<Report>,
    release: Vec<Report>,
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "expected a receipt, or an object with the strings receipt, delay and error"
)]
enum Report {
    Receipt(String),
    Detailed { receipt: String, delay: Option<String>, error: Option<String> },
}

#[derive(Default, Serialize)]
struct Taken {
    jobs: Vec<WireJob>,
    stale: u32,
}

pub(super) async fn settle(
    mut requester: Requester,
    Extension(connection): Extension<Arc<ClientConnection>>,
    Path(name): Path<String>,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    let asked = read(&mut requester, &connection, &name, &uri, body).await?;
    if asked.max.is_some() || asked.wait.is_some() {
        return Err(invalid("`max` and `wait` belong to /take"));
    }
    let (_, stale) = exchange(&requester, &name, asked.settlements()?, 0).await?;
    Ok(json(&serde_json::json!({ "stale": stale })))
}

pub(super) async fn take(
    mut requester: Requester,
    Extension(connection): Extension<Arc<ClientConnection>>,
    Path(name): Path<String>,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    let asked = read(&mut requester, &connection, &name, &uri, body).await?;
    let max = asked.max.unwrap_or(1);
    let wait = asked.wait.as_deref().map(duration).transpose()?.unwrap_or_default();
    if !(1..=BATCH_JOBS_MAX).contains(&max.into()) || wait > WAIT_MAX {
        return Err(invalid(format!(
            "`max` must be between 1 and {BATCH_JOBS_MAX}, and `wait` at most {WAIT_MAX:?}"
        )));
    }
    let mut settle = asked.settlements()?;
    if wait.is_zero() && settle.is_empty() {
        requester.catch_up().await?;
    }
    let gateway = Arc::clone(&requester.context().gateway);
    let until = gateway.clock.now() + wait;
    let mut stop = gateway.supervisor.stop_signal();
    let mut taken = Taken::default();
    loop {
        if !settle.is_empty() || with_queue(&mut requester, &name, Queue::ready).await? > 0 {
            let (lease, stale) =
                exchange(&requester, &name, std::mem::take(&mut settle), max).await?;
            taken.stale += stale;
            taken.jobs =
                with_queue(&mut requester, &name, |queue| leased_jobs(queue, lease)).await?;
        }
        tokio::select! {
            biased;
            () = std::future::ready(()), if !taken.jobs.is_empty() => break,
            () = tokio::time::sleep_until(until) => break,
            () = stop.stopped() => break,
            () = await_jobs(&gateway, &name, max) => {}
        }
    }
    let body = serde_json::to_vec(&taken).unwrap_or_default();
    Ok(json_text(paced(&requester, body.into(), None)))
}

/// Reads from the queue, if the requester may still work for it.
async fn with_queue<T>(
    requester: &mut Requester,
    name: &str,
    read: impl FnOnce(&Queue) -> T,
) -> Result<T, Problem> {
    requester.open().await?;
    let gateway = &requester.context().gateway;
    let session = requester.session().ok_or_else(|| Problem::of(ErrorCode::NotReady))?;
    queue_for(gateway, &gateway.replication.shared_view(), session, name).map(read).map_err(
        |refusal| match refusal.code {
            ErrorCode::NoSuchSession => Problem::of(ErrorCode::NotReady),
            _ => refusal.into(),
        },
    )
}

/// Returns the index of the command and the number of stale receipts.
async fn exchange(
    requester: &Requester,
    name: &str,
    settle: Vec<Settlement>,
    max: u16,
) -> Result<(Index, u32), Problem> {
    let answer = requester
        .command(&ClientCommand::TakeJobs { queue: name.to_owned(), settle, max }, None)
        .await?;
    match answer.reply {
        Some(Reply::Jobs { stale, .. }) => Ok((answer.index, stale)),
        _ => Err(Problem::of(ErrorCode::Internal)),
    }
}

async fn read(
    requester: &mut Requester,
    connection: &Arc<ClientConnection>,
    name: &str,
    uri: &Uri,
    body: Body,
) -> Result<Asked, Problem> {
    Parameters::read(uri.query(), &[])?;
    if with_queue(requester, name, |_| ()).await.is_err() {
        // The queue may just have been defined through another node.
        requester.catch_up().await?;
        with_queue(requester, name, |_| ()).await?;
    }
    let in_memory = connection.take_body(&body)?;
    let (upload, _place) = requester.upload_in_turn(in_memory.is_some()).await?;
    let body = whole(upload, requester.context().gateway.limits.body_timeout, body, BODY_BYTES_MAX)
        .await?;
    let too_large = || {
        Problem::new(
            ErrorCode::ValueTooLarge,
            format!("the body can have at most {BODY_BYTES_MAX} bytes"),
        )
    };
    match body.ok_or_else(too_large)?.trim_ascii() {
        [] => Ok(Asked::default()),
        json @ [b'{', ..] => serde_json::from_slice(json).map_err(invalid),
        _ => Err(invalid(r#"expected a JSON object such as {"max":10,"wait":"20s"}"#)),
    }
}

impl Asked {
    fn settlements(self) -> Result<Vec<Settlement>, Problem> {
        let lists = [
            (self.done, JobResult::Done),
            (self.retry, JobResult::Retry),
            (self.extend, JobResult::Extend),
            (self.reject, JobResult::Reject),
            (self.release, JobResult::Release),
        ];
        lists
            .into_iter()
            .flat_map(|(reports, result)| reports.into_iter().map(move |it| it.settlement(result)))
            .collect()
    }
}

impl Report {
    fn settlement(self, result: JobResult) -> Result<Settlement, Problem> {
        match self {
            Self::Receipt(receipt) => Ok(Settlement::new(receipt, result)),
            Self::Detailed { receipt, delay, error } => {
                let delay_ms = delay
                    .as_deref()
                    .map(duration)
                    .transpose()?
                    .map(quorate_runtime::clock::milliseconds);
                Ok(Settlement { receipt, result, delay_ms, error })
            }
        }
    }
}

fn duration(text: &str) -> Result<Duration, Problem> {
    parse_duration(text)
        .ok_or_else(|| invalid(format!("{text:.64} is not a duration such as 500ms, 20s or 5m")))
}

fn invalid(reason: impl ToString) -> Problem {
    Problem::new(ErrorCode::Undecodable, reason)
}
