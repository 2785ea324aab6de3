//! What MQTT promises, judged by what the devices have sent and received.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

#[derive(Debug, Clone, Copy)]
pub(super) struct Sent {
    pub(super) by: u8,
    /// Rises with each message of that device.
    pub(super) number: u16,
    pub(super) qos: u8,
    pub(super) at: Instant,
    pub(super) is_acknowledged: bool,
}

/// Devices are named by their numbers, and messages by their payloads.
#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) sent: BTreeMap<String, Sent>,
    /// What each device has passed to its application.
    pub(super) received: BTreeMap<u8, Vec<String>>,
    /// When the present session of a device got its subscription.
    pub(super) subscribed: BTreeMap<u8, Instant>,
    /// Connections to a node whose log did not reach back to the position of their session.
    pub(super) returns_after_purge: usize,
    /// What devices have noticed themselves.
    pub(super) faults: Vec<String>,
}

impl Journal {
    pub(super) fn session_began(&mut self, device: u8) {
        if self.subscribed.remove(&device).is_some() && device != super::WORKERS[1] {
            self.faults.push(format!("session: device {device} has lost its subscription"));
        }
    }

    /// Since when all of these devices are subscribed.
    fn since(&self, devices: &[u8]) -> Option<Instant> {
        let times: Option<Vec<_>> =
            devices.iter().map(|device| self.subscribed.get(device).copied()).collect();
        times?.into_iter().max()
    }

    /// The messages that these devices must have received, each at one of them.
    pub(super) fn due(&self, devices: &[u8]) -> impl Iterator<Item = &String> {
        let since = self.since(devices);
        let is_due =
            move |sent: &Sent| sent.is_acknowledged && since.is_some_and(|since| sent.at > since);
        self.sent.iter().filter(move |(_, sent)| is_due(sent)).map(|(payload, _)| payload)
    }

    /// While the first member has its session, no message is lost with those of the second.
    pub(super) fn judge_workers(&self, workers: [u8; 2]) -> Vec<String> {
        let seen: BTreeSet<_> =
            workers.iter().filter_map(|it| self.received.get(it)).flatten().collect();
        let lost = self.due(&workers[..1]).filter(|payload| !seen.contains(payload));
        lost.map(|payload| format!("lost: {payload} never came to {workers:?}")).collect()
    }

    /// The faults of one subscriber, or of the members of a group.
    pub(super) fn judge(&self, devices: &[u8]) -> Vec<String> {
        let (mut faults, mut seen) = (Vec::new(), BTreeSet::new());
        if self.since(devices).is_none() {
            faults.push(format!("liveness: not all of {devices:?} are subscribed"));
        }
        for device in devices {
            let mut newest = BTreeMap::new();
            for payload in self.received.get(device).into_iter().flatten() {
                let is_new = seen.insert(payload);
                match self.sent.get(payload) {
                    None if !is_new => {
                        faults.push(format!("will: {payload} came twice to {devices:?}"))
                    }
                    Some(Sent { qos: 2, .. }) if !is_new => {
                        faults.push(format!("twice: {payload} at {devices:?}"))
                    }
                    // Copies of messages with QoS 1 come later, and may be the first that a member or a new session sees.
                    Some(Sent { qos: 2, by, number, .. })
                        if newest.insert(by, number) > Some(number) =>
                    {
                        faults.push(format!("order: {payload} came late to {device}"));
                    }
                    _ => {}
                }
            }
        }
        let lost = self.due(devices).filter(|payload| !seen.contains(payload));
        faults.extend(lost.map(|payload| format!("lost: {payload} never came to {devices:?}")));
        faults
    }
}
