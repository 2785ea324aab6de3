//! What clients do in a run, through the public client library only, and how it is recorded.
//!
//! Every client has one session at a time and does four things concurrently, each with a separate
//! random sequence: it **feeds** its topics (`f/…`: pipelined updates, up to 64 unanswered,
//! occasionally with the current value), it works on **registers** that it shares with others
//! (`r/…`: one request at a time: sets, conditional sets, linearizable and local reads), it adds
//! and removes **passing** topics (`t/…`), and it **listens**: streams of events that it opens,
//! reads fast or slowly, and drops. In every second run it also sets topics under locks (`g/…`), and in every third one
//! it [controls](control) sessions. In about every fourth it sends and answers [requests], and in others it changes
//! [topic views](views) or writes a [time series](series). When its session ends it opens another one. Values are unique
//! in the run, except for those that are to change nothing.
//!
//! | topics | conflation | written by | removed |
//! |---|---|---|---|
//! | `f/<client>/<k>` | `off`; every third `conflate`, every third a text | one client, window 64 | never |
//! | `r/<k>` | `off` | all, one at a time each | never |
//! | `t/<k>` | `off` | all, one at a time each | now and then |
//! | `g/<k>` | `off` | holders of a lock, one at a time each | never |
//! | `x/0` | `off` | its exclusive writer, or all | never |
//! | `n/<client>` | `off` | one client; in every tenth run, without replication | never |
//! | `v/…` | that of their sources | views | with their views or sources |
//! | `e/0` | a time series | all, one event at a time each | never |
//! | `d/<device>/…` | `conflate` | a [device](devices) and its will | with the device's session |
//! | `h/<k>` | `off` | the client that [fills the cluster](ballast) | again and again |

mod ballast;
mod control;
mod devices;
mod feeds;
mod local;
mod locks;
mod operations;
mod requests;
mod series;
mod shared_topics;
mod streams;
mod views;

pub(crate) use ballast::Ballast;
pub(crate) use local::LOCAL_BRANCH;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use quorate::client::{Client, ClientConfig, ConnectionState, Patience, SessionEnded};
use tokio::sync::watch;

use crate::dice::Dice;
use crate::history::{ClientId, Node, Recorder, SessionEnd};

/// Topics that all clients share.
const REGISTERS: u64 = 3;
/// This long after the newest event every stream has caught up: longer than a client waits for a
/// dead node.
const SILENCE: Duration = Duration::from_secs(6);
/// Pause before another attempt at an address that gave no session.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

/// What clients are to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Everything.
    Busy,
    /// Send nothing new, wait for answers, continue to read events.
    Quiet,
    /// End.
    Over,
}

/// A fault between the cluster and the recorded history, injected to see it found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientFault {
    /// Reads that are recorded as linearizable use no quorum.
    StaleReads,
    /// After a move the newest value is delivered again.
    Duplicates,
    /// After a move one value is not delivered.
    Omits,
}

/// State that all clients of a run share.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
#[derive(Clone)]
pub(crate) struct Workload {
    recorder: Recorder,
    fault: Option<ClientFault>,
    /// Whether clients also use locks.
    locks: bool,
    /// Whether clients also set wills, write exclusively and control each other's sessions.
    control: bool,
    /// Whether clients also use topics outside of replication.
    local: bool,
    /// Whether some updates have options, which older versions cannot read.
    options: bool,
    /// Whether clients also send requests to each other.
    requests: bool,
    /// Whether clients also change topic views.
    views: bool,
    /// Whether clients also write a time series.
    series: bool,
    values: Arc<AtomicI64>,
    /// Clients that are sending, or waiting for answers.
    working: Arc<AtomicUsize>,
    /// When any client last received an event.
    delivered_us: Arc<AtomicU64>,
    phase: watch::Receiver<Phase>,
}

