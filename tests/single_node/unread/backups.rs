//! Backups over the network: what the node holds for them, and when it stops holding it.

use std::time::Duration;

use quorate::client::{BackupSummary, Client, ErrorCode, ScriptOptions, TopicType, Value};
use quorate::gateway::GatewayLimits;
use quorate::replication::{BackupState, ReaderMemory};

use super::budget::{limits_for_readers, stall_until_within};
use crate::harness::{Node, soon};

const MIB: u64 = 1 << 20;

/// Writes values of the largest size, each of which needs several parts.
async fn fill(client: &Client, filler: u8) {
    for topic in ["a", "b", "c", "d"] {
        client.add_topic(topic, TopicType::Binary).await.unwrap();
        client.set(topic, Value::Binary(&vec![filler; MIB as usize])).await.unwrap();
    }
}

async fn refusal(client: &Client, backup: &BackupSummary, offset: u64) -> Option<ErrorCode> {
    client.backup_part(backup, offset).await.err()?.code()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_has_the_state_of_its_beginning_and_belongs_to_its_session() {
    let node = Node::start().await;
    let (client, other) = (node.client().await, node.client().await);
    fill(&other, 1).await;
    let replaced = client.begin_backup().await.unwrap();
    let backup = client.begin_backup().await.unwrap();
    let expected = node.replication.view();
    fill(&other, 2).await;
    assert_eq!(refusal(&other, &backup, 0).await, Some(ErrorCode::Forgotten));
    assert_eq!(refusal(&client, &replaced, 0).await, Some(ErrorCode::Forgotten));
    assert_eq!(refusal(&client, &backup, u64::MAX).await, Some(ErrorCode::InvalidFetch));
    let mut file = Vec::new();
    while let Some(part) = client.backup_part(&backup, file.len() as u64).await.unwrap() {
        let again = client.backup_part(&backup, file.len() as u64).await.unwrap();
        assert!(again.as_ref() == Some(&part), "a repeated request gets the same part");
        file.extend_from_slice(&part);
    }
    let restored = BackupState::read(&mut &file[..]).unwrap().machine;
    assert_eq!((restored.applied(), backup.topics), (backup.entry, 4));
    assert!(restored.topics().iter().eq(expected.topics().iter()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_audited_and_ends_with_its_permission() {
    let node = Node::start().await;
    let admin = node.client().await;
    let apply =
        async |script| admin.change_security(script, ScriptOptions::default()).await.unwrap();
    apply("set \"R\" permissions [CREATE_BACKUP]\nadd principal \"ann\" \"secret\" [\"R\"]").await;
    let ann = node.client_with(|config| config.password("ann", "secret")).await;
    let backup = ann.begin_backup().await.unwrap();
    assert_eq!(refusal(&ann, &backup, 0).await, None);
    apply("set \"R\" permissions [CONTROL_SERVER VIEW_SECURITY]").await;
    assert_eq!(refusal(&ann, &backup, 0).await, Some(ErrorCode::PermissionDenied));
    let trail = admin.audit(0, 0).await.unwrap();
    let backups = trail.iter().filter(|event| event.act == "backup");
    assert_eq!(backups.map(|event| &event.principal).collect::<Vec<_>>(), ["ann"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_third_backup_of_a_principal_waits_until_a_session_ends() {
    let node = Node::start().await;
    let (first, second) = (node.client().await, node.client().await);
    for client in [&first, &second] {
        client.begin_backup().await.unwrap();
    }
    let third = node.client().await;
    let mut waiting = Box::pin(third.begin_backup());
    tokio::time::timeout(Duration::from_millis(500), &mut waiting).await.unwrap_err();
    first.close().await;
    waiting.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_backup_ends_at_its_timeout() {
    let backup_timeout = Duration::from_millis(200);
    let node = Node::start_with(GatewayLimits { backup_timeout, ..GatewayLimits::default() }).await;
    let client = node.client().await;
    let backup = client.begin_backup().await.unwrap();
    // To ask for the same part again is no progress.
    soon(async {
        while refusal(&client, &backup, 0).await != Some(ErrorCode::Forgotten) {
            tokio::time::sleep(backup_timeout / 4).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_backup_ends_when_the_node_needs_its_memory() {
    let node = Node::start_with(limits_for_readers(2 * MIB, 0)).await;
    let client = node.client().await;
    fill(&client, 1).await;
    let backup = client.begin_backup().await.unwrap();
    fill(&client, 2).await;
    stall_until_within(&node, 2 * MIB).await;
    assert_eq!(refusal(&client, &backup, 0).await, Some(ErrorCode::Forgotten));
    assert_eq!(node.gateway.context().reader_budget().used_for(ReaderMemory::HeldStates), 0);
}
