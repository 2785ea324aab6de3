//! A crowd of QUIC clients, each of which transfers one value.
//!
//! The program prints `ready` when the transfers can begin, and the number of repeated requests when all have completed.
#![expect(clippy::print_stdout, reason = "transfers.py reads the progress")]

mod relay;

use std::collections::BTreeMap;
use std::fs::read_to_string;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt, future, stream};
use quorate_client::{
    Client, ClientConfig, ErrorCode, EventStream, HandlerOptions, Patience, RequestHandler,
    RequestOptions, Value,
};
use tokio::time::{sleep, timeout};

use relay::Relay;

const USAGE: &str = "usage: quic-crowd receive|upload|request BACKEND_PROFILE TOKENS_FILE VALUE_FILE BYTES_PER_S|inf PATH...";
/// Slow uploads take turns in the buffers of a node, so the last one waits for minutes. A request may not wait longer.
const TIMEOUT: Duration = Duration::from_secs(300);
/// A node limits the logins that one address may have in progress.
const LOGINS_MAX: usize = 50;
/// A node may refuse further clients for lack of memory.
const ADMITTED_MIN: usize = 1_000;
const ANSWER_TIME: Duration = Duration::from_millis(50);
const RETRY_TIME: Duration = Duration::from_secs(5);

struct User {
    client: Client,
    path: String,
    relay: Option<Relay>,
}

impl User {
    async fn log_in(mut config: ClientConfig, path: &str, bytes_per_s: f64) -> Result<Self> {
        let mut relay = None;
        if bytes_per_s.is_finite() {
            let node = config.addresses.first().context("the profile has no address")?;
            let started = Relay::start(node, bytes_per_s).await?;
            config.addresses = vec![started.address.to_string()];
            relay = Some(started);
        }
        Ok(Self { client: Client::connect(config).await?, path: path.to_owned(), relay })
    }

    async fn subscribe(&self) -> Result<EventStream> {
        let mut events = self.client.subscribe(&format!(">{}", self.path)).await?;
        expect(&mut events, "none").await?;
        Ok(events)
    }

    async fn upload(&self, value: &str) -> Result<()> {
        self.client.set(self.path.as_str(), value).await?;
        Ok(())
    }

    /// Returns how often the handler was busy.
    async fn request(&self, value: &str) -> Result<usize> {
        let options = RequestOptions { timeout: Some(TIMEOUT), ..RequestOptions::default() };
        let mut retries = 0;
        loop {
            match self.client.request_with(self.path.as_str(), value, options).await {
                Err(error) if error.code() == Some(ErrorCode::HandlerBusy) => retries += 1,
                reply => {
                    ensure!(
                        reply?.as_value() == Some(Value::String("intact")),
                        "the value differs"
                    );
                    return Ok(retries);
                }
            }
            sleep(RETRY_TIME).await;
        }
    }
}

fn is_node_full(error: &anyhow::Error) -> bool {
    format!("{error:#}").contains("limit connection_memory")
}

async fn expect(events: &mut EventStream, expected: &str) -> Result<()> {
    loop {
        if let Some(value) = events.next().await.context("the session has ended")?.as_value()
            && !matches!(value, Value::String(text) if text.starts_with("tick"))
        {
            ensure!(value == Value::String(expected), "the value differs");
            return Ok(());
        }
    }
}

async fn answer_slowly(mut handler: RequestHandler, expected: &str) {
    while let Some(request) = handler.next().await {
        sleep(ANSWER_TIME).await;
        let is_intact = request.value() == Some(Value::String(expected));
        request.respond(if is_intact { "intact" } else { "damaged" });
    }
}

async fn complete<T>(
    transfers: impl Iterator<Item = impl Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    println!("ready");
    let limited = transfers.map(|transfer| async { timeout(2 * TIMEOUT, transfer).await? });
    let (mut results, mut errors) = (Vec::new(), BTreeMap::<String, usize>::new());
    for outcome in future::join_all(limited).await {
        match outcome {
            Ok(result) => results.push(result),
            Err(error) => *errors.entry(error.to_string()).or_default() += 1,
        }
    }
    ensure!(errors.is_empty(), "only {} transfers completed: {errors:?}", results.len());
    Ok(results)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [action, profile, tokens, value, bytes_per_s, paths @ ..] = arguments.as_slice() else {
        bail!(USAGE)
    };
    let first_path = paths.first().context(USAGE)?;
    let (tokens, value) = (read_to_string(tokens)?, read_to_string(value)?);
    let bytes_per_s = bytes_per_s.parse()?;
    let mut config = ClientConfig::from_profile(profile)?.renew_session(false);
    config.retain_values = false;
    // An impatient client would move to another node, and so escape its relay and the measurement.
    config.patience = Patience {
        request: 2 * TIMEOUT,
        unanswered: 2 * TIMEOUT,
        dead: 2 * TIMEOUT,
        ..Patience::default()
    };

    let users: Vec<User> = stream::iter(tokens.lines().zip(paths.iter().cycle()))
        .map(|(token, path)| User::log_in(config.clone().token(token), path, bytes_per_s))
        .buffer_unordered(LOGINS_MAX)
        .take_while(|user| future::ready(!user.as_ref().is_err_and(is_node_full)))
        .try_collect()
        .await?;
    ensure!(
        users.len() >= tokens.lines().count().min(ADMITTED_MIN),
        "only {} clients were admitted",
        users.len()
    );
    let mut retries = 0;
    match action.as_str() {
        "receive" => {
            let mut streams = future::try_join_all(users.iter().map(User::subscribe)).await?;
            complete(streams.iter_mut().map(|events| expect(events, &value))).await?;
        }
        "upload" => {
            complete(users.iter().map(|user| user.upload(&value))).await?;
        }
        "request" => {
            let backend = Client::connect(config).await?;
            let handler =
                backend.handle_requests(first_path.as_str(), HandlerOptions::default()).await?;
            let requests = complete(users.iter().map(|user| user.request(&value)));
            tokio::select! {
                counts = requests => retries = counts?.iter().sum(),
                () = answer_slowly(handler, &value) => bail!("the backend's session has ended"),
            }
            backend.close().await;
        }
        _ => bail!(USAGE),
    }
    future::join_all(users.iter().map(|user| user.client.close())).await;
    let relays = users.iter().filter_map(|user| user.relay.as_ref());
    let escaped = relays.filter(|relay| relay.carried_bytes() < value.len()).count();
    ensure!(escaped == 0, "{escaped} clients have left their slow connections");
    println!("{retries}");
    Ok(())
}
