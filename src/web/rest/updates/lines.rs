//! The lines of a request's body, as they come.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::OwnedSemaphorePermit;

use crate::pool::Account;
use crate::pool::Upload;
use crate::problem::Problem;
use crate::rest::body_encoding::fault_of;
use crate::rest::in_time;
use quorate_domain::limits::VALUE_BYTES_MAX;
use quorate_protocol::ErrorCode;
use quorate_runtime::clock::Clock;

/// Bytes of one line: a value with its quotes and escapes, and its path.
const LINE_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// Empty lines in a row. A client may send one now and then for days; a compressed body can have billions.
const EMPTY_LINES_MAX: u32 = 1_000_000;
/// From so many bytes on a line is long.
const LONG_LINE_BYTES: usize = 64 * 1024;

/// The lines of a body.
pub(super) struct Lines {
    body: BodyDataStream,
    buffer: BytesMut,
    /// Bytes of the buffer in which there is no line end.
    searched: usize,
    is_over: bool,
    /// Of the principal, which has so many places for lines, and few for long ones.
    account: Arc<Account>,
    timeout: Duration,
    /// Parts of the body that have come.
    parts: u64,
    /// See [`Self::number`].
    number: u64,
    upload: Upload,
}

/// One line as it has come.
pub(super) struct RawLine {
    pub(super) text: Bytes,
    /// Parts of the body that had come with its end.
    pub(super) parts: u64,
    /// Among those of its principal.
    pub(super) place: Option<OwnedSemaphorePermit>,
}

impl Lines {
    /// `timeout`: what a line may take once it has begun.
    pub(super) fn of(body: Body, account: Arc<Account>, timeout: Duration) -> Self {
        let (body, buffer) = (body.into_data_stream(), BytesMut::new());
        Self {
            body,
            buffer,
            searched: 0,
            is_over: false,
            account,
            timeout,
            parts: 0,
            number: 0,
            upload: Upload::default(),
        }
    }

    /// Makes long lines wait for memory.
    pub(super) fn counted_as(self, upload: Upload) -> Self {
        Self { upload, ..self }
    }

    /// The number of the line that [`Self::next`] has returned or failed to read, counted from 1 with the empty lines.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// The next line without its end; none after the last. Empty lines are left out.
    pub(super) async fn next(&mut self) -> Option<Result<RawLine, Problem>> {
        let (mut place, mut is_long, mut until) = (None, false, None);
        let mut empty_lines = 0;
        self.number += 1;
        loop {
            if place.is_none() && !self.buffer.is_empty() {
                place = self.account.small_body().await;
            }
            while let Some(text) = self.take_line() {
                if text.trim_ascii().is_empty() {
                    empty_lines += 1;
                    if empty_lines > EMPTY_LINES_MAX {
                        let text = format!(
                            "the body has more than {EMPTY_LINES_MAX} consecutive empty lines"
                        );
                        return Some(Err(
                            self.give_up(Problem::new(ErrorCode::ValueTooLarge, text))
                        ));
                    }
                    self.number += 1;
                    continue;
                }
                if is_long {
                    // The memory of a long line is released with its place.
                    self.buffer = BytesMut::from(&self.buffer[..]);
                }
                return Some(Ok(RawLine { text, parts: self.parts, place }));
            }
            if self.is_over {
                return None;
            }
            if self.buffer.len() > LINE_BYTES_MAX {
                let text = format!("a line can have at most {LINE_BYTES_MAX} bytes");
                return Some(Err(self.give_up(Problem::new(ErrorCode::ValueTooLarge, text))));
            }
            if self.buffer.len() >= LONG_LINE_BYTES && !is_long {
                // It keeps its place among the short ones until then.
                let turn = self.upload.unless_overdue(self.account.large_body().map(Ok));
                match turn.await {
                    Ok(turn) => (place, is_long, until) = (turn, true, None),
                    Err(refusal) => return Some(Err(self.give_up(refusal))),
                }
            }
            let part = match self.buffer.is_empty() {
                true => {
                    // No line has begun, and none may for hours.
                    (place, is_long, until) = (None, false, None);
                    self.body.next().await
                }
                false => {
                    if is_long
                        && let Err(refusal) =
                            self.upload.admitted(LINE_BYTES_MAX, self.buffer.len()).await
                    {
                        return Some(Err(self.give_up(refusal)));
                    }
                    let begun = || Clock::system().now() + self.timeout;
                    let next = in_time(*until.get_or_insert_with(begun), self.body.next());
                    match self.upload.unless_overdue(next).await {
                        Ok(part) => part,
                        Err(late) => return Some(Err(self.give_up(late))),
                    }
                }
            };
            match part {
                Some(Ok(part)) => {
                    self.buffer.extend_from_slice(&part);
                    self.parts += 1;
                }
                // What has come of a line when the connection ended is not a line.
                Some(Err(error)) => {
                    let fault = fault_of(&error)?;
                    return Some(Err(self.give_up(fault)));
                }
                None => self.is_over = true,
            }
        }
    }

    /// Reads the rest without looking at it.
    pub(super) async fn skip_all(mut self) {
        (self.buffer, self.searched) = (BytesMut::new(), 0);
        self.upload = Upload::default();
        while let Some(Ok(_)) = self.body.next().await {}
    }

