//! The jobs of the work queues that a client has joined with `$share/QUEUE/FILTER`.
//!
//! MQTT cannot extend a lease. Each acknowledgement therefore extends the leases of the client's later jobs: a client that
//! works through them one by one keeps them, and a client that hangs or skips a job loses it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::batch::{Batch, Recipient};
use super::packets::Addressed;
use super::record::{Message, NEVER};
use super::window::Window;
use crate::codec::{Acknowledgement, PropertyValue, Qos, Step, id};
use crate::message::{Envelope, payload_of};
use crate::names;
use quorate_domain::command::{Command, TakeJobs};
use quorate_domain::id::Index;
use quorate_domain::security::rights::group_of;
use quorate_domain::work_queue::{Job, JobResult, Queue, Receipt, Settlement};
use quorate_gateway::queues::{await_jobs, queue_for};
use quorate_protocol::ErrorCode;

/// The most jobs that a connection has of each queue.
const LEASED_MAX: usize = 16;
/// The shortest time between two extensions of a lease.
const EXTENSION_PAUSE: Duration = Duration::from_millis(100);
/// A full window that has moved within this time will soon have a place for another job.
const MOVING_TIME: Duration = Duration::from_millis(250);
/// How often a worker without a queue or without the role checks again.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
const RETURN_PATIENCE: Duration = Duration::from_secs(5);
/// The user properties that the node sets. A publisher cannot forge them.
const PROPERTIES: [&str; 4] =
    ["quorate-job", "quorate-receipt", "quorate-attempt", "quorate-removed"];
const DISCONNECTED: &str = "the worker disconnected";
const LOST: &str = "the worker's connection was lost";
/// The error of a job whose last attempt has been given back once.
const SPARED: &str = "the worker disconnected, and may not have begun the job";

/// How a worker's connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The node stops, hands the client over, or cannot serve it. No job is the cause.
    ByNode,
    /// Libraries send DISCONNECT at a planned stop, but also when a handler fails.
    Goodbye,
    Lost,
}

/// The client's workers, by queue.
#[derive(Default)]
pub(crate) struct Jobs {
    workers: BTreeMap<String, Worker>,
    /// Whether the client has acknowledged any message since the last commands, and when that last held.
    has_moved: bool,
    moved_at: Option<Instant>,
}

#[derive(Default)]
struct Worker {
    /// The filters with their subscription identifiers. Without any, the worker only settles the jobs that it has.
    filters: BTreeMap<String, Option<u32>>,
    phase: Phase,
    /// In the order in which they are sent.
    leased: VecDeque<Leased>,
    settle: Vec<Settlement>,
}

#[derive(Default)]
enum Phase {
    #[default]
    Idle,
    Waiting(BoxFuture<'static, ()>),
    Woken,
    /// A command with these settlements, which asks for so many jobs, is unanswered.
    Taking(Vec<Settlement>, u16),
}

struct Leased {
    receipt: Receipt,
    /// `None` until the job has been sent.
    packet_id: Option<u16>,
    /// `None` once the client has acknowledged a later job.
    extended_at: Option<Instant>,
}

impl std::fmt::Debug for Jobs {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_set().entries(self.workers.keys()).finish()
    }
}

impl Jobs {
    pub(crate) fn is_empty(&self) -> bool {
        self.workers.is_empty()
    }

    pub(crate) fn has(&self, filter: &str) -> bool {
        group_of(filter)
            .and_then(|name| self.workers.get(name))
            .is_some_and(|it| it.filters.contains_key(filter))
    }

    pub(crate) fn join(&mut self, filter: &str, subscription_id: Option<u32>) {
        let worker =
            self.workers.entry(group_of(filter).unwrap_or_default().to_owned()).or_default();
        worker.filters.insert(filter.to_owned(), subscription_id);
    }

    /// Returns whether the client had this filter.
    pub(crate) fn leave(&mut self, filter: &str) -> bool {
        group_of(filter)
            .and_then(|name| self.workers.get_mut(name)?.filters.remove(filter))
            .is_some()
    }

