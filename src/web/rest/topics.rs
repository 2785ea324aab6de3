//! Many topics: `GET` and `DELETE /v1/topics?select=…`.

use axum::body::Body;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};

use crate::pool::{Page, Requester};
use crate::problem::Problem;
use crate::rest::accept::prefers_lines;
use crate::rest::conditions::condition;
use crate::rest::target::Parameters;
use crate::rest::topic::{Removed, conditional_removal, removed};
use crate::rest::value::text_of;
use crate::rest::{json, json_text, paced};
use crate::unread;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::json::export::{EventHead, Mark, exact_text};
use quorate_domain::topic::specification::TopicType;
use quorate_gateway::context::memory_claim::MemoryClaim;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::json::{SeriesExport, put, put_text, put_value};
use quorate_protocol::read::{Bound, Fetch, Level, Limit, Row};
use quorate_runtime::clock::wall_time_text;
use quorate_runtime::memory::Share;

/// JSON values, a line for each.
pub(super) const NDJSON: &str = "application/x-ndjson";
/// Topics of one answer, unless the request says how many.
const TOPICS_PER_PAGE: u32 = 1_000;

/// A listing, page by page. The next page is read when the connection has taken the last one: a listing that held a
/// permit for rows and waited for another could wait for ever, beside others that do the same.
struct Pages {
    requester: Requester,
    fetch: Fetch,
    with_text: bool,
    /// Topics that may still be written; none: all.
    left: Option<u32>,
    /// The first page, which was read before the answer began.
    first: Option<Page>,
    has_more: bool,
    /// The permit of the page that is being sent.
    sent: Option<Share>,
    /// The time series whose events come next. It ends its page, because its events need permits of their own.
    series: Option<ListedSeries>,
    /// The memory of the events that are being sent.
    claim: MemoryClaim,
}

struct ListedSeries {
    /// Its value is dropped when its line has been written.
    row: Row,
    is_begun: bool,
    export: SeriesExport,
}

/// Lists topics: a page in JSON, or all of them in lines.
pub(super) async fn fetch(
    mut requester: Requester,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let parameters = Parameters::read(
        uri.query(),
        &["select", "values", "text", "limit", "after", "read", "at_least"],
    )?;
    requester.freshness = parameters.freshness()?;
    let values = parameters.one::<bool>("values")?.unwrap_or_default().then_some(0);
    let with_text = parameters.one::<bool>("text")?.unwrap_or_default();
    let limit = parameters.one::<u32>("limit")?;
    let after = parameters.one::<String>("after")?;
    let mut fetch = Fetch {
        selector: parameters.selector()?,
        from: after.map(|path| Bound { path, inclusive: false }),
        values,
        properties: true,
        limit: Some(Limit::First(limit.unwrap_or(TOPICS_PER_PAGE))),
        ..Fetch::default()
    };
    let by_accept = [(header::VARY, "Accept")];
    if prefers_lines(&headers) {
        // Only its size limits a page.
        fetch.limit = limit.map(Limit::First);
        let first = Some(requester.fetch(&fetch).await?);
        // The node that has answered the first read has the same writes for all others.
        if requester.freshness.0 == Level::Linearizable {
            requester.freshness.0 = Level::Local;
        }
        let (left, has_more, sent, claim) = (limit, true, None, requester.claim()?);
        let lines =
            Pages { requester, fetch, with_text, left, first, has_more, sent, series: None, claim }
                .lines();
        return Ok((by_accept, [(header::CONTENT_TYPE, NDJSON)], lines).into_response());
    }
    let Page { rows, more, held, .. } = requester.fetch(&fetch).await?;
    let mut body = BytesMut::from(&b"{\"topics\":["[..]);
    for (at, row) in rows.iter().enumerate() {
        if at > 0 {
            body.put_u8(b',');
        }
        let mark = match values {
            Some(_) if has_events(row) => Mark::EventsOmitted,
            Some(_) => mark_of(row),
            None => Mark::None,
        };
        put_row(&mut body, row, with_text, mark);
    }
    body.put_slice(if more { b"],\"more\":true}" } else { b"],\"more\":false}" });
    let next = rows.last().filter(|_| more).map(|last| {
        let link = format!("</v1/topics?{}>; rel=\"next\"", parameters.with("after", &last.path));
        [(header::LINK, link)]
    });
    // The length lets a client notice an answer that was cut off.
    let length = [(header::CONTENT_LENGTH, body.len())];
    Ok((by_accept, next, length, json_text(paced(&requester, body.freeze(), held))).into_response())
}