    /// Takes a line that is complete.
    fn take_line(&mut self) -> Option<Bytes> {
        let end = self.buffer.iter().skip(self.searched).position(|byte| *byte == b'\n');
        let line = match end {
            Some(end) => {
                let mut line = self.buffer.split_to(self.searched + end + 1);
                line.truncate(self.searched + end);
                line
            }
            None if self.is_over && !self.buffer.is_empty() => self.buffer.split(),
            None => {
                self.searched = self.buffer.len();
                return None;
            }
        };
        self.searched = 0;
        Some(self.upload.finish(line.freeze()))
    }

    /// Reads nothing more: where the next line begins is not known, and may never be.
    fn give_up(&mut self, problem: Problem) -> Problem {
        (self.buffer, self.searched, self.is_over) = (BytesMut::new(), 0, true);
        self.upload = Upload::default();
        problem
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::pool::SessionPool;
    use crate::pool::tests::account;

    fn lines_of(parts: impl IntoIterator<Item = impl Into<Bytes>>, account: Arc<Account>) -> Lines {
        let parts: Vec<_> =
            parts.into_iter().map(|part| Ok::<Bytes, Infallible>(part.into())).collect();
        let body = Body::from_stream(futures::stream::iter(parts));
        Lines::of(body, account, Duration::from_secs(60))
    }

    async fn lines(parts: impl IntoIterator<Item = impl Into<Bytes>>) -> Vec<Result<String, u16>> {
        let mut lines = lines_of(parts, account(&SessionPool::new()));
        let mut found = Vec::new();
        while let Some(line) = lines.next().await {
            let text = line.map(|line| String::from_utf8(line.text.to_vec()).unwrap());
            found.push(text.map_err(|problem| problem.status.as_u16()));
        }
        found
    }

    #[tokio::test]
    async fn a_body_is_cut_into_lines() {
        let expected = ["one", "two", "three"].map(|line| Ok(line.to_owned()));
        assert_eq!(lines(["one\ntwo\nthree"]).await, expected);
        assert_eq!(lines(["on", "e\n\n", "t", "wo\nthr", "ee\n", " \n"]).await, expected);
        assert!(lines([""]).await.is_empty() && lines(["\n"]).await.is_empty());
    }

    #[tokio::test]
    async fn empty_lines_have_a_limit() {
        let empty = "\n".repeat(EMPTY_LINES_MAX as usize);
        let found = lines([&empty, "one\n", &empty, "\n", "two\n"].map(str::to_owned)).await;
        assert_eq!(found, [Ok("one".to_owned()), Err(413)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_line_waits_for_a_place_among_those_of_its_principal() {
        let (ann, mut full) = (account(&SessionPool::new()), Vec::new());
        while let Ok(place) = tokio::time::timeout(Duration::from_secs(1), ann.large_body()).await {
            full.push(place);
        }
        let long = std::iter::repeat_n("x".repeat(LONG_LINE_BYTES), 4);
        let parts = std::iter::once("short\n".to_owned()).chain(long);
        let mut lines = lines_of(parts, ann);
        assert!(lines.next().await.is_some_and(|line| line.is_ok()));
        let waiting = tokio::time::timeout(Duration::from_secs(3_600), lines.next()).await;
        assert!(waiting.is_err() && lines.buffer.len() < 2 * LONG_LINE_BYTES);
        drop(full);
        let long = lines.next().await.unwrap().unwrap();
        assert_eq!((long.text.len(), long.place.is_some()), (4 * LONG_LINE_BYTES, true));
    }

    /// Takes all places for short lines and bodies that are free.
    async fn short_places(account: &Account) -> Vec<Option<OwnedSemaphorePermit>> {
        let mut taken = Vec::new();
        while let Ok(place) =
            tokio::time::timeout(Duration::from_secs(1), account.small_body()).await
        {
            taken.push(place);
        }
        taken
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_line_has_a_place_and_an_idle_request_has_none() {
        let ann = account(&SessionPool::new());
        let full = short_places(&ann).await;
        let mut lines = lines_of(["unfini", "shed\n"], Arc::clone(&ann));
        let waiting = tokio::time::timeout(Duration::from_secs(3_600), lines.next()).await;
        assert!(waiting.is_err(), "any number of them would be in memory");
        let count = full.len();
        drop(full);
        let line = lines.next().await.unwrap().unwrap();
        assert_eq!(
            (&line.text[..], short_places(&ann).await.len()),
            (&b"unfinished"[..], count - 1)
        );
        drop(line);

        let parts = futures::stream::iter([" ", "\n"].map(Ok::<_, Infallible>));
        let body = Body::from_stream(parts.chain(futures::stream::pending()));
        let mut idle = Lines::of(body, Arc::clone(&ann), Duration::from_secs(60));
        let waiting = tokio::time::timeout(Duration::from_secs(3_600), idle.next());
        let (ended, free) = tokio::join!(waiting, short_places(&ann));
        assert!(ended.is_err() && free.len() == count, "{}", free.len());
    }

    #[tokio::test]
    async fn a_line_without_an_end_is_refused() {
        let endless = std::iter::repeat_n("x".repeat(64 * 1024), 100);
        let parts = std::iter::once("one\n".to_owned()).chain(endless);
        assert_eq!(lines(parts).await, [Ok("one".to_owned()), Err(413)]);
    }
}
