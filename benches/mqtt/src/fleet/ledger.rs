//! What the fleet has sent and received. It is kept outside of the cluster, and judges it.

use std::collections::BTreeMap;

#[derive(Default)]
pub struct Ledger {
    /// A message's payload is its index here.
    pub messages: Vec<Message>,
    /// Members that have ever had their subscription confirmed.
    pub subscribed: usize,
    pub connected: usize,
    pub connections: usize,
    pub sessions_absent: usize,
    /// Deliveries of what was not sent to that topic.
    pub strays: usize,
    /// Why attempts and connections have ended and messages were refused, and how often.
    pub incidents: BTreeMap<String, usize>,
}

pub struct Message {
    pub kind: Kind,
    pub topic: String,
    pub is_acknowledged: bool,
    pub deliveries: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Reading,
    Command,
}

#[derive(Default)]
pub struct Tally {
    pub acknowledged: usize,
    pub unacknowledged: usize,
    /// Acknowledged and not delivered: lost, if that is so at the end.
    pub missing: usize,
    pub duplicates: usize,
}

impl Ledger {
    /// Returns the number of the new message.
    pub fn send(&mut self, kind: Kind, topic: String) -> usize {
        self.messages.push(Message { kind, topic, is_acknowledged: false, deliveries: 0 });
        self.messages.len() - 1
    }

    pub fn deliver(&mut self, topic: &[u8], number: Option<usize>) {
        match number.and_then(|number| self.messages.get_mut(number)) {
            Some(message) if message.topic.as_bytes() == topic => message.deliveries += 1,
            _ => self.strays += 1,
        }
    }

    pub fn note(&mut self, incident: String) {
        *self.incidents.entry(incident).or_default() += 1;
    }

    pub fn tally(&self, kind: Kind) -> Tally {
        let mut tally = Tally::default();
        for message in self.messages.iter().filter(|message| message.kind == kind) {
            tally.acknowledged += usize::from(message.is_acknowledged);
            tally.unacknowledged += usize::from(!message.is_acknowledged);
            tally.missing += usize::from(message.is_acknowledged && message.deliveries == 0);
            tally.duplicates += message.deliveries.saturating_sub(1);
        }
        tally
    }

    pub fn is_complete(&self) -> bool {
        self.messages.iter().all(|message| message.is_acknowledged && message.deliveries > 0)
    }
}
