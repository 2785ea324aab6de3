//! `quorate completions SHELL` and `quorate man DIR`: files generated from the definition of the command line.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::CommandFactory as _;

use super::{ExitCode, output};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Which shell.
    shell: clap_complete::Shell,
}

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    let mut command = super::Arguments::command();
    clap_complete::generate(arguments.shell, &mut command, "quorate", &mut script);
    output::bytes(&script);
    Ok(ExitCode::DONE)
}

#[derive(Debug, clap::Args)]
pub(super) struct ManArguments {
    /// The directory for the pages, such as ~/.local/share/man/man1; it is created.
    dir: PathBuf,
}

pub(super) fn write_man_pages(ManArguments { dir }: &ManArguments) -> anyhow::Result<ExitCode> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(super::Arguments::command(), dir))
        .with_context(|| format!("man pages need a writable directory, not {}", dir.display()))?;
    Ok(ExitCode::DONE)
}
