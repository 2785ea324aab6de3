//! `quorate queues work`: runs a program for each job.
//!
//! Texts from publishers reach the program only as the values of fixed environment variables and as its standard input.

use std::cell::OnceCell;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::Notify;

use crate::failure::Failure;
use crate::profile::ProfileArguments;
use crate::sessions::locks::guarded_group;
use crate::{output, runtime};
use quorate_client::{Job, JobResult, Settlement, TopicType};
use quorate_domain::topic::value;
use quorate_runtime::supervisor::ExitCode;

/// `EX_DATAERR` of `sysexits.h`.
const REJECTS: i32 = 65;
/// As a shell reports a command that Ctrl-C has ended.
const INTERRUPTED: ExitCode = ExitCode(130);
/// Wrappers such as `timeout` deliver one signal twice, so a signal within this time is not a second one.
const ECHO_TIME: Duration = Duration::from_millis(300);
/// Linux reads this much of a script's first line.
const FIRST_LINE_BYTES: u64 = 256;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The program reads the value from standard input. Its environment has JOB_ID, JOB_PATH, JOB_TYPE,
JOB_HEADERS (JSON), JOB_PRINCIPAL, JOB_POSITION, JOB_ATTEMPT, JOB_REMOVED and JOB_RECEIPT.
Exit code 0 finishes the job, 65 moves it to the dead list, and any other code retries it.
After Ctrl-C or SIGTERM, the command waits for the running programs. A second signal kills them.
If the command is killed, the programs and their child processes are killed too."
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
        check_program(file)
            .map_err(|cause| Failure::usage(format!("cannot run {file}: {cause}")))?;
        let mut signal = std::pin::pin!(runtime::stop_signal());
        let client = tokio::select! {
            client = profile.connect_with(profile.configuration()?.renew_session(true), None) => client?,
            () = &mut signal => return Ok(ExitCode::DONE),
        };
        let failure = OnceCell::new();
        let stop = Notify::new();
        let second_signal = async {
            signal.await;
            stop.notify_one();
            output::note("stopping after the running jobs");
            tokio::time::sleep(ECHO_TIME).await;
            runtime::stop_signal().await;
        };
        let handler = async |job: Job| match self.start(&job).await {
            Ok(status) => settlement(&job, status),
            Err(error) => {
                failure.get_or_init(|| error);
                stop.notify_one();
                Settlement::new(&job.receipt, JobResult::Release)
            }
        };
        let working = async {
            let worked = client.work(&self.name, self.concurrency, stop.notified(), handler).await;
            client.close().await;
            worked
        };
        tokio::select! {
            worked = working => worked?,
            () = second_signal => {
                let text = "the running programs were killed; their jobs are retried when the leases expire";
                return Err(Failure::with(INTERRUPTED, text));
            }
        }
        match failure.get() {
            Some(error) => {
                let cause = check_program(file).err().unwrap_or_else(|| explain(error));
                Err(Failure::with(ExitCode::FAILED, format!("cannot run {file}: {cause}")))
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
        let group = guarded_group()?;
        let (file, arguments) = self.program.split_first().expect("the command line has a program");
        let mut child = Command::new(file)
            .args(arguments)
            .envs(variables)
            .stdin(Stdio::piped())
            .process_group(group.id())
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
        let status = child.wait().await?;
        group.release();
        Ok(status)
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

fn explain(error: &io::Error) -> String {
    match rustix::io::Errno::from_io_error(error) {
        Some(rustix::io::Errno::NOEXEC) => {
            "it is no program for this machine; begin a script with a line such as #!/bin/sh"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

/// Returns the reason why a program cannot start. `env` reports a missing interpreter only by an exit code, which would use up the
/// attempts of every job.
fn check_program(file: &str) -> Result<(), String> {
    let path = find(file).ok_or("it is not an executable file; check its path and permissions")?;
    let mut start = Vec::new();
    // A program can be executable without being readable.
    let _ = File::open(path).and_then(|it| it.take(FIRST_LINE_BYTES).read_to_end(&mut start));
    let line = std::str::from_utf8(start.split(|it| *it == b'\n').next().unwrap_or_default());
    let Some(line) = line.ok().and_then(|it| it.strip_prefix("#!")) else { return Ok(()) };
    if line.ends_with('\r') {
        return Err("it has Windows line ends; convert them, for example with dos2unix".to_owned());
    }
    let mut words = line.split_whitespace();
    let interpreter = match words.next() {
        Some(env) if env.ends_with("/env") => {
            words.next().filter(|it| !it.starts_with('-') && !it.contains('='))
        }
        other => other,
    };
    match interpreter.filter(|it| find(it).is_none()) {
        Some(missing) => Err(format!(
            "its interpreter {missing} is missing; install it, or correct the script's first line"
        )),
        None => Ok(()),
    }
}

/// The executable file with this path or name.
fn find(file: &str) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    if file.contains('/') {
        return Some(PathBuf::from(file)).filter(is_program);
    }
    let all = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&all).map(|dir| dir.join(file)).find(is_program)
}
