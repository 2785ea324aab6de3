//! Workers: the commands that they send.

use std::collections::BTreeMap;

use quorate_protocol::read::{Query, Read};
use quorate_protocol::server_message::Reply;

use super::*;

/// Answers the polls, until the worker sends a command. That command leases jobs with these receipts.
async fn exchange(served: &mut ServedClient, receipts: &[&str]) -> (Vec<Settlement>, u16) {
    let (request, command) = loop {
        match served.next().await {
            ClientMessage::Command { request, body } => {
                break (request, ClientCommand::decode(&body).unwrap());
            }
            ClientMessage::Read { correlation, .. } => {
                served.answer(correlation, Answer::JobsReady(true)).await;
            }
            _ => {}
        }
    };
    let ClientCommand::TakeJobs { settle, max, .. } = command else { panic!("{command:?}") };
    let reply = Reply::Jobs { count: receipts.len() as u32, stale: 0 };
    served.send(ServerMessage::Reply { request, index: Index::new(request, 0), reply }).await;
    let mut is_read = receipts.is_empty();
    while !is_read {
        if let ClientMessage::Read { correlation, read: Ok(Read { query: Query::Jobs(_), .. }) } =
            served.next().await
        {
            served
                .answer(correlation, Answer::Jobs(receipts.iter().copied().map(job).collect()))
                .await;
            is_read = true;
        }
    }
    (settle, max)
}

fn job(receipt: &str) -> JobFields {
    JobFields {
        id: receipt.to_owned(),
        receipt: receipt.to_owned(),
        path: "mail".to_owned(),
        value: WireValue { value_type: TopicType::Json.code(), bytes: None },
        removed: false,
        headers: BTreeMap::new(),
        principal: String::new(),
        position: at(1),
        timestamp_ms: 0,
        attempt: 1,
        lease_ms: if receipt == "short" { 1_200 } else { 3_600_000 },
        error: None,
    }
}

#[tokio::test]
async fn results_share_a_command_with_the_next_take_and_a_stopped_worker_extends_by_the_jobs_lease()
{
    let (_node, client, mut served) = client_of_one().await;
    let handled = tokio::sync::Notify::new();
    let handler = |job: Job| {
        let is_endless = job.receipt == "short";
        if is_endless {
            handled.notify_one();
        }
        async move {
            if is_endless {
                std::future::pending::<()>().await;
            }
            job.done()
        }
    };
    let script = async {
        let done = |receipt: &str| Settlement::new(receipt, JobResult::Done);
        assert_eq!(exchange(&mut served, &["a", "b"]).await, (vec![], 2));
        assert_eq!(exchange(&mut served, &["short"]).await, (vec![done("a"), done("b")], 2));
        let extension = Settlement::new("short", JobResult::Extend).after_ms(1_200);
        assert_eq!(exchange(&mut served, &[]).await, (vec![extension], 0));
    };
    tokio::select! {
        ended = Box::pin(client.work("mail", 2, handled.notified(), handler)) => panic!("{ended:?}"),
        () = Box::pin(script) => {}
    }
}
