//! Work queues. The fixture checks the invariants of all queues after each command.

mod authors;
mod intake;
mod leases;
mod management;
mod suspects;

use quorate_domain::command::{
    AdvanceQueues, Command, OpenSession, PublishMessage, PutQueue, SetByPath, TakeJobs, TopicAction,
};
use quorate_domain::id::{Index, SessionId};
use quorate_domain::outcome::Outcome;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::work_queue::{Job, JobResult, Queue, QueueOptions, Settlement};

use crate::machine::fixture::{Fixture, ONE, opening, path, string};

const ADMIN: SessionId = SessionId(900);
const TEXTS_NONE: [&str; 0] = [];

/// A cluster with the queue `q`, which selects `jobs` and admits the fixture's sessions as workers.
fn with_queue(change: impl FnOnce(&mut QueueOptions)) -> Fixture {
    with_queue_in(Fixture::new(), change)
}

fn with_queue_in(mut fixture: Fixture, change: impl FnOnce(&mut QueueOptions)) -> Fixture {
    let roles = vec!["ADMINISTRATOR".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(ADMIN) }));
    let mut options = QueueOptions::new("?jobs//");
    options.workers.push("client".to_owned());
    change(&mut options);
    assert_eq!(fixture.put_queue("q", options), Outcome::Done);
    fixture
}

fn message(at: &str, text: &str, headers: &[(&str, &str)]) -> Command {
    let headers = Headers::new(headers.iter().copied()).unwrap();
    Command::PublishMessage(PublishMessage {
        update: SetByPath { path: path(at), value: string(text) },
        options: UpdateOptions { always: true, transient: true, headers },
        number: None,
        is_will: false,
        topic: TopicAction::Keep,
    })
}

fn text_of(job: &Job) -> String {
    match &job.content.value.bytes {
        Some(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        None => format!("-{}", job.content.path),
    }
}

/// The values and the receipts of the jobs that one command has leased.
struct Taken {
    texts: Vec<String>,
    receipts: Vec<String>,
}

impl Fixture {
    fn put_queue(&mut self, name: &str, options: QueueOptions) -> Outcome {
        self.send(ADMIN, Command::PutQueue(PutQueue { name: name.to_owned(), options })).0
    }

    fn queue(&self) -> &Queue {
        self.machine.queues().get("q").unwrap()
    }

    fn job_texts(&self) -> Vec<String> {
        self.queue().jobs().map(text_of).collect()
    }

    fn publish_jobs(&mut self, jobs: &[(&str, &str)]) {
        for (at, text) in jobs {
            assert_eq!(self.send(ONE, message(&format!("jobs/{at}"), text, &[])).0, Outcome::Done);
        }
    }

    fn take(&mut self, worker: SessionId) -> Taken {
        let take = TakeJobs { queue: "q".to_owned(), settle: Vec::new(), max: 16, from_turn: 0 };
        assert!(matches!(self.send(worker, Command::TakeJobs(take)).0, Outcome::Jobs { .. }));
        let queue = self.queue();
        let jobs = || queue.leased_by(Index::new(self.entry, 0));
        let receipts = jobs().map(|job| queue.receipt(job).unwrap().to_string()).collect();
        Taken { texts: jobs().map(text_of).collect(), receipts }
    }

    /// Returns whether the receipt was valid.
    fn settle(&mut self, worker: SessionId, receipt: &str, result: JobResult) -> bool {
        let settle = vec![Settlement::new(receipt, result)];
        let take = TakeJobs { queue: "q".to_owned(), settle, max: 0, from_turn: 0 };
        self.send(worker, Command::TakeJobs(take)).0 == Outcome::Jobs { count: 0, stale: 0 }
    }

    fn pass_time(&mut self, duration_ms: u64) {
        self.log_time_ms += duration_ms;
        self.cluster(Command::AdvanceQueues(AdvanceQueues));
    }
}
