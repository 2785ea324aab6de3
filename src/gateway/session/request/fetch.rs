//! Fetch: rows of topics from an immutable state.

use std::collections::BTreeSet;
use std::ops::Bound as RangeBound;
use std::sync::Arc;

use bytes::Bytes;

use crate::context::GatewayContext;
use crate::context::fair_semaphore::{FairPermit, FairSemaphore};
use crate::delivery::item::wire_specification;
use crate::log::Log;
use crate::session::request::translate::{self, InvalidRequest};
use quorate_domain::fetch::{Candidate, FetchPage, FetchRequest, Fetched, ReadAs};
use quorate_domain::id::TopicId;
use quorate_domain::machine::Machine;
use quorate_domain::security::rights::Rights;
use quorate_domain::selector::Selector;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::record::Topic;
use quorate_domain::topic::replicated::{Part, ReplicatedTopics};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::trees::{SessionTree, TreeParts};
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Answer, Bound, Fetch, Limit, Row};
use quorate_protocol::topic::WireSpecification;

/// A fetch that visits no more topics than this is evaluated in its task; a larger one, and one whose
/// expressions may take milliseconds, in a separate thread.
const INLINE_VISITS_MAX: usize = 2_000;

/// The topics of both logs, as a reader sees them.
#[derive(Debug)]
struct AllTopics {
    replicated: Machine,
    /// The state of the node's local log, if there is one.
    local: Option<(Machine, Arc<ReplicatedTopics>)>,
    /// The reader's tree; none: the topic tree.
    tree: Option<Arc<SessionTree>>,
}

impl AllTopics {
    fn get(&self, id: TopicId) -> Option<&Topic> {
        match &self.local {
            Some((local, _)) if id.is_local() => local.topic(id),
            _ => self.replicated.topic(id),
        }
    }

    /// What the reader sees in a range of its tree, in path order; `parts` are those of this tree.
    fn seen<'a>(
        &'a self,
        parts: &'a TreeParts,
        range: PathRange,
    ) -> impl DoubleEndedIterator<Item = Candidate<'a>> {
        parts.within(range).flat_map(move |part| {
            self.range(part.range.clone()).filter_map(move |topic| {
                let seen_at = match part.is_mapped() {
                    true => Some(part.session_path(&topic.info().path)?),
                    false => None,
                };
                Some(Candidate {
                    info: topic.info(),
                    seen_at,
                    value: topic.value(),
                    headers_bytes: topic.headers().as_bytes().len(),
                })
            })
        })
    }

    /// The topics of a range, in path order.
    fn range(&self, range: PathRange) -> impl DoubleEndedIterator<Item = &Topic> {
        let parts = match &self.local {
            Some((_, replicated)) => replicated.divide(&range),
            None => vec![Part { range, is_replicated: true }],
        };
        parts.into_iter().flat_map(|Part { range, is_replicated }| {
            let log = match &self.local {
                Some((local, _)) if !is_replicated => local,
                _ => &self.replicated,
            };
            log.topics().range(range)
        })
    }
}

/// Evaluates a fetch of a session with these rights, which sees topics in this tree; without one, at their own paths.
///
/// # Errors
/// [`InvalidRequest`] names what is wrong with the request, or that too many large ones wait.
pub(crate) async fn rows(
    context: &Arc<GatewayContext>,
    principal: &Arc<str>,
    rights: &Arc<Rights>,
    tree: Option<Arc<SessionTree>>,
    fetch: &Fetch,
    view: &Machine,
) -> Result<Answer, InvalidRequest> {
    let local = context.local().map(|log| (log.view(), Arc::clone(log.replicated())));
    let topics = &Arc::new(AllTopics { replicated: view.clone(), local, tree });
    let stopped = || InvalidRequest::new(ErrorCode::Overloaded, "fetches are stopped");
    let (request, page) = if Selector::is_quick(&fetch.selector) {
        let request = request(fetch)?.readable_by(rights);
        let short = request.clone().maximum_visits(INLINE_VISITS_MAX);
        let mut page = evaluate(&short, topics);
        if page.has_more && page.visits >= INLINE_VISITS_MAX {
            let _turn = turn(context, &context.permits.fetches, principal, view).await?;
            let (request, topics) = (request.clone(), Arc::clone(topics));
            let evaluated =
                context.supervisor.blocking("fetch", move || evaluate(&request, &topics));
            page = evaluated.await.map_err(|_| stopped())?;
        }
        (request, page)
    } else {
        let _turn = turn(context, &context.permits.expensive_fetches, principal, view).await?;
        let (fetch, rights, topics) = (fetch.clone(), Arc::clone(rights), Arc::clone(topics));
        let evaluated = context.supervisor.blocking_low_priority("fetch", move || {
            let request = request(&fetch)?.readable_by(&rights);
            let page = evaluate(&request, &topics);
            Ok::<_, InvalidRequest>((request, page))
        });
        evaluated.await.map_err(|_| stopped())??
    };
    let rows = page.topics.iter().map(|topic| row(&request, topics, topic)).collect();
    Ok(Answer::Rows { rows, more: page.has_more })
}

