//! The conformance driver of the Rust client. `tests/conformance/README.md` specifies its calls.
#![expect(clippy::print_stdout, reason = "the runner reads the standard output")]

mod control;
mod translate;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::client::*;
use serde_json::{Value as Json, json};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use translate::{Locks, Result, Typed, items, text};

#[derive(Default)]
struct Driver {
    clients: BTreeMap<String, Client>,
    locks: Locks,
    /// The task of each subscription, handler and lock.
    tasks: BTreeMap<String, JoinSet<()>>,
    paused: BTreeMap<String, EventStream>,
    /// A worker stops when its sender is dropped.
    workers: BTreeMap<String, oneshot::Sender<()>>,
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<()> {
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        std::io::stdin().lines().try_for_each(|line| sender.blocking_send(line))
    });
    let mut driver = Driver::default();
    while let Some(line) = lines.recv().await {
        let call: Json = serde_json::from_str(&line?)?;
        match Box::pin(driver.call(&call)).await {
            Ok(result) => println!("{}", json!({"result": result})),
            Err(error) => println!("{}", translate::error(&*error)),
        }
    }
    Ok(())
}

fn emit(stream: &str, event: &Json) {
    println!("{}", json!({"stream": stream, "event": event}));
}

impl Driver {
    async fn call(&mut self, call: &Json) -> Result<Json> {
        let name = text(&call["client"]);
        if call["call"] == "connect" {
            let client = Client::connect(translate::config(call)?).await?;
            self.clients.insert(name.to_owned(), client);
        }
        let client = self.clients.get(name).ok_or("no such client")?.clone();
        match text(&call["call"]) {
            "connect" | "session" => {
                client.session_info().await?;
                Ok(json!({"id": client.session().to_string()}))
            }
            "close" => {
                client.close().await;
                Ok(Json::Null)
            }
            "get" | "fetch" | "series" | "history" => read(&client, call).await,
            "control" => control::apply(&client, call).await,
            "properties" => control::properties(&client, call).await,
            "subscribe" | "pause" | "resume" | "batches" | "handle" | "lock" | "work" | "stop" => {
                self.stream(&client, call).await
            }
            _ => self.write(&client, call).await,
        }
    }

    async fn write(&self, client: &Client, call: &Json) -> Result<Json> {
        let path = text(&call["path"]);
        let typed = Typed::of(&call["value"]);
        let value = typed.value()?;
        let once = call["key"].as_str().map(|key| client.once(key));
        Ok(match text(&call["call"]) {
            "add" => {
                let properties = translate::pairs(&call["properties"]);
                let specification = Specification::new(text(&call["type"]).parse()?, properties)?;
                client.add_topic(path, specification).await?;
                Json::Null
            }
            "set" if once.is_none() && call["when"].is_null() => {
                let answered = match call["existing"].as_bool() {
                    Some(_) => client.set_existing(path, value).await?,
                    None => client.set(path, value).await?,
                };
                json!(answered.index.to_string())
            }
            "patch" => {
                json!(client.patch(path, &call["value"].to_string(), &[]).await?.index.to_string())
            }
            "will" => json!(client.set_will(path, value, Duration::from_secs(10)).await?),
            "publish" => {
                let headers = Headers::new(translate::pairs(&call["headers"]).collect::<Vec<_>>())?;
                match once {
                    Some(once) => once.publish_with(path, value, &headers).await?,
                    None => client.publish_with(path, value, &headers).await?,
                };
                Json::Null
            }
            // A guarded update that may add its topic is a step in this library.
            "set" | "transact" => {
                let steps = items(&call["steps"]).chain(call.get("path").map(|_| call));
                let steps = steps.map(|step| translate::step(step, &self.locks));
                let steps: Transaction = steps.collect::<Result<_>>()?;
                let answered = match once {
                    Some(once) => once.transact(&steps).await?,
                    None => client.transact(&steps).await?,
                };
                json!(answered.index.to_string())
            }
            "remove" => json!(client.remove(text(&call["selector"])).await?),
            "append" => match once {
                Some(once) => json!(once.append_event(path, value, None).await?.sequence),
                None => json!(client.append_event(path, value, None).await?.sequence),
            },
            "edit" => {
                let original = call["sequence"].as_u64().ok_or("no sequence")?;
                match once {
                    Some(once) => json!(once.edit_event(path, original, value).await?.sequence),
                    None => json!(client.edit_event(path, original, value).await?.sequence),
                }
            }
            "take" => json!(
                client
                    .take_jobs(text(&call["queue"]), 1, Duration::ZERO)
                    .await?
                    .first()
                    .map(job_fields)
            ),
            "request" => translate::plain(client.request(path, value).await?.as_value()),
            other => return Err(format!("unknown call: {other}").into()),
        })
    }

