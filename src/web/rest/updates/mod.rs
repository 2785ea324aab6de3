//! Many values in one request: `POST /v1/updates`, a line for each, and an answer line for each in order.
//!
//! Lines are sent on as they come, without waiting for the answers of those before. Many programs read
//! nothing of an answer until they have sent everything, so answers wait here meanwhile.

mod events;
mod lines;
mod other_formats;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Extension;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use tokio::sync::mpsc;
use xxhash_rust::xxh3::xxh3_64;

use self::events::LastSeries;
use self::lines::{Lines, RawLine};
use self::other_formats::{BYTE_ORDER_MARK, HistoryOrder, named_refusal, refusal_of_body};
use crate::client_stream::ClientConnection;
use crate::pool::{Order, Requester, Submitted};
use crate::problem::Problem;
use crate::rest::answers::{ANSWERS_BYTES_MAX, Answers, DETAIL_MAX};
use crate::rest::body_encoding::check_charset;
use crate::rest::target::Parameters;
use crate::rest::topics::NDJSON;
use crate::rest::value::other_type;
use crate::unread;
use quorate_domain::removal::imported::borrowed_rights;
use quorate_domain::topic::json::export::Mark;
use quorate_domain::topic::json::topic_line::{FieldSet, TopicLine, TopicLineError};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_gateway::tcp::REFUSED_PAUSE;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::record::{Target, put_record_with};
use quorate_protocol::topic::{WireSpecification, WireValue};
use quorate_runtime::clock::Clock;

/// The size of the parts in which the answers are passed to the connection.
const PART_BYTES: usize = 64 * 1024;
/// Lines of one request that have been sent on and are not answered.
const UNANSWERED_MAX: usize = 256;
/// Added topics whose types a request remembers: those of all unanswered lines, with the one that is being sent on and the one
/// whose answer is awaited.
const ADDED_MAX: usize = UNANSWERED_MAX + 2;
/// With more answers that wait the request claims memory for them.
const ANSWERS_BYTES_FREE: usize = 16 * 1024;
/// How long a request waits for a client that reads none of so many answers, before it says that no more lines are carried out.
const UNREAD_TIME: Duration = Duration::from_secs(20);
/// How often a request that was denied memory asks again.
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);
/// Refused lines never wait for the log, so a request yields after so many of them.
const REFUSALS_PER_TURN: u64 = 16;
/// Parts of the answer that the connection has not taken.
const PARTS_MAX: usize = 1;

/// A line whose answer has not been written yet.
struct SentLine {
    /// Counted from 1, with the empty lines.
    number: u64,
    /// Its command, and the fields that have no effect. The line of a derived topic has none.
    outcome: Result<Option<(Submitted, FieldSet)>, Problem>,
}

/// The topics that the last lines have added, by the hashes of their paths: the node does not know them before it has applied
/// these lines.
#[derive(Debug, Default)]
struct Added {
    topics: VecDeque<(u64, AddedTopic)>,
    /// The node knows every topic that was added before so many parts of the body had come.
    known_parts: u64,
}

#[derive(Debug, Clone, Copy)]
struct AddedTopic {
    topic_type: TopicType,
    has_properties: bool,
}

impl Added {
    fn at(&self, path: &TopicPath) -> Option<AddedTopic> {
        let path = xxh3_64(path.as_str().as_bytes());
        let mut newest = self.topics.iter().rev();
        newest.find(|(other, _)| *other == path).map(|(_, topic)| *topic)
    }

    fn add(&mut self, path: &TopicPath, topic: AddedTopic) {
        if self.topics.len() == ADDED_MAX {
            self.topics.pop_front();
        }
        self.topics.push_back((xxh3_64(path.as_str().as_bytes()), topic));
    }

    /// What a line says of its topic, which is added if it is not there, or else compared. None: that agrees with every
    /// topic of the type.
    fn specification(
        &mut self,
        line: &TopicLine<'_>,
        topic_type: TopicType,
        is_there: bool,
    ) -> Result<Option<WireSpecification>, TopicLineError> {
        let (properties, earlier) = (line.properties()?, self.at(&line.path));
        let has_properties = !properties.is_empty();
        if !is_there && (has_properties || earlier.is_none()) {
            self.add(&line.path, AddedTopic { topic_type, has_properties });
        }
        let is_new = !is_there && !earlier.is_some_and(|topic| topic.has_properties);
        let specification = WireSpecification { topic_type: topic_type.code(), properties };
        Ok((has_properties || is_new).then_some(specification))
    }
}

