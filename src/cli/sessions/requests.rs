//! `quorate request`: sends requests to other clients, answers them by a program, lists the handlers.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Subcommand;
use serde_json::json;
use tokio::sync::Semaphore;

use super::failure::{Failure, not_registered};
use super::process_group::{KilledOnDrop, ProcessGroup};
use super::{filter, list, output, runtime};
use crate::output::Listing;
use crate::profile::{ProfileArguments, watched};
use crate::topics::fields::value_in_line;
use quorate_client::{
    Client, HandlerOptions, HandlerPurpose, IncomingRequest, ListedHandler, RequestError,
    RequestOptions, Response, SessionId, Value,
};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::value;
use quorate_runtime::supervisor::{ExitCode, Supervisor};

/// Programs that answer requests at the same time; further requests wait.
const PROGRAMS_MAX: u32 = 16;
/// No sender waits longer for a reply.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

const LISTING: Listing<ListedHandler> = Listing {
    heads: &["path", "handles", "session", "principal", "node", "state"],
    object: as_json,
    row,
};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "A request goes to the client that handles its path, which can be connected to any node.

  quorate request serve greetings -- tr a-z A-Z        reply with a program until Ctrl-C
  quorate request send greetings hello                 prints HELLO"
)]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Send a request and print the reply.
    Send(Send),
    /// Run a program to reply to each request at or below a path, until Ctrl-C.
    #[command(after_help = "The profile's principal needs a role such as CLIENT_CONTROL.

The program is started once per request. It reads the request's value from standard input and writes the \
reply to standard output. A non-zero exit code rejects the request. The program receives the request's path \
in QUORATE_REQUEST_PATH and the sender's session in QUORATE_REQUEST_SESSION.")]
    Serve(Serve),
    /// List the request handlers and missing-topic handlers of all sessions.
    Handlers {
        /// Print one JSON object per item.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, clap::Args)]
struct Send {
    /// The path whose handler receives the request, such as a/b/c. No topic has to exist there.
    path: String,
    /// The value: a string, JSON, a number, or base64 for binary.
    #[arg(allow_negative_numbers = true)]
    value: String,
    /// The value's type: string, json, binary, int64 or double.
    #[arg(long = "type", value_name = "TYPE", default_value = "string")]
    value_type: TopicType,
    /// Send the request to this session instead of the path's handler.
    #[arg(long, value_name = "ID", conflicts_with = "filter")]
    session: Option<SessionId>,
    /// Send the request to all sessions that match this filter. See `quorate sessions --help`.
    #[arg(long, value_parser = filter)]
    filter: Option<String>,
    /// Give up after this many seconds.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = request_timeout)]
    timeout: Duration,
    /// Print one JSON object per reply.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Serve {
    /// Handle requests at or below this path, including requests that are sent directly to this session.
    path: String,
    /// The type of the replies: string, json, binary, int64 or double.
    #[arg(long = "type", value_name = "TYPE", default_value = "string")]
    answer_type: TopicType,
    /// Exit after this many requests.
    #[arg(long)]
    count: Option<u64>,
    /// Kill the program if it has not replied after this many seconds. Senders wait at most 300 seconds.
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = request_timeout)]
    timeout: Duration,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    program: Vec<String>,
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    runtime::block_on(async {
        profile
            .in_session(async |client| match command {
                Subcommands::Send(arguments) => send(client, arguments).await,
                Subcommands::Serve(arguments) => serve(client, arguments).await,
                Subcommands::Handlers { json } => {
                    LISTING.print_pages(async |after| client.handlers(after).await, json).await
                }
            })
            .await
    })?
}

fn request_timeout(text: &str) -> Result<Duration, String> {
    let timeout = runtime::timeout(text)?;
    if timeout > TIMEOUT_MAX {
        return Err(format!("specify at most {} seconds", TIMEOUT_MAX.as_secs()));
    }
    Ok(timeout)
}

