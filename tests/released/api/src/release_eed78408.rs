//! Calls what eed78408 has added to `quorate::client`.

use std::time::Duration;

use bytes::Bytes;
use quorate::client::{
    Client, ClientConfig, Headers, History, Index, LockScope, NodeDetail, NodeMetrics, PastUpdate, ReadLevel,
    SessionlessReadError, SessionlessReader, Target, TopicId, TopicType, UpdateOptions, UpdatePage, Value,
};

use crate::{Result, soon};

pub async fn additions(client: &Client, profile: &str) -> Result {
    let granted: Duration = client.reconnect_timeout();
    assert!(!granted.is_zero());

    let added = client.add_topic("api/headers", TopicType::String).await?;
    let options = UpdateOptions { headers: Headers::new([("unit", "words")])?, ..UpdateOptions::default() };
    let (mut publisher, mut answers) = client.publisher(1);
    let number: u64 = publisher.send_with(&Target::Topic(added.topic), Value::String("loud"), &options, 7).await?;
    let mut taken = Vec::new();
    soon("an acknowledgement", answers.next_into(&mut taken)).await?;
    assert!(taken[0].outcome.is_ok() && (taken[0].request, taken[0].tag) == (number, 7));

    let history = History { path: "api/headers".to_owned(), ..History::default() };
    let UpdatePage { topic, topic_type, values, next, purged_before, .. } =
        client.history_with_headers(history, ReadLevel::Local).await?;
    let page: (TopicId, u8, Option<Index>, Option<Index>) = (topic, topic_type, next, purged_before);
    assert_eq!(page, (added.topic, TopicType::String.code(), None, None));
    let values: Vec<PastUpdate> = values;
    let headers: Headers = values[0].headers();
    let PastUpdate { index, wall_time_ms, value, .. } = values[0].clone();
    let (index, wall_time_ms, value): (Index, u64, Option<Bytes>) = (index, wall_time_ms, value);
    assert!(index > added.index && wall_time_ms > 0);
    assert_eq!((value.as_deref(), headers), (Some(&b"loud"[..]), options.headers));

    let lock = client.lock("api/held", LockScope::Session).await?;
    assert!(lock.is_held().await?);
    lock.release().await?;

    let reader = SessionlessReader::new(ClientConfig::from_profile(profile)?)?;
    let details: std::result::Result<Vec<NodeMetrics>, SessionlessReadError> =
        reader.node_details(NodeDetail::Settings).await;
    assert!(!details?.is_empty());
    Ok(())
}
