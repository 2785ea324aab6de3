//! `quorate config history`, `diff`, `revert` and `apply`: the versions of the rules that the cluster keeps.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Subcommand;
use serde_json::{Value, json};

use super::{read, warn};
use crate::failure::Failure;
use crate::output::{self, Listing};
use crate::profile::ProfileArguments;
use quorate_client::{Client, ScriptOptions, SecurityRevision, SecurityRules};
use quorate_domain::security::script::{Script, Statement, quoted};
use quorate_domain::security::store::SecurityStore;
use quorate_runtime::supervisor::ExitCode;

const HISTORY: Listing<SecurityRevision> =
    Listing { heads: &["version", "time", "principal", "index", "change"], object: as_json, row };

/// What is done with the rules of who may do what.
#[derive(Debug, Subcommand)]
pub enum Subcommands {
    /// List the changes to the security rules, oldest first.
    History {
        #[command(flatten)]
        profile: ProfileArguments,
        /// Print one JSON object per change.
        #[arg(long)]
        json: bool,
    },
    /// Print the security rules that were removed (-) or added (+) between two versions.
    Diff {
        #[command(flatten)]
        profile: ProfileArguments,
        /// The earlier version.
        from: u64,
        /// The later version. The default is the latest.
        to: Option<u64>,
        /// Print one JSON object with the removed and the added rules.
        #[arg(long)]
        json: bool,
    },
    /// Restore the security rules of an earlier version.
    ///
    /// Passwords and tokens are not changed, and principals that have been removed since then stay removed.
    Revert {
        #[command(flatten)]
        profile: ProfileArguments,
        /// The version to restore.
        #[arg(value_name = "VERSION")]
        to: u64,
        /// Also restore principals that have been removed since that version, with their old passwords.
        #[arg(long)]
        removed_principals: bool,
        /// Only print what would change.
        #[arg(long)]
        dry_run: bool,
    },
    /// Replace all security rules with the rules in a file written by `quorate security show`.
    Apply {
        #[command(flatten)]
        profile: ProfileArguments,
        /// The rules file, or - for standard input.
        file: PathBuf,
        /// Only print what would change.
        #[arg(long)]
        dry_run: bool,
    },
}

pub async fn run(command: Subcommands) -> anyhow::Result<ExitCode> {
    match command {
        Subcommands::History { profile, json } => {
            let revisions =
                profile.in_session(async |client| Ok(client.security_revisions().await?)).await?;
            HISTORY.print(&revisions, json);
        }
        Subcommands::Diff { profile, from, to, json } => {
            let (before, after) = profile
                .in_session(async |client| {
                    let before = client.security_rules(Some(from)).await?.script;
                    Ok((before, client.security_rules(to).await?.script))
                })
                .await?;
            if json {
                let (removed, added) = differing(&before, &after);
                output::json(&json!({ "removed": removed, "added": added }));
            } else {
                output::lines(&difference(&before, &after));
            }
        }
        Subcommands::Revert { profile, to, removed_principals, dry_run } => {
            profile
                .in_session(async |client| {
                    let newest = newest(client).await?;
                    let earlier = client.security_rules(Some(to)).await?;
                    let script = reverted(&newest.script, &earlier.script, removed_principals)?;
                    replace(client, &newest, &script, dry_run).await
                })
                .await?;
        }
        Subcommands::Apply { profile, file, dry_run } => {
            let script = read(&file)?;
            let replaced = profile.in_session(async |client| {
                let newest = newest(client).await?;
                replace(client, &newest, &script, dry_run).await
            });
            replaced.await.with_context(|| file.display().to_string())?;
        }
    }
    Ok(ExitCode::DONE)
}

fn as_json(revision: &SecurityRevision) -> Value {
    json!({
        "version": revision.version,
        "index": revision.index.to_string(),
        "time": output::time(revision.wall_time_ms),
        "principal": revision.principal,
        "replaces": revision.replaces,
        "script": revision.script.lines().collect::<Vec<_>>(),
    })
}

