//! A node's log lines on their way to standard error.
//!
//! Logging never waits for standard error and never fails with it: lines go to a queue of
//! [`QUEUE_BYTES`], and one thread writes them. A line that does not fit, or cannot be written, is
//! lost and counted; the count is logged as soon as lines can be written again. Lines that
//! one place in the program logs at a high rate are left out and counted too, so that
//! neither a fault nor a client can fill a disk with them. The others are kept in memory for a while too, where
//! clients can read them.

use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::callsite::Identifier;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::{event, recent_lines};

/// Lines that wait for standard error.
const QUEUE_BYTES: usize = 1 << 20;
/// Lines that one place in the program may write within [`ALIKE_TIME`]; debug lines are not counted.
const ALIKE_MAX: u32 = 100;
/// After so long the count of a place begins anew.
const ALIKE_TIME: Duration = Duration::from_secs(10);
/// How often counts are logged while there are no lines.
const TICK: Duration = Duration::from_secs(1);
/// Pause before a full output is tried again.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// The lines that wait; clones share them.
#[derive(Clone)]
pub(super) struct LogLines {
    shared: Arc<Shared>,
}

struct Shared {
    clock: Clock,
    waiting: Mutex<Waiting>,
    /// Notified when lines are queued or the last one was written.
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    text: Vec<u8>,
    /// The thread holds lines that it has not written yet.
    is_writing: bool,
    /// Lines lost since the last one that was written.
    lost: u64,
    places: HashMap<Identifier, Place>,
}

/// The recent lines of one place in the program.
struct Place {
    since: Instant,
    lines: u32,
    left_out: u64,
    /// The event code of its lines, or its source location.
    name: String,
}

impl LogLines {
    pub(super) fn new(clock: Clock) -> Self {
        let shared = Shared { clock, waiting: Mutex::default(), changed: Condvar::new() };
        Self { shared: Arc::new(shared) }
    }

    /// Writes lines to `output` until the process ends.
    pub(super) fn write_to(&self, mut output: impl Write) {
        // Whether the last write ended within a line.
        let mut is_cut = false;
        loop {
            let text = self.next_text();
            let written = write_whole(&mut output, &text, &mut is_cut);
            let rest = text.get(written..).unwrap_or_default();
            let lost = rest.iter().filter(|byte| **byte == b'\n').count() as u64;
            let mut waiting = self.shared.waiting();
            waiting.lost += lost;
            let lost = if lost > 0 { 0 } else { std::mem::take(&mut waiting.lost) };
            drop(waiting);
            if lost > 0 {
                tracing::warn!(event = event::LOG_LINES_LOST, lost, "log lines were lost");
            }
            // Only now, so that a flush also waits for the count of the lost lines.
            self.shared.waiting().is_writing = false;
            self.shared.changed.notify_all();
        }
    }

    /// Waits at most `patience` until all lines are written; returns whether they are.
    pub(super) fn flush(&self, patience: Duration) -> bool {
        let mut waiting = self.shared.waiting();
        let is_busy = |waiting: &mut Waiting| waiting.is_writing || !waiting.text.is_empty();
        !self.shared.changed.wait_while_for(&mut waiting, is_busy, patience).timed_out()
    }

    /// Waits for lines and takes them all; also logs the counts of left-out lines.
    fn next_text(&self) -> Vec<u8> {
        loop {
            let now = self.shared.clock.now();
            let mut waiting = self.shared.waiting();
            let over = waiting.places.extract_if(|_, place| now >= place.since + ALIKE_TIME);
            let over: Vec<Place> = over.map(|(_, place)| place).collect();
            drop(waiting);
            over.iter().for_each(Place::report);
            waiting = self.shared.waiting();
            if waiting.text.is_empty() {
                self.shared.changed.wait_for(&mut waiting, TICK);
            }
            if !waiting.text.is_empty() {
                waiting.is_writing = true;
                return std::mem::take(&mut waiting.text);
            }
        }
    }

    /// Whether a line of this place exceeds the limit.
    fn is_left_out(&self, (place, name): &(Identifier, &'static str), line: &[u8]) -> bool {
        let now = self.shared.clock.now();
        let mut waiting = self.shared.waiting();
        let place = waiting.places.entry(place.clone()).or_insert_with(|| Place {
            since: now,
            lines: 0,
            left_out: 0,
            name: code_in(line).unwrap_or_else(|| (*name).to_owned()),
        });
        place.lines = place.lines.saturating_add(1);
        let is_left_out = place.lines > ALIKE_MAX;
        place.left_out += u64::from(is_left_out);
        is_left_out
    }

    fn push(&self, line: &[u8]) {
        let mut waiting = self.shared.waiting();
        if waiting.text.len() + line.len() > QUEUE_BYTES {
            waiting.lost += 1;
            return;
        }
        waiting.text.extend_from_slice(line);
        drop(waiting);
        self.shared.changed.notify_all();
    }
}

impl Shared {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}

impl Place {
    fn report(&self) {
        if self.left_out > 0 {
            let (left_out, of) = (self.left_out, self.name.as_str());
            tracing::warn!(event = event::LOG_LINES_LEFT_OUT, left_out, of, "lines were left out");
        }
    }
}

impl<'a> MakeWriter<'a> for LogLines {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter { lines: self, place: None }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> LineWriter<'a> {
        let is_counted = *metadata.level() <= Level::INFO;
        let place = is_counted.then(|| (metadata.callsite(), metadata.name()));
        LineWriter { lines: self, place }
    }
}