/// Sets the topics that the lines of the body name.
pub(super) async fn apply(
    mut requester: Requester,
    Extension(connection): Extension<Arc<ClientConnection>>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let trusts_policies =
        Parameters::read(uri.query(), &["trust_policies"])?.one("trust_policies")? == Some(true);
    // A line that is not UTF-8 is refused by itself.
    check_charset(&headers, b"")?;
    let in_memory = connection.take_body(&body)?;
    connection.begin_request(true);
    let account = requester.account().ok_or_else(|| Problem::of(ErrorCode::Internal))?;
    let mut claim = requester.claim()?;
    let timeout = requester.context().gateway.limits.body_timeout;
    let mut lines =
        Lines::of(unread::request_body(body), account, timeout).counted_as(requester.upload());
    // Read before the answer begins: a client may wait for "100 Continue".
    let first = Box::pin(lines.next()).await;
    let (answers, parts) = mpsc::channel(PARTS_MAX);
    let supervisor = requester.context().gateway.supervisor.clone();
    supervisor.spawn("web updates", async move {
        let (submitted, unanswered) = mpsc::channel(UNANSWERED_MAX);
        let submit = requester.turns().run(Box::pin(submit_all(
            &mut requester,
            trusts_policies,
            first,
            lines,
            submitted,
        )));
        let answer = answer_all(unanswered, answers.clone(), |bytes| claim.resize(bytes).is_ok());
        while_read(answers, async { tokio::join!(submit, answer) }).await;
        drop(in_memory);
    });
    let begin = (parts, connection);
    let parts = futures::stream::unfold(begin, |(mut parts, connection)| async move {
        let part: Bytes = parts.recv().await?;
        connection.authenticated();
        Some((part, (parts, connection)))
    });
    Ok(([(header::CONTENT_TYPE, NDJSON)], unread::body(parts)).into_response())
}

/// Does the work of a request until its client is gone. Otherwise any number of such requests could wait for the log, or for
/// places among those of their principal.
async fn while_read(answers: mpsc::Sender<Bytes>, work: impl Future<Output = ((), ())>) {
    tokio::select! {
        // What does not have to wait is done all the same.
        biased;
        ((), ()) = work => {}
        () = answers.closed() => {}
    }
}

/// Sends lines on until there are no more, nobody reads the answers, or the credentials are no longer valid.
async fn submit_all(
    requester: &mut Requester,
    trusts_policies: bool,
    first: Option<Result<RawLine, Problem>>,
    mut lines: Lines,
    submitted: mpsc::Sender<SentLine>,
) {
    if let Some(Ok(line)) = &first
        && let Some(refusal) = refusal_of_body(&line.text)
    {
        // Nobody reads the answers if this fails.
        let _unread =
            submitted.send(SentLine { number: lines.number(), outcome: Err(refusal) }).await;
        drop((first, submitted));
        return lines.skip_all().await;
    }
    let (mut next, mut added) = (first, Added::default());
    let (mut order, mut series) = (HistoryOrder::default(), LastSeries::default());
    let mut refusals = 0_u64;
    while let Some(line) = next {
        // Before the line is carried out: its answer must not be lost.
        let Ok(place) = submitted.reserve().await else {
            // The client waits until all has been read, and reads why no more is carried out.
            return lines.skip_all().await;
        };
        let (opened, is_unread) = (requester.open().await, line.is_err());
        let sent = match opened.and(line) {
            Ok(line) => {
                let sent =
                    submit(requester, trusts_policies, &mut series, &mut added, &mut order, &line)
                        .await;
                // Not before there was room for the value.
                drop(line.place);
                sent
            }
            Err(problem) => Err(problem),
        };
        // Each further line would show the refused credentials again, as somebody does who guesses.
        let is_refused = |problem: &Problem| problem.status == StatusCode::UNAUTHORIZED;
        let is_last = is_unread || sent.as_ref().is_err_and(is_refused);
        refusals += u64::from(sent.is_err());
        if sent.is_err()
            && refusals.is_multiple_of(REFUSALS_PER_TURN)
            && let Some(account) = requester.account()
        {
            account.yield_turn().await;
        }
        let outcome = sent.map_err(|problem| {
            let detail = problem.detail.chars().take(DETAIL_MAX).collect();
            Problem { detail, ..problem }
        });
        place.send(SentLine { number: lines.number(), outcome });
        if is_last {
            // The rest of the body is not read, so the connection ends with the answer, whose head does not say so. The pause
            // comes before both: after it, a client could have sent another request that nobody reads.
            drop(lines);
            requester.context().gateway.shutdown.pause(REFUSED_PAUSE).await;
            return;
        }
        next = lines.next().await;
    }
}

