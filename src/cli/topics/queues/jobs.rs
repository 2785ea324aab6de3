//! `quorate queues jobs`.

use crate::failure::Failure;
use crate::output;
use quorate_client::{Client, JobListing, JobState, ListedJob, Position};
use quorate_runtime::clock::wall_time_text;
use quorate_runtime::supervisor::ExitCode;

const HEADS: [&str; 8] =
    ["position", "state", "path", "published", "attempts", "worker", "time left", "last error"];

#[derive(Debug, clap::Args)]
pub(super) struct Jobs {
    /// The queue's name.
    name: String,
    /// Show the job at this position, with its headers and its value.
    #[arg(conflicts_with = "state")]
    position: Option<Position>,
    /// List only the jobs that are delayed, waiting, leased, retrying or dead.
    #[arg(long)]
    state: Option<JobState>,
    /// Print one JSON object per job, with its value.
    #[arg(long)]
    json: bool,
}

impl Jobs {
    pub(super) async fn run(&self, client: &Client) -> anyhow::Result<ExitCode> {
        match self.position {
            Some(position) => self.show(client, position).await?,
            None => self.list(client).await?,
        }
        Ok(ExitCode::DONE)
    }

    async fn list(&self, client: &Client) -> anyhow::Result<()> {
        let listing = |after| JobListing {
            queue: self.name.clone(),
            state: self.state,
            after,
            position: None,
        };
        let mut rows = Vec::new();
        let mut page = client.list_jobs(listing(None)).await?;
        while let Some(last) = page.last().map(|it| it.job.position) {
            for job in &page {
                match self.json {
                    true => print_json(job)?,
                    false => rows.push(row(job)),
                }
            }
            page = client.list_jobs(listing(Some(last))).await?;
        }
        if !self.json {
            output::lines(&output::table(&HEADS, &rows));
        }
        Ok(())
    }

    async fn show(&self, client: &Client, position: Position) -> anyhow::Result<()> {
        let found = client.list_jobs(JobListing::of_one(&self.name, position)).await?;
        let listed = found.first().ok_or_else(|| missing(&self.name, position))?;
        if self.json {
            return print_json(listed);
        }
        let fields = serde_json::to_string(listed)?;
        let Shown { value } = serde_json::from_str(&fields)?;
        let job = &listed.job;
        let others = [
            ("id", job.id.clone()),
            ("publisher", output::visible(&job.principal).into_owned()),
            ("headers", output::visible_json(&serde_json::to_string(&job.headers)?).into_owned()),
            match job.removed {
                true => ("removed", "true".to_owned()),
                false => ("value", output::visible_json(value.get()).into_owned()),
            },
        ];
        for (name, text) in HEADS.into_iter().zip(row(listed)).chain(others) {
            if !text.is_empty() {
                output::line(format!("{name:<10}  {text}"));
            }
        }
        Ok(())
    }
}

/// The value of a job in its JSON form.
#[derive(serde::Deserialize)]
struct Shown {
    value: Box<serde_json::value::RawValue>,
}

/// The error for a retry or a drop that has found no job to change.
pub(super) async fn explain_unchanged(
    client: &Client,
    queue: &str,
    position: Position,
) -> anyhow::Error {
    let text = match client.list_jobs(JobListing::of_one(queue, position)).await {
        Ok(jobs) if jobs.is_empty() => return missing(queue, position),
        Ok(_) => format!(
            "the job at {position} is not dead, and the cluster can change other jobs only from feature level 9: \
             finish the upgrade of all nodes"
        ),
        // The listing needs another permission, and an older node does not have it.
        Err(_) => format!(
            "there is no job at {position}, or it is not dead and the cluster's feature level is below 9"
        ),
    };
    Failure::with(ExitCode::FAILED, text)
}

fn missing(queue: &str, position: Position) -> anyhow::Error {
    let text = format!("there is no job at {position}: see `quorate queues jobs {queue}`");
    Failure::with(ExitCode::FAILED, text)
}

fn print_json(job: &ListedJob) -> anyhow::Result<()> {
    output::line(output::visible_json(&serde_json::to_string(job)?));
    Ok(())
}

fn row(ListedJob { job, state, worker, remaining_ms }: &ListedJob) -> Vec<String> {
    let visible = |text: Option<&str>| output::visible(text.unwrap_or_default()).into_owned();
    vec![
        job.position.to_string(),
        state.name().to_owned(),
        output::visible(&job.path).into_owned(),
        wall_time_text(job.timestamp_ms),
        job.attempt.to_string(),
        visible(worker.as_deref()),
        remaining_ms.map(|ms| format!("{} s", ms.div_ceil(1_000))).unwrap_or_default(),
        visible(job.error.as_deref()),
    ]
}
