//! `quorate cluster upgrade-check`: prints what would prevent a higher feature level.

use anyhow::Context;
use serde::Deserialize;

use quorate_client::{Client, ErrorCode, RequestError};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_runtime::supervisor::ExitCode;

use crate::failure::Failure;
use crate::output;

#[derive(Debug, Deserialize)]
struct Report {
    feature_level: u8,
    checked_level: u8,
    safe: bool,
    findings: Vec<Finding>,
}

#[derive(Debug, Deserialize)]
struct Finding {
    text: String,
}

pub(super) async fn run(
    client: &Client,
    level: Option<u8>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    // A node of the last release would check only its own level, and find nothing.
    let checked = level.unwrap_or(FeatureLevel::NEWEST.0);
    let text = client.upgrade_check(Some(checked)).await.map_err(|error| match error {
        RequestError::Refused { code: ErrorCode::FeatureLevel, text } => match level {
            Some(_) => Failure::usage(text),
            None => anyhow::anyhow!(
                "{text}; upgrade {} and this command to the same release",
                client.node()
            ),
        },
        _ => error.into(),
    })?;
    let report: Report = serde_json::from_str(&text).context("the node's report is malformed")?;
    if json {
        output::line(&text);
    } else {
        output::line(report.lines().join("\n"));
    }
    Ok(if report.safe { ExitCode::DONE } else { ExitCode::FAILED })
}

impl Report {
    fn lines(&self) -> Vec<String> {
        let Self { feature_level: now, checked_level: then, .. } = *self;
        if now == then {
            return vec![format!("The cluster already has feature level {now}.")];
        }
        let line = |Finding { text }: &Finding| output::visible(text).to_string();
        let mut lines: Vec<String> = self.findings.iter().map(line).collect();
        lines.push(match self.safe {
            true => {
                format!("All members are ready for the rise from feature level {now} to {then}.")
            }
            false => format!(
                "Resolve these findings before the rise from feature level {now} to {then}."
            ),
        });
        lines
    }
}
