//! A device or the backend: a client with a lasting session, which repeats what is unacknowledged.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, sleep_until};

use super::ledger::Kind;
use super::{Fleet, KEEP_ALIVE_S, SILENCE_MAX, status_topic};
use crate::client::Client;
use crate::packet::{self, Connect, DUPLICATE, Packet, QOS_1, REFUSED, RETAIN};

const READING_INTERVAL: Duration = Duration::from_secs(10);
const COMMANDS_PER_DEVICE: u32 = 4;
/// Mean times between two losses of the network, and of one.
const UPTIME: Duration = Duration::from_secs(180);
const OUTAGE: Duration = Duration::from_secs(20);
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// Below the server's Receive Maximum, with room for the status.
const IN_FLIGHT_MAX: usize = 60;
/// Packet identifiers: those up to this one are for numbered messages.
const STATUS_ID: u16 = 60_000;

pub struct Member {
    fleet: Rc<Fleet>,
    /// The backend has none.
    device: Option<usize>,
    /// How long before the end it leaves, if it is one of those that stay away.
    leaves_before: Option<Duration>,
    has_session: bool,
    is_subscribed: bool,
    was_subscribed: bool,
    last_id: u16,
    /// Packet identifiers and numbers, in the order of sending.
    unacknowledged: Vec<(u16, usize)>,
}

impl Member {
    pub fn new(fleet: &Rc<Fleet>, device: Option<usize>) -> Self {
        let last_part = (fleet.length / 2).min(Duration::from_secs(90));
        let leaves = device.is_some_and(super::stays_away);
        Self {
            fleet: Rc::clone(fleet),
            device,
            leaves_before: leaves.then(|| last_part.mul_f64(fastrand::f64())),
            has_session: false,
            is_subscribed: false,
            was_subscribed: false,
            last_id: 0,
            unacknowledged: Vec::new(),
        }
    }

    pub async fn run(mut self) {
        let fleet = Rc::clone(&self.fleet);
        let name = self.device.map_or_else(|| "backend".into(), |device| format!("device{device}"));
        let connect = Connect {
            is_version_5: true,
            is_lasting: true,
            keep_alive_s: KEEP_ALIVE_S,
            will: self.device.map(status_topic),
            ..Connect::new(name)
        };
        let source = self.device.map_or(0, |device| device + 1);
        let mut backoff = BACKOFF_MIN;
        loop {
            sleep(around(backoff)).await;
            if self.is_away() {
                continue;
            }
            let node = fleet.nodes[fastrand::usize(..fleet.nodes.len())];
            let mut client = match Client::connect(node, source, &connect).await {
                Ok(client) => client,
                Err(error) => {
                    fleet.ledger.borrow_mut().note(format!("connecting: {error}"));
                    backoff = (2 * backoff).min(BACKOFF_MAX);
                    continue;
                }
            };
            backoff = BACKOFF_MIN;
            self.begin(&mut client);
            let outcome = self.converse(&mut client).await;
            fleet.ledger.borrow_mut().connected -= 1;
            if let Err(error) = outcome {
                fleet.ledger.borrow_mut().note(format!("connected: {error}"));
                continue;
            }
            if fastrand::bool() {
                fleet.ledger.borrow_mut().note("network lost: socket closed".into());
                drop(client);
            } else {
                fleet.ledger.borrow_mut().note("network lost: silence".into());
                spawn_local(async move {
                    sleep(4 * SILENCE_MAX).await;
                    drop(client);
                });
            }
            sleep(OUTAGE.mul_f64(2.0 * fastrand::f64())).await;
        }
    }

    fn is_away(&self) -> bool {
        let times = self.fleet.end.get().zip(self.leaves_before);
        !self.fleet.is_recalled.get()
            && times.is_some_and(|(end, lead)| Instant::now() + lead >= end)
    }

