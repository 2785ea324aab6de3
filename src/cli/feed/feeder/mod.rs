//! Sends updates through one session and counts their answers, over failovers.

mod commands;
mod first_values;
mod older_events;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use indicatif::ProgressBar;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::profile::attended;
use quorate_client::{
    Acknowledgement, Acknowledgements, Client, ErrorCode, Pending, Publisher, Value,
};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::Specification;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{ExitCode, Supervisor};

use self::commands::{Command, Extent, Known, Untrusted};
use super::backlog::{Backlog, Gap, Ordinal};
use super::pace::Pace;
use super::tally::Tally;
use super::updates::InputError;
use super::{Change, Findings, Update};

/// Updates that are read before they are sent.
const READ_AHEAD: usize = 1_024;

/// How updates are sent.
#[derive(Debug, Clone)]
pub(crate) struct FeedOptions {
    /// Updates a second; none is as fast as the cluster takes them.
    pub(crate) rate: Option<u32>,
    /// Updates that may be unanswered.
    pub(crate) window: u32,
    /// What missing topics are added as.
    pub(crate) specification: Specification,
    /// How long the cluster may give no answer.
    pub(crate) patience: Duration,
    /// Whether the lines of topics that exist already are skipped.
    pub(crate) keeps_existing: bool,
    /// Whether topics are added even if their properties use the rights of this session.
    pub(crate) trusts_policies: bool,
    /// Collects the lines that are skipped, or applied in part.
    pub(crate) findings: Findings,
}

/// One stream of updates being sent.
pub(crate) struct Feeder {
    client: Client,
    publisher: Publisher,
    answers: Acknowledgements,
    options: FeedOptions,
    clock: Clock,
    progress: ProgressBar,
    known: HashMap<TopicPath, Known>,
    /// None until the cluster has been asked.
    separate: Option<first_values::SeparateBranches>,
    series: BTreeMap<TopicPath, Extent>,
    older: older_events::Collected,
    untrusted: Untrusted,
    /// Commands that have not been answered.
    commands: VecDeque<(Command, Sent, Pending)>,
    removed: u64,
    /// Topics that were added, or that existed already.
    topics: usize,
    backlog: Backlog,
    /// The updates that have not been answered. The front one has tag `first_tag`.
    unanswered: VecDeque<Option<(Sent, IfMissing)>>,
    first_tag: u64,
    sent: u64,
    taken: Vec<Acknowledgement>,
    /// The first update or addition that was not acknowledged.
    refused: Option<anyhow::Error>,
    tally: Tally,
}

/// An update that has been sent.
struct Sent {
    at: Instant,
    ordinal: Ordinal,
    line: u64,
    topic: TopicPath,
}

/// What an update does if its topic does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfMissing {
    Add,
    Refuse,
}

impl Feeder {
    /// A feeder that sends through `client`.
    pub(crate) fn new(client: Client, options: FeedOptions, progress: ProgressBar) -> Self {
        let (publisher, answers) = client.publisher(options.window as usize);
        let clock = Clock::system();
        Self {
            client,
            publisher,
            answers,
            options,
            clock,
            progress,
            known: HashMap::new(),
            separate: None,
            series: BTreeMap::new(),
            older: older_events::Collected::default(),
            untrusted: Untrusted::default(),
            commands: VecDeque::new(),
            removed: 0,
            topics: 0,
            backlog: Backlog::default(),
            unanswered: VecDeque::new(),
            first_tag: 0,
            sent: 0,
            taken: Vec::new(),
            refused: None,
            tally: Tally::new(clock.now()),
        }
    }

    /// Sends all updates and waits for all answers. After a refused update no more are sent;
    /// answers to those in flight are awaited and counted.
    ///
    /// # Errors
    /// When the input cannot be read, an update is refused for good, the session ends, or nothing is
    /// answered for too long.
    pub(crate) async fn run(
        &mut self,
        updates: impl Iterator<Item = Result<Update, InputError>> + Send + 'static,
    ) -> anyhow::Result<()> {
        self.tally = Tally::new(self.clock.now());
        let fed = self.feed(read_ahead(updates)?).await;
        self.settle().await?;
        fed?;
        self.prepend_older().await?;
        self.untrusted.outcome()
    }

    /// Waits for the answers to what has been sent, also after [`run`](Self::run) was given up.
    ///
    /// # Errors
    /// When something was refused, or nothing is answered for too long.
    pub(crate) async fn settle(&mut self) -> anyhow::Result<()> {
        while self.answers.outstanding() > 0 {
            self.wait_for_answers().await?;
        }
        self.wait_for_commands(0).await?;
        self.refused.take().map_or(Ok(()), Err)
    }