impl Pages {
    /// A line for each topic, and for each event of a time series.
    fn lines(self) -> Body {
        unread::body(futures::stream::unfold(self, |mut pages| async move {
            drop(pages.sent.take());
            let mut lines = BytesMut::new();
            let written = match pages.series.take() {
                Some(series) => pages.put_events(&mut lines, series).await,
                None => match pages.next().await? {
                    Ok(page) => pages.put_page(&mut lines, page).await,
                    Err(problem) => Err(problem),
                },
            };
            if let Err(problem) = written {
                (pages.has_more, pages.series) = (false, None);
                lines.clear();
                put_error(&mut lines, &problem);
            }
            Some((lines.freeze(), pages))
        }))
    }

    fn exports_events(&self, row: &Row) -> bool {
        self.fetch.values.is_some() && has_events(row)
    }

    async fn put_page(&mut self, lines: &mut BytesMut, mut page: Page) -> Result<(), Problem> {
        let ends_with_series = page.rows.last().is_some_and(|row| self.exports_events(row));
        let series = page.rows.pop_if(|_| ends_with_series);
        self.hold(series.as_ref().and_then(|row| row.value.as_ref()).map_or(0, Bytes::len)).await?;
        let (with_text, with_values) = (self.with_text, self.fetch.values.is_some());
        let encode = || {
            for row in &page.rows {
                put_row(lines, row, with_text, if with_values { mark_of(row) } else { Mark::None });
                lines.put_u8(b'\n');
            }
        };
        self.requester.body_turns().compute(encode).await;
        self.sent = page.held;
        self.series = series.map(|row| ListedSeries {
            export: SeriesExport::new(row.path.clone()),
            is_begun: false,
            row,
        });
        Ok(())
    }

    /// Writes the next page of a time series.
    async fn put_events(
        &mut self,
        lines: &mut BytesMut,
        mut series: ListedSeries,
    ) -> Result<(), Problem> {
        while let Some(read) = series.export.next_read() {
            match self.requester.time_series(&read).await {
                Ok(page) => series.export.answer(page),
                Err(problem) => match problem.code {
                    ErrorCode::PermissionDenied if series.export.continues_without_permission() => {
                    }
                    // The series was removed after it had been listed.
                    ErrorCode::NoSuchTopic => return Ok(()),
                    _ => return Err(problem),
                },
            }
        }
        let with_text = self.with_text;
        self.requester.body_turns().compute(|| series.put(lines, with_text)).await;
        self.hold(lines.len()).await?;
        self.series = (!series.export.is_done()).then_some(series);
        Ok(())
    }

    async fn hold(&mut self, bytes: usize) -> Result<(), Problem> {
        let text = "the node has no memory for the events of a time series; try again later";
        self.claim.resize_soon(bytes).await.map_err(|_| Problem::new(ErrorCode::Overloaded, text))
    }