async fn send(client: &Client, arguments: Send) -> anyhow::Result<ExitCode> {
    let Send { path, value: text, value_type, session, filter, timeout, json } = arguments;
    let bytes = value::from_text(value_type, &text);
    let bytes = bytes.map_err(|error| Failure::usage(error.to_string()))?;
    let value = Value::of_type(value_type, Some(&bytes)).context("the value has its type")?;
    let options = RequestOptions { timeout: Some(timeout), ..RequestOptions::default() };
    let what = || format!("no answer from {path}");
    if let Some(filter) = filter {
        let sending = client.request_sessions(&filter, &*path, value, options);
        let mut answers = watched(client, sending).await.with_context(what)?;
        output::note(format!("{} sessions selected", answers.selected()));
        let mut code = ExitCode::DONE;
        while let Some((session, answer)) = answers.next().await {
            if answer.is_err() {
                code = ExitCode::FAILED;
            }
            print_of(session, &answer, json);
        }
        return Ok(code);
    }
    let answer = match session {
        Some(session) => {
            watched(client, client.request_session(session, &*path, value, options)).await
        }
        None => watched(client, client.request_with(&*path, value, options)).await,
    };
    let answer = answer.with_context(what)?;
    match json {
        true => output::line(format!("{{{}}}", fields(&answer))),
        false => output::line(output::visible_lines(&text_of(&answer))),
    }
    Ok(ExitCode::DONE)
}

/// Prints what one of many sessions has answered.
fn print_of(session: SessionId, answer: &Result<Response, RequestError>, json: bool) {
    match answer {
        Ok(answer) if json => {
            output::line(format!("{{\"session\":\"{session}\",{}}}", fields(answer)));
        }
        Ok(answer) => {
            let in_line =
                |value: Value<'_>| value_in_line(value.value_type(), bytes_of(&value).as_deref());
            let text = answer.as_value().map_or_else(|| text_of(answer), in_line);
            output::line(format!("{session}\t{text}"));
        }
        Err(error) if json => {
            let code = error.code().map(|code| code.number());
            let session = session.to_string();
            output::json(&json!({ "session": session, "error": error.to_string(), "code": code }));
        }
        Err(error) => output::note(format!("{session}: {error}")),
    }
}

fn text_of(answer: &Response) -> String {
    let value = answer.as_value();
    let text = |value: Value<'_>| value::to_text(value.value_type(), bytes_of(&value).as_deref());
    value.map_or_else(|| "a value of a type that this version does not support".to_owned(), text)
}

/// The fields `type` and `value` of a JSON object.
fn fields(answer: &Response) -> String {
    let Some(value) = answer.as_value() else { return "\"type\":null,\"value\":null".to_owned() };
    let json = value::to_json(value.value_type(), bytes_of(&value).as_deref());
    let fields = format!("\"type\":\"{}\",\"value\":{json}", value.value_type().name());
    output::visible_json(&fields).into_owned()
}

/// The bytes of a value; none is null.
fn bytes_of(value: &Value<'_>) -> Option<Vec<u8>> {
    Some(match value {
        Value::String(text) => text.as_bytes().to_vec(),
        Value::Json(bytes) | Value::Binary(bytes) => bytes.to_vec(),
        Value::Int64(number) => number.to_le_bytes().to_vec(),
        Value::Double(number) => number.to_le_bytes().to_vec(),
        Value::Null(_) => return None,
    })
}

async fn serve(client: &Client, arguments: Serve) -> anyhow::Result<ExitCode> {
    let Serve { path, answer_type, count, timeout, program } = arguments;
    let what = || format!("cannot serve {path}");
    // Those that are sent to this very session, or by a filter.
    let mut own_requests = client.session_requests(&*path, None).with_context(what)?;
    let handling = client.handle_requests(&*path, HandlerOptions::default());
    let handled = watched(client, handling).await;
    let mut requests = handled.map_err(|error| not_registered(error, &what()))?;
    output::note(format!("the session is {}", client.session()));
    // Scripts can wait for this line before they send a request.
    output::note(format!("serving {path} on {}", client.node()));
    let (supervisor, program) = (Supervisor::new("requests"), Arc::new(program));
    let running = Arc::new(Semaphore::new(PROGRAMS_MAX as usize));
    let mut stop = std::pin::pin!(runtime::stop_signal());
    for _ in 0..count.unwrap_or(u64::MAX) {
        let permit = tokio::select! {
            permit = Arc::clone(&running).acquire_owned() => permit?,
            () = &mut stop => return Ok(ExitCode::DONE),
        };
        let request = tokio::select! {
            request = requests.next() => request,
            request = own_requests.next() => request,
            () = &mut stop => return Ok(ExitCode::DONE),
        };
        let Some(request) = request else {
            let reason = client.states().borrow().ended().map(|ended| ended.to_string());
            let reason = reason.unwrap_or_else(|| "the session has ended".to_owned());
            return Err(Failure::with(ExitCode::CONNECTION, reason));
        };
        let (programs, program) = (supervisor.clone(), Arc::clone(&program));
        supervisor.spawn("answer", async move {
            answer(&programs, &program, timeout, answer_type, request).await;
            drop(permit);
        });
    }
    tokio::select! {
        all_answered = running.acquire_many(PROGRAMS_MAX) => drop(all_answered?),
        () = &mut stop => {}
    }
    Ok(ExitCode::DONE)
}