/// Writes the answers in the order of the lines.
async fn answer_all(
    mut unanswered: mpsc::Receiver<SentLine>,
    parts: mpsc::Sender<Bytes>,
    mut claim: impl FnMut(usize) -> bool,
) {
    let (mut answers, mut is_over) = (Answers::default(), false);
    let mut most = ANSWERS_BYTES_FREE;
    // When there was no more room, if the client has read nothing since.
    let mut full_at = None;
    while !(is_over && answers.is_empty()) {
        if answers.bytes() >= most && most < ANSWERS_BYTES_MAX && claim(2 * most) {
            most *= 2;
            continue;
        }
        let (has_room, now) = (answers.bytes() < most, Clock::system().now());
        full_at = if has_room { None } else { full_at.or(Some(now)) };
        let unread_until = full_at.unwrap_or(now) + UNREAD_TIME;
        tokio::select! {
            place = parts.reserve(), if !answers.is_empty() => {
                // The client is gone.
                let Ok(place) = place else { return };
                place.send(answers.take(PART_BYTES));
                full_at = None;
                if answers.bytes() < ANSWERS_BYTES_FREE && most > ANSWERS_BYTES_FREE {
                    answers.shrink();
                    most = ANSWERS_BYTES_FREE;
                    claim(0);
                }
            }
            next = unanswered.recv(), if has_room && !is_over => match next {
                Some(submitted) => put_answer(&mut answers, submitted).await,
                None => is_over = true,
            },
            () = tokio::time::sleep(CLAIM_INTERVAL), if !has_room && !is_over && most < ANSWERS_BYTES_MAX => {}
            () = tokio::time::sleep_until(unread_until), if !has_room && !is_over => {
                end_unread(&mut answers, &mut unanswered).await;
                is_over = true;
            }
        }
    }
}

/// Ends a request whose client reads none of many answers: those to lines that are under way, and why there are no others.
async fn end_unread(answers: &mut Answers, unanswered: &mut mpsc::Receiver<SentLine>) {
    unanswered.close();
    while let Some(submitted) = unanswered.recv().await {
        put_answer(answers, submitted).await;
    }
    let text = "this line and the following lines were not applied, because too many responses are unread: send the \
         lines again, and read the responses while sending";
    answers.rest_refused(&Problem::new(ErrorCode::TooManyRequests, text));
}

/// Adds the answer to a line.
async fn put_answer(answers: &mut Answers, SentLine { number, outcome }: SentLine) {
    let answer = match outcome {
        Ok(None) => return answers.derived(number),
        Ok(Some((submitted, ignored))) => {
            submitted.answer().await.map(|answer| (answer.index, ignored))
        }
        Err(problem) => Err(problem),
    };
    match answer {
        Ok((index, ignored)) => answers.done(number, index, ignored),
        Err(problem) => answers.refused(number, &problem),
    }
}

