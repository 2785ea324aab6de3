//! The parts of a load that are not plain updates: additions, removals, time series events, and values that are only set
//! if their topic is missing.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::Context as _;

use super::{Feeder, IfMissing, Sent, specification_of, value_of};
use crate::feed::backlog::Ordinal;
use crate::feed::findings::Subject;
use crate::feed::{Change, Update};
use crate::profile::attended;
use quorate_client::{
    Answered, ConstraintNode, Detail, ErrorCode, ReadLevel, RequestError, SeriesAnchor,
    SeriesQuery, SeriesRange, SeriesSpan, SetTopic, Target, TimeSeriesRead, Value,
};
use quorate_domain::removal::RemovalPolicy;
use quorate_domain::removal::imported::borrowed_rights;
use quorate_domain::topic::json::export::SeriesEnd;
use quorate_domain::topic::path::TopicPath;

/// A topic for which an addition has been sent, or skipped.
pub(super) struct Known {
    /// The path until the topic's identifier is known.
    pub(super) target: Target,
    /// Whether the addition has created the topic; none until it is answered.
    is_new: Option<bool>,
    /// Whether all its lines are skipped because its properties are not trusted.
    pub(super) is_skipped: bool,
    /// Of the properties in its first line.
    fingerprint: Option<u64>,
}

impl Known {
    /// Records the answer to the addition; none if the topic exists and has refused it.
    pub(super) fn learn(&mut self, detail: Option<&Detail>) {
        self.is_new = Some(false);
        if let Some(Detail::Topic { topic, created }) = detail {
            (self.target, self.is_new) = (Target::Topic(*topic), Some(*created));
        }
    }
}

/// What an unanswered command does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    /// Adds the topic of a value that follows.
    Prepare,
    /// Adds the topic of a line without a value.
    Add,
    /// Adds the topic with its value, unless it exists.
    Create,
    Append,
}

/// The events that a time series had before the load.
#[derive(Default)]
pub(super) struct Extent {
    /// The series never had an event before this time.
    start_ms: u64,
    end: SeriesEnd,
}

/// Refused topics that an error lists.
const UNTRUSTED_SHOWN: usize = 20;

/// The topics that were refused because their properties would use the rights of this session. They do not stop the
/// load, or one user's topic could keep everybody's from being restored.
#[derive(Default)]
pub(super) struct Untrusted {
    count: usize,
    shown: Vec<String>,
}

impl Untrusted {
    pub(super) fn outcome(&self) -> anyhow::Result<()> {
        let Self { count, shown } = self;
        anyhow::ensure!(
            *count == 0,
            "topics that were not loaded: {count}; check their properties, and if you trust all of them, load them \
             with --trust-policies\n  {}",
            shown.join("\n  ")
        );
        Ok(())
    }
}

