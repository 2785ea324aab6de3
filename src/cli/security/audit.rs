//! `quorate audit`: who did what that concerns security.

use std::collections::VecDeque;

use clap::builder::PossibleValuesParser;
use serde_json::json;

use crate::profile::ProfileArguments;
use crate::{output, runtime};
use quorate_client::{AuditEvent, Client};
use quorate_domain::security::audit::AuditAct;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

/// How long one read waits for the next record, in milliseconds.
const WAIT_MS: u32 = 5_000;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate audit --act refusal --limit 20
  quorate audit --principal ann --days 7
  quorate audit --follow --json")]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    /// Keep printing new records until Ctrl-C.
    #[arg(long)]
    follow: bool,
    /// Show only records of this kind of action.
    #[arg(long, value_parser = PossibleValuesParser::new(AuditAct::ALL.map(AuditAct::as_str)))]
    act: Option<String>,
    /// Show only the actions of this principal.
    #[arg(long)]
    principal: Option<String>,
    /// Show only records from this many past days.
    #[arg(long)]
    days: Option<u32>,
    /// Show at most this many of the latest records. The limit does not apply to the new records that --follow prints.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Print one JSON object for each record.
    #[arg(long)]
    json: bool,
}

impl Arguments {
    fn wants(&self, event: &AuditEvent, now_ms: u64) -> bool {
        let since = |days: u32| now_ms.saturating_sub(u64::from(days) * 24 * 3_600_000);
        self.act.as_ref().is_none_or(|act| *act == event.act)
            && self.principal.as_ref().is_none_or(|principal| *principal == event.principal)
            && self.days.is_none_or(|days| event.wall_time_ms >= since(days))
    }
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let now_ms = Clock::system().wall_ms();
    let work = async |client: &Client| {
        // The newest ones, until the end of what there is has been read.
        let mut kept = arguments.limit.map(|_| VecDeque::new());
        let mut after = 0;
        loop {
            let wait_ms = if arguments.follow && kept.is_none() { WAIT_MS } else { 0 };
            let events = client.audit(after, wait_ms).await?;
            if events.is_empty() {
                let kept = kept.take().unwrap_or_default();
                kept.iter().for_each(|event| print(event, arguments.json));
                if !arguments.follow {
                    return Ok(ExitCode::DONE);
                }
            }
            for event in events {
                after = event.number;
                if !arguments.wants(&event, now_ms) {
                    continue;
                }
                let Some(kept) = &mut kept else {
                    print(&event, arguments.json);
                    continue;
                };
                kept.push_back(event);
                if kept.len() > arguments.limit.unwrap_or_default() as usize {
                    kept.pop_front();
                }
            }
        }
    };
    runtime::block_on(arguments.profile.in_session(work))?
}

fn print(event: &AuditEvent, json: bool) {
    let AuditEvent { number, index, wall_time_ms, act, principal, address, what, count } = event;
    let time = output::time(*wall_time_ms);
    if json {
        output::json(&json!({
            "number": number, "index": index.to_string(), "time": time, "act": act,
            "principal": principal, "address": address, "what": what, "count": count,
        }));
        return;
    }
    let who = if principal.is_empty() { "(anonymous)" } else { principal };
    let from = if address.is_empty() { String::new() } else { format!(" from {address}") };
    let times = if *count > 1 { format!(", {count} times") } else { String::new() };
    output::line(output::visible(&format!("{time} {index} {act} {who}{from}: {what}{times}")));
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command};

    use super::*;

    #[test]
    fn records_of_every_act_can_be_chosen() {
        let command = Arguments::augment_args(Command::new("audit"));
        for act in AuditAct::ALL.map(AuditAct::as_str) {
            let parsed = command.clone().try_get_matches_from(["audit", "--act", act]);
            assert!(parsed.is_ok(), "{parsed:?}");
        }
    }
}