fn row(revision: &SecurityRevision) -> Vec<String> {
    let who = if revision.principal.is_empty() { "(cluster)" } else { &revision.principal };
    let mut lines = revision.script.lines();
    let first = lines.next().unwrap_or_default();
    let what = match lines.count() {
        _ if revision.replaces => "all rules".to_owned(),
        0 => first.to_owned(),
        more => format!("{first} (and {more} more)"),
    };
    vec![
        revision.version.to_string(),
        output::time(revision.wall_time_ms),
        output::visible(who).into_owned(),
        revision.index.to_string(),
        output::visible(&what).into_owned(),
    ]
}

/// The rules that are to be replaced, with the hashes of their passwords.
async fn newest(client: &Client) -> anyhow::Result<SecurityRules> {
    let newest = client.security_rules(None).await?;
    if newest.script.contains("hash \"…\"") {
        let text = "to replace the configuration you need the permission MODIFY_SECURITY";
        return Err(Failure::with(ExitCode::FAILED, text));
    }
    Ok(newest)
}

/// The rules of an earlier version, without what was revoked since.
fn reverted(newest: &str, earlier: &str, with_removed: bool) -> anyhow::Result<String> {
    let (newest, earlier) = (SecurityStore::restore(newest)?, SecurityStore::restore(earlier)?);
    let reverted = newest.reverted(&earlier, with_removed);
    let names = earlier.principals().map(|(name, _)| name);
    let principals = names.filter(|name| reverted.principal(name).is_none());
    let issuers = earlier.issuers().map(|(name, _)| name);
    let issuers = issuers.filter(|name| reverted.issuer(name).is_none());
    let authorities = earlier.authorities().map(|(name, _)| name);
    let authorities = authorities.filter(|name| reverted.authority(name).is_none());
    let missing: Vec<_> = principals.chain(issuers).chain(authorities).map(quoted).collect();
    if !missing.is_empty() {
        let names = missing.join(", ");
        output::note(format!("removed since: {names}; --removed-principals restores them"));
    }
    Ok(reverted.to_script().to_string())
}

async fn replace(
    client: &Client,
    newest: &SecurityRules,
    script: &str,
    dry_run: bool,
) -> anyhow::Result<()> {
    let options = ScriptOptions { replaces: true, expected: Some(newest.version), check: dry_run };
    let (version, warnings) = client.change_security_with_warnings(script, options).await?;
    warn(warnings);
    // The cluster leaves out tokens that it does not have.
    let is_left_out = |rule: &&str| {
        let statements = Script::parse(rule).unwrap_or_default().statements;
        statements.iter().any(|line| match &line.statement {
            Statement::AddToken { hash, .. } => !newest.script.contains(&hash.to_lowercase()),
            _ => false,
        })
    };
    let (left_out, rules): (Vec<&str>, Vec<&str>) = script.lines().partition(is_left_out);
    output::lines(&difference(&newest.script, &rules.join("\n")));
    if !left_out.is_empty() {
        let tokens = left_out.join("\n");
        output::note(format!(
            "these tokens were omitted because they may have been revoked; add them with `quorate security \
             apply`:\n{tokens}"
        ));
    }
    match dry_run {
        true => output::note("nothing was changed"),
        false => output::note(format!("the rules have version {version}")),
    }
    Ok(())
}

/// The rules that only one of two configurations has, to be read.
fn difference(before: &str, after: &str) -> String {
    let (removed, added) = differing(before, after);
    let removed = removed.iter().map(|rule| format!("- {}\n", output::visible(rule)));
    removed.chain(added.iter().map(|rule| format!("+ {}\n", output::visible(rule)))).collect()
}

/// The lines that only the first or only the second of two configurations has. Each line is a whole rule, and their order
/// means nothing.
fn differing(before: &str, after: &str) -> (Vec<String>, Vec<String>) {
    let rules = |text: &str| -> BTreeSet<String> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        lines.filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    };
    let (before, after) = (rules(before), rules(after));
    (before.difference(&after).cloned().collect(), after.difference(&before).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_whole_rules() {
        let (before, after) = ("# version 3\na\nb\n", "b\n c \n\n");
        assert_eq!(difference(before, after), "- a\n+ c\n");
        assert_eq!(difference(after, "c\nb"), "");
    }
}
