//! Whether a client is there on which others wait, on any transport.
//!
//! A process that is frozen says nothing, nor does one that is killed over QUIC. Its connection ends when the node has
//! received nothing for up to a minute, and requests and standbys would wait meanwhile. But a running client answers each
//! heartbeat: QUIC acknowledges it, and a WebSocket answers the ping beside it. So few of them suffice to know.

use std::time::Duration;

use super::{End, Session};
use crate::session::registry::Ending;

/// Heartbeats in a row without any packet from the client.
const SILENT_BEATS_MAX: u32 = 3;
/// A client may ask for frequent heartbeats, and pause for a moment all the same.
const SILENCE_MIN: Duration = Duration::from_secs(6);

/// Counts heartbeats, not time: a node that was paused itself has missed nothing.
#[derive(Debug)]
pub struct Pulse {
    packets: u64,
    silent_beats: u32,
    silent_beats_max: u32,
}

impl Pulse {
    /// For heartbeats at this interval.
    #[must_use]
    pub fn new(heartbeat: Duration) -> Self {
        let beats = SILENCE_MIN.as_millis().div_ceil(heartbeat.as_millis().max(1));
        let silent_beats_max = SILENT_BEATS_MAX.max(u32::try_from(beats).unwrap_or(u32::MAX));
        Self { packets: 0, silent_beats: 0, silent_beats_max }
    }

    /// To be called with each heartbeat. `packets` gives a number that changes with each sign of life, or `None` while the
    /// client's silence proves nothing.
    ///
    /// # Errors
    /// [`End`]: others wait for the client, and it is gone. It can resume its session.
    pub fn check(
        &mut self,
        session: &Session,
        packets: impl FnOnce() -> Option<u64>,
    ) -> Result<(), End> {
        match session.is_awaited().then(packets).flatten() {
            Some(packets) if !self.is_felt(packets) => return Err(End::Ended(Ending::silent())),
            Some(_) => {}
            None => self.silent_beats = 0,
        }
        Ok(())
    }

    fn is_felt(&mut self, packets: u64) -> bool {
        let is_silent = std::mem::replace(&mut self.packets, packets) == packets;
        self.silent_beats = if is_silent { self.silent_beats + 1 } else { 0 };
        self.silent_beats < self.silent_beats_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_gone_after_some_heartbeats_without_a_packet() {
        for (heartbeat_ms, silent_beats) in [(2_000, 3), (250, 24), (60_000, 3)] {
            let mut pulse = Pulse::new(Duration::from_millis(heartbeat_ms));
            assert!((1..100).all(|packets| pulse.is_felt(packets)));
            assert_eq!((0..).take_while(|_| pulse.is_felt(99)).count() + 1, silent_beats);
            let mut again = Pulse::new(Duration::from_millis(heartbeat_ms));
            assert!((0..100).all(|beat| again.is_felt(beat / 2)), "every other one is answered");
        }
    }
}