/// Takes one line; never fails.
pub(super) struct LineWriter<'a> {
    lines: &'a LogLines,
    /// The source of the line, if such lines are limited.
    place: Option<(Identifier, &'static str)>,
}

impl Write for LineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let is_left_out =
            self.place.as_ref().is_some_and(|place| self.lines.is_left_out(place, line));
        if !is_left_out {
            recent_lines::keep(self.lines.shared.clock.wall_ms(), line);
            self.lines.push(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes until all is written or the output fails; returns how much was. After an incomplete line
/// the next write begins with a line break.
fn write_whole(output: &mut impl Write, text: &[u8], is_cut: &mut bool) -> usize {
    if *is_cut && output.write(b"\n").is_ok_and(|written| written > 0) {
        *is_cut = false;
    }
    let mut written = 0;
    while let Some(rest) = text.get(written..).filter(|rest| !rest.is_empty()) {
        match output.write(rest) {
            Ok(0) => break,
            Ok(count) => written += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Another process that shares the terminal or pipe made it non-blocking.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                std::thread::sleep(BUSY_PAUSE);
            }
            Err(_) => break,
        }
    }
    if let Some(last) = written.checked_sub(1).and_then(|last| text.get(last)) {
        *is_cut = *last != b'\n';
    }
    written
}

/// The event code in a line of either format.
fn code_in(line: &[u8]) -> Option<String> {
    let start = line.windows(2).position(|pair| pair == b"Q-")?;
    let code = std::str::from_utf8(line.get(start..start + 5)?).ok()?;
    code.bytes().skip(2).all(|byte| byte.is_ascii_digit()).then(|| code.to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use quorate_runtime::supervisor::Supervisor;

    /// An output that can be full.
    #[derive(Clone, Default)]
    struct Output {
        is_full: Arc<AtomicBool>,
        text: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.is_full.load(Ordering::SeqCst) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.text.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Output {
        fn text(&self) -> String {
            String::from_utf8(self.text.lock().clone()).unwrap()
        }
    }

    const PATIENCE: Duration = Duration::from_secs(20);

    /// Log lines to an output whose writer thread logs there too.
    fn lines_into(output: &Output) -> (LogLines, tracing::Dispatch) {
        let lines = LogLines::new(Clock::system());
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(lines.clone()).finish();
        let dispatch = tracing::Dispatch::new(subscriber);
        let (writer, output, inside) = (lines.clone(), output.clone(), dispatch.clone());
        let body = move |_| tracing::dispatcher::with_default(&inside, || writer.write_to(output));
        Supervisor::new("test").spawn_thread("log lines", body).unwrap();
        (lines, dispatch)
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted_and_reported_later() {
        let output = Output::default();
        let (lines, dispatch) = lines_into(&output);
        tracing::dispatcher::with_default(&dispatch, || {
            output.is_full.store(true, Ordering::SeqCst);
            for _ in 0..3 {
                tracing::info!("lost");
                assert!(lines.flush(PATIENCE));
            }
            output.is_full.store(false, Ordering::SeqCst);
            tracing::info!("written");
            assert!(lines.flush(PATIENCE));
        });
        let text = output.text();
        assert!(!text.contains(" lost\n") && text.contains("written\n"), "{text}");
        assert!(text.contains("event=\"Q-023\" lost=3"), "{text}");
    }

    #[test]
    fn a_place_that_floods_the_log_is_cut_short_and_others_are_not() {
        let lines = LogLines::new(Clock::system());
        let subscriber = tracing_subscriber::fmt().with_writer(lines.clone()).finish();
        tracing::subscriber::with_default(subscriber, || {
            for _ in 0..1_000 {
                tracing::warn!(event = "Q-402", "flood");
            }
            tracing::info!("other");
        });
        let waiting = lines.shared.waiting();
        let text = String::from_utf8_lossy(&waiting.text);
        assert_eq!(text.matches("flood").count(), ALIKE_MAX as usize);
        assert!(text.contains("other"));
        let flood = waiting.places.values().find(|place| place.left_out > 0).unwrap();
        assert_eq!((flood.left_out, flood.name.as_str()), (900, "Q-402"));
    }

    #[test]
    fn a_queue_that_is_full_takes_no_more() {
        let lines = LogLines::new(Clock::system());
        for _ in 0..3 {
            lines.push(&vec![b'x'; QUEUE_BYTES / 2]);
        }
        assert_eq!(lines.shared.waiting().lost, 1);
        assert!(!lines.flush(Duration::ZERO), "there is no writer");
    }

    #[test]
    fn after_a_line_that_was_cut_a_new_one_begins() {
        let mut is_cut = false;
        let mut room = [0_u8; 4];
        assert_eq!(write_whole(&mut room.as_mut_slice(), b"abcdef\n", &mut is_cut), 4);
        assert!(is_cut);
        let mut output = Vec::new();
        assert_eq!(write_whole(&mut output, b"next\n", &mut is_cut), 5);
        assert_eq!((output.as_slice(), is_cut), (b"\nnext\n".as_slice(), false));
    }
}
