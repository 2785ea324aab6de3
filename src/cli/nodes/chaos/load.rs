//! The load: one writer of the numbers 1, 2, 3, … and watchers that receive them.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;

use crate::nodes::local_cluster::NodePlace;
use crate::profile;
use quorate_client::{
    Acknowledgement, Acknowledgements, Client, ClientConfig, Event, Fetch, FetchedTopic, Publisher,
    RequestError, SessionlessReader, Specification, Target, TopicType, Value,
};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

use super::seen::Seen;

/// The topic of the numbers, as a path and as a selector.
const TOPIC: &str = "numbers";
/// Updates in flight.
const WINDOW: usize = 16;
/// How long after the last acknowledgement a node or a watcher may take to have everything.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a watcher then waits for surplus values.
const SURPLUS_TIME: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How far the writer is.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Progress {
    /// The last number sent.
    pub(super) sent: u64,
    /// The highest number acknowledged.
    pub(super) acknowledged: u64,
}

/// Sets the topic to the numbers, in a closed loop.
pub(super) struct Writer {
    target: Target,
    publisher: Publisher,
    answers: Acknowledgements,
    taken: Vec<Acknowledgement>,
    progress: watch::Sender<Progress>,
}

impl Writer {
    /// Adds the topic. Its values are never skipped, however slowly a watcher reads.
    ///
    /// # Errors
    /// When the topic is refused.
    pub(super) async fn new(client: &Client) -> anyhow::Result<Self> {
        let specification = Specification::new(TopicType::Int64, [("CONFLATION", "off")])?;
        let target = Target::Topic(client.add_topic(TOPIC, specification).await?.topic);
        let (publisher, answers) = client.publisher(WINDOW);
        let progress = watch::Sender::default();
        Ok(Self { target, publisher, answers, taken: Vec::new(), progress })
    }

    /// How far it is, now and after each change.
    pub(super) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Writes until it is cancelled.
    ///
    /// # Errors
    /// When an update is refused, or the session ends.
    pub(super) async fn write(&mut self) -> Result<Infallible, RequestError> {
        loop {
            while !self.publisher.is_full() {
                let number = self.progress.borrow().sent + 1;
                self.progress.send_modify(|progress| progress.sent = number);
                let value = Value::Int64(number.cast_signed());
                self.publisher.send(&self.target, value, number).await?;
            }
            self.take_answers().await?;
        }
    }

    /// Waits until every update is acknowledged.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub(super) async fn drain(&mut self) -> Result<(), RequestError> {
        while self.answers.outstanding() > 0 {
            self.take_answers().await?;
        }
        Ok(())
    }

    async fn take_answers(&mut self) -> Result<(), RequestError> {
        self.answers.next_into(&mut self.taken).await;
        for answer in self.taken.drain(..) {
            answer.outcome?;
            self.progress.send_modify(|progress| {
                progress.acknowledged = progress.acknowledged.max(answer.tag);
            });
        }
        Ok(())
    }
}

/// A session that watches the topic.
pub(super) struct Watcher {
    /// The node that serves the session at first.
    pub(super) node: String,
    client: Client,
    seen: watch::Receiver<Seen>,
}

impl Watcher {
    /// Watches through this node; when it stops, through another one. Every number that is written after
    /// this call is received.
    ///
    /// # Errors
    /// When there is no connection, or the node refuses the subscription.
    pub(super) async fn start(
        supervisor: &Supervisor,
        config: ClientConfig,
        node: &str,
    ) -> anyhow::Result<Self> {
        let client = profile::connect(config, Some(node)).await?;
        let mut events = client.subscribe(TOPIC).await?;
        // Until then a value may replace those before it, as part of the topic's initial state.
        while !matches!(events.next().await.context("the session ended")?, Event::Current { .. }) {}
        let (sender, seen) = watch::channel(Seen::default());
        supervisor.spawn(format!("watcher of {node}"), async move {
            while let Some(event) = events.next().await {
                match event {
                    Event::Reset { .. } | Event::Lagged { .. } => sender.send_modify(Seen::skip),
                    _ => {
                        if let Some(number) = event.as_value().and_then(number_of) {
                            sender.send_modify(|seen| seen.take(number));
                        }
                    }
                }
            }
        });
        Ok(Self { node: node.to_owned(), client, seen })
    }

    /// Waits until it has received the number `last`, or for the time that this may take, and then a little
    /// for surplus values.
    ///
    /// # Errors
    /// When its session has ended: no more will come.
    pub(super) async fn catch_up(&mut self, last: u64) -> anyhow::Result<()> {
        let caught_up = self.seen.wait_for(|seen| seen.newest >= last);
        match tokio::time::timeout(DELIVERY_TIMEOUT, caught_up).await {
            Ok(Err(_ended)) => {
                let reason = self.client.states().borrow().ended();
                let reason = reason.map_or_else(String::new, |reason| format!(": {reason}"));
                anyhow::bail!("the session of the watcher of {} has ended{reason}", self.node);
            }
            // What has not come by now is lost.
            Ok(Ok(_)) | Err(_) => tokio::time::sleep(SURPLUS_TIME).await,
        }
        Ok(())
    }

    /// What it has received.
    pub(super) fn seen(&self) -> Seen {
        self.seen.borrow().clone()
    }

    /// Ends its session.
    pub(super) async fn close(self) {
        self.client.close().await;
    }
}

/// The number that this node itself has, read until it is `last` or for the time that this may take.
///
/// # Errors
/// When the node does not answer.
pub(super) async fn number_at(
    config: &ClientConfig,
    node: &NodePlace,
    last: u64,
) -> anyhow::Result<u64> {
    let mut config = config.clone();
    config.addresses = vec![node.client.to_string()];
    let reader = SessionlessReader::new(config)?;
    let clock = Clock::system();
    let give_up = clock.now() + DELIVERY_TIMEOUT;
    loop {
        let fetch = Fetch { selector: TOPIC.to_owned(), values: Some(0), ..Fetch::default() };
        let number = reader.fetch(fetch).await.map(|fetched| {
            let value = fetched.topics.first().and_then(FetchedTopic::as_value);
            value.and_then(number_of).unwrap_or_default()
        });
        if number.as_ref().is_ok_and(|number| *number >= last) || clock.now() >= give_up {
            return number.with_context(|| format!("{} does not answer", node.name));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn number_of(value: Value<'_>) -> Option<u64> {
    match value {
        Value::Int64(number) => u64::try_from(number).ok(),
        _ => None,
    }
}
