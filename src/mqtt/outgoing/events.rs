//! A session's events as messages for its client.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::Pause;
use super::batch::Batch;
use super::record::{Record, ValueRecord};
use super::resend;
use super::retained::Retained;
use super::subscriptions::Wanted;
use super::window::Source;
use crate::names;
use quorate_domain::id::Position;
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::delivery::interest::Interest;
use quorate_runtime::telemetry::metrics;

/// Chunks of whole records, and the interest by which they were chosen.
#[derive(Debug)]
pub(crate) struct Chunks {
    pub(crate) records: Vec<Bytes>,
    pub(crate) interest: Arc<Interest>,
}

/// The events as a source of messages. They have no timer: the connection waits for the next [`Chunks`].
#[derive(Debug)]
pub(super) struct Events {
    records: VecDeque<Bytes>,
    /// The copies of the first record below this number have been sent.
    next_copy: u16,
    /// The interest by which the records were chosen.
    interest: Arc<Interest>,
}

impl Events {
    pub(super) fn new(interest: Arc<Interest>) -> Self {
        Self { records: VecDeque::new(), next_copy: 0, interest }
    }

    pub(super) fn interest(&self) -> &Interest {
        &self.interest
    }

    /// Takes the next events, when all before have been sent.
    pub(super) fn push(&mut self, Chunks { records, interest }: Chunks) {
        self.records = records.into();
        self.interest = interest;
    }

    /// Appends the messages of one chunk; `None` at its end, or where retained messages have begun.
    pub(super) fn write(
        &mut self,
        retained: &mut Retained,
        batch: &mut Batch<'_>,
    ) -> Option<Pause> {
        let Some(mut chunk) = self.records.pop_front() else {
            self.records = VecDeque::new();
            batch.sender.window.handled(Position::START);
            return Some(Pause::NeedsEvents);
        };
        let mut rest = &chunk[..];
        let pause = self.write_records(&mut rest, retained, batch);
        chunk.advance(chunk.len() - rest.len());
        if !chunk.is_empty() {
            self.records.push_front(chunk);
        }
        pause
    }

    /// Takes records while the window has room and no retained messages are due.
    fn write_records(
        &mut self,
        records: &mut &[u8],
        retained: &mut Retained,
        batch: &mut Batch<'_>,
    ) -> Option<Pause> {
        while !retained.is_walking() {
            let mut rest = *records;
            let record = Record::take(&mut rest);
            if batch.sender.window.has_copies()
                && let Some(next) = record.as_ref().and_then(Record::position)
                && !resend::write(next, batch)
            {
                return Some(Pause::Waits);
            }
            let position = match record {
                None if records.is_empty() => break,
                None | Some(Record::Reset) => return Some(Pause::HasGap),
                Some(Record::Progress(position)) => position,
                Some(Record::Selected(position, request)) => {
                    batch.subscriptions.reached(request);
                    retained.begin(Some(request), position, &self.interest, batch);
                    position
                }
                Some(Record::Value(position, value)) => {
                    if !self.write_value(position, &value, retained, batch) {
                        return Some(Pause::Waits);
                    }
                    position
                }
            };
            batch.sender.window.handled(position);
            *records = rest;
            self.next_copy = 0;
        }
        None
    }

    /// Appends the copies of one value. False: a copy has to wait.
    fn write_value(
        &mut self,
        position: Position,
        value: &ValueRecord<'_>,
        retained: &mut Retained,
        batch: &mut Batch<'_>,
    ) -> bool {
        let seen = self.interest.has_tree().then(|| {
            TopicPath::parse(value.path).ok().and_then(|path| self.interest.subscribed_path(&path))
        });
        let path =
            seen.as_ref().map_or(Some(value.path), |seen| seen.as_ref().map(TopicPath::as_str));
        let Some(path) = path else { return true };
        let Some(name) = names::name_of(path) else {
            metrics::mqtt_topic_hidden();
            return true;
        };
        if let Some((addressed, source)) = retained.in_place_of(position, &name, value, batch) {
            return batch.takes_more() && batch.send(addressed, source);
        }
        let mut send = |batch: &mut Batch<'_>, copy: u16, wanted: Wanted| {
            if copy < self.next_copy {
                return true;
            }
            self.next_copy = copy;
            batch.takes_more()
                && batch.send(wanted.address(&name, value), Source::Event(position, copy))
        };
        let made_before = retained.first_unreached().unwrap_or(position.index);
        let is_own = value.sender == batch.recipient.session;
        let may_repeat = batch.sender.window.may_repeat(position);
        let own =
            batch.subscriptions.wanted(&name, position.index, made_before, is_own, may_repeat);
        if own.is_some_and(|wanted| !send(batch, 0, wanted)) {
            return false;
        }
        if !value.is_dealt() {
            return true;
        }
        let dealt = batch.subscriptions.dealt(&name, value);
        dealt.into_iter().all(|(copy, wanted)| send(batch, copy, wanted))
    }
}