/// Waits for a permit to evaluate a large read. The read keeps `view` in memory meanwhile, so it may have to give way.
pub(crate) async fn turn<'a>(
    context: &GatewayContext,
    permits: &'a FairSemaphore,
    principal: &Arc<str>,
    view: &Machine,
) -> Result<FairPermit<'a>, InvalidRequest> {
    let mut acquiring = std::pin::pin!(permits.acquire(principal));
    if let Some(Some(permit)) = futures::future::poll_immediate(&mut acquiring).await {
        return Ok(permit);
    }
    let held = context.hold(Log::Cluster, view.clone());
    let permit = tokio::select! {
        biased;
        permit = acquiring => permit,
        () = held.released() => None,
    };
    let text = "too many large reads are pending; try again later";
    permit.ok_or_else(|| InvalidRequest::new(ErrorCode::Overloaded, text))
}

/// Rows of a fetch that are sent in the reply; more are sent on a bulk stream.
pub(crate) const INLINE_ROWS_BYTES_MAX: usize = 64 * 1024;

/// Estimated bytes of rows in a message.
pub(crate) fn rows_bytes(rows: &[Row]) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let bytes = |row: &Row| 64 + row.path.len() + length(&row.value) + length(&row.headers);
    rows.iter().map(bytes).sum()
}

fn evaluate(request: &FetchRequest, topics: &AllTopics) -> FetchPage {
    let parts = TreeParts::of(topics.tree.as_deref());
    request.evaluate(|range: PathRange| topics.seen(&parts, range))
}

fn row(request: &FetchRequest, topics: &AllTopics, fetched: &Fetched) -> Row {
    let info = &fetched.info;
    let specification = if request.properties() {
        wire_specification(&info.specification)
    } else {
        let topic_type = info.specification.topic_type().code();
        WireSpecification { topic_type, properties: std::collections::BTreeMap::new() }
    };
    let topic = topics.get(info.id);
    let is_derived = |topic: &Topic| !topics.replicated.topics().is_written(topic.info());
    let derived = (request.properties() && topic.is_some_and(is_derived)).then_some(true);
    let topic = topic.filter(|topic| topic.value().is_some());
    let headers = topic.map(Topic::headers).filter(|headers| !headers.is_empty());
    let headers = headers.filter(|_| fetched.value.is_some());
    Row {
        path: info.path.to_string(),
        topic: info.id,
        specification,
        value: fetched.value.clone(),
        version: topic.map(Topic::version),
        size: fetched.value_bytes.filter(|_| topic.is_some()).map(|bytes| bytes as u64),
        headers: headers.map(|headers| Bytes::copy_from_slice(headers.as_bytes())),
        derived,
    }
}

fn request(fetch: &Fetch) -> Result<FetchRequest, InvalidRequest> {
    let invalid = |text: String| InvalidRequest::new(ErrorCode::InvalidFetch, text);
    let mut request = FetchRequest::new(translate::selector(&fetch.selector)?);
    if let Some(from) = &fetch.from {
        request = match bound(from)? {
            RangeBound::Included(path) => request.from(path),
            RangeBound::Excluded(path) => request.after(path),
            RangeBound::Unbounded => request,
        };
    }
    if let Some(to) = &fetch.to {
        request = match bound(to)? {
            RangeBound::Included(path) => request.to(path),
            RangeBound::Excluded(path) => request.before(path),
            RangeBound::Unbounded => request,
        };
    }
    let known = |code: &u8| {
        TopicType::from_code(*code).ok_or_else(|| invalid(format!("there is no topic type {code}")))
    };
    if !fetch.topic_types.is_empty() {
        let types: BTreeSet<TopicType> =
            fetch.topic_types.iter().map(known).collect::<Result<_, _>>()?;
        request = request.topic_types(types).map_err(|error| invalid(error.to_string()))?;
    }
    if let Some(code) = &fetch.values {
        let read_as = match *code {
            0 => ReadAs::Bytes,
            code if code == TopicType::Json.code() => ReadAs::Json,
            // Every topic's value can be read as its bytes.
            code if code == TopicType::Binary.code() => ReadAs::Bytes,
            _ => ReadAs::Exactly(known(code)?),
        };
        request = request.with_values(read_as).map_err(|error| invalid(error.to_string()))?;
    }
    if fetch.properties {
        request = request.with_properties();
    }
    if fetch.sizes {
        request = request.with_sizes();
    }
    request = match fetch.limit {
        Some(Limit::First(count)) => request.first(count as usize),
        Some(Limit::Last(count)) => request.last(count as usize),
        None => request,
    };
    if let Some(bytes) = fetch.bytes_max {
        request = request.maximum_result_bytes(bytes as usize);
    }
    if let Some(branches) = fetch.deep_branches {
        request = request.limit_deep_branches(branches.depth as usize, branches.limit as usize);
    }
    Ok(request)
}

fn bound(
    bound: &Bound,
) -> Result<RangeBound<quorate_domain::topic::path::TopicPath>, InvalidRequest> {
    let path = translate::path(&bound.path)?;
    Ok(if bound.inclusive { RangeBound::Included(path) } else { RangeBound::Excluded(path) })
}