    async fn feed(
        &mut self,
        mut updates: mpsc::Receiver<Result<Update, InputError>>,
    ) -> anyhow::Result<()> {
        let mut pace = self.options.rate.map(|rate| Pace::new(rate, self.clock.now()));
        while let Some(update) = self.next_of(&mut updates).await {
            let update =
                update.map_err(|error| Failure::with(ExitCode::FAILED, error.to_string()))?;
            let ordinal = self.backlog.push(update.line);
            if let Some(pace) = &mut pace {
                self.wait_until(pace.take(self.clock.now())).await;
            }
            if self.refused.is_none() {
                self.send(update, ordinal).await?;
            }
            self.answers.take_into(&mut self.taken);
            self.count_answers();
            if self.refused.is_some() {
                break;
            }
        }
        Ok(())
    }

    /// The next update of the input. While a producer pauses, answers are counted as they arrive, and a
    /// refusal ends the input.
    async fn next_of<T>(&mut self, input: &mut mpsc::Receiver<T>) -> Option<T> {
        loop {
            // The input is nearly always ahead.
            if let Ok(next) = input.try_recv() {
                return Some(next);
            }
            tokio::select! {
                next = input.recv() => return next,
                () = self.answers.next_into(&mut self.taken), if self.answers.outstanding() > 0 => {}
            }
            self.count_answers();
            if self.refused.is_some() {
                return None;
            }
        }
    }

    /// Updates that were sent.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    /// Topics of the updates so far, without the topics that could not be added.
    pub(crate) fn topics(&self) -> usize {
        self.topics
    }

    /// Topics that were removed.
    pub(crate) fn removed(&self) -> u64 {
        self.removed
    }

    /// The first update that was read and not acknowledged, if there is one.
    pub(crate) fn gap(&self) -> Option<Gap> {
        self.backlog.gap()
    }

    /// The statistics of their answers.
    pub(crate) fn tally(&self) -> &Tally {
        &self.tally
    }

    async fn wait_until(&mut self, due: Instant) {
        while self.clock.now() < due {
            tokio::select! {
                () = tokio::time::sleep_until(due) => {}
                () = self.answers.next_into(&mut self.taken), if self.answers.outstanding() > 0 => {}
            }
            self.count_answers();
        }
    }

    async fn wait_for_answers(&mut self) -> anyhow::Result<()> {
        let answers = self.answers.next_into(&mut self.taken);
        attended(&self.client, self.options.patience, answers).await?;
        self.count_answers();
        Ok(())
    }

    /// Waits until at most `left` commands are unanswered.
    async fn wait_for_commands(&mut self, left: usize) -> anyhow::Result<()> {
        while self.commands.len() > left
            && let Some((_, _, pending)) = self.commands.front_mut()
        {
            // The command stays in the queue meanwhile, because Ctrl-C can cancel this wait.
            let answer = attended(&self.client, self.options.patience, pending).await?;
            if let Some((command, sent, _)) = self.commands.pop_front() {
                self.learn(command, sent, answer);
            }
        }
        Ok(())
    }

    async fn send(&mut self, update: Update, ordinal: Ordinal) -> anyhow::Result<()> {
        self.wait_for_commands((self.options.window as usize).saturating_sub(1)).await?;
        let needs_topic = matches!(update.change, Change::Add | Change::Set(_));
        if self.refused.is_some() || needs_topic && !self.add(&update, ordinal).await? {
            return Ok(());
        }
        if self.is_kept(&update.topic).await? {
            let is_skipped = self.known.get(&update.topic).is_some_and(|it| it.is_skipped);
            if !is_skipped && matches!(update.change, Change::Append { .. }) {
                return self.merge(update, ordinal).await;
            }
            self.backlog.acknowledge(ordinal);
            return Ok(());
        }
        match &update.change {
            Change::Add => Ok(()),
            Change::Remove => self.remove(&update, ordinal).await,
            Change::Set(value) => {
                let value = value_of(&update, value.as_deref())?;
                self.set(&update, value, ordinal, IfMissing::Refuse).await
            }
            Change::Append { value, time_ms } => {
                self.append(&update, value_of(&update, value.as_deref())?, *time_ms, ordinal).await
            }
        }
    }

