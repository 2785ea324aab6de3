//! `quorate queues work`: runs a program for each job.
//!
//! Texts from publishers reach the program only as the values of fixed environment variables and as its standard input.

use std::cell::OnceCell;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::Notify;

use crate::failure::Failure;
use crate::profile::ProfileArguments;
use crate::sessions::locks::bound_to_this;
use crate::{output, runtime};
use quorate_client::{Job, JobResult, Settlement, TopicType};
use quorate_domain::topic::value;
use quorate_runtime::supervisor::ExitCode;

/// `EX_DATAERR` of `sysexits.h`.
const REJECTS: i32 = 65;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The program reads the value from standard input. Its environment has JOB_ID, JOB_PATH, JOB_TYPE,
JOB_HEADERS (JSON), JOB_PRINCIPAL, JOB_POSITION, JOB_ATTEMPT, JOB_REMOVED and JOB_RECEIPT.
Exit code 0 finishes the job, 65 moves it to the dead list, and any other code retries it.
After Ctrl-C or SIGTERM, the command waits for the running programs."
)]
pub(super) struct Work {
    /// The queue's name.
    name: String,
    /// The number of programs that run at the same time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    program: Vec<String>,
}

impl Work {
    pub(super) async fn run(&self, profile: &ProfileArguments) -> anyhow::Result<ExitCode> {
        let file = self.program.first().map_or("", String::as_str);
        if !is_executable(file) {
            return Err(Failure::usage(format!(
                "{file} is not an executable file: check its path and permissions"
            )));
        }
        let mut signal = std::pin::pin!(runtime::stop_signal());
        let client = tokio::select! {
            client = profile.connect_with(profile.configuration()?.renew_session(true), None) => client?,
            () = &mut signal => return Ok(ExitCode::DONE),
        };
        let failure = OnceCell::new();
        let has_failed = Notify::new();
        let stop = async {
            tokio::select! {
                () = signal => output::note("stopping after the running jobs"),
                () = has_failed.notified() => {}
            }
        };
        let handler = async |job: Job| match self.start(&job).await {
            Ok(status) => settlement(&job, status),
            Err(error) => {
                failure.get_or_init(|| error);
                has_failed.notify_one();
                Settlement::new(&job.receipt, JobResult::Release)
            }
        };
        let worked = client.work(&self.name, self.concurrency, stop, handler).await;
        client.close().await;
        worked?;
        match failure.get() {
            Some(error) => {
                Err(Failure::with(ExitCode::FAILED, format!("cannot run {file}: {error}")))
            }
            None => Ok(ExitCode::DONE),
        }
    }

    async fn start(&self, job: &Job) -> io::Result<ExitStatus> {
        let value_type = TopicType::from_code(job.value.value_type).unwrap_or(TopicType::Binary);
        let variables = [
            ("JOB_ID", job.id.clone()),
            ("JOB_PATH", job.path.clone()),
            ("JOB_TYPE", value_type.to_string()),
            ("JOB_HEADERS", serde_json::json!(job.headers).to_string()),
            ("JOB_PRINCIPAL", job.principal.clone()),
            ("JOB_POSITION", job.position.to_string()),
            ("JOB_ATTEMPT", job.attempt.to_string()),
            ("JOB_REMOVED", job.removed.to_string()),
            ("JOB_RECEIPT", job.receipt.clone()),
        ];
        let variables = variables.map(|(name, text)| (name, text.replace('\0', "\u{fffd}")));
        // In a separate process group, the program does not get the terminal's Ctrl-C.
        let mut child = Command::from(bound_to_this(&self.program)?)
            .envs(variables)
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let input = match job.value.bytes.clone() {
            Some(number) if value_type.is_number() => {
                value::to_text(value_type, Some(&number)).into()
            }
            other => other.unwrap_or_default(),
        };
        if let Some(mut stdin) = child.stdin.take() {
            // A program need not read its input.
            let _ = stdin.write_all(&input).await;
        }
        child.wait().await
    }
}

fn settlement(job: &Job, status: ExitStatus) -> Settlement {
    if status.success() {
        return job.done();
    }
    output::note(format!(
        "attempt {} of the job {} at {:?} failed with {status}",
        job.attempt, job.position, job.path
    ));
    if status.code() == Some(REJECTS) { job.reject(status) } else { job.retry(status) }
}

/// A mistyped name would otherwise use up the attempts of every job.
fn is_executable(file: &str) -> bool {
    let is_program = |path: &Path| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    match file.contains('/') {
        true => is_program(Path::new(file)),
        false => std::env::var_os("PATH")
            .is_none_or(|all| std::env::split_paths(&all).any(|dir| is_program(&dir.join(file)))),
    }
}