    /// What follows each CONNACK.
    fn begin(&mut self, client: &mut Client) {
        let mut ledger = self.fleet.ledger.borrow_mut();
        ledger.connected += 1;
        ledger.connections += 1;
        ledger.sessions_absent += usize::from(self.has_session && !client.is_present);
        self.has_session = true;
        self.is_subscribed &= client.is_present;
        if !self.is_subscribed {
            let filter = self.device.map(|device| format!("fleet/{device}/command"));
            client.put_subscribe(filter.as_deref().unwrap_or("fleet/+/reading"), 1);
        }
        for &(id, number) in &self.unacknowledged {
            let topic = &ledger.messages[number].topic;
            client.put_publish(topic, QOS_1 | DUPLICATE, id, &packet::numbered(number));
        }
        if let Some(device) = self.device {
            client.put_publish(&status_topic(device), QOS_1 | RETAIN, STATUS_ID, b"online");
        }
    }

    /// Returns when the device loses its network; an error is the doing of the cluster.
    async fn converse(&mut self, client: &mut Client) -> Result<()> {
        let interval = match self.device {
            Some(_) => READING_INTERVAL,
            None => self.fleet.length / (COMMANDS_PER_DEVICE * self.fleet.devices as u32),
        };
        let start = Instant::now();
        // The exponential distribution lets some connections end right after their CONNACK.
        let lost_at = start + UPTIME.mul_f64(-(1.0 - fastrand::f64()).ln());
        let can_lose = self.device.is_some();
        let (mut heard_at, mut pinged_at, mut send_at) = (start, start, start + around(interval));
        loop {
            let now = Instant::now();
            if self.is_away() || (can_lose && now >= lost_at && self.fleet.is_running()) {
                return Ok(());
            }
            ensure!(now - heard_at < SILENCE_MAX, "the server is silent");
            if now >= send_at {
                send_at = now + around(interval);
                self.send(client);
            }
            if now - pinged_at > Duration::from_secs((KEEP_ALIVE_S * 2 / 3).into()) {
                pinged_at = now;
                packet::put(&mut client.output, packet::PINGREQ, &[]);
            }
            tokio::select! {
                () = sleep_until(send_at.min(now + Duration::from_secs(1))) => {}
                packet = client.next() => {
                    heard_at = Instant::now();
                    self.receive(&packet?)?;
                }
            }
        }
    }

    fn send(&mut self, client: &mut Client) {
        if !self.fleet.is_running() || self.unacknowledged.len() >= IN_FLIGHT_MAX {
            return;
        }
        let (kind, topic) = match self.device {
            Some(device) => (Kind::Reading, format!("fleet/{device}/reading")),
            None => {
                (Kind::Command, format!("fleet/{}/command", fastrand::usize(..self.fleet.devices)))
            }
        };
        let number = self.fleet.ledger.borrow_mut().send(kind, topic.clone());
        self.last_id = self.last_id % (STATUS_ID - 1) + 1;
        self.unacknowledged.push((self.last_id, number));
        client.put_publish(&topic, QOS_1, self.last_id, &packet::numbered(number));
    }

    fn receive(&mut self, packet: &Packet<'_>) -> Result<()> {
        let mut ledger = self.fleet.ledger.borrow_mut();
        match *packet {
            Packet::Message { topic, payload, .. } => {
                ledger.deliver(topic, packet::number_of(payload).ok());
            }
            Packet::Acknowledged { id, reason } => {
                // The next connection sends it again.
                ensure!(reason < REFUSED, "PUBLISH is refused with {reason:#04x}");
                if let Some(index) = self.unacknowledged.iter().position(|sent| sent.0 == id) {
                    ledger.messages[self.unacknowledged.remove(index).1].is_acknowledged = true;
                }
            }
            Packet::Subscribed { reason } => {
                ensure!(reason == 1, "SUBSCRIBE is answered with {reason:#04x}");
                ledger.subscribed += usize::from(!self.was_subscribed);
                (self.is_subscribed, self.was_subscribed) = (true, true);
            }
            Packet::Connected { .. } | Packet::Other => {}
        }
        Ok(())
    }
}

/// Between a half and one and a half times as long, so that devices do not act in step.
fn around(mean: Duration) -> Duration {
    mean.mul_f64(0.5 + fastrand::f64())
}
