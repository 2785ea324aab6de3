//! `quorate queues put`.

use std::time::Duration;

use crate::failure::Failure;
use crate::output;
use quorate_client::{Client, ErrorCode, JobOrder, QueueOptions};
use quorate_domain::work_queue::Definition;
use quorate_runtime::clock::milliseconds;
use quorate_runtime::config::{parse_bytes, parse_duration};
use quorate_runtime::supervisor::ExitCode;

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags of the command line")]
pub(super) struct Put {
    /// The queue's name.
    name: String,
    /// The paths whose values become jobs, such as '?orders//'. Each segment must be a literal or `.*`.
    #[arg(long, value_name = "SELECTOR")]
    select: String,
    /// The roles that may take jobs, separated by commas. Administrators always may.
    #[arg(long, value_name = "ROLES", value_delimiter = ',')]
    workers: Vec<String>,
    /// How long a worker has a job unless it extends the lease.
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    #[arg(value_parser = |text: &str| parse_duration(text).ok_or("specify a duration such as 30s or 5m"))]
    lease: Duration,
    /// The number of attempts after which a job moves to the dead list.
    #[arg(long, default_value_t = QueueOptions::default().attempts)]
    attempts: u32,
    /// Run the jobs of each path one at a time and in order.
    #[arg(long)]
    ordered: bool,
    /// Like --ordered, and a new value replaces all jobs of its path that no worker has.
    #[arg(long)]
    latest: bool,
    /// Make a job for each removed topic too.
    #[arg(long)]
    removals: bool,
    /// Let the nodes post the jobs to the URL in their file webhooks/NAME.toml.
    #[arg(long, requires = "when_full")]
    webhook: bool,
    /// Whether a full queue refuses publishers, which is the default, or loses old jobs. A webhook requires this option.
    #[arg(long, value_parser = ["refuse", "drop-oldest"], value_name = "POLICY")]
    when_full: Option<String>,
    /// The number of jobs, including dead jobs, at which the queue is full.
    #[arg(long, value_name = "JOBS", default_value_t = QueueOptions::default().max_jobs)]
    max_jobs: u32,
    /// The memory of the jobs at which the queue is full.
    #[arg(long, value_name = "SIZE", default_value = "256MiB")]
    #[arg(value_parser = |text: &str| parse_bytes(text).ok_or("specify a size such as 64MiB"))]
    max_bytes: u64,
    /// Let options of an existing queue return to their defaults.
    #[arg(long)]
    reset: bool,
}

impl Put {
    pub(super) async fn run(&self, client: &Client) -> anyhow::Result<ExitCode> {
        crate::topics::wildcards::check(&self.select)?;
        let mut options = QueueOptions::new(&self.select);
        options.workers = self.workers.iter().map(|role| role.trim().to_owned()).collect();
        options.lease_ms = milliseconds(self.lease);
        options.attempts = self.attempts;
        options.order = match (self.latest, self.ordered) {
            (true, _) => JobOrder::Latest,
            (false, true) => JobOrder::Ordered,
            (false, false) => JobOrder::Any,
        };
        options.removals = self.removals;
        options.webhook = self.webhook;
        options.drop_oldest = self.when_full.as_deref() == Some("drop-oldest");
        options.max_jobs = self.max_jobs;
        options.max_bytes = self.max_bytes;
        Definition::new(&self.name, options.clone()).map_err(Failure::usage)?;
        let queues = match client.queues().await {
            // The list needs another permission.
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => Vec::new(),
            listed => listed?,
        };
        let former = queues.iter().find(|it| it.name == self.name);
        if let Some(former) = former {
            self.refuse_resets(&former.options, &options)?;
        }
        let has_changed = client.put_queue(&self.name, options.clone()).await?;
        if let Some(former) = former {
            changes(&former.options, &options).for_each(output::note);
        }
        Ok(output::put(has_changed))
    }

    /// Whoever only raises a limit would otherwise lock out the queue's workers, or turn its webhook off.
    fn refuse_resets(&self, former: &QueueOptions, new: &QueueOptions) -> anyhow::Result<()> {
        let usual = QueueOptions::default();
        let mut kept = former.clone();
        if self.when_full.is_some() {
            kept.drop_oldest = new.drop_oldest;
        }
        let [kept, new, usual] = [&kept, new, &usual].map(|it| serde_json::json!(it));
        let fields = kept.as_object().into_iter().flatten();
        let reset: Vec<_> = fields
            .filter(|(name, value)| {
                new.get(name) == usual.get(name) && new.get(name) != Some(value)
            })
            .map(|(name, value)| format!("{name} is {value}"))
            .collect();
        if self.reset || reset.is_empty() {
            return Ok(());
        }
        let reset = reset.join(", ");
        Err(Failure::usage(format!(
            "options of this queue would return to their defaults ({}): repeat them, or add --reset",
            output::visible(&reset)
        )))
    }
}

fn changes(former: &QueueOptions, new: &QueueOptions) -> impl Iterator<Item = String> {
    let [former, new] = [former, new].map(|it| serde_json::json!(it));
    let fields = former.as_object().cloned().unwrap_or_default();
    fields.into_iter().filter_map(move |(name, before)| {
        let after = new.get(&name).filter(|after| **after != before)?;
        Some(output::visible(&format!("{name} has changed from {before} to {after}")).into_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_return_to_a_default_needs_consent() {
        let command = <Put as clap::Args>::augment_args(clap::Command::new("put"));
        let refusal = |words: &str, new: &QueueOptions| {
            let words = format!("put mail --select a {words}");
            let matches = command.clone().get_matches_from(words.split_whitespace());
            let put = <Put as clap::FromArgMatches>::from_arg_matches(&matches).unwrap();
            let mut former = QueueOptions::new("a");
            (former.attempts, former.drop_oldest) = (2, true);
            put.refuse_resets(&former, new).err().map(|it| it.to_string())
        };
        let mut new = QueueOptions::new("b");
        let refused = refusal("", &new).unwrap();
        assert!(refused.contains("attempts is 2") && refused.contains("drop_oldest"), "{refused}");
        assert_eq!(refusal("--reset", &new), None);
        new.attempts = 3;
        assert_eq!(refusal("--when-full refuse", &new), None);
    }

    #[test]
    fn an_option_that_returns_to_its_default_is_reported() {
        let mut former = QueueOptions::new("?a//");
        former.attempts = 2;
        let found: Vec<_> = changes(&former, &QueueOptions::new("?a//")).collect();
        assert_eq!(found, ["attempts has changed from 2 to 10"]);
    }
}
