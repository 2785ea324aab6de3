//! The newest log lines of this process, for operators who cannot read its standard error.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Lines that are kept; the oldest are dropped.
const RECENT_BYTES_MAX: usize = 256 * 1024;

static RECENT: Mutex<RecentLines> = Mutex::new(RecentLines::new());

#[derive(Debug)]
struct RecentLines {
    /// With the wall time of each, in milliseconds.
    lines: VecDeque<(u64, Box<[u8]>)>,
    bytes: usize,
}

/// Keeps a line that is written at this wall time.
pub fn keep(wall_ms: u64, line: &[u8]) {
    RECENT.lock().keep(wall_ms, line);
}

/// The lines since a wall time, in their order. True: there is no room for the oldest of them in `bytes_max`.
#[must_use]
pub fn since(wall_ms: u64, bytes_max: usize) -> (String, bool) {
    RECENT.lock().since(wall_ms, bytes_max)
}

impl RecentLines {
    const fn new() -> Self {
        Self { lines: VecDeque::new(), bytes: 0 }
    }

    fn keep(&mut self, wall_ms: u64, line: &[u8]) {
        self.bytes += line.len();
        self.lines.push_back((wall_ms, line.into()));
        while self.bytes > RECENT_BYTES_MAX {
            let Some((_, oldest)) = self.lines.pop_front() else { return };
            self.bytes -= oldest.len();
        }
    }

    fn since(&self, wall_ms: u64, bytes_max: usize) -> (String, bool) {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let newest_first = self.lines.iter().rev().take_while(|(at, _)| *at >= wall_ms);
        let mut is_cut = false;
        for (_, line) in newest_first {
            bytes += line.len();
            is_cut = bytes > bytes_max;
            if is_cut {
                break;
            }
            found.push(String::from_utf8_lossy(line));
        }
        found.reverse();
        (found.concat(), is_cut)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_are_kept_within_the_limit() {
        let mut recent = RecentLines::new();
        for at in 0..10_000 {
            recent.keep(at, format!("{at:099}\n").as_bytes());
        }
        let kept = RECENT_BYTES_MAX / 100;
        assert_eq!(recent.lines.len(), kept);
        let (text, is_cut) = recent.since(0, usize::MAX);
        assert_eq!((text.len(), is_cut), (100 * kept, false));
        assert!(text.ends_with("9999\n"));
        recent.keep(10_000, &vec![b'x'; RECENT_BYTES_MAX + 1]);
        assert_eq!((recent.lines.len(), recent.bytes), (0, 0), "a longer line has no room");
    }

    #[test]
    fn lines_are_found_by_time_and_the_oldest_are_left_out() {
        let mut recent = RecentLines::new();
        for (at, line) in [(1, "one\n"), (2, "two\n"), (3, "three\n")] {
            recent.keep(at, line.as_bytes());
        }
        assert_eq!(recent.since(2, 100), ("two\nthree\n".to_owned(), false));
        assert_eq!(recent.since(2, 9), ("three\n".to_owned(), true));
        assert_eq!(recent.since(4, 100), (String::new(), false));
    }
}
