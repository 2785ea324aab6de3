//! `quorate config`: prints every setting of a node, checks a file, and shows and changes the configuration that the
//! cluster replicates.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::{Map, Value, json};

use quorate_runtime::config::{ConfigError, NodeSettings, RunFlags};
use quorate_runtime::supervisor::ExitCode;
use quorate_runtime::telemetry::logging;

use quorate_cli::failure::{Failure, code_of};
use quorate_cli::security::revisions;
use quorate_cli::{output, runtime};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Print every setting with its description and default, in the format of node.toml.
    Print {
        /// Print the settings from this file instead of the defaults.
        file: Option<PathBuf>,
        /// An alternative to the FILE argument. `quorate run` has the same option.
        #[arg(long, conflicts_with = "file")]
        config: Option<PathBuf>,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Check a node.toml and the files that it refers to. The exit code is 2 if there is an error.
    Check {
        /// The configuration file.
        #[arg(required_unless_present = "config")]
        file: Option<PathBuf>,
        /// An alternative to the FILE argument. `quorate run` has the same option.
        #[arg(long, conflicts_with = "file")]
        config: Option<PathBuf>,
        /// Print one JSON object with `good`, the `warnings`, and the `error` if there is one.
        #[arg(long)]
        json: bool,
    },
    /// Convert a Mosquitto or Diffusion configuration to node.toml and rules.txt, and list the differences.
    Import(super::import::Arguments),
    #[command(flatten)]
    Replicated(revisions::Subcommands),
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.command {
        Subcommands::Print { file, config, json } => {
            let settings = load(file.or(config).as_deref())?;
            if json {
                let mut all: Map<String, Value> = toml::from_str(&settings.to_toml())?;
                all.insert("derived".to_owned(), json!(settings.derived_limits()));
                output::json(&Value::Object(all));
            } else {
                output::lines(&settings.to_toml());
            }
        }
        Subcommands::Check { file, config, json } => {
            let checked = load(file.or(config).as_deref()).and_then(check);
            if json {
                let error = checked.as_ref().err().map(|error| format!("{error:#}"));
                let warnings = checked.as_deref().unwrap_or_default();
                let good = checked.is_ok();
                output::json(&json!({ "good": good, "warnings": warnings, "error": error }));
                return Ok(checked.err().map_or(ExitCode::DONE, |error| code_of(&error)));
            }
            for warning in checked? {
                output::line(format!("warning: {warning}"));
            }
            output::line("good");
        }
        Subcommands::Import(arguments) => return super::import::run(&arguments),
        Subcommands::Replicated(command) => return runtime::block_on(revisions::run(command))?,
    }
    Ok(ExitCode::DONE)
}

fn load(file: Option<&Path>) -> anyhow::Result<NodeSettings> {
    NodeSettings::load(file, &RunFlags::default()).map_err(refused)
}

/// Checks everything that a start checks besides the settings themselves; returns the warnings.
fn check(settings: NodeSettings) -> anyhow::Result<Vec<String>> {
    logging::check_filter(&settings.telemetry.log_filter)
        .map_err(|error| Failure::usage(error.to_string()))?;
    let found = crate::check(&settings).map_err(|error| {
        let code = error.exit_code();
        Failure::with(code, format!("{:#}", anyhow::Error::from(error)))
    })?;
    Ok(settings.warnings.into_iter().chain(found).collect())
}

pub(crate) fn refused(error: ConfigError) -> anyhow::Error {
    Failure::usage(format!("{:#}", anyhow::Error::from(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_one_json_object_too() {
        let settings = NodeSettings::load(None, &RunFlags::default()).unwrap();
        let json: Value = toml::from_str(&settings.to_toml()).unwrap();
        assert_eq!(json["client"]["listen"], "127.0.0.1:7400");
    }

    #[test]
    fn a_file_that_cannot_be_read_says_why() {
        let refusal = NodeSettings::load(Some("/no/such/node.toml".as_ref()), &RunFlags::default());
        let text = refused(refusal.unwrap_err()).to_string();
        assert!(text.contains("/no/such/node.toml: No such file"), "{text}");
    }
}
