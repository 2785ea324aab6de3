//! Answers to lines that wait until the client reads them.
//!
//! Many programs read nothing before they have sent everything. So what has been answered is kept in few bytes: commands that
//! follow each other in the log as one run, and refusals that have the same text too.

use std::collections::VecDeque;

use axum::http::StatusCode;
use bytes::{BufMut as _, Bytes, BytesMut};

use crate::problem::Problem;
use quorate_domain::id::Index;
use quorate_domain::topic::json::topic_line::FieldSet;
use quorate_protocol::ErrorCode;

/// Bytes of answers that wait; from then on no more lines are read.
pub(super) const ANSWERS_BYTES_MAX: usize = 4 * 1024 * 1024;
/// With more of them refusals lose their details, so that equal ones take no more room.
const DETAILS_BYTES_MAX: usize = ANSWERS_BYTES_MAX / 2;
/// Letters of an answer that says what is wrong with a line, which it may repeat.
pub(super) const DETAIL_MAX: usize = 1_024;

/// Answers in the order of their lines.
#[derive(Debug, Default)]
pub(super) struct Answers {
    runs: VecDeque<Run>,
    /// Of the texts.
    text_bytes: usize,
    /// The number of the last line that was answered.
    last_line: u64,
}

/// Equal answers, or nearly so.
#[derive(Debug)]
struct Run {
    answer: Answer,
    /// Lines that have it.
    count: u32,
    /// The number of the first of them.
    line: u64,
    /// From one number to the next. It is 2 if an empty line follows each update.
    step: u32,
}

impl Run {
    /// Adds the answer to the line that is `distance` after the run's last line, if it continues the run.
    fn extend(&mut self, answer: &Answer, distance: u64) -> bool {
        let Ok(step) = u32::try_from(distance) else { return false };
        let is_next = match (&self.answer, answer) {
            (Answer::Done(first, ignored), Answer::Done(index, also_ignored)) => {
                first.0 + u64::from(self.count) == index.0
                    && first.entry() == index.entry()
                    && ignored == also_ignored
            }
            (own, other) => own == other,
        };
        let continues = is_next && (self.count == 1 || self.step == step) && self.count < u32::MAX;
        if continues {
            (self.count, self.step) = (self.count + 1, step);
        }
        continues
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// Carried out, the first line by this command, and the next by the one after it in the same entry.
    /// These fields had no effect.
    Done(Index, FieldSet),
    /// Not carried out, because a view or a remote server maintains the topic.
    Derived,
    /// Refused, without details.
    Refused(ErrorCode, StatusCode),
    /// Refused, with this problem as JSON.
    Explained(Box<str>),
}

impl Answers {
    /// Estimated.
    #[must_use]
    pub(super) fn bytes(&self) -> usize {
        self.runs.len() * size_of::<Run>() + self.text_bytes
    }

    /// None waits.
    #[must_use]
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// A line was carried out by this command.
    pub(super) fn done(&mut self, line: u64, index: Index, ignored: FieldSet) {
        self.add(line, Answer::Done(index, ignored));
    }

    /// A line was skipped because it is marked as derived.
    pub(super) fn derived(&mut self, line: u64) {
        self.add(line, Answer::Derived);
    }

    /// A line was refused.
    pub(super) fn refused(&mut self, line: u64, problem: &Problem) {
        match self.bytes() < DETAILS_BYTES_MAX {
            true => self.explained(line, problem),
            false => self.add(line, Answer::Refused(problem.code, problem.status)),
        }
    }

    /// All further lines are refused, for a reason that the client has to know.
    pub(super) fn rest_refused(&mut self, problem: &Problem) {
        self.explained(self.last_line + 1, problem);
    }

    fn explained(&mut self, line: u64, problem: &Problem) {
        self.add(line, Answer::Explained(problem.to_json().into()));
    }

    fn add(&mut self, line: u64, answer: Answer) {
        let distance = line.saturating_sub(std::mem::replace(&mut self.last_line, line));
        if self.runs.back_mut().is_some_and(|run| run.extend(&answer, distance)) {
            return;
        }
        if let Answer::Explained(json) = &answer {
            self.text_bytes += json.len();
        }
        self.runs.push_back(Run { answer, count: 1, line, step: 1 });
    }