impl Workload {
    pub(crate) fn new(recorder: Recorder, phase: watch::Receiver<Phase>) -> Self {
        let (values, working, delivered_us) = (Arc::default(), Arc::default(), Arc::default());
        Self {
            recorder,
            fault: None,
            locks: false,
            control: false,
            local: false,
            options: false,
            requests: false,
            views: false,
            series: false,
            values,
            working,
            delivered_us,
            phase,
        }
    }

    /// With an injected fault.
    pub(crate) fn planted(self, fault: Option<ClientFault>) -> Self {
        Self { fault, ..self }
    }

    /// Clients also exclude each other by locks.
    pub(crate) fn with_locks(self, locks: bool) -> Self {
        Self { locks, ..self }
    }

    /// Clients also set wills, write exclusively and control each other's sessions.
    pub(crate) fn with_control(self, control: bool) -> Self {
        Self { control, ..self }
    }

    /// Clients also use topics outside of replication.
    pub(crate) fn with_local_logs(self, local: bool) -> Self {
        Self { local, ..self }
    }

    /// Some updates have options.
    pub(crate) fn with_options(self, options: bool) -> Self {
        Self { options, ..self }
    }

    /// Clients also send requests to each other.
    pub(crate) fn with_requests(self, requests: bool) -> Self {
        Self { requests, ..self }
    }

    /// Clients also change topic views.
    pub(crate) fn with_views(self, views: bool) -> Self {
        Self { views, ..self }
    }

    /// Clients also write a time series.
    pub(crate) fn with_series(self, series: bool) -> Self {
        Self { series, ..self }
    }

    /// No client is sending or waiting for an answer, and none has received an event for a while.
    pub(crate) fn is_idle(&self) -> bool {
        let silent_since = self.delivered_us.load(Ordering::Relaxed);
        let silence_us = self.recorder.now().0.saturating_sub(silent_since);
        self.working.load(Ordering::Relaxed) == 0 && silence_us >= SILENCE.as_micros() as u64
    }

    fn value(&self) -> i64 {
        self.values.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn is_busy(&self) -> bool {
        *self.phase.borrow() == Phase::Busy
    }

    /// One client's program, until the run is over. `config` contains the addresses of the nodes.
    pub(crate) async fn client(self, id: ClientId, config: ClientConfig, mut dice: Dice) {
        let mut streams = 0;
        self.working.fetch_add(1, Ordering::Relaxed);
        while self.is_busy() {
            let reconnect = Duration::from_secs(dice.within(3, 60));
            let patience =
                Patience { reconnect, request: Duration::from_secs(10), ..Patience::default() };
            let config = config.clone().patience(patience);
            let Ok(client) = Client::connect(config).await else {
                tokio::time::sleep(CONNECT_PAUSE).await;
                continue;
            };
            let session = Session { workload: self.clone(), id, client };
            let ending = session.attend(reconnect);
            (streams, ()) = tokio::join!(session.live(&mut dice, streams), ending);
        }
        self.working.fetch_sub(1, Ordering::Relaxed);
    }

    /// A client that starts after the last fault and shows that a write and a subscription work; it
    /// listens until the run is over.
    pub(crate) async fn probe(self, id: ClientId, config: ClientConfig) {
        self.working.fetch_add(1, Ordering::Relaxed);
        let mut phase = self.phase.clone();
        let client = loop {
            match Client::connect(config.clone()).await {
                Ok(client) => break client,
                Err(_) if *phase.borrow() == Phase::Over => return,
                Err(_) => tokio::time::sleep(CONNECT_PAUSE).await,
            }
        };
        let session = Session { workload: self.clone(), id, client };
        let stream = session.open("?.*//", PROBE_STREAM).await;
        for register in 0..REGISTERS {
            let topic = format!("r/{register}");
            session.add(&topic).await;
            session.set(&topic, Some(self.value())).await;
        }
        session.show_answers().await;
        self.working.fetch_sub(1, Ordering::Relaxed);
        if let Some(mut stream) = stream {
            tokio::select! {
                () = stream.read(Duration::ZERO) => stream.close(),
                _ = phase.wait_for(|phase| *phase == Phase::Over) => {}
            }
        }
    }
}

/// The number of the stream that the probe opens.
pub(crate) const PROBE_STREAM: u32 = 1;

/// One session of a client.
struct Session {
    workload: Workload,
    id: ClientId,
    client: Client,
}

impl Session {
    fn recorder(&self) -> &Recorder {
        &self.workload.recorder
    }

