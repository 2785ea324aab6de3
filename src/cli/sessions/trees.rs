//! `quorate session-trees`: at which paths sessions see which topics.

use clap::Subcommand;
use serde_json::json;

use crate::output;
use crate::profile::ProfileArguments;
use crate::runtime;
use quorate_client::{Client, ListedMapping};
use quorate_domain::trees::MappingRow;
use quorate_runtime::supervisor::ExitCode;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate session-trees put team --row 'Team is \"blue\" => teams/blue' --row 'all => teams/guests'
  quorate session-trees put me --row 'template(all) => users/{$Principal}'
  quorate session-trees list
  quorate session-trees remove team

Branch mappings are described in docs/guides/session-trees.md.")]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Map a branch to other branches of the topic tree, replacing what sessions see there now.
    Put {
        /// The branch of the session tree.
        branch: String,
        /// A session filter and a branch of the topic tree. Sessions that match the filter see that branch. The first
        /// matching row applies.
        #[arg(long = "row", required = true, value_name = "FILTER => TOPIC_BRANCH", value_parser = row)]
        rows: Vec<(String, String)>,
    },
    /// List the mappings of all branches that you may read.
    List {
        /// Print one JSON object per item.
        #[arg(long)]
        json: bool,
    },
    /// Remove a branch mapping, so that sessions see the original topics again.
    Remove {
        /// The branch of the session tree.
        branch: String,
    },
}

/// The filter may contain the arrow, the path may not.
fn row(text: &str) -> Result<(String, String), String> {
    let parts = text.rsplit_once("=>").map(|(filter, target)| (filter.trim(), target.trim()));
    match parts {
        Some((filter, target)) if !filter.is_empty() && !target.is_empty() => {
            Ok((filter.to_owned(), target.to_owned()))
        }
        _ => {
            Err("expected a session filter, => and a branch, such as 'all => teams/guests'".into())
        }
    }
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    runtime::block_on(profile.in_session(async |client| match &command {
        Subcommands::Put { branch, rows } => {
            for (filter, target) in rows {
                if target.contains("/{") && MappingRow::template_filter(filter).is_none() {
                    output::note(format!(
                        "{target} is a literal path; to fill it in, write template({filter})"
                    ));
                }
            }
            let rows: Vec<(&str, &str)> =
                rows.iter().map(|(filter, target)| (&**filter, &**target)).collect();
            Ok(output::put(client.put_branch_mapping(branch, &rows).await?))
        }
        Subcommands::List { json } => list(client, *json).await,
        Subcommands::Remove { branch } => {
            output::removed(client.remove_branch_mapping(branch).await?, || {
                format!("there is no mapping of {branch}: see `quorate session-trees list`")
            })
        }
    }))?
}

async fn list(client: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let mappings = client.branch_mappings().await?;
    if json {
        for ListedMapping { branch, rows } in &mappings {
            let rows = rows.iter();
            let rows = rows.map(|row| json!({ "filter": row.filter, "topics": row.target }));
            output::json(&json!({ "branch": branch, "rows": rows.collect::<Vec<_>>() }));
        }
        return Ok(ExitCode::DONE);
    }
    let rows: Vec<_> = mappings
        .iter()
        .flat_map(|mapping| mapping.rows.iter().map(move |row| (&mapping.branch, row)))
        .map(|(branch, row)| {
            let texts = [branch, &row.filter, &row.target];
            texts.map(|text| output::visible(text).into_owned()).to_vec()
        })
        .collect();
    output::lines(&output::table(&["branch", "sessions", "topics"], &rows));
    Ok(ExitCode::DONE)
}

#[cfg(test)]
mod tests {
    use super::row;

    #[test]
    fn a_row_has_a_filter_and_a_branch() {
        let pair = |filter: &str, target: &str| Some((filter.to_owned(), target.to_owned()));
        for (text, expected) in [
            ("all => a/b", pair("all", "a/b")),
            ("all=>a", pair("all", "a")),
            ("Team is '=> x' => a", pair("Team is '=> x'", "a")),
            ("all", None),
            ("all =>", None),
            ("=> a", None),
        ] {
            assert_eq!(row(text).ok(), expected, "{text}");
        }
    }
}
