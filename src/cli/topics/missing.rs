//! `quorate topics missing`: selections that match no topic, one a line.

use serde_json::json;

use crate::failure::{Failure, not_registered};
use crate::profile::{ProfileArguments, watched};
use crate::{output, runtime};
use quorate_runtime::supervisor::ExitCode;

#[derive(Debug, clap::Args)]
pub(super) struct Missing {
    /// Report subscriptions at or below this path, such as plant.
    branch: String,
    /// Show this property of the subscriber's session, such as $Principal. Can be repeated.
    #[arg(long = "property", value_name = "KEY")]
    properties: Vec<String>,
    /// Exit after this many notifications.
    #[arg(long)]
    count: Option<u64>,
    /// Print one JSON object per item.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(profile: &ProfileArguments, missing: Missing) -> anyhow::Result<ExitCode> {
    let Missing { branch, properties, count, json } = missing;
    profile
        .in_session(async |client| {
            let handling = client.missing_topics(&*branch, properties.clone());
            let handled = watched(client, handling).await;
            let mut notified = handled
                .map_err(|error| not_registered(error, &format!("cannot handle {branch}")))?;
            // Scripts can wait for this line.
            output::note(format!("handling selections at {branch} on {}", client.node()));
            let mut stop = std::pin::pin!(runtime::stop_signal());
            for _ in 0..count.unwrap_or(u64::MAX) {
                let missing = tokio::select! {
                    missing = notified.next() => missing,
                    () = &mut stop => return Ok(ExitCode::DONE),
                };
                let Some(missing) = missing else {
                    return Err(Failure::with(ExitCode::CONNECTION, "the session has ended"));
                };
                if json {
                    output::json(&json!({
                        "prefix": missing.prefix,
                        "selector": missing.selector,
                        "session": missing.session.to_string(),
                        "node": missing.node,
                        "properties": missing.properties,
                    }));
                    continue;
                }
                let shown = missing.properties.iter().map(|(key, value)| format!(" {key}={value}"));
                let (selector, session) = (&missing.selector, missing.session);
                let line = format!("{selector} by {session} on {}", missing.node);
                output::line(output::visible(&(line + &shown.collect::<String>())));
            }
            Ok(ExitCode::DONE)
        })
        .await
}
