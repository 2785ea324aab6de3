//! Operators list, inspect, run and delete jobs in every state.

use std::time::Duration;

use quorate::client::{JobListing, JobState, QueueOptions};
use serde_json::json;

use crate::fronts::web_rest::{ADMIN, Web};
use crate::harness::{Node, soon};

const HOUR_MS: u64 = 3_600_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_in_every_state_are_listed_run_and_deleted() {
    let node = Node::start().await;
    let (web, client) = (Web::of(&node).await, node.client().await);
    let ask = async |request: &str| web.ask_with(request, &[ADMIN], "").await;
    let mut options = QueueOptions::new("?q//");
    options.lease_ms = HOUR_MS;
    soon(client.put_queue("q", options)).await.unwrap();
    let states = ["leased", "retrying", "dead", "waiting", "delayed"];
    for state in states {
        let delay = if state == "delayed" { "quorate-delay: 1h" } else { "" };
        let answer = web
            .ask_with(
                &format!("POST /v1/topics/q/{state}"),
                &[ADMIN, "Content-Type: application/json", delay],
                "7",
            )
            .await;
        assert_eq!(answer.status, 200, "{}", answer.body);
    }
    let taken = soon(client.take_jobs("q", 3, Duration::ZERO)).await.unwrap();
    let mut retry = taken[1].retry("busy");
    retry.delay_ms = Some(HOUR_MS);
    assert_eq!(soon(client.settle("q", vec![retry, taken[2].reject("bad")])).await.unwrap(), 0);

    let all = ask("GET /v1/queues/q/jobs").await.json()["jobs"].as_array().unwrap().clone();
    assert_eq!(all.len(), states.len());
    assert_eq!((&all[0]["worker"], &all[1]["error"]), (&json!("admin"), &json!("busy")));
    let positions: Vec<&str> = all.iter().map(|job| job["position"].as_str().unwrap()).collect();
    for ((job, state), position) in all.iter().zip(states).zip(&positions) {
        assert_eq!((&job["state"], &job["path"]), (&json!(state), &json!(format!("q/{state}"))));
        assert!(job.get("receipt").is_none(), "{job}");
        let has_time = job["remaining_ms"].as_u64().is_some_and(|ms| ms > HOUR_MS / 2);
        assert_eq!(has_time, !matches!(state, "dead" | "waiting"), "{job}");
        let page = ask(&format!("GET /v1/queues/q/jobs?state={state}")).await.json();
        assert_eq!(page["jobs"].as_array().unwrap().len(), 1, "{page}");
        assert_eq!(page["jobs"][0]["id"], job["id"]);
        let one = ask(&format!("GET /v1/queues/q/jobs/{position}")).await.json();
        assert_eq!((&one["id"], &one["value"]), (&job["id"], &json!(7)));
    }
    let rest = ask(&format!("GET /v1/queues/q/jobs?after={}", positions[3])).await.json();
    assert_eq!(rest["jobs"][0]["state"], "delayed");
    let leased = soon(client.list_jobs(JobListing::of_one("q", taken[0].position))).await.unwrap();
    assert_eq!((leased[0].state, leased[0].job.receipt.as_str()), (JobState::Leased, ""));

    for position in &positions {
        let job = format!("/v1/queues/q/jobs/{position}");
        assert_eq!(ask(&format!("POST {job}/retry")).await.status, 200);
        assert_eq!(ask(&format!("GET {job}")).await.json()["state"], "waiting");
        assert_eq!(ask(&format!("DELETE {job}")).await.status, 200);
        for request in [format!("GET {job}"), format!("DELETE {job}"), format!("POST {job}/retry")]
        {
            let answer = ask(&request).await;
            assert_eq!((answer.status, &answer.json()["code"]), (404, &json!(739)), "{request}");
        }
    }
    for request in ["GET /v1/queues/q/jobs?state=done", "DELETE /v1/queues/q/jobs/first"] {
        assert_eq!(ask(request).await.status, 400, "{request}");
    }
    assert_eq!(web.ask_with("GET /v1/queues/q/jobs", &[], "").await.status, 401);
}
