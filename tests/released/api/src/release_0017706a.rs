//! Calls what 0017706a has added to `quorate::client`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate::client::{
    Allowance, Answered, AttemptFailed, Authenticator, BackupSummary, Batches, Client, ClientConfig, ConstraintNode,
    ErrorCode, Event, ListedRevocation, MemberSnapshot, Pending, RequestError, RevocationAction, ScriptOptions,
    SessionEnded, SnapshotFailure, SnapshotSummary, Specification, Step, TopicPath, TopicType, Transaction, Value,
};

use crate::{Price, Result, soon};

pub async fn additions(client: &Client, profile: &str) -> Result {
    transactions(client).await?;
    backups(client).await?;
    revocations(client).await?;
    token_handler(client, profile).await?;

    let series = TopicPath::parse("api/pipelined")?;
    client.add_topic(&series, Specification::new(TopicType::Int64, [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 100")])?).await?;
    let pending: Pending = client.begin_append_event(&series, Value::Int64(7), Some(1_577_836_800_000)).await?;
    pending.await?;

    let config = ClientConfig::from_profile(profile)?.poll(Duration::from_micros(50));
    assert_eq!(config.poll, Duration::from_micros(50));
    Ok(())
}

async fn transactions(client: &Client) -> Result {
    let first = Transaction::new()
        .step(Step::set("api/shop/stock", 12).or_add(TopicType::Int64))
        .step(Step::set("api/shop/cart", "lamp").if_missing());
    let added: Answered = client.transact(&first).await?;
    let mut batches: Batches = client.subscribe("?api/shop//").await?.batches();
    let values = |batch: Vec<Event>| batch.iter().filter(|event| matches!(event, Event::Value { .. })).count();
    assert_eq!(soon("the current values", batches.next()).await?.map(values), Some(2));

    let second: Transaction = [
        Step::set("api/shop/stock", 11).if_version(added.index),
        Step::set_json("api/shop/price", &Price { bid: 1.5 })?.or_add(Specification::plain(TopicType::Json)),
        Step::remove("api/shop/cart").if_value("lamp"),
        Step::check(TopicPath::parse("api/shop/closed")?).when(&[ConstraintNode::NoTopic]),
    ]
    .into_iter()
    .collect();
    let pending: Pending = client.begin_transact(&second).await?;
    pending.await?;
    assert_eq!(soon("a transaction", batches.next()).await?.map(values), Some(2));

    let error = client.transact(&second).await.expect_err("the stock has another version");
    assert_eq!(error.step(), Some(1));
    let RequestError::StepRefused { code, text, step, path, .. } = error else { panic!("{error}") };
    let (code, text, step, path): (ErrorCode, Box<str>, usize, Box<str>) = (code, text, step, path);
    assert_eq!((code, step, &*path), (ErrorCode::UnsatisfiedConstraint, 1, "api/shop/stock"), "{text}");
    let rest: (Option<Vec<Event>>, Option<Arc<SessionEnded>>) = (batches.try_next(), batches.ended());
    assert!(rest.0.is_none() && rest.1.is_none());
    Ok(())
}

async fn backups(client: &Client) -> Result {
    let backup: BackupSummary = client.begin_backup().await?;
    let BackupSummary { entry, wall_time_ms, topics } = backup;
    assert!([entry, wall_time_ms, topics].iter().all(|&number: &u64| number > 0));
    let mut offset = 0;
    while let Some(part) = client.backup_part(&backup, offset).await? {
        offset += Bytes::len(&part) as u64;
    }
    assert!(offset > 0);

    let members: Vec<MemberSnapshot> = client.take_snapshots(None).await?;
    let MemberSnapshot { node, snapshot, local, failure } = members[0].clone();
    let _: Option<SnapshotSummary> = local;
    if let Some(SnapshotFailure { code, text }) = failure {
        let (code, text): (u16, String) = (code, text);
        panic!("{node}: {text} ({code})");
    }
    let SnapshotSummary { entry, bytes, is_new } = snapshot.ok_or("no snapshot")?;
    let summary: (u64, u64, bool) = (entry, bytes, is_new);
    assert!(summary.0 >= backup.entry && summary.1 > 0);
    assert_eq!(client.take_snapshots(Some(&node)).await?.len(), 1);
    Ok(())
}

async fn revocations(client: &Client) -> Result {
    let script = r#"
        set "ADMINISTRATOR" ticket roles ["API"]
        set "API" template "api/{$Subject}" permissions [READ_TOPIC]
    "#;
    let (_, warnings): (u64, Vec<String>) =
        client.change_security_with_warnings(script, ScriptOptions::default()).await?;
    assert!(warnings.is_empty(), "the branches of a template are private: {warnings:?}");

    for (action, expected) in [
        (RevocationAction::Revoke, Some(false)),
        (RevocationAction::Block, Some(true)),
        (RevocationAction::Unblock, Some(false)),
        (RevocationAction::Forget, None),
    ] {
        client.revoke_logins("admin:api", action).await?;
        let listed: Vec<ListedRevocation> = client.revocations().await?;
        let found = listed.into_iter().find_map(|ListedRevocation { principal, before_ms, is_blocked }| {
            (principal == "admin:api" && before_ms > 0_u64).then_some(is_blocked)
        });
        assert_eq!(found, expected);
    }
    Ok(())
}

async fn token_handler(client: &Client, profile: &str) -> Result {
    let mut instance: Authenticator = client.authenticator_instance("tokens").await?;
    client.change_security("set authentication handlers [\"system\" \"tokens\"]", ScriptOptions::default()).await?;
    let deciding = tokio::spawn(async move {
        let request = instance.next().await?;
        let shown: (Option<&str>, &BTreeMap<String, String>) = (request.token(), request.properties());
        assert_eq!((shown.0, shown.1["Team"].as_str()), (Some("an opaque token"), "blue"));
        let is_in_time: bool = request.allow_as("opaque", Allowance::default()).await?;
        Ok::<_, RequestError>(is_in_time)
    });
    let mut config = ClientConfig::from_profile(profile)?.token("an opaque token");
    config.properties.insert("Team".to_owned(), "blue".to_owned());
    let other = Client::connect(config).await?;
    assert!(deciding.await??);
    assert_eq!(other.session_info().await?.principal, "opaque");
    other.close().await;
    client.change_security("set authentication handlers []", ScriptOptions::default()).await?;
    Ok(())
}

#[allow(dead_code)]
fn pending_look_up(failure: AttemptFailed) -> Option<String> {
    if let AttemptFailed::LookUpPending { address } = failure { Some(address) } else { None }
}
