//! With `--keep-existing`, gives an existing time series the events of the input that precede its own.

use std::collections::{BTreeMap, VecDeque};

use anyhow::Context as _;

use super::{Feeder, value_of};
use crate::feed::backlog::Ordinal;
use crate::feed::findings::Subject;
use crate::feed::{Change, Update};
use crate::output;
use crate::profile::attended;
use quorate_client::{
    ErrorCode, ReadLevel, RequestError, SeriesAnchor, SeriesQuery, SeriesRange, SeriesSpan,
    TimeSeriesRead,
};
use quorate_domain::limits::{PAGE_ITEMS_MAX, SERIES_BYTES_MAX, SERIES_EVENTS_MAX};
use quorate_domain::topic::path::TopicPath;

/// The values in one command, unless it has only one.
const PAGE_BYTES_MAX: usize = 512 * 1024;

/// The estimated memory of collected events above which they are sent at the next change of the topic.
const COLLECTED_BYTES_MAX: usize = 512 << 20;

/// The events of each topic. They are sent newest first, so all of them have to be read before.
#[derive(Default)]
pub(super) struct Collected {
    by_topic: BTreeMap<TopicPath, OlderEvents>,
    last_topic: Option<TopicPath>,
    bytes: usize,
}

struct OlderEvents {
    start: Start,
    events: VecDeque<(Update, Ordinal)>,
    bytes: usize,
}

/// How an existing topic begins.
#[derive(Clone, Copy)]
enum Start {
    Empty,
    /// The time of the first event.
    At(u64),
    /// It is no time series that this session may read.
    Closed,
}

fn event_of(update: &Update) -> (u64, Option<&[u8]>) {
    match &update.change {
        Change::Append { value, time_ms } => (*time_ms, value.as_deref()),
        _ => (0, None),
    }
}

fn bytes_of(update: &Update) -> usize {
    event_of(update).1.map_or(0, <[u8]>::len)
}

impl Feeder {
    /// Takes an event for a topic that existed before the load.
    pub(super) async fn merge(&mut self, update: Update, ordinal: Ordinal) -> anyhow::Result<()> {
        let topic = update.topic.clone();
        if self.older.last_topic.replace(topic.clone()).as_ref() != Some(&topic)
            && self.older.bytes > COLLECTED_BYTES_MAX
        {
            self.prepend_older().await?;
        }
        let mut older = match self.older.by_topic.remove(&topic) {
            Some(older) => older,
            None => {
                let start = self.start_of(&update.topic).await?;
                OlderEvents { start, events: [].into(), bytes: 0 }
            }
        };
        let (time_ms, value) = event_of(&update);
        match older.start {
            Start::Empty => {
                self.append(&update, value_of(&update, value)?, time_ms, ordinal).await?
            }
            Start::At(first_ms) if time_ms < first_ms => {
                older.bytes += bytes_of(&update);
                self.older.bytes += size_of::<Update>() + bytes_of(&update);
                older.events.push_back((update, ordinal));
            }
            Start::At(_) | Start::Closed => {
                self.skip_event(Subject::EarlierEvent, &update, ordinal)
            }
        }
        while (older.events.len() > SERIES_EVENTS_MAX || older.bytes > SERIES_BYTES_MAX)
            && let Some((oldest, ordinal)) = older.events.pop_front()
        {
            older.bytes -= bytes_of(&oldest);
            self.skip_event(Subject::EventWithoutRoom, &oldest, ordinal);
        }
        self.older.by_topic.insert(topic, older);
        Ok(())
    }

    async fn start_of(&self, topic: &TopicPath) -> anyhow::Result<Start> {
        let query = SeriesQuery::Values(SeriesRange {
            from: SeriesAnchor::default(),
            to: SeriesSpan::Next(1),
        });
        let read = TimeSeriesRead { path: topic.to_string(), query, limit: None };
        let reading = self.client.read_time_series(read, ReadLevel::Linearizable);
        match attended(&self.client, self.options.patience, reading).await? {
            Ok(page) => {
                Ok(page.events.first().map_or(Start::Empty, |first| Start::At(first.timestamp_ms)))
            }
            Err(error) if is_unsupported(&error) => Ok(Start::Closed),
            Err(error) => {
                Err(anyhow::Error::from(error)
                    .context(format!("cannot read the time series {topic}")))
            }
        }
    }

    /// Sends the events that have been collected.
    pub(super) async fn prepend_older(&mut self) -> anyhow::Result<()> {
        for (topic, older) in std::mem::take(&mut self.older).by_topic {
            self.prepend(topic, older.events).await?;
        }
        Ok(())
    }

    async fn prepend(
        &mut self,
        topic: TopicPath,
        mut events: VecDeque<(Update, Ordinal)>,
    ) -> anyhow::Result<()> {
        events.make_contiguous().sort_by_key(|(update, _)| event_of(update).0);
        let mut has_room = true;
        while has_room && !events.is_empty() {
            let mut bytes = 0;
            let fitting = events.iter().rev().take(PAGE_ITEMS_MAX).take_while(|(update, _)| {
                bytes += bytes_of(update);
                bytes <= PAGE_BYTES_MAX
            });
            let page = events.iter().skip(events.len() - fitting.count().max(1));
            let page = page
                .map(|(update, _)| Ok((event_of(update).0, value_of(update, event_of(update).1)?)));
            let page = page.collect::<anyhow::Result<Vec<_>>>()?;
            let sent_at = self.clock.now();
            let sending = self.client.prepend_events(&topic, &page);
            let added = match attended(&self.client, self.options.patience, sending).await? {
                Err(error) if is_unsupported(&error) => {
                    output::note(format!("warning: {topic} cannot get older events: {error}"));
                    0
                }
                added => {
                    added.with_context(|| format!("cannot add older events to {topic}"))? as usize
                }
            };
            has_room = added == page.len();
            for (update, ordinal) in events.drain(events.len().saturating_sub(added)..) {
                self.options.findings.add(Subject::PrependedEvent, update.line, topic.as_str());
                self.backlog.acknowledge(ordinal);
                self.sent += 1;
                self.tally.record_without_index(sent_at, self.clock.now());
                self.progress.inc(1);
            }
        }
        events.into_iter().for_each(|(update, ordinal)| {
            self.skip_event(Subject::EventWithoutRoom, &update, ordinal)
        });
        Ok(())
    }

    fn skip_event(&mut self, reason: Subject, update: &Update, ordinal: Ordinal) {
        self.options.findings.add(reason, update.line, update.topic.as_str());
        self.backlog.acknowledge(ordinal);
    }
}

/// Whether the topic, the session or the cluster allows no merge. The topic is then kept as it is.
fn is_unsupported(error: &RequestError) -> bool {
    error.code().is_some_and(|code| !code.is_transient() && code != ErrorCode::StateLimit)
}
