//! `quorate security`: who may connect, and who may do what.

pub mod admin;
pub mod audit;
mod explain_token;
mod may;
pub mod revisions;
mod revocation;
mod roles;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Subcommand;
use serde_json::json;

use self::roles::unknown_roles;
use super::failure::Failure;
use super::profile::ProfileArguments;
use super::sessions::control::property;
use super::{output, runtime};
use quorate_client::{Client, PermissionQuestion, RequestError, ScriptOptions};
use quorate_domain::security::script::{quoted, with_line_feeds};
use quorate_runtime::config::text_file;
use quorate_runtime::supervisor::ExitCode;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate security show > rules.txt
  echo 'set \"CLIENT\" path \"internal\" permissions []' | quorate security apply -
  quorate security may ann READ_TOPIC internal/prices
  quorate security add-token ann --days 30

The rule language is described in docs/reference/rules.md.")]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Print the security rules: principals, roles and permissions.
    Show {
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Apply a script atomically. If any statement is invalid, nothing changes.
    Apply {
        /// The script file, or - for standard input.
        file: PathBuf,
        /// Apply the script only if the rules are at this version.
        #[arg(long)]
        expect: Option<u64>,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Check whether a script can be applied, without applying it.
    Check {
        /// The script file, or - for standard input.
        file: PathBuf,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Check whether a principal has a permission, and print the deciding rule.
    ///
    /// The exit code is 1 if the permission is denied.
    May {
        /// The principal. An empty string means an anonymous client.
        principal: String,
        /// A permission, such as UPDATE_TOPIC or VIEW_SESSION.
        action: String,
        /// The path, for a path permission. The default is the whole topic tree.
        path: Option<String>,
        /// Assume that the user's credentials contain this session property. Use this to test a permission template,
        /// which is a rule whose path depends on a property. Can be repeated.
        #[arg(long = "property", value_name = "KEY=VALUE", value_parser = property, requires = "path")]
        properties: Vec<(String, String)>,
        /// Assume that an authentication handler gives the user this role, whether or not the rules know the principal.
        /// Can be repeated.
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Print why a JSON Web Token is refused, or what it grants.
    ///
    /// The exit code is 1 if the token is refused.
    ExplainToken {
        /// The file that contains the token, or - for standard input.
        file: PathBuf,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Close a principal's sessions on every node, and revoke its tokens, client certificates and tickets.
    ///
    /// Unless the principal is also removed, it can still log in with its password.
    ///
    /// An external user, such as corp:ann, has no account in the cluster, and logs in with a token, certificate or
    /// ticket from an issuer that you trust. If you revoke such a user, the cluster refuses all credentials issued to
    /// the user so far.
    Revoke {
        /// The principal whose sessions and tokens are revoked.
        principal: String,
        /// Remove the principal as well. An external user has no account to remove, so the user's name is blocked
        /// instead.
        #[arg(long)]
        remove: bool,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Unblock a name after `revoke --remove`. The user can then log in with credentials issued after the revocation.
    Unblock {
        /// The identity, such as corp:ann.
        principal: String,
        /// Delete the record of the revocation, so that older credentials are accepted again too.
        #[arg(long)]
        forget: bool,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// List the principals and external users whose credentials have been revoked.
    Revocations {
        /// Print one JSON object for each identity.
        #[arg(long)]
        json: bool,
    },
    /// Create a token that lets clients log in as a principal. The token is printed only once.
    AddToken {
        /// The principal that the token logs in as.
        principal: String,
        /// How many days the token is valid.
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=3_650))]
        days: u32,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    runtime::block_on(async {
        match command {
            Subcommands::Show { json } => show(&profile, json).await?,
            Subcommands::Apply { file, expect, json } => {
                let options = ScriptOptions { expected: expect, ..ScriptOptions::default() };
                let version = change(&profile, &file, options).await?;
                let text = format!("the rules have version {version}");
                output::json_or_line(json, &json!({ "version": version }), text);
            }
            Subcommands::Check { file, json } => {
                let options = ScriptOptions { check: true, ..ScriptOptions::default() };
                let version = change(&profile, &file, options).await?;
                let text = format!("the script is valid for version {version} of the rules");
                output::json_or_line(json, &json!({ "version": version }), text);
            }
            Subcommands::May { principal, action, path, properties, roles, json } => {
                let question = PermissionQuestion { principal, permission: action, path };
                let assumed = may::Assumed { roles, properties: properties.into_iter().collect() };
                return may::run(&profile, question, assumed, json).await;
            }
            Subcommands::ExplainToken { file, json } => {
                return explain_token::run(&profile, read(&file)?.trim(), json).await;
            }
            Subcommands::Revoke { principal, remove, json } => {
                let ended = profile
                    .in_session(async |client| revocation::revoke(client, &principal, remove).await)
                    .await?;
                let text = format!("sessions ended: {ended}");
                output::json_or_line(json, &json!({ "sessions": ended }), text);
            }
            Subcommands::Unblock { principal, forget, json } => {
                profile
                    .in_session(async |client| {
                        revocation::unblock(client, &principal, forget).await
                    })
                    .await?;
                let text = format!("{} is not blocked", quoted(&principal));
                output::json_or_line(json, &json!({ "principal": principal }), text);
            }
            Subcommands::Revocations { json } => {
                let all =
                    profile.in_session(async |client| Ok(client.revocations().await?)).await?;
                revocation::print(&all, json);
            }
            Subcommands::AddToken { principal, days, json } => {
                let valid = Duration::from_secs(u64::from(days) * 24 * 3_600);
                let token = profile
                    .in_session(async |client| Ok(client.add_token(&principal, valid).await?))
                    .await?;
                let until = output::time(token.until_ms);
                if json {
                    output::json(&json!({ "token": token.token, "until": until }));
                } else {
                    output::note(format!("valid until {until}"));
                    output::line(token.token);
                }
            }
        }
        Ok(ExitCode::DONE)
    })?
}

async fn show(profile: &ProfileArguments, json: bool) -> anyhow::Result<()> {
    let rules = profile.in_session(async |client| Ok(client.security_rules(None).await?)).await?;
    if json {
        let lines: Vec<_> = rules.script.lines().collect();
        output::json(&json!({ "version": rules.version, "rules": lines }));
    } else {
        output::line(format!("# version {}", rules.version));
        output::lines(&output::visible_lines(&rules.script));
    }
    Ok(())
}

/// Applies or checks a script; gives the version of the rules.
async fn change(
    profile: &ProfileArguments,
    file: &Path,
    options: ScriptOptions,
) -> anyhow::Result<u64> {
    let script = read(file)?;
    let work = async |client: &Client| Ok(apply(client, &script, options).await?);
    profile.in_session(work).await.with_context(|| file.display().to_string())
}

/// Applies or checks a script, and names roles that it gives and that have no permissions.
async fn apply(client: &Client, script: &str, options: ScriptOptions) -> Result<u64, RequestError> {
    let (version, warnings) = client.change_security_with_warnings(script, options).await?;
    warn(warnings);
    // A principal that may change the rules but not see them gets no hints.
    if let Ok(rules) = client.security_rules(None).await {
        let mut unknown = unknown_roles(script, &rules.script);
        // The role of a queue's workers needs no permissions.
        if !unknown.is_empty()
            && let Ok(queues) = client.queues().await
        {
            unknown.retain(|role| queues.iter().all(|it| !it.options.workers.contains(role)));
        }
        for role in unknown {
            let role = quoted(&role);
            output::note(format!("the role {role} has no permissions; check its name"));
        }
    }
    Ok(version)
}

fn warn(warnings: Vec<String>) {
    for warning in warnings {
        output::note(format!("warning: {warning}"));
    }
}

/// The text of a file; `-` is standard input.
fn read(file: &Path) -> anyhow::Result<String> {
    let read = if file == Path::new("-") {
        text_file::decode(std::io::stdin(), None)
    } else {
        text_file::read_text(file)
    };
    // The hints about roles parse the script here, so it needs the same line ends as on the node.
    read.map(|script| with_line_feeds(&script))
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))
}