    /// Whether the client has a job whose lease is valid, or a result that is not stored yet.
    pub(super) fn are_running(&self, recipient: &Recipient) -> bool {
        self.workers.iter().any(|(name, Worker { phase, leased, settle, .. })| {
            let is_valid = |job: &Leased| {
                let view = recipient.context.replication.shared_view();
                view.queues().get(name).is_some_and(|it| leased_job(it, &job.receipt).is_some())
            };
            matches!(phase, Phase::Taking(..)) || !settle.is_empty() || leased.iter().any(is_valid)
        })
    }

    /// Completes when a queue has jobs for the client.
    pub(super) fn poll_woken(&mut self, context: &mut Context<'_>) -> Poll<()> {
        for worker in self.workers.values_mut() {
            if let Phase::Waiting(waiting) = &mut worker.phase
                && waiting.poll_unpin(context).is_ready()
            {
                worker.phase = Phase::Woken;
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }

    /// The commands that are due. The queues share the client's Receive Maximum equally. A job that cannot be sent would use an
    /// attempt while other workers are idle, so the client gets jobs only for the free places of its window.
    pub(super) fn commands(
        &mut self,
        recipient: &Recipient,
        window: &Window,
        takes_jobs: bool,
        now: Instant,
    ) -> Vec<TakeJobs> {
        self.workers.retain(|_, it| {
            !(it.filters.is_empty() && it.leased.is_empty() && it.settle.is_empty())
                || matches!(it.phase, Phase::Taking(..))
        });
        if std::mem::take(&mut self.has_moved) {
            self.moved_at = Some(now);
        }
        let is_moving = self.moved_at.is_some_and(|it| now < it + MOVING_TIME);
        let share = (window.receive_maximum() / self.workers.len().max(1)).clamp(1, LEASED_MAX);
        let unsent: usize = self.workers.values().map(Worker::unsent).sum();
        let mut places = window.free_places().saturating_sub(unsent);
        let mut commands = Vec::new();
        for (name, worker) in &mut self.workers {
            // Other messages can keep the window full all the time.
            let least = usize::from(is_moving && worker.unsent() == 0);
            let room = share.saturating_sub(worker.leased.len()).min(places.max(least));
            let room = if takes_jobs { room } else { 0 };
            if let Some(command) = worker.command(name, recipient, room as u16, now) {
                places = places.saturating_sub(command.max.into());
                commands.push(command);
            }
        }
        commands
    }

    /// Takes the answer to a command, which has leased its jobs at `index` unless it was refused.
    pub(super) fn answered(&mut self, name: &str, index: Index, recipient: &Recipient) {
        let Some(worker) = self.workers.get_mut(name) else { return };
        worker.phase = Phase::Idle;
        if let Some(queue) = recipient.context.replication.shared_view().queues().get(name) {
            let extended_at = Some(recipient.context.clock.now());
            let receipts = queue.leased_by(index).filter_map(|job| queue.receipt(job));
            worker.leased.extend(receipts.map(|receipt| Leased {
                receipt,
                packet_id: None,
                extended_at,
            }));
        }
    }

    pub(super) fn write(&mut self, batch: &mut Batch<'_>) {
        for (name, Worker { filters, leased, settle, .. }) in &mut self.workers {
            leased.retain_mut(|Leased { receipt, packet_id, .. }| {
                if packet_id.is_some() || !batch.takes_more() {
                    return true;
                }
                let Recipient { context, session, .. } = batch.recipient;
                let view = context.replication.shared_view();
                let queue =
                    queue_for(context, &view, *session, name).ok().filter(|_| !filters.is_empty());
                let Some(job) = queue.and_then(|it| leased_job(it, receipt)) else {
                    settle.push(Settlement::new(receipt, JobResult::Release));
                    return false;
                };
                let envelope = Envelope::of(&job.content.headers);
                // An expired message is not delivered [MQTT-3.3.2-5].
                if envelope.expires_ms.is_some_and(|it| it < batch.now_ms) {
                    settle.push(Settlement::new(receipt, JobResult::Done));
                    return false;
                }
                match send(job, envelope, receipt, filters, batch) {
                    Ok(sent) => *packet_id = Some(sent),
                    Err(reason) => {
                        settle.push(Settlement::new(receipt, JobResult::Retry).because(reason))
                    }
                }
                packet_id.is_some()
            });
        }
    }

    pub(super) fn acknowledged(&mut self, answer: Acknowledgement) {
        self.has_moved = true;
        for worker in self.workers.values_mut().filter(|_| answer.step == Step::Acknowledged) {
            let place = worker.leased.iter().position(|it| it.packet_id == Some(answer.packet_id));
            let Some(place) = place else { continue };
            worker.leased.iter_mut().take(place).for_each(|skipped| skipped.extended_at = None);
            let Some(Leased { receipt, .. }) = worker.leased.remove(place) else { continue };
            worker.settle.push(match answer.reason.is_failure() {
                true => Settlement::new(receipt, JobResult::Reject)
                    .because(format!("PUBACK with the reason code {:#04x}", answer.reason.0)),
                false => Settlement::new(receipt, JobResult::Done),
            });
        }
    }

    /// Returns the jobs of a connection that has ended. The oldest job that the client still had may be the cause.
    pub(super) fn give_back(&mut self, recipient: &Recipient, departure: Departure) {
        for (queue, Worker { phase, leased, mut settle, .. }) in std::mem::take(&mut self.workers) {
            if let Phase::Taking(unanswered, _) = phase {
                settle.extend(unanswered);
            }
            let Recipient { context, session, .. } = recipient;
            let view = context.replication.shared_view();
            let mut has_suspect = false;
            for Leased { receipt, packet_id, .. } in leased {
                // A skipped job whose lease has expired must not shield the job behind it.
                let suspect = (view.queues().get(&queue))
                    .filter(|_| !has_suspect && packet_id.is_some())
                    .and_then(|it| Some((leased_job(it, &receipt)?, it.options().attempts)));
                has_suspect |= suspect.is_some();
                settle.push(match suspect {
                    Some((job, attempts_max)) => departure.settlement(&receipt, job, attempts_max),
                    None => Settlement::new(receipt, JobResult::Release),
                });
            }
            let denial = queue_for(context, &view, *session, &queue).err();
            // The cluster reports these results, so it has to check the worker's roles.
            if denial.is_some_and(|it| it.code == ErrorCode::PermissionDenied) {
                settle.iter_mut().for_each(|it| it.result = JobResult::Release);
            }
            if settle.is_empty() {
                continue;
            }
            let replication = recipient.context.replication.clone();
            recipient.context.supervisor.spawn("returned jobs", async move {
                // If this fails, the leases expire.
                let _ = replication
                    .propose(
                        &Command::TakeJobs(TakeJobs { queue, settle, max: 0, from_turn: 0 }),
                        RETURN_PATIENCE,
                    )
                    .await;
            });
        }
    }
}

impl Departure {
    /// The result of the oldest job. A worker that stops as planned has jobs that it has not begun, so a single DISCONNECT
    /// does not make a job dead.
    fn settlement(self, receipt: &Receipt, job: &Job, attempts_max: u32) -> Settlement {
        let with = |result| Settlement::new(receipt, result);
        let may_be_spared = matches!(job.error.as_deref(), None | Some(DISCONNECTED | LOST));
        match self {
            Self::ByNode => with(JobResult::Release),
            Self::Goodbye if job.attempts >= attempts_max && may_be_spared => {
                with(JobResult::Release).because(SPARED)
            }
            Self::Goodbye => with(JobResult::Retry).because(DISCONNECTED),
            Self::Lost => with(JobResult::Retry).because(LOST),
        }
    }
}

impl Worker {
    /// The jobs that will need a place in the window.
    fn unsent(&self) -> usize {
        let asked = if let Phase::Taking(_, max) = self.phase { max.into() } else { 0 };
        self.leased.iter().filter(|it| it.packet_id.is_none()).count().saturating_add(asked)
    }

    fn command(
        &mut self,
        name: &str,
        recipient: &Recipient,
        room: u16,
        now: Instant,
    ) -> Option<TakeJobs> {
        let room = if self.filters.is_empty() { 0 } else { room };
        match self.phase {
            Phase::Taking(..) => return None,
            _ if !self.settle.is_empty() => {
                for job in self
                    .leased
                    .iter_mut()
                    .filter(|it| it.extended_at.is_some_and(|at| now >= at + EXTENSION_PAUSE))
                {
                    job.extended_at = Some(now);
                    self.settle.push(Settlement::new(&job.receipt, JobResult::Extend));
                }
            }
            Phase::Woken if room > 0 => {}
            Phase::Woken => {
                self.phase = Phase::Idle;
                return None;
            }
            Phase::Idle if room > 0 => {
                self.phase = Phase::Waiting(wait(recipient, name.to_owned(), room));
                return None;
            }
            Phase::Idle | Phase::Waiting(_) => return None,
        }
        self.phase = Phase::Taking(self.settle.clone(), room);
        Some(TakeJobs {
            queue: name.to_owned(),
            settle: std::mem::take(&mut self.settle),
            max: room,
            from_turn: 0,
        })
    }
}

fn leased_job<'a>(queue: &'a Queue, receipt: &Receipt) -> Option<&'a Job> {
    queue.leased_by(receipt.lease).find(|job| job.content.position == receipt.job)
}

