//! `quorate collectors`: what nodes count for their metrics.

use clap::Subcommand;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::output::{self, Listing};
use crate::profile::ProfileArguments;
use crate::runtime;
use quorate_client::{Counted, ListedCollector, MetricCollector, TopicGrouping};
use quorate_runtime::supervisor::ExitCode;

const LISTING: Listing<ListedCollector> = Listing {
    heads: &["collector", "counts", "that match", "by", "groups", "exported"],
    object: as_json,
    row,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate collectors put principals --sessions all --by '$Principal' --export
  quorate collectors put branches --topics '?flights//' --by path:2
  quorate metrics --filter 'quorate_collector_.*'

Session filters are explained in `quorate sessions --help`, selectors in `quorate topics --help`.")]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Create a collector, or replace the collector that has the same name.
    Put(Put),
    /// List the collectors.
    List {
        /// Print one JSON object per item.
        #[arg(long)]
        json: bool,
    },
    /// Remove a collector.
    Remove {
        /// The collector's name.
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct Put {
    /// The collector's name.
    name: String,
    /// Count the connected sessions that match this filter, such as `all`.
    #[arg(long, value_name = "FILTER", conflicts_with = "topics")]
    #[arg(required_unless_present = "topics")]
    sessions: Option<String>,
    /// Count the topics that match this selector.
    #[arg(long, value_name = "SELECTOR")]
    topics: Option<String>,
    /// Group the counts. Group sessions by a property such as '$Principal', and repeat the option for several
    /// properties. Group topics by `type`, by `view`, or by their first path segments, as in `path:2`.
    #[arg(long, value_name = "PROPERTY or GROUPING")]
    by: Vec<String>,
    /// The maximum number of groups. Further groups are omitted. The default is 100.
    #[arg(long, value_name = "GROUPS")]
    max_groups: Option<u32>,
    /// Also export the counts on every node's /metrics endpoint, which requires no credentials.
    #[arg(long)]
    export: bool,
    /// Omit groups that no longer have any sessions, instead of showing 0.
    #[arg(long, conflicts_with = "topics")]
    drop_empty: bool,
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    runtime::block_on(profile.in_session(async |client| match &command {
        Subcommands::Put(asked) => {
            Ok(output::put(client.put_collector(&asked.name, collector(asked)?).await?))
        }
        Subcommands::List { json } => Ok(LISTING.print(&client.collectors().await?, *json)),
        Subcommands::Remove { name } => {
            output::removed(client.remove_collector(name).await?, || {
                format!("there is no collector {name}: see `quorate collectors list`")
            })
        }
    }))?
}

/// What the command line asks for.
fn collector(asked: &Put) -> anyhow::Result<MetricCollector> {
    let Put { sessions, topics, by, max_groups, export, drop_empty, .. } = asked;
    let counted = match (sessions, topics) {
        (_, Some(selector)) => {
            crate::topics::wildcards::check(selector)?;
            let by = match by.as_slice() {
                [] => TopicGrouping::All,
                [grouping] => grouping_of(grouping).ok_or_else(|| unknown(grouping))?,
                [_, second, ..] => return Err(unknown(second)),
            };
            Counted::Topics { selector: selector.clone(), by }
        }
        (filter, None) => {
            let filter = filter.clone().unwrap_or_else(|| "all".to_owned());
            Counted::Sessions { filter, by: by.clone(), drops_empty: *drop_empty }
        }
    };
    Ok(MetricCollector { counted, groups_max: *max_groups, exported: *export })
}

fn grouping_of(text: &str) -> Option<TopicGrouping> {
    match text {
        "type" => Some(TopicGrouping::Type),
        "view" => Some(TopicGrouping::View),
        _ => text.strip_prefix("path:")?.parse().ok().map(TopicGrouping::Path),
    }
}

fn unknown(grouping: &str) -> anyhow::Error {
    let text = "topics can be grouped by only one --by: type, view, or path:N for the first N path segments";
    Failure::usage(format!("--by {grouping}: {text}"))
}

fn row(listed: &ListedCollector) -> Vec<String> {
    let MetricCollector { counted, groups_max, exported } = &listed.collector;
    let (what, condition) = condition(counted);
    let texts = [&*listed.name, what, condition, &grouping(counted).join(", ")]
        .map(|text| output::visible(text).into_owned());
    let exported = if *exported { "yes" } else { "no" };
    let groups = groups_max.map_or_else(String::new, |groups| groups.to_string());
    texts.into_iter().chain([groups, exported.to_owned()]).collect()
}

fn condition(counted: &Counted) -> (&'static str, &str) {
    match counted {
        Counted::Sessions { filter, .. } => ("sessions", filter),
        Counted::Topics { selector, .. } => ("topics", selector),
    }
}

/// As `--by` takes it.
fn grouping(counted: &Counted) -> Vec<String> {
    match counted {
        Counted::Sessions { by, .. } => by.clone(),
        Counted::Topics { by: TopicGrouping::All, .. } => Vec::new(),
        Counted::Topics { by: TopicGrouping::Type, .. } => vec!["type".to_owned()],
        Counted::Topics { by: TopicGrouping::View, .. } => vec!["view".to_owned()],
        Counted::Topics { by: TopicGrouping::Path(parts), .. } => vec![format!("path:{parts}")],
    }
}

fn as_json(listed: &ListedCollector) -> Value {
    let MetricCollector { counted, groups_max, exported } = &listed.collector;
    let (what, condition) = condition(counted);
    let drops_empty = matches!(counted, Counted::Sessions { drops_empty: true, .. });
    json!({
        "name": listed.name,
        "counts": what,
        "condition": condition,
        "by": grouping(counted),
        "max_groups": groups_max,
        "exported": exported,
        "drops_empty": drops_empty,
        "put": listed.put.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groupings_are_shown_as_they_are_given() {
        for text in ["type", "view", "path:2"] {
            let by = grouping_of(text).unwrap();
            assert_eq!(grouping(&Counted::Topics { selector: String::new(), by }), [text]);
        }
        for text in ["", "path", "path:", "path:300", "$Principal"] {
            assert_eq!(grouping_of(text), None, "{text}");
        }
    }
}
