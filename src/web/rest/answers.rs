//! Answers to lines that wait until the client reads them.
//!
//! Many programs read nothing before they have sent everything. So what has been answered is kept in few bytes: commands that
//! follow each other in the log as one run, and refusals that have the same text too.

use std::collections::VecDeque;

use axum::http::StatusCode;
use bytes::{BufMut as _, Bytes, BytesMut};

use crate::problem::Problem;
use crate::rest::topics::put_error;
use quorate_domain::id::Index;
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
}

/// Equal answers, or nearly so.
#[derive(Debug)]
struct Run {
    answer: Answer,
    /// Lines that have it.
    count: u32,
}

#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// Carried out, the first line by this command, and the next by the one after it in the same entry.
    Done(Index),
    /// Refused, without details.
    Refused(ErrorCode, StatusCode),
    /// Refused, with this line.
    Explained(Box<[u8]>),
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
    pub(super) fn done(&mut self, index: Index) {
        if let Some(Run { answer: Answer::Done(first), count }) = self.runs.back_mut()
            && first.0 + u64::from(*count) == index.0
            && first.entry() == index.entry()
        {
            *count += 1;
            return;
        }
        self.runs.push_back(Run { answer: Answer::Done(index), count: 1 });
    }

    /// A line was refused.
    pub(super) fn refused(&mut self, problem: &Problem) {
        match self.bytes() < DETAILS_BYTES_MAX {
            true => self.explained(problem),
            false => self.add(Answer::Refused(problem.code, problem.status)),
        }
    }

    /// A line was refused for a reason that the client has to know.
    pub(super) fn explained(&mut self, problem: &Problem) {
        let mut line = BytesMut::new();
        put_error(&mut line, problem);
        self.add(Answer::Explained(line[..].into()));
    }

    fn add(&mut self, answer: Answer) {
        match self.runs.back_mut() {
            Some(run) if run.answer == answer && run.count < u32::MAX => run.count += 1,
            _ => {
                if let Answer::Explained(line) = &answer {
                    self.text_bytes += line.len();
                }
                self.runs.push_back(Run { answer, count: 1 });
            }
        }
    }

    /// Takes the first lines, a little more than so many bytes at most.
    pub(super) fn take(&mut self, bytes: usize) -> Bytes {
        let mut lines = BytesMut::with_capacity(bytes.min(self.runs.len() * 32));
        while lines.len() < bytes
            && let Some(run) = self.runs.front_mut()
        {
            match &mut run.answer {
                Answer::Done(index) => {
                    lines.put_slice(format!("{{\"index\":\"{index}\"}}\n").as_bytes());
                    index.0 += 1;
                }
                Answer::Refused(code, status) => {
                    put_error(&mut lines, &Problem::of(*code).with_status(*status));
                }
                Answer::Explained(line) => lines.put_slice(line),
            }
            run.count -= 1;
            if run.count == 0
                && let Some(Run { answer: Answer::Explained(line), .. }) = self.runs.pop_front()
            {
                self.text_bytes -= line.len();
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
        for (entry, offset) in indices {
            let index = Index::new(entry, offset);
            answers.done(index);
            expected += &format!("{{\"index\":\"{index}\"}}\n");
        }
        for detail in ["x", "x", "y"] {
            let problem = refusal(ErrorCode::Malformed, detail.to_owned());
            answers.refused(&problem);
            expected += &format!("{{\"error\":{}}}\n", problem.to_json());
        }
        answers.done(Index::new(10, 1));
        expected += "{\"index\":\"10.1\"}\n";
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
            answers.done(Index::new(line as u64 / 100, (line % 100) as u16));
        }
        assert!(answers.bytes() < ANSWERS_BYTES_MAX / 8, "{}", answers.bytes());
        // Each has another text.
        for line in 0..LINES {
            answers.refused(&refusal(ErrorCode::InvalidPath, format!("{line}//")));
        }
        assert!(answers.bytes() < ANSWERS_BYTES_MAX, "{}", answers.bytes());
        let mut lines = 0;
        while !answers.is_empty() {
            lines += answers.take(64 * 1024).iter().filter(|byte| **byte == b'\n').count();
        }
        assert_eq!(lines, 2 * LINES);
    }
}