/// Runs the program for a request, and answers with what it prints.
async fn answer(
    supervisor: &Supervisor,
    program: &Arc<Vec<String>>,
    timeout: Duration,
    answer_type: TopicType,
    request: IncomingRequest,
) {
    let name = program.first().map_or("", String::as_str);
    let finished = execute(supervisor, program, timeout, &request).await;
    let answered = match finished {
        Ok(output) if output.status.success() => match answer_type {
            TopicType::Binary => Ok(output.stdout.into()),
            _ => {
                let text = String::from_utf8_lossy(&output.stdout);
                let text = text.strip_suffix('\n').unwrap_or(&text);
                value::from_text(answer_type, text).map_err(|error| error.to_string())
            }
        },
        Ok(output) => Err(format!("{name} ended with {}", output.status)),
        Err(error) => Err(format!("{name}: {error}")),
    };
    let value = answered.as_ref().ok().and_then(|bytes| Value::of_type(answer_type, Some(bytes)));
    match (value, &answered) {
        (Some(value), _) => request.respond(value),
        (None, Err(reason)) => {
            output::note(format!("rejected {}: {reason}", request.path()));
            request.reject(reason);
        }
        (None, Ok(_)) => request.reject("the program gave no answer"),
    }
}

async fn execute(
    supervisor: &Supervisor,
    program: &Arc<Vec<String>>,
    timeout: Duration,
    request: &IncomingRequest,
) -> anyhow::Result<Output> {
    let (file, arguments) = program.split_first().context("there is no program")?;
    let mut child = Command::new(file)
        .args(arguments)
        .env("QUORATE_REQUEST_PATH", request.path())
        .env("QUORATE_REQUEST_SESSION", request.sender().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let given = request.value().map_or_else(Vec::new, |value| match value {
        Value::Binary(bytes) => bytes.to_vec(),
        value => value::to_text(value.value_type(), bytes_of(&value).as_deref()).into_bytes(),
    });
    let input = child.stdin.take();
    // After a timeout, others need its place. The terminal's Ctrl-C does not reach a separate group.
    let mut unfinished = KilledOnDrop(Some(ProcessGroup::of(&child)));
    // A program may print before it has read everything, and need not read at all.
    let writing =
        supervisor.blocking("input", move || input.map(|mut input| input.write_all(&given)));
    let reading = supervisor.blocking("program", move || child.wait_with_output());
    let running = async { tokio::join!(writing, reading) };
    let Ok((_written, output)) = tokio::time::timeout(timeout, running).await else {
        anyhow::bail!("no answer in {} s", timeout.as_secs_f64());
    };
    unfinished.0.take();
    Ok(output??)
}

fn purpose(handler: &ListedHandler) -> &'static str {
    match handler.key.purpose {
        HandlerPurpose::Requests => "requests",
        HandlerPurpose::MissingTopics => "missing topics",
    }
}

fn row(handler: &ListedHandler) -> Vec<String> {
    let state = if handler.connected { "connected" } else { "disconnected" };
    vec![
        output::visible(&handler.key.path).into_owned(),
        purpose(handler).to_owned(),
        handler.key.session.to_string(),
        list::principal(&handler.principal),
        handler.node.clone(),
        state.to_owned(),
    ]
}

fn as_json(handler: &ListedHandler) -> serde_json::Value {
    json!({
        "path": handler.key.path,
        "handles": purpose(handler),
        "session": handler.key.session.to_string(),
        "principal": handler.principal,
        "node": handler.node,
        "connected": handler.connected,
        "properties": handler.properties,
        "since": handler.since.to_string(),
    })
}
