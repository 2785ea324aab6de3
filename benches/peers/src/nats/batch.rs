//! Fast batch publishing of JetStream (ADR-50, NATS 2.14 and later); pure.
//!
//! The reply subject of each message carries its place in the batch. The server acknowledges the stored messages
//! cumulatively, once for a number of messages.
//!
//! ```text
//! reply subject: inbox.batch-id.flow.gap-mode.sequence.operation.$FI
//! answer:        {"type":"ack","seq":last stored,"msgs":messages per acknowledgement}
//! ```

use std::collections::VecDeque;
use std::fmt;

use anyhow::{Context as _, ensure};
use serde_json::Value;

/// The most messages for one acknowledgement: the default of the NATS client libraries. It must be less than the window.
const FLOW: u32 = 100;

/// One batch that lasts as long as the run.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    acknowledged: u64,
    /// The window's places of the messages that follow the acknowledged ones.
    places: VecDeque<usize>,
}

impl Batch {
    /// Adds the message of a place in the window; returns the end of its reply subject.
    pub(crate) fn add(&mut self, place: usize) -> impl fmt::Display {
        self.places.push_back(place);
        let sequence = self.acknowledged + self.places.len() as u64;
        // 0 starts the batch and 1 appends. Only in the mode `fail` does an acknowledgement cover all earlier messages.
        let operation = u8::from(sequence > 1);
        fmt::from_fn(move |text| write!(text, "bench.{FLOW}.fail.{sequence}.{operation}.$FI"))
    }

    /// The places whose messages an answer acknowledges.
    ///
    /// # Errors
    /// When the answer reports a gap or an error, or acknowledges a message that was not sent.
    pub(crate) fn acknowledged_by(
        &mut self,
        answer: &[u8],
    ) -> anyhow::Result<impl Iterator<Item = usize>> {
        let refusal = || format!("the batch has failed: {}", String::from_utf8_lossy(answer));
        let answer: Value = serde_json::from_slice(answer).with_context(refusal)?;
        ensure!(answer["type"] == "ack", refusal());
        let sequence = answer["seq"].as_u64().with_context(refusal)?;
        let count = sequence.saturating_sub(self.acknowledged);
        ensure!(count <= self.places.len() as u64, refusal());
        self.acknowledged += count;
        Ok(self.places.drain(..count as usize))
    }
}
