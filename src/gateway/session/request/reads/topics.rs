//! Reads of topics, at the paths that the reader's session tree gives them.

use std::sync::Arc;

use super::{Reader, has_ended, refused};
use crate::context::GatewayContext;
use crate::session::request::{fetch, history, series};
use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::trees::SessionTree;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::series::TimeSeriesRead;
use quorate_protocol::read::{Answer, Fetch, History};

pub(super) async fn fetch(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    read: &Fetch,
    view: Machine,
) -> Result<Answer, Answer> {
    let tree = tree_of(context, reader, &view)?;
    let rows = fetch::rows(context, &reader.principal, &reader.rights, tree, read, &view).await;
    rows.map_err(|invalid| refused(invalid.code, &invalid.text, None))
}

pub(super) async fn history(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    read: &History,
    view: Machine,
) -> Result<Answer, Answer> {
    let path = topic_path(context, reader, &view, &read.path)?;
    history::check_edits(&reader.rights, read, &path, &view)?;
    history::page(context, read, &path, view).await
}

pub(super) async fn time_series(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    read: &TimeSeriesRead,
    view: Machine,
) -> Result<Answer, Answer> {
    let path = topic_path(context, reader, &view, &read.path)?;
    series::page(context, &reader.principal, read, &path, &view).await
}

/// The tree in which the reader sees topics; `None` for the topic tree.
fn tree_of(
    context: &GatewayContext,
    reader: &Reader,
    view: &Machine,
) -> Result<Option<Arc<SessionTree>>, Answer> {
    if let Some(client) = &reader.sessionless {
        return Ok(view
            .configuration()
            .trees()
            .of(&**client, view.configuration().security().store()));
    }
    // Without the session's properties the node cannot tell which topics the tree hides.
    let session = view.session(reader.session).ok_or_else(has_ended)?;
    Ok(context.registry.tree_of(view, session))
}

/// The path of the topic that the reader sees at a path.
fn topic_path(
    context: &GatewayContext,
    reader: &Reader,
    view: &Machine,
    path: &str,
) -> Result<TopicPath, Answer> {
    let path = TopicPath::parse(path)
        .map_err(|error| refused(ErrorCode::InvalidPath, &error.to_string(), None))?;
    let Some(tree) = tree_of(context, reader, view)? else { return Ok(path) };
    tree.topic_path(&path).ok_or_else(|| {
        refused(ErrorCode::NoSuchTopic, &format!("there is no topic at {path}"), None)
    })
}