impl Feeder {
    /// Adds the topic of an update if this is its first line. Returns whether the update's value still has to be sent.
    pub(super) async fn add(&mut self, update: &Update, ordinal: Ordinal) -> anyhow::Result<bool> {
        let (topic, fingerprint) = (&update.topic, fingerprint(update));
        if let Some(known) = self.known.get(topic) {
            if fingerprint.is_some() && fingerprint != known.fingerprint {
                anyhow::bail!(
                    "line {}: an earlier line has other properties for {topic}; give a topic's properties in its first line",
                    update.line
                );
            }
            if update.change == Change::Add {
                self.backlog.acknowledge(ordinal);
            }
            return Ok(update.change != Change::Add);
        }
        // In one session the addition is applied before the update that follows it.
        let target = Target::Path(topic.clone());
        if let Change::Set(value) = &update.change
            && fingerprint.is_none()
            && self.can_add_with_value(update).await
        {
            let known = Known { target, is_new: None, is_skipped: false, fingerprint };
            self.known.insert(topic.clone(), known);
            self.set(update, value_of(update, value.as_deref())?, ordinal, IfMissing::Add).await?;
            return Ok(false);
        }
        let own = update.specification.as_deref();
        let untrusted = own.filter(|_| !self.options.trusts_policies);
        if let Some(reason) = untrusted.and_then(|own| borrowed_rights(&own.properties())) {
            self.untrusted.count += 1;
            if self.untrusted.shown.len() < UNTRUSTED_SHOWN {
                let path = crate::output::visible(topic.as_str());
                self.untrusted.shown.push(format!("line {}: {path}: {reason}", update.line));
            }
            // Its later lines are skipped like those of an existing topic.
            let known = Known { target, is_new: Some(false), is_skipped: true, fingerprint };
            self.known.insert(topic.clone(), known);
            self.backlog.acknowledge(ordinal);
            return Ok(false);
        }
        let policy = own.and_then(|own| RemovalPolicy::parse(own.removal()?).ok());
        if policy.is_some_and(|policy| policy.depends_on_own_sessions()) {
            self.options.findings.add(Subject::SessionPolicy, update.line, topic.as_str());
        }
        let specification = &*specification_of(update, &self.options.specification)?;
        let (client, patience) = (&self.client, self.options.patience);
        let (command, pending) = match &update.change {
            // One command, so that no other writer comes in between. It cannot carry headers.
            Change::Set(value) if self.options.keeps_existing && update.headers.is_empty() => {
                let set = SetTopic {
                    path: topic,
                    specification: Some(specification),
                    constraint: &[ConstraintNode::NoTopic],
                    value: value_of(update, value.as_deref())?,
                };
                (Command::Create, attended(client, patience, client.begin_set_topic(set)).await?)
            }
            change => {
                let command = if *change == Change::Add { Command::Add } else { Command::Prepare };
                let adding = client.begin_add_topic(topic, specification);
                (command, attended(client, patience, adding).await?)
            }
        };
        let pending =
            pending.with_context(|| format!("line {}: cannot add {topic}", update.line))?;
        self.sent += u64::from(command == Command::Create);
        self.commands.push_back((command, self.sent_now(update, ordinal), pending));
        self.known
            .insert(topic.clone(), Known { target, is_new: None, is_skipped: false, fingerprint });
        Ok(command == Command::Prepare)
    }

    /// Whether the lines of a topic are skipped because it existed before the load, or because of its properties.
    pub(super) async fn is_kept(&mut self, topic: &TopicPath) -> anyhow::Result<bool> {
        if !self.options.keeps_existing {
            return Ok(self.known.get(topic).is_some_and(|known| known.is_skipped));
        }
        if self.known.get(topic).is_some_and(|known| known.is_new.is_none()) {
            self.settle().await?;
        }
        Ok(self.known.get(topic).is_some_and(|known| known.is_new == Some(false)))
    }

    pub(super) async fn remove(&mut self, update: &Update, ordinal: Ordinal) -> anyhow::Result<()> {
        // Nothing is removed after a refusal, and no late answer brings back the identifier of the removed topic.
        self.settle().await?;
        let Update { topic, line, .. } = update;
        let selector = format!(">{topic}");
        let removed =
            attended(&self.client, self.options.patience, self.client.remove(&selector)).await?;
        match removed.with_context(|| format!("line {line}: cannot remove {topic}"))? {
            0 => self.options.findings.add(Subject::NotRemoved, *line, topic.as_str()),
            count => self.removed += count,
        }
        self.known.remove(topic);
        self.series.remove(topic);
        self.backlog.acknowledge(ordinal);
        Ok(())
    }

    pub(super) async fn append(
        &mut self,
        update: &Update,
        value: Value<'_>,
        time_ms: u64,
        ordinal: Ordinal,
    ) -> anyhow::Result<()> {
        let Update { topic, line, .. } = update;
        if !self.series.contains_key(topic) {
            self.settle().await?;
            let extent = self.extent(topic).await.with_context(|| {
                format!("line {line}: {topic} must be an existing time series that you may read")
            })?;
            self.series.insert(topic.clone(), extent);
        }
        if self.series.get(topic).is_some_and(|extent| time_ms < extent.start_ms) {
            anyhow::bail!(
                "line {line}: this event is older than all events of {topic}; to put it before them, pass \
                 --keep-existing, or remove the topic first"
            );
        }
        if self.series.get_mut(topic).is_some_and(|extent| extent.end.covers(time_ms)) {
            self.options.findings.add(Subject::EarlierEvent, *line, topic.as_str());
            self.backlog.acknowledge(ordinal);
            return Ok(());
        }
        let appending = self.client.begin_append_event(topic, value, Some(time_ms));
        let pending = attended(&self.client, self.options.patience, appending).await?;
        let pending = pending.with_context(|| format!("line {line}: cannot append to {topic}"))?;
        self.commands.push_back((Command::Append, self.sent_now(update, ordinal), pending));
        self.sent += 1;
        Ok(())
    }

