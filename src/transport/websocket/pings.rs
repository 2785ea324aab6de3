//! The pings by which a node tells a frozen client from one on a slow link.
//!
//! The kernel of a frozen process still acknowledges TCP, so only an answer to a ping shows that the process runs. A ping
//! waits behind all data that was sent before it, also in the buffers of proxies. A watched client therefore finds pings
//! throughout its data, and answers them as fast as it reads.

use bytes::Bytes;

/// The data between two pings of a watched client.
pub const PING_SPACING_BYTES: usize = 16 * 1024;

/// The pings of one connection. Each carries the number of bytes that were sent before it, which its answer repeats.
#[derive(Debug, Default)]
pub struct Pings {
    sent: u64,
    pinged_at: u64,
    answered_at: u64,
    watched_from: Option<u64>,
    is_asked: bool,
    /// A watch has ended since the last heartbeat.
    has_just_ended: bool,
}

impl Pings {
    /// Begins, continues or ends the watch; to be called with each change and each heartbeat. While it lasts, each call makes
    /// a ping due. A watch that follows another needs none before the next heartbeat, and the limit on a client's control
    /// frames would otherwise apply to its locks.
    pub fn watch(&mut self, is_watched: bool) {
        self.is_asked = is_watched && !self.has_just_ended;
        self.has_just_ended = self.is_watched() && !is_watched;
        self.watched_from = is_watched.then(|| self.watched_from.unwrap_or(self.sent));
    }

    /// Whether pings are mixed into the data.
    #[must_use]
    pub fn is_watched(&self) -> bool {
        self.watched_from.is_some()
    }

    /// Counts data for the client.
    pub fn count(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }

    /// The content of a ping, if one has to follow the data that has been counted.
    pub fn due(&mut self) -> Option<Bytes> {
        let is_far = self.is_watched() && self.sent - self.pinged_at >= PING_SPACING_BYTES as u64;
        (std::mem::take(&mut self.is_asked) || is_far).then(|| {
            self.pinged_at = self.sent;
            Bytes::copy_from_slice(&self.sent.to_le_bytes())
        })
    }

    /// Takes the content of an answer.
    pub fn answered(&mut self, content: &[u8]) {
        if let Ok(sent) = content.try_into() {
            self.answered_at = self.answered_at.max(u64::from_le_bytes(sent));
        }
    }

    /// Whether a running client would answer soon. It may first have to read much data from before the watch.
    #[must_use]
    pub fn expect_answers(&self) -> bool {
        let unread = self.watched_from.map(|from| from.saturating_sub(self.answered_at));
        unread.is_some_and(|bytes| bytes <= PING_SPACING_BYTES as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_locks_between_two_heartbeats_cause_one_ping() {
        let mut pings = Pings::default();
        let mut is_pinged = |is_watched| {
            pings.watch(is_watched);
            pings.due().is_some()
        };
        let changes = [true, false].repeat(500);
        assert_eq!(changes.into_iter().filter(|it| is_pinged(*it)).count(), 1);
        // A heartbeat comes without a lock, and later one comes with a lock.
        let calls = [false, true, false, true, true];
        assert_eq!(calls.map(is_pinged), [false, true, false, false, true]);
    }

    #[test]
    fn silence_counts_once_the_data_from_before_the_watch_is_read() {
        let mut pings = Pings::default();
        pings.count(1_000_000);
        assert_eq!(pings.due(), None);
        pings.watch(true);
        let first = pings.due().unwrap();
        pings.count(PING_SPACING_BYTES - 1);
        assert!(pings.due().is_none() && !pings.expect_answers());
        pings.count(1);
        assert!(pings.due().is_some());
        pings.answered(&first);
        assert!(pings.expect_answers());
        pings.watch(false);
        assert!(pings.due().is_none() && !pings.expect_answers());
    }
}