    async fn set(
        &mut self,
        update: &Update,
        value: Value<'_>,
        ordinal: Ordinal,
        if_missing: IfMissing,
    ) -> anyhow::Result<()> {
        let Update { topic, headers, line, .. } = update;
        let options = UpdateOptions { headers: headers.clone(), ..UpdateOptions::default() };
        while self.publisher.is_full() {
            self.wait_for_answers().await?;
        }
        if self.refused.is_some() {
            return Ok(());
        }
        let tag = self.first_tag + self.unanswered.len() as u64;
        let sent = if if_missing == IfMissing::Add {
            let specification = specification_of(update, &self.options.specification)?;
            let sending = self.publisher.send_or_add(topic, &specification, value, tag);
            attended(&self.client, self.options.patience, sending).await?
        } else {
            let Some(known) = self.known.get(topic) else { return Ok(()) };
            let sending = self.publisher.send_with(&known.target, value, &options, tag);
            attended(&self.client, self.options.patience, sending).await?
        };
        sent.with_context(|| format!("line {line}: cannot send to {topic}"))?;
        self.unanswered.push_back(Some((self.sent_now(update, ordinal), if_missing)));
        self.sent += 1;
        Ok(())
    }

    fn sent_now(&self, update: &Update, ordinal: Ordinal) -> Sent {
        Sent { at: self.clock.now(), ordinal, line: update.line, topic: update.topic.clone() }
    }

    /// Counts the received answers, and stores the identifiers of added topics.
    fn count_answers(&mut self) {
        if self.taken.is_empty() && self.commands.is_empty() {
            return;
        }
        let now = self.clock.now();
        for answer in self.taken.drain(..) {
            let place = usize::try_from(answer.tag - self.first_tag).unwrap_or(usize::MAX);
            let sent = self.unanswered.get_mut(place).and_then(Option::take);
            let Some((Sent { at, ordinal, line, topic }, if_missing)) = sent else { continue };
            let adds = if_missing == IfMissing::Add;
            match answer.outcome {
                Ok(answered) => {
                    if adds && let Some(known) = self.known.get_mut(&topic) {
                        known.learn(Some(&answered.detail));
                        self.topics += 1;
                    }
                    self.tally.record(answered.index, at, now);
                    self.backlog.acknowledge(ordinal);
                    self.progress.inc(1);
                }
                Err(error) => {
                    let is_other = error.code() == Some(ErrorCode::IncompatibleValue);
                    self.topics += usize::from(adds && is_other);
                    let refused = || {
                        let which = if is_other { ", which exists with another type," } else { "" };
                        let text = if adds && error.code() == Some(ErrorCode::NoSuchTopic) {
                            format!(
                                "line {line}: cannot add {topic} without the permission MODIFY_TOPIC"
                            )
                        } else {
                            format!(
                                "line {line}: the update of {topic}{which} was not acknowledged"
                            )
                        };
                        anyhow::Error::from(error).context(text)
                    };
                    self.refused.get_or_insert_with(refused);
                }
            }
        }
        while self.unanswered.front().is_some_and(Option::is_none) {
            self.unanswered.pop_front();
            self.first_tag += 1;
        }
        while let Some(answer) =
            self.commands.front_mut().and_then(|(_, _, pending)| pending.now_or_never())
            && let Some((command, sent, _)) = self.commands.pop_front()
        {
            self.learn(command, sent, answer);
        }
    }
}

/// The specification with which the topic of an update is added.
fn specification_of<'a>(
    update: &'a Update,
    usual: &'a Specification,
) -> anyhow::Result<Cow<'a, Specification>> {
    Ok(match update.specification.as_deref() {
        Some(own) => Cow::Borrowed(own),
        None if update.topic_type == usual.topic_type() => Cow::Borrowed(usual),
        None => Cow::Owned(Specification::new(update.topic_type, usual.properties())?),
    })
}

fn value_of<'a>(update: &Update, bytes: Option<&'a [u8]>) -> anyhow::Result<Value<'a>> {
    let Update { topic_type, line, .. } = update;
    Value::of_type(*topic_type, bytes)
        .with_context(|| format!("line {line}: the value is not valid for a {topic_type} topic"))
}

/// Reads the input on a separate thread, since a pipe may have nothing for a long time. The thread is not awaited: it may
/// wait for input that never comes.
fn read_ahead<T: Send + 'static>(
    input: impl Iterator<Item = T> + Send + 'static,
) -> anyhow::Result<mpsc::Receiver<T>> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    Supervisor::new("feed").spawn_thread("input", move |_| {
        for item in input {
            if sender.blocking_send(item).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}
