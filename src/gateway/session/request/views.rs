//! Reads about topic views.

use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::session::refusal;
use crate::session::request::reads::{Reader, refused};
use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::views::{Made, Preview, View, ViewSpecification, preview};
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::views::{
    ListedView, PreviewedTopic, TopicExplanation, VIEW_TOPICS_LISTED_MAX, VIEWS_LISTED_MAX,
    ViewClaim, ViewPreview, ViewResult, ViewState, ViewTopic, ViewTrial,
};

/// Texts of a list in an answer, in bytes: an answer with two such lists fits into a message.
const LIST_BYTES_MAX: usize = 384 * 1024;
/// What a text needs beside its bytes.
const TEXT_BYTES: usize = 16;
/// Letters that an answer shows of a reason.
const REASON_MAX: usize = 400;

/// Bytes that are left for the texts of a list.
struct Room(usize);

impl Room {
    /// Whether there is room for an item with these texts. If not, there is none for later ones either.
    fn has(&mut self, texts: &[&str]) -> bool {
        let bytes: usize = texts.iter().map(|text| text.len() + TEXT_BYTES).sum();
        let left = self.0.checked_sub(bytes);
        self.0 = left.unwrap_or(0);
        left.is_some()
    }
}

/// The views after a name.
pub(super) fn page(view: &Machine, after: Option<&str>) -> Answer {
    let mut named: Vec<&View> = view.views().iter().collect();
    named.sort_by(|one, other| one.definition().name.cmp(&other.definition().name));
    let later = |view: &&View| after.is_none_or(|after| view.definition().name.as_str() > after);
    let mut later = named.into_iter().filter(later).map(listed).peekable();
    let (mut views, mut room) = (Vec::<ListedView>::new(), Room(2 * LIST_BYTES_MAX));
    let mut has_room = |view: &ListedView| {
        let roles = view.roles.concat();
        room.has(&[&view.name, &view.specification, &view.principal, &roles])
    };
    while views.len() < VIEWS_LISTED_MAX
        && let Some(view) = later.next_if(&mut has_room)
    {
        views.push(view);
    }
    let next = later.next().and_then(|_| views.last().map(|last| last.name.clone()));
    Answer::Views { views, next }
}

fn listed(view: &View) -> ListedView {
    let definition = view.definition();
    let state = match (view.is_full(), view.is_complete()) {
        (true, _) => ViewState::Full,
        (false, true) => ViewState::Complete,
        (false, false) => ViewState::Working,
    };
    ListedView {
        name: definition.name.clone(),
        specification: definition.specification.as_str().to_owned(),
        principal: definition.principal.clone(),
        roles: definition.roles.clone(),
        put: definition.put,
        precedence: definition.number,
        references: view.references() as u64,
        state,
    }
}

/// What views do at a path.
pub(super) async fn explain(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    view: Machine,
    path: &str,
    patience: Duration,
) -> Result<Answer, Answer> {
    let path = TopicPath::parse(path)
        .map_err(|error| refused(ErrorCode::InvalidPath, &error.to_string(), None))?;
    let rights = Arc::clone(&reader.rights);
    let work = view.command_work();
    let looking =
        move || view.views().explain(view.topics(), &path, &rights, VIEW_TOPICS_LISTED_MAX, work);
    let explained = in_turn(context, patience, looking).await?;
    let claims = explained.wanted_by.into_iter();
    let claims =
        claims.map(|claim| ViewClaim { view: claim.view, source: claim.source.to_string() });
    let mut room = Room(LIST_BYTES_MAX);
    let wanted_by = claims.take_while(|claim| room.has(&[&claim.view, &claim.source])).collect();
    let mut room = Room(LIST_BYTES_MAX);
    let made = explained.made.into_iter().map_while(|made| result(made, &mut room)).collect();
    let is_written = explained.is_written;
    Ok(Answer::TopicExplained(TopicExplanation { is_written, wanted_by, made }))
}

/// None: there is no room for it.
fn result(made: Made, room: &mut Room) -> Option<ViewResult> {
    let Made { view, topics } = made;
    let (topics, missing) = match topics {
        Ok(topics) => (topics, None),
        Err(missing) => (Vec::new(), Some(beginning(&missing.to_string()))),
    };
    if !room.has(&[&view, missing.as_deref().unwrap_or("")]) {
        return None;
    }
    let topics = topics.into_iter();
    let topics = topics.map(|(path, is_there)| ViewTopic { path: path.to_string(), is_there });
    let topics = topics.take_while(|topic| room.has(&[&topic.path])).collect();
    Some(ViewResult { view, topics, missing })
}

fn beginning(reason: &str) -> String {
    reason.chars().take(REASON_MAX).collect()
}

/// Applies views to topics in a thread of low priority, for one session after the other.
pub(super) async fn in_turn<F, T>(
    context: &Arc<GatewayContext>,
    patience: Duration,
    looking: F,
) -> Result<T, Answer>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    let retry_ms = Some(refusal::RETRY_MS);
    let stopped = || refused(ErrorCode::Overloaded, "the node stops", retry_ms);
    let turn =
        tokio::time::timeout(patience, context.permits.expensive_fetches.acquire_for_operator())
            .await;
    let late = |_| refused(ErrorCode::Deadline, "other expensive reads took too long", retry_ms);
    let _turn = turn.map_err(late)?.ok_or_else(stopped)?;
    let found = context.supervisor.blocking_low_priority("topic views", looking).await;
    found.map_err(|_| stopped())
}

/// What a view would make of the present topics.
pub(super) async fn attempt(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    view: Machine,
    trial: &ViewTrial,
    patience: Duration,
) -> Result<Answer, Answer> {
    let specification = ViewSpecification::parse(&trial.specification)
        .map_err(|error| refused(ErrorCode::InvalidView, &error.to_string(), None))?;
    let limit = VIEW_TOPICS_LISTED_MAX.min(trial.limit as usize);
    let rights = Arc::clone(&reader.rights);
    let looking = move || preview(specification, rights, view.topics(), limit, view.command_work());
    let found = in_turn(context, patience, looking).await?;
    let Preview { sources, references, topics, missing, is_cut } = found;
    let topics = topics.into_iter().map(|topic| PreviewedTopic {
        path: topic.path.to_string(),
        source: topic.source.to_string(),
        value: topic.value,
    });
    let mut room = Room(LIST_BYTES_MAX);
    let has_room = |topic: &PreviewedTopic| room.has(&[&topic.path, &topic.source, &topic.value]);
    Ok(Answer::ViewTried(ViewPreview {
        sources: sources as u64,
        references: references as u64,
        topics: topics.take_while(has_room).collect(),
        missing: missing
            .map(|(source, reason)| format!("{source}: {}", beginning(&reason.to_string()))),
        is_cut,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_ends_where_its_room_does() {
        let mut room = Room(2 * TEXT_BYTES + 2);
        assert!(room.has(&["ab"]));
        assert!(!room.has(&["abc"]));
        assert!(!room.has(&[""]), "what follows is left out too");
    }
}
