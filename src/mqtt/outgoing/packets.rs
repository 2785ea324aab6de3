//! A message as the PUBLISH for one client: its version, its Maximum Packet Size and its topic aliases.

use super::record::{Message, NEVER};
use super::window::Ticket;
use crate::codec::{OutgoingPublish, Properties, PropertyValue, Version, id};
use crate::connection::output::Output;
use crate::incoming::ALIASES_MAX;
use quorate_runtime::memory::BufferAccount;

/// A message with what the client's subscriptions say about it.
#[derive(Debug)]
pub(super) struct Addressed<'a> {
    pub(super) name: &'a str,
    pub(super) retain: bool,
    pub(super) subscription_ids: Vec<u32>,
    pub(super) message: Message<'a>,
}

#[derive(Debug)]
pub(crate) struct Packets {
    version: Version,
    bytes_max: usize,
    aliases_max: usize,
    /// The names of the aliases from 1 on: the first names that were sent.
    aliases: Vec<Box<str>>,
    pub(super) buffers: BufferAccount,
}

impl Packets {
    /// For a client with this Maximum Packet Size and Topic Alias Maximum.
    pub(crate) fn new(
        version: Version,
        bytes_max: usize,
        aliases_max: u32,
        buffers: BufferAccount,
    ) -> Self {
        let aliases_max = aliases_max.min(ALIASES_MAX.into()) as usize;
        Self { version, bytes_max, aliases_max, aliases: Vec::new(), buffers }
    }

    /// Appends the packet; false, and nothing is appended, if it is too large for the client \[MQTT-3.1.2-25\].
    pub(super) fn put(
        &mut self,
        output: &mut Output,
        addressed: Addressed<'_>,
        ticket: Ticket,
        now_ms: u64,
    ) -> bool {
        let Addressed { name, retain, subscription_ids, message } = addressed;
        let known = self.aliases.iter().position(|alias| **alias == *name);
        let new =
            Some(self.aliases.len()).filter(|next| known.is_none() && *next < self.aliases_max);
        let properties = (self.version == Version::Five).then(|| {
            let left_s = message.expires_ms.saturating_sub(now_ms).div_ceil(1_000);
            let expiry = (message.expires_ms != NEVER)
                .then(|| (id::MESSAGE_EXPIRY, u32::try_from(left_s).unwrap_or(u32::MAX)));
            let alias = known.or(new).map(|place| (id::TOPIC_ALIAS, place as u32 + 1));
            let mut own = Vec::new();
            let mut add = |(property, number)| own.push((property, PropertyValue::Number(number)));
            expiry.into_iter().chain(alias).for_each(&mut add);
            subscription_ids.into_iter().for_each(|number| add((id::SUBSCRIPTION_ID, number)));
            (message.properties, Properties(own))
        });
        let Ticket { qos, packet_id, is_repeated } = ticket;
        let packet = OutgoingPublish {
            name: if known.is_some() { "" } else { name },
            qos,
            retain,
            packet_id,
            is_repeated,
            properties,
            payload: message.payload,
        };
        let fits = packet.put_head(output, self.bytes_max);
        if fits {
            output.put_payload(message.payload, &self.buffers);
        }
        if fits && new.is_some() {
            self.aliases.push(name.into());
        }
        fits
    }
}