/// Has a line carried out.
async fn submit(
    requester: &mut Requester,
    trusts_policies: bool,
    series: &mut LastSeries,
    added: &mut Added,
    history: &mut HistoryOrder,
    RawLine { text, parts, .. }: &RawLine,
) -> Result<Option<(Submitted, FieldSet)>, Problem> {
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let line = TopicLine::read(text);
    let line = line.map_err(|error| named_refusal(text).unwrap_or_else(|| refused(error)))?;
    if let Some(name) = line.unknown() {
        let text = format!("a line has no field {name:?}: see /openapi.json");
        return Err(Problem::new(ErrorCode::Malformed, text));
    }
    history.check(&line)?;
    let (mark, event_ms) = (line.mark().map_err(refused)?, line.event_time_ms().map_err(refused)?);
    if mark == Mark::Derived {
        return Ok(None);
    }
    let properties = line.properties().map_err(refused)?;
    if !trusts_policies && let Some(reason) = borrowed_rights(&properties) {
        let text = format!(
            "the topic was not loaded, because {reason}; if you trust this property, add ?trust_policies=true"
        );
        return Err(Problem::new(ErrorCode::InvalidSpecification, text));
    }
    let key = line.key().map_err(refused)?;
    let key = key.map(|key| requester.key_for(key.as_bytes(), &[text.trim_ascii()])).transpose()?;
    let path = &line.path;
    let earlier = added.at(path).map(|topic| topic.topic_type);
    // Once for all lines that have come together: thousands may add topics.
    let begins_series =
        matches!(mark, Mark::Events(_)) || event_ms.is_some() && !series.is_at(path);
    if added.known_parts < *parts
        && (begins_series || earlier.is_none() && requester.type_at(path).is_none())
    {
        requester.catch_up().await?;
        added.known_parts = *parts;
    }
    if begins_series {
        series.begin(requester, path);
    }
    let existing = requester.type_at(path);
    let topic_type = match line.topic_type().map_err(refused)? {
        // A line describes its topic, so that an import does not change the types of values.
        Some(named) => match existing.filter(|existing| *existing != named) {
            Some(other) => return Err(other_type(other)),
            None => named,
        },
        None => existing.or(earlier).unwrap_or(TopicType::Json),
    };
    let value = line.value(topic_type).map_err(refused)?;
    let value = WireValue { value_type: topic_type.code(), bytes: value };
    let specification =
        added.specification(&line, topic_type, existing.is_some()).map_err(refused)?;
    let path = path.to_string();
    // In a time series, the null value would be an event.
    let takes_null = topic_type.allows_null() && !properties.contains_key("TIME_SERIES");
    let (command, record) = if let Some(time_ms) = event_ms {
        series.check(time_ms)?;
        (Some(ClientCommand::AppendEvent { path, value, timestamp_ms: Some(time_ms) }), None)
    } else if matches!(mark, Mark::Events(1..)) || line.json().is_none() && !takes_null {
        // A topic that never had a value, or whose value is the last of the events that follow.
        let command = match specification {
            Some(specification) => ClientCommand::AddTopic { path, specification },
            None => ClientCommand::OpenTopic { path },
        };
        (Some(command), None)
    } else if let Some(record) = record_with_headers(&line, &value).map_err(refused)? {
        // The log has headers in the records of updates only, which add no topic.
        let add = |specification| ClientCommand::AddTopic { path, specification };
        (specification.map(add), Some(record))
    } else {
        let constraint = Vec::new();
        (Some(ClientCommand::SetTopic { path, specification, constraint, value, add: None }), None)
    };
    let mut sent: Option<Submitted> = None;
    let view = key.map(|key| (key, requester.context().gateway.replication.shared_view()));
    let is_repeated = view.is_some_and(|(key, view)| view.keyed_answer(key).is_some());
    let orders = match record {
        // A repetition must not add a topic again that was removed since.
        Some(record) => [
            command.filter(|_| !is_repeated).map(Order::from),
            Some(Order::Update(record).with_key(key)),
        ],
        None => [None, command.map(|command| Order::from(command).with_key(key))],
    };
    for order in orders.into_iter().flatten() {
        sent = Some(requester.submit(order).await?.after(sent));
    }
    Ok(Some((sent.ok_or_else(|| Problem::of(ErrorCode::Internal))?, line.ignored(topic_type))))
}

/// The record that sets a topic to a value with headers; none: the line has no headers.
fn record_with_headers(
    line: &TopicLine<'_>,
    value: &WireValue,
) -> Result<Option<Bytes>, TopicLineError> {
    let headers = line.headers()?;
    if headers.is_empty() {
        return Ok(None);
    }
    let options = UpdateOptions { headers, ..UpdateOptions::default() };
    let mut record = BytesMut::new();
    let target = Target::Path(line.path.clone());
    put_record_with(&mut record, &target, value.value_type, &options, value.bytes.as_deref());
    Ok(Some(record.freeze()))
}