    /// Reads the next page; none after the last.
    async fn next(&mut self) -> Option<Result<Page, Problem>> {
        let read = match self.first.take() {
            Some(first) => Ok(first),
            None if self.has_more => self.requester.fetch(&self.fetch).await,
            None => return None,
        };
        Some(read.and_then(|mut page| {
            let series = page.rows.iter().position(|row| self.exports_events(row));
            if let Some(at) = series {
                page.more |= at + 1 < page.rows.len();
                page.rows.truncate(at + 1);
            }
            let written = u32::try_from(page.rows.len()).unwrap_or(u32::MAX);
            self.left = self.left.map(|left| left.saturating_sub(written));
            self.has_more = page.more && self.left != Some(0);
            // The rows after a series are read again, so the size of a page follows the distance between series.
            let is_limited = series.is_some() || self.fetch.limit.is_some();
            let fitting = is_limited.then(|| written.saturating_mul(2).max(1));
            self.fetch.limit = self.left.into_iter().chain(fitting).min().map(Limit::First);
            match page.rows.last() {
                Some(last) => {
                    self.fetch.from = Some(Bound { path: last.path.clone(), inclusive: false });
                }
                None if self.has_more => {
                    let text = "none of the first topics matches the selector: start further on with ?after=PATH";
                    return Err(Problem::new(ErrorCode::Overloaded, text));
                }
                None => {}
            }
            Ok(page)
        }))
    }
}

impl ListedSeries {
    fn put(&mut self, lines: &mut BytesMut, with_text: bool) {
        if !std::mem::replace(&mut self.is_begun, true) {
            put_row(lines, &self.row, with_text, Mark::Events(self.export.count()));
            lines.put_u8(b'\n');
            self.row.value = None;
        }
        let code = self.row.specification.topic_type;
        let topic_type = TopicType::from_code(code).unwrap_or(TopicType::Binary);
        for event in self.export.take() {
            let head = EventHead {
                path: &self.row.path,
                topic_type,
                sequence: event.sequence,
                time: &wall_time_text(event.timestamp_ms),
                author: &event.author,
                edits: event.original,
            };
            let mut value = BytesMut::new();
            put_value_fields(&mut value, code, event.value.as_deref(), with_text);
            lines.put_slice(head.line("path", &String::from_utf8_lossy(&value)).as_bytes());
            lines.put_u8(b'\n');
        }
    }
}

fn has_events(row: &Row) -> bool {
    row.derived.is_none() && row.specification.properties.contains_key("TIME_SERIES")
}

/// The mark of a topic that has no events.
fn mark_of(row: &Row) -> Mark {
    row.derived.map_or(Mark::None, |_| Mark::Derived)
}

/// Appends the field `value`, and `text` where it is needed or asked for.
fn put_value_fields(buffer: &mut BytesMut, code: u8, value: Option<&[u8]>, with_text: bool) {
    buffer.put_slice(b"\"value\":");
    put_value(buffer, code, value);
    let topic_type = TopicType::from_code(code);
    if with_text && let Some(text) = value.and_then(|value| text_of(topic_type, value)) {
        buffer.put_slice(b",\"text\":");
        put_text(buffer, text);
    } else if let Some(topic_type) = topic_type {
        buffer.put_slice(exact_text(topic_type, value).as_bytes());
    }
}

/// Appends a topic: `{"path":"…","type":"…","properties":{…},"value":…,"headers":{…},"version":"…"}`, without what it has not.
/// `POST /v1/updates` takes such lines. `with_text` adds the field `text` to a binary value that is valid UTF-8.
fn put_row(buffer: &mut BytesMut, row: &Row, with_text: bool, mark: Mark) {
    let topic_type = row.specification.topic_type;
    let name = TopicType::from_code(topic_type).map_or("unknown", TopicType::name);
    buffer.put_slice(b"{\"path\":");
    put_text(buffer, &row.path);
    buffer.put_slice(b",\"type\":");
    put_text(buffer, name);
    if !row.specification.properties.is_empty() {
        buffer.put_slice(b",\"properties\":");
        put(buffer, &row.specification.properties);
    }
    if let Some(value) = &row.value {
        buffer.put_u8(b',');
        put_value_fields(buffer, topic_type, Some(value), with_text);
    }
    let headers = row.headers.as_deref().and_then(|headers| Headers::from_bytes(headers).ok());
    if let Some(headers) = headers.filter(|headers| !headers.is_empty()) {
        buffer.put_slice(b",\"headers\":");
        put(buffer, &headers);
    }
    if let Some(version) = row.version {
        buffer.put_slice(format!(",\"version\":\"{version}\"").as_bytes());
    }
    buffer.put_slice(mark.field().as_bytes());
    buffer.put_u8(b'}');
}