    async fn stream(&mut self, client: &Client, call: &Json) -> Result<Json> {
        let stream = text(&call["stream"]).to_owned();
        let path = text(&call["path"]);
        let tasks = self.tasks.entry(stream.clone()).or_default();
        match text(&call["call"]) {
            "subscribe" => {
                drop(tasks.spawn(report(client.subscribe(text(&call["selector"])).await?, stream)))
            }
            "pause" => drop(self.paused.insert(stream, client.subscribe(path).await?)),
            "resume" => {
                drop(tasks.spawn(report(self.paused.remove(&stream).ok_or("not paused")?, stream)))
            }
            "batches" => drop(tasks.spawn(report_batches(client.batches(), stream))),
            "handle" => {
                let mut requests = client.handle_requests(path, HandlerOptions::default()).await?;
                tasks.spawn(async move {
                    while let Some(request) = requests.next().await {
                        if let Some(Value::Binary(bytes)) = request.value() {
                            let bytes = bytes.to_vec();
                            request.respond(Value::Binary(&bytes));
                            continue;
                        }
                        match translate::plain(request.value()) {
                            value if value == "reject" => request.reject("as requested"),
                            value => request.respond(Value::Json(
                                json!({"echo": value}).to_string().as_bytes(),
                            )),
                        }
                    }
                });
            }
            "work" => {
                let (stop, stopped) = oneshot::channel();
                self.workers.insert(stream.clone(), stop);
                tasks.spawn(work(client.clone(), text(&call["queue"]).to_owned(), stream, stopped));
            }
            "stop" if self.workers.contains_key(&stream) => drop(self.workers.remove(&stream)),
            "lock" => {
                let Some(lock) = client.try_lock(path, LockScope::Session).await? else {
                    return Ok(json!(false));
                };
                let lock = Arc::new(lock);
                self.locks.insert(stream.clone(), Arc::clone(&lock));
                tasks.spawn(async move {
                    lock.lost().await;
                    emit(&stream, &json!({"kind": "lost"}));
                });
            }
            _ => {
                tasks.shutdown().await;
                if let Some(lock) = self.locks.remove(&stream).and_then(Arc::into_inner) {
                    lock.release().await?;
                }
            }
        }
        Ok(json!(true))
    }
}

async fn report(mut events: EventStream, stream: String) {
    while let Some(event) = events.next().await {
        translate::event(&event).iter().for_each(|event| emit(&stream, event));
    }
    emit(&stream, &json!({"kind": "ended"}));
}

async fn report_batches(mut batches: Batches, stream: String) {
    while let Some(batch) = batches.next().await {
        let updates = batch.iter().filter(|event| matches!(event, Event::Value { .. }));
        let values: Vec<Json> = updates.map(|event| translate::plain(event.as_value())).collect();
        if !values.is_empty() {
            emit(&stream, &json!({"values": values}));
        }
    }
}

async fn read(client: &Client, call: &Json) -> Result<Json> {
    let path = text(&call["path"]).to_owned();
    let level = match text(&call["level"]) {
        "linearizable" => ReadLevel::Linearizable,
        "stale" => ReadLevel::Stale,
        _ => ReadLevel::Local,
    };
    if !call["at_least"].is_null() {
        client.catch_up(translate::index(&call["at_least"])?).await?;
    }
    Ok(match text(&call["call"]) {
        "get" => json!(client.get(path.as_str()).await?.as_ref().map(translate::topic)),
        "fetch" => {
            let selector = text(&call["selector"]).to_owned();
            let fetch = Fetch { selector, values: Some(0), ..Fetch::default() };
            client.fetch(fetch, level).await?.topics.iter().map(translate::topic).collect()
        }
        "series" => {
            let to = call["before"]
                .as_u64()
                .map_or(SeriesSpan::End, |before| SeriesSpan::Sequence(before - 1));
            let query = SeriesQuery::Values(SeriesRange { from: SeriesAnchor::Start, to });
            let limit = serde_json::from_value(call["limit"].clone())?;
            let page =
                client.read_time_series(TimeSeriesRead { path, query, limit }, level).await?;
            let values = page
                .events
                .iter()
                .map(|event| translate::decoded(page.topic_type, event.value.as_deref()));
            json!({"values": values.collect::<Json>(), "more": !page.is_complete()})
        }
        _ => {
            let history = History { path, from: None, newest_first: true, limit: None };
            let page = client.history(history, level).await?;
            let values = page
                .values
                .iter()
                .map(|past| translate::decoded(page.topic_type, past.value.as_deref()));
            json!({"values": values.collect::<Json>(), "purged": page.purged_before.is_some()})
        }
    })
}

fn job_fields(job: &Job) -> Json {
    json!({"path": job.path, "value": translate::plain(job.value()), "attempt": job.attempt, "receipt": job.receipt})
}

async fn work(client: Client, queue: String, stream: String, stopped: oneshot::Receiver<()>) {
    let stop = async { stopped.await.unwrap_or_default() };
    match client.work(&queue, 2, stop, |job| handle_job(client.clone(), job, stream.clone())).await
    {
        Ok(()) => emit(&stream, &json!({"kind": "stopped"})),
        Err(error) => emit(&stream, &json!({"kind": "failed", "text": error.to_string()})),
    }
}

async fn handle_job(client: Client, job: Job, stream: String) -> Settlement {
    emit(&stream, &job_fields(&job));
    match job.value() {
        Some(Value::String("fail")) => return job.retry("as requested"),
        Some(Value::String("reject")) => return job.reject("as requested"),
        Some(Value::String("slow")) => {
            tokio::time::sleep(Duration::from_secs(4)).await;
            if let Err(error) = client.session_info().await {
                return job.retry(error);
            }
        }
        Some(Value::String("quiet")) => tokio::time::sleep(Duration::from_secs(2)).await,
        Some(Value::String("crash")) => std::process::exit(70),
        Some(Value::String("close")) => client.close().await,
        Some(Value::String("busy")) => {
            let mut writes = JoinSet::new();
            for _ in 0..4_000 {
                let client = client.clone();
                writes.spawn(async move { client.publish("busy", "line").await.is_ok() });
            }
            writes.join_all().await;
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        _ => {}
    }
    job.done()
}