/// Why a line is refused.
fn refused(error: TopicLineError) -> Problem {
    let code = match &error {
        TopicLineError::Path(_) => ErrorCode::InvalidPath,
        TopicLineError::Type(_) => ErrorCode::InvalidSpecification,
        TopicLineError::Value(_) | TopicLineError::NoText { .. } => ErrorCode::IncompatibleValue,
        TopicLineError::EventsOmitted | TopicLineError::Edit | TopicLineError::Time => {
            ErrorCode::Malformed
        }
        _ => {
            // The parser sees one line only, so its line number would mislead.
            let error = error.to_string().replace(" at line 1 column ", " at column ");
            let text = format!(
                "a line must be {{\"path\":…,\"value\":…}}, with an optional \"type\": {error}"
            );
            return Problem::new(ErrorCode::Malformed, text);
        }
    };
    Problem::new(code, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::supervisor::Supervisor;

    /// Refusals whose answers fit, at the least.
    const MANY: usize = ANSWERS_BYTES_MAX / 2 / size_of::<[u64; 8]>();

    /// What a client would read.
    type Unread = (mpsc::Sender<SentLine>, mpsc::Receiver<Bytes>);

    /// Has the answers to as many refused lines as possible wait for a client that reads nothing. Gives their number.
    async fn unread(supervisor: &Supervisor, has_memory: bool) -> (usize, Unread) {
        let (submitted, unanswered) = mpsc::channel(1);
        let (answers, parts) = mpsc::channel(PARTS_MAX);
        supervisor.spawn("answers", async move {
            answer_all(unanswered, answers, |_| has_memory).await;
        });
        let mut waiting = 0;
        loop {
            // No two in a row are equal, so that each takes room.
            let code = [ErrorCode::Malformed, ErrorCode::InvalidPath][waiting % 2];
            let outcome = Err(Problem::new(code, "x".repeat(DETAIL_MAX)));
            let refused = SentLine { number: waiting as u64 + 1, outcome };
            if submitted.send_timeout(refused, Duration::from_secs(1)).await.is_err() {
                return (waiting, (submitted, parts));
            }
            waiting += 1;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn answers_that_nobody_reads_are_bounded_and_need_memory() {
        let supervisor = Supervisor::new("test");
        let (waiting, _open) = unread(&supervisor, true).await;
        assert!((MANY..20 * MANY).contains(&waiting), "{waiting}");
        let (waiting, _open) = unread(&supervisor, false).await;
        assert!(waiting < 4 * ANSWERS_BYTES_FREE / DETAIL_MAX + 2, "{waiting}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_nothing_for_too_long_reads_in_the_end_which_lines_were_left_out() {
        let supervisor = Supervisor::new("test");
        let (waiting, (submitted, mut parts)) = unread(&supervisor, true).await;
        tokio::time::timeout(2 * UNREAD_TIME, submitted.closed()).await.unwrap();
        let mut text = Vec::new();
        while let Some(part) = parts.recv().await {
            text.extend(part);
        }
        let text = String::from_utf8(text).unwrap();
        let last = text.lines().last().unwrap();
        assert_eq!(text.lines().count(), waiting + 1);
        assert!(last.contains("the following lines were not applied"), "{last}");
        assert!(last.ends_with(&format!("\"line\":{}}}", waiting + 1)), "{last}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_waits_ends_with_its_client() {
        let (answers, parts) = mpsc::channel(PARTS_MAX);
        let waiting = while_read(answers, std::future::pending());
        let leaving = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(parts);
        };
        let both = async { tokio::join!(waiting, leaving) };
        assert!(tokio::time::timeout(Duration::from_secs(9), both).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_continues_when_memory_becomes_free() {
        let (submitted, unanswered) = mpsc::channel(1);
        let (answers, _unread) = mpsc::channel(PARTS_MAX);
        let free_at = Clock::system().now() + UNREAD_TIME / 2;
        let sending = async {
            for number in 0..MANY {
                let code = [ErrorCode::Malformed, ErrorCode::InvalidPath][number % 2];
                let outcome = Err(Problem::new(code, "x".repeat(DETAIL_MAX)));
                assert!(
                    submitted.send(SentLine { number: number as u64 + 1, outcome }).await.is_ok()
                );
            }
        };
        tokio::select! {
            () = sending => {}
            () = answer_all(unanswered, answers, |_| Clock::system().now() >= free_at) => panic!("it has ended"),
        }
    }
}