/// Appends a line that says why something has failed.
pub(super) fn put_error(buffer: &mut BytesMut, problem: &Problem) {
    buffer.put_slice(format!("{{\"error\":{}}}\n", problem.to_json()).as_bytes());
}

/// Removes all topics that are selected.
pub(super) async fn remove(
    requester: Requester,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let selector = Parameters::read(uri.query(), &["select"])?.selector()?;
    // `If-Match: *` holds for all that is removed.
    if !condition(&headers)?.constraint.is_empty() {
        return Err(conditional_removal());
    }
    let (mut total, mut from) = (0_u64, None);
    loop {
        let command = ClientCommand::RemoveTopics { selector: selector.clone(), from };
        let answer = requester.command(&command, None).await;
        let (count, next) = removed(answer.map_err(|problem| broken_off(problem, total))?);
        total += u64::from(count);
        if next.is_none() {
            return Ok(json(&Removed { removed: total }));
        }
        from = next;
    }
}

/// Why a removal has ended after so many topics. What the problem says of the last command does not hold for all.
fn broken_off(problem: Problem, removed: u64) -> Problem {
    if removed == 0 {
        return problem;
    }
    let text = format!("{removed} topics have been removed, and more may remain");
    Problem { detail: problem.code.explained(&text), ..problem }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::{Index, TopicId};
    use quorate_protocol::topic::WireSpecification;

    #[test]
    fn a_removal_that_breaks_off_says_how_much_it_has_removed() {
        let refused = Problem::new(ErrorCode::Inquorate, "nothing was changed");
        assert_eq!(broken_off(refused.clone(), 0), refused);
        let expected = "the node does not see a quorum (503): \
            1000 topics have been removed, and more may remain";
        let detail = expected.to_owned();
        assert_eq!(broken_off(refused.clone(), 1_000), Problem { detail, ..refused });
    }

    #[test]
    fn a_topic_is_written_with_what_it_has() {
        let specification =
            WireSpecification { topic_type: 1, properties: std::collections::BTreeMap::new() };
        let mut row = Row {
            path: "a/\"b\"".to_owned(),
            topic: TopicId(1),
            specification,
            value: Some(Bytes::from_static(b"x\ny")),
            version: Some(Index::new(78, 3)),
            size: None,
            headers: None,
            derived: None,
        };
        let written = |row: &Row| {
            let mut buffer = BytesMut::new();
            put_row(&mut buffer, row, false, Mark::None);
            String::from_utf8(buffer.to_vec()).unwrap()
        };
        let all = r#"{"path":"a/\"b\"","type":"string","value":"x\ny","version":"78.3"}"#;
        assert_eq!(written(&row), all);
        row.specification.properties.insert("PRIORITY".to_owned(), "high".to_owned());
        row.headers = Some(Headers::new([("unit", "oz")]).unwrap().as_bytes().to_vec().into());
        let all = concat!(
            r#"{"path":"a/\"b\"","type":"string","properties":{"PRIORITY":"high"},"value":"x\ny","#,
            r#""headers":{"unit":"oz"},"version":"78.3"}"#
        );
        assert_eq!(written(&row), all);
        row.specification.properties.clear();
        (row.value, row.version, row.headers) = (None, None, None);
        row.specification.topic_type = 5;
        assert_eq!(written(&row), r#"{"path":"a/\"b\"","type":"double"}"#);
    }
}