    fn node(&self) -> Option<Node> {
        node_of(&self.client.node())
    }

    /// Records when and why the session ends, if it ends before the run does.
    async fn attend(&self, reconnect: Duration) {
        let (mut states, mut phase) = (self.client.states(), self.workload.phase.clone());
        let mut lost = None;
        loop {
            let state = states.borrow_and_update().clone();
            let now = self.recorder().now();
            match state {
                ConnectionState::Connected { .. } | ConnectionState::Suspended { .. } => {
                    lost = None
                }
                ConnectionState::Reconnecting => lost = lost.or(Some(now)),
                ConnectionState::Ended(reason) => {
                    let by_cluster = matches!(*reason, SessionEnded::ByCluster { .. });
                    let end = SessionEnd {
                        client: self.id,
                        session: self.client.session(),
                        lost: lost.unwrap_or(now),
                        ended: now,
                        reconnect_us: reconnect.as_micros() as u64,
                        by_cluster: by_cluster.then(|| reason.to_string()),
                    };
                    self.recorder().write(|history| history.sessions.push(end));
                    return;
                }
                _ => unreachable!("a state that this test does not know"),
            }
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                () = over(&mut phase) => return,
            }
        }
    }

    /// Returns when the run or the session has ended.
    async fn ended(&self, least: Phase) {
        let (mut states, mut phase) = (self.client.states(), self.workload.phase.clone());
        tokio::select! {
            _ = states.wait_for(|state| matches!(state, ConnectionState::Ended(_))) => {}
            _ = phase.wait_for(|phase| *phase >= least) => {}
        }
    }

    fn is_over(&self) -> bool {
        let ended = matches!(*self.client.states().borrow(), ConnectionState::Ended(_));
        ended || !self.workload.is_busy()
    }

    /// Runs everything until the session or the run ends. Streams are numbered from `streams` on.
    async fn live(&self, dice: &mut Dice, streams: u32) -> u32 {
        let (mut feeding, mut sharing) = (dice.fork(), dice.fork());
        let (mut passing, mut listening) = (dice.fork(), dice.fork());
        let work = async {
            tokio::join!(
                self.feed(&mut feeding),
                self.share(&mut sharing),
                self.pass(&mut passing),
                self.exclude(),
                self.control(),
                self.do_rest()
            );
            self.workload.working.fetch_sub(1, Ordering::Relaxed);
            // While the session lasts, its streams are read to the end.
            self.ended(Phase::Over).await;
            self.workload.working.fetch_add(1, Ordering::Relaxed);
        };
        let (_, streams) = tokio::join!(work, self.listen(&mut listening, streams));
        streams
    }

    /// What clients do in fewer runs. In one future, so that the others are polled in the same order in every run.
    async fn do_rest(&self) {
        tokio::join!(
            self.use_local_log(),
            Box::pin(self.ask_and_answer()),
            Box::pin(self.change_views()),
            Box::pin(self.write_series())
        );
    }

    async fn pause(&self, dice: &mut Dice, most_ms: u64) {
        let pause = Duration::from_millis(dice.within(1, most_ms));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = self.ended(Phase::Quiet) => {}
        }
    }
}

/// Waits until the run is over.
async fn over(phase: &mut watch::Receiver<Phase>) {
    // A run whose phase has no sender any more is over too.
    let _over = phase.wait_for(|phase| *phase == Phase::Over).await.is_ok();
}

fn node_of(name: &str) -> Option<Node> {
    name.strip_prefix('n')?.parse().ok().map(Node)
}
