//! The directory of a scratch cluster: made for one run, and kept only when something went wrong.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use crate::failure::Failure;
use crate::runtime::Threads;
use crate::{output, runtime};
use quorate_runtime::supervisor::ExitCode;

/// Attempts to remove a directory in which the last system call of a killed node may still create a
/// file.
const REMOVALS_MAX: u32 = 40;
const REMOVAL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs a scenario with the path of a new directory below `parent`, or below the system's directory for
/// temporary files. The directory is removed at the end. After an error, or another exit code than 0, it
/// is kept with the nodes' logs, and its path is printed; Ctrl-C ends the scenario and removes it.
///
/// # Errors
/// The scenario's own; exit code 1 after Ctrl-C.
pub(crate) fn run<F: Future<Output = anyhow::Result<ExitCode>>>(
    purpose: &str,
    parent: Option<&Path>,
    threads: Threads,
    scenario: impl FnOnce(PathBuf) -> F,
) -> anyhow::Result<ExitCode> {
    let name = format!("quorate-{purpose}-{:016x}", quorate_runtime::entropy::number()?);
    let dir = parent.map_or_else(std::env::temp_dir, Path::to_owned).join(name);
    let result = runtime::block_on_threads(threads, async {
        tokio::select! {
            biased;
            () = runtime::stop_signal() => None,
            result = Box::pin(scenario(dir.clone())) => Some(result),
        }
    })?;
    match result {
        None => {
            remove(&dir)?;
            Err(Failure::with(ExitCode::FAILED, "interrupted; the scratch cluster is removed"))
        }
        Some(Ok(ExitCode::DONE)) => remove(&dir).map(|()| ExitCode::DONE),
        Some(failed) => {
            if dir.exists() {
                output::note(format!("the scratch cluster is left in {}", dir.display()));
            }
            failed
        }
    }
}

/// Removes the directory that was made for this run only.
fn remove(dir: &Path) -> anyhow::Result<()> {
    for _ in 0..REMOVALS_MAX {
        match std::fs::remove_dir_all(dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::DirectoryNotEmpty => {
                std::thread::sleep(REMOVAL_INTERVAL);
            }
            result => return result.with_context(|| format!("cannot remove {}", dir.display())),
        }
    }
    anyhow::bail!("cannot remove {}: a process is still writing to it", dir.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_is_not_there_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let scratch = dir.path().join("scratch");
        remove(&scratch).unwrap();
        std::fs::create_dir_all(scratch.join("n1")).unwrap();
        remove(&scratch).unwrap();
        assert!(!scratch.exists());
        assert!(dir.path().exists());
    }

    #[test]
    fn only_a_run_that_failed_leaves_its_directory() {
        let parent = tempfile::tempdir().unwrap();
        let ends_with = |code| {
            let made = |dir: PathBuf| async move {
                std::fs::create_dir(dir)?;
                Ok(code)
            };
            assert_eq!(run("test", Some(parent.path()), Threads::One, made).unwrap(), code);
            std::fs::read_dir(parent.path()).unwrap().count()
        };
        assert_eq!(ends_with(ExitCode::DONE), 0);
        assert_eq!(ends_with(ExitCode::FAILED), 1);
    }
}