    /// Takes the first lines, a little more than so many bytes at most.
    pub(super) fn take(&mut self, bytes: usize) -> Bytes {
        let mut lines = BytesMut::with_capacity(bytes.min(self.runs.len() * 32));
        while lines.len() < bytes
            && let Some(run) = self.runs.front_mut()
        {
            let line = run.line;
            let text = match &mut run.answer {
                Answer::Done(index, ignored) => {
                    let names: Vec<&str> = ignored.names().collect();
                    let ignored = match names.is_empty() {
                        true => String::new(),
                        false => format!(",\"ignored\":{}", serde_json::Value::from(names)),
                    };
                    let text = format!("{{\"index\":\"{index}\",\"line\":{line}{ignored}}}\n");
                    index.0 += 1;
                    text
                }
                Answer::Derived => format!("{{\"skipped\":\"derived\",\"line\":{line}}}\n"),
                Answer::Refused(code, status) => {
                    let json = Problem::of(*code).with_status(*status).to_json();
                    format!("{{\"error\":{json},\"line\":{line}}}\n")
                }
                Answer::Explained(json) => format!("{{\"error\":{json},\"line\":{line}}}\n"),
            };
            lines.put_slice(text.as_bytes());
            run.line += u64::from(run.step);
            run.count -= 1;
            if run.count == 0
                && let Some(Run { answer: Answer::Explained(json), .. }) = self.runs.pop_front()
            {
                self.text_bytes -= json.len();
            }
        }
        lines.freeze()
    }

    /// Releases the memory of what has been taken.
    pub(super) fn shrink(&mut self) {
        self.runs.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(code: ErrorCode, detail: String) -> Problem {
        Problem::new(code, detail)
    }

    #[test]
    fn every_line_has_its_answer_whatever_is_kept_of_them() {
        let mut answers = Answers::default();
        let mut expected = String::new();
        let indices =
            [(7, 0), (7, 1), (7, 2), (8, 0), (8, 5), (8, 6), (8, 6), (9, u16::MAX), (10, 0)];
        for ((entry, offset), line) in indices.into_iter().zip([1, 3, 4, 5, 6, 9, 10, 11, 12]) {
            let index = Index::new(entry, offset);
            answers.done(line, index, FieldSet::default());
            expected += &format!("{{\"index\":\"{index}\",\"line\":{line}}}\n");
        }
        for (detail, line) in [("x", 14), ("x", 16), ("x", 18), ("x", 19), ("y", 20)] {
            let problem = refusal(ErrorCode::Malformed, detail.to_owned());
            answers.refused(line, &problem);
            expected += &format!("{{\"error\":{},\"line\":{line}}}\n", problem.to_json());
        }
        answers.done(21, Index::new(10, 1), FieldSet::default());
        expected += "{\"index\":\"10.1\",\"line\":21}\n";
        let mut taken = Vec::new();
        while !answers.is_empty() {
            taken.extend(answers.take(20));
        }
        assert_eq!(String::from_utf8(taken).unwrap(), expected);
        assert_eq!(answers.bytes(), 0);
    }

    #[test]
    fn millions_of_lines_are_answered_from_little_memory() {
        const LINES: usize = 1_000_000;
        let mut answers = Answers::default();
        for line in 0..LINES {
            let index = Index::new(line as u64 / 100, (line % 100) as u16);
            answers.done(2 * line as u64 + 1, index, FieldSet::default());
        }
        assert!(answers.bytes() < ANSWERS_BYTES_MAX / 8, "{}", answers.bytes());
        // Each has another text.
        for line in 0..LINES {
            answers.refused(
                (2 * LINES + line) as u64,
                &refusal(ErrorCode::InvalidPath, format!("{line}//")),
            );
        }
        assert!(answers.bytes() < ANSWERS_BYTES_MAX, "{}", answers.bytes());
        let mut lines = 0;
        while !answers.is_empty() {
            lines += answers.take(64 * 1024).iter().filter(|byte| **byte == b'\n').count();
        }
        assert_eq!(lines, 2 * LINES);
    }
}
