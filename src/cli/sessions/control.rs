//! Ends sessions, and changes their properties and roles.

use super::failure::{Failure, code_of};
use super::{Wanted, list, output};
use quorate_client::{Client, SessionChange, SessionControl, SessionId};
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_domain::selector::Selector;
use quorate_domain::session::profile::ProfileChange;
use quorate_runtime::supervisor::ExitCode;

#[derive(Debug, clap::Args)]
pub(super) struct SetArguments {
    #[command(flatten)]
    wanted: Wanted,
    /// Set a property. Can be repeated. Names that begin with $ are reserved for the cluster, except $Country,
    /// $Language, $Latitude, $Longitude, $Conflation (always, off) and $EventsPerSecond.
    #[arg(long = "property", value_name = "KEY=VALUE", value_parser = property)]
    set: Vec<(String, String)>,
    /// Remove a property. Can be repeated.
    #[arg(long = "remove-property", value_name = "KEY")]
    remove: Vec<String>,
    /// Add a role. Can be repeated.
    #[arg(long = "add-role", value_name = "ROLE")]
    add_roles: Vec<String>,
    /// Remove a role. Can be repeated.
    #[arg(long = "remove-role", value_name = "ROLE")]
    remove_roles: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct SelectArguments {
    /// A topic selector, such as '?news//'.
    selector: String,
    #[command(flatten)]
    wanted: Wanted,
    /// The scope to change. A scope is a named group of a session's selectors, and clients create one for each
    /// subscription. `quorate sessions show` lists the scopes. Without this option, `select` adds the selector to the
    /// default scope, and `deselect` applies to all scopes.
    #[arg(long)]
    scope: Option<String>,
}

pub(crate) fn property(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("{text} is not KEY=VALUE"))?;
    if key.is_empty() {
        return Err("the key is empty; write names that begin with $ in single quotes".to_owned());
    }
    Ok((key.to_owned(), value.to_owned()))
}

pub(super) async fn close(client: &Client, wanted: &Wanted) -> anyhow::Result<ExitCode> {
    control(client, wanted, &SessionControl::Close, "closed").await
}

pub(super) async fn set(client: &Client, arguments: &SetArguments) -> anyhow::Result<ExitCode> {
    let SetArguments { wanted, set, remove, add_roles, remove_roles } = arguments;
    if set.is_empty() && remove.is_empty() && add_roles.is_empty() && remove_roles.is_empty() {
        let text =
            "nothing to change: specify --property, --remove-property, --add-role or --remove-role";
        return Err(Failure::usage(text.to_owned()));
    }
    let change = SessionChange {
        set: set.iter().cloned().collect(),
        remove: remove.clone(),
        add_roles: add_roles.clone(),
        remove_roles: remove_roles.clone(),
    };
    let checked = ProfileChange {
        set: change.set.clone(),
        remove: remove.iter().cloned().collect(),
        add_roles: add_roles.iter().cloned().collect(),
        remove_roles: remove_roles.iter().cloned().collect(),
    };
    checked.check().map_err(|error| Failure::usage(error.to_string()))?;
    control(client, wanted, &SessionControl::Change(change), "changed").await
}

pub(super) async fn select(
    client: &Client,
    arguments: SelectArguments,
    select: bool,
) -> anyhow::Result<ExitCode> {
    let SelectArguments { selector, wanted, scope } = arguments;
    crate::topics::wildcards::check(&selector)?;
    let selector = Selector::parse(&selector).map_err(|error| Failure::usage(error.to_string()))?;
    let selector = selector.to_string();
    let scope = scope.or_else(|| select.then(String::new));
    let done = if select { "subscribed" } else { "unsubscribed" };
    control(client, &wanted, &SessionControl::Select { scope, selector, select }, done).await
}

async fn control(
    client: &Client,
    wanted: &Wanted,
    control: &SessionControl,
    done: &str,
) -> anyhow::Result<ExitCode> {
    if let Some(filter) = &wanted.filter {
        let sessions = client.sessions_where(filter).await?;
        let progress = output::progress(Some(sessions.len() as u64), "sessions");
        let mut count = 0;
        for page in sessions.chunks(PAGE_ITEMS_MAX) {
            count += client.control_sessions(page, control).await?;
            progress.inc(page.len() as u64);
        }
        progress.finish_and_clear();
        let sessions = if count == 1 { "session is" } else { "sessions are" };
        output::line(format!("{count} {sessions} {done}"));
        return Ok(ExitCode::DONE);
    }
    if wanted.sessions.is_empty() {
        let text = "no sessions were specified: pass session IDs or --filter; --filter all matches every session";
        return Err(Failure::usage(text.to_owned()));
    }
    let mut code = ExitCode::DONE;
    for session in &wanted.sessions {
        match one(client, *session, control).await {
            Ok(true) => output::line(format!("{session} is {done}")),
            Ok(false) => output::line(format!("{session} is already in the requested state")),
            Err(error) => {
                let error = error.context(format!("session {session} was not {done}"));
                output::error(&error);
                code = code_of(&error);
            }
        }
    }
    Ok(code)
}

/// Controls one session; false if there was nothing to change.
async fn one(
    client: &Client,
    session: SessionId,
    control: &SessionControl,
) -> anyhow::Result<bool> {
    let count = client.control_sessions(&[session], control).await?;
    if count == 0 {
        // There is no such session, or it is as it should be.
        list::find(client, session).await?;
    }
    Ok(count > 0)
}