fn wait(recipient: &Recipient, name: String, room: u16) -> BoxFuture<'static, ()> {
    let context = Arc::clone(&recipient.context);
    let session = recipient.session;
    Box::pin(async move {
        while queue_for(&context, &context.replication.shared_view(), session, &name).is_err() {
            tokio::time::sleep(REFUSED_PAUSE).await;
        }
        await_jobs(&context, &name, room).await;
    })
}

/// Returns the packet identifier, or the reason why this client cannot receive the job.
fn send(
    job: &Job,
    envelope: Envelope,
    receipt: &Receipt,
    filters: &BTreeMap<String, Option<u32>>,
    batch: &mut Batch<'_>,
) -> Result<u16, &'static str> {
    let content = &job.content;
    let name = names::name_of(content.path.as_str()).ok_or("the path is no MQTT topic name")?;
    // A library acknowledges a message for which it has no handler. The selector of the queue may have changed.
    let matching = filters.iter().find(|(filter, _)| {
        names::without_share(filter).is_some_and(|it| names::matches(it, &name))
    });
    let (_, subscription_id) =
        matching.ok_or("the worker's MQTT filter does not match the path")?;

    let Envelope { mut properties, expires_ms, .. } = envelope;
    properties.0.retain(|(_, value)| !matches!(value, PropertyValue::Pair(name, _) if PROPERTIES.contains(&name.as_str())));
    let texts = [job.id(&receipt.queue), receipt.to_string(), job.attempts.to_string()];
    let own = PROPERTIES
        .into_iter()
        .zip(texts.into_iter().chain(content.is_removal.then(|| "true".to_owned())));
    properties.0.extend(
        own.map(|(name, text)| (id::USER_PROPERTY, PropertyValue::Pair(name.to_owned(), text))),
    );
    let mut encoded = BytesMut::new();
    properties.put_content(&mut encoded);

    let payload =
        payload_of(content.value.value_type, content.value.bytes.as_deref(), &content.headers);
    let message = Message {
        qos: Qos::AtLeastOnce,
        expires_ms: expires_ms.unwrap_or(NEVER),
        properties: &encoded,
        payload: &payload,
    };
    let addressed = Addressed {
        name: &name,
        retain: false,
        subscription_ids: Vec::from_iter(*subscription_id),
        message,
    };
    let ticket = batch.sender.window.job_ticket(receipt.lease);
    if !batch.sender.put(batch.output, addressed, ticket, batch.now_ms) {
        return Err("the job exceeds the worker's Maximum Packet Size");
    }
    batch.sender.window.job_sent(ticket);
    Ok(ticket.packet_id)
}
