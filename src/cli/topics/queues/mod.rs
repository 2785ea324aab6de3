//! `quorate queues`: work queues and their jobs.

mod jobs;
mod put;
mod work;

use clap::Subcommand;

use crate::output::{self, Listing};
use crate::profile::ProfileArguments;
use crate::runtime;
use quorate_client::{Client, Job, ListedQueue, Position, QueueAction};
use quorate_runtime::clock::wall_time_text;
use quorate_runtime::supervisor::ExitCode;

const QUEUES: Listing<ListedQueue> = Listing {
    heads: &[
        "queue", "selector", "state", "waiting", "leased", "retrying", "delayed", "dead", "done",
        "dropped", "oldest",
    ],
    object: |queue| serde_json::json!(queue),
    row: queue_row,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate queues put billing --select '?orders//' --workers BILLING --ordered
  quorate queues work billing -- ./charge
  quorate queues jobs billing --state retrying
  quorate queues dead billing
  quorate queues retry billing --all")]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Create a queue, or replace all of its options. Its jobs stay.
    Put(put::Put),
    /// List the queues with the numbers of their jobs.
    List {
        /// Print one JSON object per queue, with its options.
        #[arg(long)]
        json: bool,
    },
    /// Run a program for each job.
    Work(work::Work),
    /// List the jobs of a queue with their states, or show one job with its value.
    Jobs(jobs::Jobs),
    /// List the jobs that were rejected or have used all attempts.
    Dead {
        /// The queue's name.
        name: String,
        /// Print one JSON object per job, with its value.
        #[arg(long)]
        json: bool,
    },
    /// Run a job now, or give all dead jobs new attempts. A worker that has the job loses it, but is not stopped.
    Retry(ChosenJobs),
    /// Delete a job, or all dead jobs. A worker that has the job is not stopped.
    Drop(ChosenJobs),
    /// Stop giving jobs to workers. The queue still accepts jobs.
    Pause {
        /// The queue's name.
        name: String,
    },
    /// Continue after a pause.
    Resume {
        /// The queue's name.
        name: String,
    },
    /// Remove an empty queue.
    Remove {
        /// The queue's name.
        name: String,
        /// Remove the queue even if it has jobs, and delete them.
        #[arg(long)]
        with_jobs: bool,
    },
}

#[derive(Debug, clap::Args)]
struct ChosenJobs {
    /// The queue's name.
    name: String,
    /// The position of one job in any state, as `quorate queues jobs` shows it.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    position: Option<Position>,
    /// Choose all dead jobs.
    #[arg(long)]
    all: bool,
    /// Print the number of jobs as a JSON object.
    #[arg(long)]
    json: bool,
}

impl Arguments {
    /// Whether the command starts child processes.
    #[must_use]
    pub fn runs_programs(&self) -> bool {
        matches!(self.command, Subcommands::Work(_))
    }
}

pub fn run(Arguments { profile, command }: Arguments) -> anyhow::Result<ExitCode> {
    let manage = async |name: &str, action, result: &str| {
        profile.in_session(async |client| Ok(client.manage_queue(name, action).await?)).await?;
        output::line(result);
        Ok(ExitCode::DONE)
    };
    runtime::block_on(async {
        match &command {
            Subcommands::Work(work) => work.run(&profile).await,
            Subcommands::Put(put) => profile.in_session(async |client| put.run(client).await).await,
            Subcommands::List { json } => {
                profile
                    .in_session(async |client| Ok(QUEUES.print(&client.queues().await?, *json)))
                    .await
            }
            Subcommands::Jobs(jobs) => {
                profile.in_session(async |client| jobs.run(client).await).await
            }
            Subcommands::Dead { name, json } => {
                profile.in_session(async |client| print_dead(client, name, *json).await).await
            }
            Subcommands::Retry(jobs) => {
                profile
                    .in_session(async |client| {
                        jobs.change(client, QueueAction::Retry(jobs.position), "retried").await
                    })
                    .await
            }
            Subcommands::Drop(jobs) => {
                profile
                    .in_session(async |client| {
                        jobs.change(client, QueueAction::Drop(jobs.position), "dropped").await
                    })
                    .await
            }
            Subcommands::Pause { name } => manage(name, QueueAction::Pause, "paused").await,
            Subcommands::Resume { name } => manage(name, QueueAction::Resume, "resumed").await,
            Subcommands::Remove { name, with_jobs: false } => {
                manage(name, QueueAction::Remove, "removed").await
            }
            Subcommands::Remove { name, with_jobs: true } => {
                manage(name, QueueAction::RemoveWithJobs, "removed").await
            }
        }
    })?
}

impl ChosenJobs {
    async fn change(
        &self,
        client: &Client,
        action: QueueAction,
        verb: &str,
    ) -> anyhow::Result<ExitCode> {
        // Retried jobs can die again at once, so the present number of dead jobs ends the loop.
        let queues = if self.all { client.queues().await? } else { Vec::new() };
        let wanted = queues.iter().find(|it| it.name == self.name).map_or(1, |it| it.dead);
        let progress = output::progress(Some(wanted), "jobs");
        let mut total = 0;
        while total < wanted
            && let count @ 1.. = client.manage_queue(&self.name, action).await?
        {
            total += u64::from(count);
            progress.set_position(total);
        }
        progress.finish_and_clear();
        if let Some(position) = self.position.filter(|_| total == 0) {
            return Err(jobs::explain_unchanged(client, &self.name, position).await);
        }
        output::json_or_line(
            self.json,
            &serde_json::json!({ verb: total }),
            format!("{verb} {total}"),
        );
        Ok(ExitCode::DONE)
    }
}

async fn print_dead(client: &Client, name: &str, as_json: bool) -> anyhow::Result<ExitCode> {
    let mut rows = Vec::new();
    let mut page = client.dead_jobs(name, None).await?;
    while let Some(last) = page.last().map(|job| job.position) {
        for job in &page {
            match as_json {
                true => output::line(output::visible_json(&serde_json::to_string(&**job)?)),
                false => rows.push(job_row(job)),
            }
        }
        page = client.dead_jobs(name, Some(last)).await?;
    }
    if !as_json {
        output::lines(&output::table(
            &["position", "path", "published", "attempts", "last error"],
            &rows,
        ));
    }
    Ok(ExitCode::DONE)
}

fn job_row(job: &Job) -> Vec<String> {
    vec![
        job.position.to_string(),
        output::visible(&job.path).into_owned(),
        wall_time_text(job.timestamp_ms),
        job.attempt.to_string(),
        output::visible(job.error.as_deref().unwrap_or_default()).into_owned(),
    ]
}

fn queue_row(it: &ListedQueue) -> Vec<String> {
    let state = if it.paused { "paused" } else { "active" };
    let texts =
        [&it.name, &it.options.selector, state].map(|text| output::visible(text).into_owned());
    let counts = [it.waiting, it.leased, it.retrying, it.delayed, it.dead, it.done, it.dropped]
        .map(|count| count.to_string());
    texts.into_iter().chain(counts).chain([format!("{} s", it.oldest_ms / 1_000)]).collect()
}
