//! Calls what e12e7a56 has added to `quorate::client`.

use std::time::Duration;

use bytes::Bytes;
use quorate::client::{
    Answered, AppendedEvent, Client, ClientConfig, ErrorCode, Event, Freshness, Headers, Job, JobFields, JobOrder,
    JobResult, ListedQueue, LockScope, Once, QueueAction, QueueOptions, RequestError, SetTopic, Settlement,
    Specification, Step, Taken, TopicPath, TopicType, Transaction, Value,
};

use crate::{PATIENCE, Result, soon};

const QUEUE: &str = "api-mail";

pub async fn additions(profile: &str) -> Result {
    let client = Client::connect(ClientConfig::from_profile(profile)?.renew_session(true).timeout(PATIENCE)).await?;
    messages(&client).await?;
    keys(&client).await?;
    queues(&client).await?;
    operations(&client).await?;

    let lock = client.lock("api/lost", LockScope::Session).await?;
    assert!(tokio::time::timeout(Duration::from_millis(20), lock.lost()).await.is_err());
    lock.release().await?;
    client.close().await;
    Ok(())
}

async fn messages(client: &Client) -> Result {
    let mut events = client.subscribe("api/bell").await?;
    let sent: Answered = client.publish("api/bell", "ding").await?;
    client.publish_with("api/bell", "dong", &Headers::new([("door", "front")])?).await?;
    let mut values = 0;
    while values < 2 {
        let event = soon("a message", events.next()).await?.ok_or("the subscription has ended")?;
        values += u32::from(matches!(event, Event::Value { .. }));
    }
    let _: Freshness = client.catch_up(sent.index).await?;
    Ok(())
}

async fn keys(client: &Client) -> Result {
    let series = TopicPath::parse("api/signups")?;
    let properties = [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 100")];
    let added = client.add_topic(&series, Specification::new(TopicType::Int64, properties)?).await?;
    // The index makes the keys of this run differ from the keys of earlier runs.
    let once = |name: &str| -> Once<'_> { client.once(format!("{name}-{}", added.index.0)) };
    for _ in 0..2 {
        let appended: AppendedEvent = once("append").append_event(&series, 7, None).await?;
        let edited: AppendedEvent = once("edit").edit_event(&series, appended.sequence, 8).await?;
        assert_eq!((appended.sequence, edited.sequence), (0, 1));
    }
    let first = once("message").publish("api/bell", "ding").await?;
    assert_eq!(once("message").publish_with("api/bell", "ding", &Headers::none()).await?.index, first.index);
    let order = Transaction::new().step(Step::set("api/keyed", 1).if_missing());
    assert_eq!(once("order").transact(&order).await?.index, once("order").transact(&order).await?.index);
    let error = once("order").publish("api/bell", "ding").await.expect_err("the key belongs to another write");
    assert_eq!(error.code(), Some(ErrorCode::KeyReused));
    let prepended: u64 = client.prepend_events(&series, &[(1_577_836_800_000, Value::Int64(6))]).await?;
    assert_eq!(prepended, 1);
    Ok(())
}

#[allow(dead_code)]
async fn keyed_set(client: &Client, set: SetTopic<'_>) -> std::result::Result<Answered, RequestError> {
    client.once("set").set_topic(set).await
}

async fn take(client: &Client) -> Result<Job> {
    Ok(client.take_jobs(QUEUE, 8, PATIENCE).await?.pop().ok_or("no job")?)
}

async fn queues(client: &Client) -> Result {
    let mut options = QueueOptions::new("?api/mail//");
    (options.workers, options.lease_ms, options.attempts) = (vec!["MAIL".to_owned()], 60_000, 5);
    (options.order, options.removals, options.webhook) = (JobOrder::Ordered, false, false);
    (options.drop_oldest, options.max_jobs, options.max_bytes) = (false, 100, 1 << 20);
    assert!(client.put_queue(QUEUE, options.clone()).await?);
    client.publish("api/mail/welcome", "ann").await?;

    let job = take(client).await?;
    let fields: &JobFields = &job;
    assert_eq!((fields.path.as_str(), fields.principal.as_str(), fields.attempt), ("api/mail/welcome", "admin", 1));
    assert!(matches!(job.value(), Some(Value::String(name)) if &*name == "ann"));
    let extension = Settlement::new(&job.receipt, JobResult::Extend).after_ms(60_000);
    let taken: Taken = client.settle_and_take(QUEUE, vec![extension], 1).await?;
    assert_eq!((taken.jobs.len(), taken.stale), (0, 0));
    assert_eq!(client.settle(QUEUE, vec![job.retry("busy").after_ms(1)]).await?, 0);
    let again = take(client).await?;
    assert_eq!((&again.id, again.error.as_deref()), (&job.id, Some("busy")));
    assert_eq!(client.settle(QUEUE, vec![job.done(), again.reject("no recipient")]).await?, 1);
    let dead: Vec<Job> = client.dead_jobs(QUEUE, None).await?;
    assert_eq!(client.manage_queue(QUEUE, QueueAction::Retry(Some(dead[0].position))).await?, 1);

    let steps = [Step::done(&take(client).await?.receipt), Step::publish("api/mail/reminder", "bob", &Headers::none())];
    client.transact(&steps.into_iter().collect()).await?;
    let handled = tokio::sync::Notify::new();
    let handler = |job: Job| {
        handled.notify_one();
        async move { job.done() }
    };
    soon("a worker", client.work(QUEUE, 8, handled.notified(), handler)).await??;

    client.manage_queue(QUEUE, QueueAction::Pause).await?;
    let listed: ListedQueue = client.queues().await?.into_iter().find(|it| it.name == QUEUE).ok_or("no queue")?;
    assert_eq!((listed.options, listed.paused, listed.accepted, listed.done), (options, true, 2, 2));
    assert_eq!([listed.waiting, listed.leased, listed.retrying, listed.delayed, listed.dead, listed.dropped], [0; 6]);
    for action in [QueueAction::Resume, QueueAction::Drop(None), QueueAction::RemoveWithJobs] {
        client.manage_queue(QUEUE, action).await?;
    }
    Ok(())
}

async fn operations(client: &Client) -> Result {
    let check: serde_json::Value = serde_json::from_str(&client.upgrade_check(None).await?)?;
    assert_eq!(check["safe"], true);
    serde_json::from_str::<serde_json::Value>(&client.usage().await?)?;
    let explanation: Bytes = client.explain_token("not a token").await?;
    serde_json::from_slice::<serde_json::Value>(&explanation)?;
    Ok(())
}

/// These need a cluster with a continuous backup.
#[allow(dead_code)]
async fn continuous_backup(client: &Client) -> std::result::Result<(), RequestError> {
    client.upload_snapshot().await?;
    client.forget_backup().await
}