    async fn extent(&self, topic: &TopicPath) -> anyhow::Result<Extent> {
        if self.known.get(topic).is_some_and(|known| known.is_new == Some(true)) {
            return Ok(Extent::default());
        }
        let latest = |from, to| {
            let query = SeriesQuery::Values(SeriesRange { from, to });
            let read = TimeSeriesRead { path: topic.to_string(), query, limit: Some(1) };
            let reading = self.client.read_time_series(read, ReadLevel::Linearizable);
            attended(&self.client, self.options.patience, reading)
        };
        let page = latest(SeriesAnchor::Start, SeriesSpan::End).await??;
        let Some(event) = page.events.last() else { return Ok(Extent::default()) };
        let time_ms = event.timestamp_ms;
        let events = latest(SeriesAnchor::Time(time_ms), SeriesSpan::End).await??.selected;
        let first = latest(SeriesAnchor::Start, SeriesSpan::Next(1)).await??.events.pop();
        let start_ms =
            first.filter(|first| first.sequence == 0).map_or(0, |first| first.timestamp_ms);
        Ok(Extent { start_ms, end: SeriesEnd { time_ms, events } })
    }

    /// Handles the answer to a command. A topic that exists with another specification is an error only if its line
    /// has properties. Otherwise it is updated by path, and its updates are refused if they do not fit its type.
    pub(super) fn learn(
        &mut self,
        command: Command,
        sent: Sent,
        answer: Result<Answered, RequestError>,
    ) {
        let Sent { at, ordinal, line, topic: path } = sent;
        let answered = match answer {
            Ok(answered) => Some(answered),
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::ExistsMismatch | ErrorCode::UnsatisfiedConstraint)
                ) =>
            {
                None
            }
            Err(error) => {
                // The refusal of the topic's update may have been counted first, and only says that the topic is missing.
                self.refused.take_if(|refused| {
                    let code = refused.downcast_ref().and_then(RequestError::code);
                    code == Some(ErrorCode::NoSuchTopic)
                });
                let verb = if command == Command::Append { "append to" } else { "add" };
                let text = format!("line {line}: cannot {verb} {path}");
                self.refused.get_or_insert_with(|| anyhow::Error::from(error).context(text));
                return;
            }
        };
        match (command, &answered) {
            (Command::Create | Command::Append, Some(answered)) => {
                self.tally.record(answered.index, at, self.clock.now());
                self.progress.inc(1);
            }
            // It counts as skipped.
            (Command::Create, None) => self.sent -= 1,
            _ => {}
        }
        if command != Command::Prepare {
            self.backlog.acknowledge(ordinal);
        }
        let Some(known) = self.known.get_mut(&path).filter(|_| command != Command::Append) else {
            return;
        };
        self.topics += 1;
        known.learn(answered.as_ref().map(|answered| &answered.detail));
        if self.options.keeps_existing && known.is_new == Some(false) {
            self.options.findings.add(Subject::Existing, line, path.as_str());
        } else if answered.is_none() && known.fingerprint.is_some() {
            self.refused.get_or_insert_with(|| {
                anyhow::anyhow!(
                    "line {line}: {path} exists with another type or other properties, which a load cannot change; \
                     remove the topic first, or pass --keep-existing to leave existing topics as they are"
                )
            });
        } else if answered.is_none() && command == Command::Add {
            self.options.findings.add(Subject::OtherSpecification, line, path.as_str());
        }
    }
}

/// A hash of the properties in a line, if it has any. Keeping the properties of millions of topics would take more memory.
fn fingerprint(update: &Update) -> Option<u64> {
    let properties = update.specification.as_ref()?.properties();
    let mut hasher = DefaultHasher::new();
    properties.hash(&mut hasher);
    (!properties.is_empty()).then(|| hasher.finish())
}
