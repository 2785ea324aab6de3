//! How far a page is behind with the events that it was sent.

use std::collections::VecDeque;

use quorate_domain::id::Position;
use quorate_protocol::json;

/// Bytes of events that a page may have received and not handled. With more, the node sends no further ones
/// until the page has reported progress; the session lags meanwhile.
const UNSEEN_BYTES_MAX: usize = 1024 * 1024;
/// Messages are counted together up to this size, so that a few numbers stand for many small ones.
const STEP_BYTES: usize = 16 * 1024;

/// What every event begins with.
const HEAD: &[u8] = b"{\"p\":\"";

/// Events that were sent and that the page has not reported as handled. Initial values do not count: they have
/// no positions that it could report.
#[derive(Debug, Default)]
pub(super) struct Unseen {
    /// The last position of each step, and its bytes.
    steps: VecDeque<(Position, usize)>,
    bytes: usize,
    /// The newest position that the page has reported.
    reported: Position,
}

impl Unseen {
    /// These lines were sent.
    pub(super) fn sent(&mut self, events: &[u8]) {
        let before = self.steps.back().map(|(position, _)| *position);
        // Only a line that is no event has no position.
        let position = last_position(events).or(before).unwrap_or_default();
        // A page reports no position twice. But a change of selections has all its events at one position, and those
        // before a resume may be sent again.
        if position <= self.reported {
            return;
        }
        self.bytes += events.len();
        match self.steps.back_mut() {
            Some((last, bytes)) if *bytes < STEP_BYTES => {
                *last = position;
                *bytes += events.len();
            }
            _ => self.steps.push_back((position, events.len())),
        }
    }

    /// The page has handled all events up to this position.
    pub(super) fn seen(&mut self, position: Position) {
        self.reported = self.reported.max(position);
        while let Some(&(last, bytes)) = self.steps.front()
            && last <= position
        {
            self.steps.pop_front();
            self.bytes -= bytes;
        }
    }

    /// More may be sent.
    pub(super) fn has_room(&self) -> bool {
        self.bytes < UNSEEN_BYTES_MAX
    }
}

/// The position of the last event in these lines.
fn last_position(events: &[u8]) -> Option<Position> {
    let position =
        json::last_line(events).strip_prefix(HEAD)?.split(|byte| *byte == b'"').next()?;
    std::str::from_utf8(position).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message that ends with an event at this entry, and has so many bytes.
    fn events(entry: u64, bytes: usize) -> Vec<u8> {
        let last = format!("{{\"p\":\"{entry}.3.2\",\"t\":\"17\",\"v\":1}}\n");
        let first =
            format!("{{\"p\":\"{entry}.0\",\"t\":\"1\",\"v\":\"{}\"}}\n", "x".repeat(bytes));
        let skipped = first.len() + last.len() - bytes;
        [first.replacen(&"x".repeat(skipped), "", 1), last].concat().into_bytes()
    }

    fn at(text: &str) -> Position {
        text.parse().unwrap()
    }

    #[test]
    fn the_last_line_has_the_position() {
        assert_eq!(last_position(&events(78, 100)), Some(at("78.3.2")));
        assert_eq!(last_position(b"{\"p\":\"5.65535\",\"progress\":true}\n"), Some(at("5.65535")));
        let raw = b"{\"p\":\"5.1\",\"v\":\xff\0\0\0\x0b\n{\"p\":\"9.9\"}\n";
        assert_eq!(last_position(raw), Some(at("5.1")));
        for other in ["", "\n", "{\"item\":{}}\n", "{\"p\":\"x\"}\n", "{\"p\":\""] {
            assert_eq!(last_position(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn events_wait_for_a_page_that_is_far_behind() {
        let mut unseen = Unseen::default();
        let mut entry = 0;
        while unseen.has_room() {
            entry += 1;
            unseen.sent(&events(entry, 1_000));
        }
        assert_eq!(entry as usize, UNSEEN_BYTES_MAX.div_ceil(1_000));
        assert!(unseen.steps.len() <= UNSEEN_BYTES_MAX / STEP_BYTES + 1);
        unseen.seen(at("1.0"));
        assert!(!unseen.has_room());
        unseen.seen(at("100.3.2"));
        assert!(unseen.has_room());
        unseen.seen(Position::end_of_entry(entry));
        assert_eq!((unseen.bytes, unseen.steps.len()), (0, 0));
    }

    #[test]
    fn what_a_page_reports_once_never_fills_the_room() {
        let mut unseen = Unseen::default();
        unseen.sent(&events(80, 1_000));
        unseen.seen(at("80.3.2"));
        for entry in [80, 79, 80] {
            unseen.sent(&events(entry, 2 * UNSEEN_BYTES_MAX));
            assert!(unseen.has_room(), "{entry}");
        }
        unseen.sent(&events(81, 2 * UNSEEN_BYTES_MAX));
        assert!(!unseen.has_room());
    }
}
