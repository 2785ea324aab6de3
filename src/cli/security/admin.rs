//! `quorate admin`: changes the cluster's replicated configuration.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Subcommand;

use crate::failure::Failure;
use crate::profile::ProfileArguments;
use crate::{output, runtime};
use quorate_client::{Client, ErrorCode, ScriptOptions};
use quorate_domain::security::script::quoted;
use quorate_domain::security::store::SecurityStore;
use quorate_runtime::config::text_file;
use quorate_runtime::supervisor::ExitCode;

/// A name that differs from every known one in more places than this gets no suggestion.
const DISTANCE_MAX: usize = 3;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Change a password. The new password is read as one line from a file or from standard input.
    Password {
        /// The principal whose password is changed.
        #[arg(long, default_value = "admin")]
        principal: String,
        /// Create the principal, with the roles that --role names.
        #[arg(long, requires = "roles")]
        create: bool,
        /// A role of the new principal, such as CLIENT to read all topics, or TOPIC_CONTROL to change them too. Can be
        /// repeated. `quorate security show` lists the roles.
        #[arg(long = "role", value_name = "ROLE", requires = "create")]
        roles: Vec<String>,
        /// Read the new password from this file instead of standard input.
        #[arg(long)]
        file: Option<PathBuf>,
    },
    /// Allow or forbid anonymous clients, which have read-only access.
    Anonymous {
        /// Whether anonymous clients are allowed.
        #[arg(action = clap::ArgAction::Set)]
        allowed: bool,
    },
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    runtime::block_on(async {
        match command {
            Subcommands::Password { principal, create, roles, file } => {
                let password = new_password(file.as_deref())?;
                profile
                    .in_session(async |client| match create {
                        false => change_password(client, &principal, &password).await,
                        true => add_principal(client, &principal, &password, &roles).await,
                    })
                    .await?;
                output::line(format!("{principal} has a new password"));
            }
            Subcommands::Anonymous { allowed } => {
                let client = profile.connect(None).await?;
                client.set_anonymous(allowed).await?;
                client.close().await;
                let may = if allowed { "may read" } else { "are refused" };
                output::line(format!("anonymous clients {may}"));
            }
        }
        Ok(ExitCode::DONE)
    })?
}

/// Changes the password of a principal that exists.
async fn change_password(client: &Client, principal: &str, password: &str) -> anyhow::Result<()> {
    let script = format!("set password {} {}", quoted(principal), quoted(password));
    let Err(error) = client.change_security(&script, ScriptOptions::default()).await else {
        return Ok(());
    };
    if error.code() == Some(ErrorCode::InvalidScript)
        && let Some(store) = rules(client).await
        && store.principal(principal).is_none()
    {
        return Err(Failure::with(ExitCode::FAILED, unknown(principal, &store)));
    }
    Err(error.into())
}

/// Makes a principal with these roles.
async fn add_principal(
    client: &Client,
    principal: &str,
    password: &str,
    roles: &[String],
) -> anyhow::Result<()> {
    let (name, password) = (quoted(principal), quoted(password));
    let roles = roles.iter().map(|role| quoted(role)).collect::<Vec<_>>().join(" ");
    let script = format!("add principal {name} {password} [{roles}]");
    let Err(error) = super::apply(client, &script, ScriptOptions::default()).await else {
        return Ok(());
    };
    if error.code() == Some(ErrorCode::InvalidScript)
        && rules(client).await.is_some_and(|store| store.principal(principal).is_some())
    {
        let text = format!(
            "the principal {name} already exists, and --role applies only to new principals. To change its \
             roles, run `quorate security apply` with the statement: assign roles {name} [{roles}]"
        );
        return Err(Failure::with(ExitCode::FAILED, text));
    }
    Err(error.into())
}

/// The present rules. Who may change them but not see them gets no suggestions.
async fn rules(client: &Client) -> Option<SecurityStore> {
    let rules = client.security_rules(None).await.ok()?;
    SecurityStore::restore(&rules.script).ok()
}

/// Says that a principal does not exist, and which name may be meant.
fn unknown(principal: &str, store: &SecurityStore) -> String {
    let names = store.principals().map(|(name, _)| (strsim::levenshtein(principal, name), name));
    let similar = match names.min() {
        Some((distance, name)) if distance <= DISTANCE_MAX => format!("; there is {name:?}"),
        _ => String::new(),
    };
    format!("there is no principal {principal:?}{similar}. Use --create and --role to create it")
}

/// The one line of a file, or of standard input.
pub fn new_password(file: Option<&Path>) -> anyhow::Result<String> {
    let (text, name) = match file {
        Some(file) => {
            let name = file.display().to_string();
            (text_file::read_text(file).with_context(|| format!("cannot read {name}")), name)
        }
        None => {
            let name = "standard input".to_owned();
            (text_file::decode(std::io::stdin(), None).context("cannot read standard input"), name)
        }
    };
    let text = text.map_err(|error| Failure::usage(format!("{error:#}")))?;
    let line = text.strip_suffix('\n').unwrap_or(&text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    if line.is_empty() || line.contains('\n') {
        return Err(Failure::usage(format!("{name}: a password must be a single, non-empty line")));
    }
    Ok(line.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_principal_is_refused_with_the_most_similar_name() {
        let rules = "add principal \"admin\" hash \"$argon2id$x\"\n\
                     add principal \"dashboard\" hash \"$argon2id$x\"";
        let store = SecurityStore::restore(rules).unwrap();
        let text = unknown("dashbord", &store);
        assert!(text.starts_with("there is no principal \"dashbord\"; there is \"dashboard\"."));
        assert!(unknown("prices", &store).starts_with("there is no principal \"prices\". "));
    }

    #[test]
    fn a_password_is_one_line() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        for (text, password) in [
            ("geheim", Some("geheim")),
            ("geheim \r\n", Some("geheim ")),
            ("\u{feff}geheim\n", Some("geheim")),
            ("g\0e\0", None),
            ("", None),
            ("\n", None),
            ("one\ntwo\n", None),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(new_password(Some(&file)).ok().as_deref(), password, "{text:?}");
        }
        assert!(new_password(Some(&dir.path().join("none"))).is_err());
    }
}
