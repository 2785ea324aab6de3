//! Sends updates through one session and counts their answers, over failovers.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use indicatif::ProgressBar;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::profile::attended;
use quorate_client::{
    Acknowledgement, Acknowledgements, Answered, Client, Detail, ErrorCode, Pending, Publisher,
    RequestError, Target, Value,
};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::Specification;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{ExitCode, Supervisor};

use super::backlog::{Backlog, Gap, Ordinal};
use super::pace::Pace;
use super::tally::Tally;
use super::updates::InputError;
use super::{Change, Update};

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
}

/// One stream of updates being sent.
pub(crate) struct Feeder {
    client: Client,
    publisher: Publisher,
    answers: Acknowledgements,
    options: FeedOptions,
    clock: Clock,
    progress: ProgressBar,
    /// Every topic so far: by path until its identifier is known, then by that.
    targets: BTreeMap<TopicPath, Target>,
    /// Additions that have not been answered.
    additions: VecDeque<(Addition, Pending)>,
    /// Topics that were added, or that existed already.
    topics: usize,
    backlog: Backlog,
    /// The updates that have not been answered. The front one has tag `first_tag`.
    unanswered: VecDeque<Option<Sent>>,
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

/// A topic that is being added.
struct Addition {
    line: u64,
    topic: TopicPath,
    /// The update that this addition completes, because it has no value.
    completes: Option<Ordinal>,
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
            targets: BTreeMap::new(),
            additions: VecDeque::new(),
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
        fed
    }

    /// Waits for the answers to what has been sent, also after [`run`](Self::run) was given up.
    ///
    /// # Errors
    /// When something was refused, or nothing is answered for too long.
    pub(crate) async fn settle(&mut self) -> anyhow::Result<()> {
        while self.answers.outstanding() > 0 {
            self.wait_for_answers().await?;
        }
        while let Some((addition, pending)) = self.additions.pop_front() {
            let answer = attended(&self.client, self.options.patience, pending).await?;
            self.learn(addition, answer);
        }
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

    async fn send(&mut self, update: Update, ordinal: Ordinal) -> anyhow::Result<()> {
        let patience = self.options.patience;
        let completes = (update.change == Change::Add).then_some(ordinal);
        if !self.targets.contains_key(&update.topic) {
            let topic = &update.topic;
            let specification = self.specification_of(&update)?;
            let adding = self.client.begin_add_topic(topic, &specification);
            let pending = attended(&self.client, patience, adding).await??;
            let addition = Addition { line: update.line, topic: topic.clone(), completes };
            self.additions.push_back((addition, pending));
            // In one session the addition is applied before the update that follows it.
            self.targets.insert(topic.clone(), Target::Path(topic.clone()));
        } else if let Some(ordinal) = completes {
            self.backlog.acknowledge(ordinal);
        }
        let Update { topic, topic_type, change, headers, line, .. } = update;
        let Change::Set(value) = change else { return Ok(()) };
        let value = Value::of_type(topic_type, value.as_deref());
        let value = value.with_context(|| {
            format!("line {line}: the value is not valid for a {topic_type} topic")
        })?;
        let options = UpdateOptions { headers, ..UpdateOptions::default() };
        while self.publisher.is_full() {
            self.wait_for_answers().await?;
        }
        if self.refused.is_some() {
            return Ok(());
        }
        let Some(target) = self.targets.get(&topic) else { return Ok(()) };
        let sending = self.publisher.send_with(target, value, &options, self.sent);
        let sent = attended(&self.client, patience, sending).await?;
        sent.with_context(|| format!("line {line}: cannot send to {topic}"))?;
        self.unanswered.push_back(Some(Sent { at: self.clock.now(), ordinal, line, topic }));
        self.sent += 1;
        Ok(())
    }

    /// What a topic is added as.
    fn specification_of(&self, update: &Update) -> anyhow::Result<Cow<'_, Specification>> {
        let usual = &self.options.specification;
        Ok(match &update.specification {
            Some(own) => Cow::Owned(Specification::clone(own)),
            None if update.topic_type == usual.topic_type() => Cow::Borrowed(usual),
            None => Cow::Owned(Specification::new(update.topic_type, usual.properties())?),
        })
    }

    /// Counts the received answers, and stores the identifiers of added topics.
    fn count_answers(&mut self) {
        if self.taken.is_empty() {
            return;
        }
        let now = self.clock.now();
        for answer in self.taken.drain(..) {
            let place = usize::try_from(answer.tag - self.first_tag).unwrap_or(usize::MAX);
            let sent = self.unanswered.get_mut(place).and_then(Option::take);
            let Some(Sent { at, ordinal, line, topic }) = sent else { continue };
            match answer.outcome {
                Ok(answered) => {
                    self.tally.record(answered.index, at, now);
                    self.backlog.acknowledge(ordinal);
                    self.progress.inc(1);
                }
                Err(error) => {
                    let is_other = error.code() == Some(ErrorCode::IncompatibleValue);
                    let refused = || {
                        let which = if is_other { ", which exists with another type," } else { "" };
                        let text = format!(
                            "line {line}: the update of {topic}{which} was not acknowledged"
                        );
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
        while let Some((addition, mut pending)) = self.additions.pop_front() {
            match (&mut pending).now_or_never() {
                None => {
                    self.additions.push_front((addition, pending));
                    break;
                }
                Some(answer) => self.learn(addition, answer),
            }
        }
    }

    /// Handles the answer to an addition. A topic that exists with another specification is no
    /// error: it is updated by path, and its updates are refused if they do not fit its type.
    fn learn(&mut self, addition: Addition, answer: Result<Answered, RequestError>) {
        let Addition { line, topic: path, completes } = addition;
        match answer {
            Err(error) if error.code() == Some(ErrorCode::ExistsMismatch) => {}
            Err(error) => {
                // The refusal of the topic's update may have been counted first, and only says that the topic is missing.
                self.refused.take_if(|refused| {
                    let code = refused.downcast_ref().and_then(RequestError::code);
                    code == Some(ErrorCode::NoSuchTopic)
                });
                let text = format!("line {line}: cannot add {path}");
                self.refused.get_or_insert_with(|| anyhow::Error::from(error).context(text));
                return;
            }
            Ok(answered) => {
                if let Detail::Topic { topic, .. } = answered.detail {
                    self.targets.insert(path, Target::Topic(topic));
                }
            }
        }
        self.topics += 1;
        if let Some(ordinal) = completes {
            self.backlog.acknowledge(ordinal);
        }
    }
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
