//! The copies of unacknowledged retained messages: their content, and their delivery on the next connection.
//!
//! A copy is resent at the place among the unacknowledged events at which its message was first sent. Its content is stored:
//!
//! ```text
//! QoS u8 · subscription identifier, or 0, u32 · expires u64 · name · properties · payload
//! each of the last three behind its length u32
//! ```

use bytes::{Buf, BufMut, Bytes};

use super::batch::Batch;
use super::packets::Addressed;
use super::record::{Message, field};
use super::window::Ticket;
use crate::codec::Qos;
use crate::names;
use quorate_domain::id::Position;
use quorate_domain::session::messaging::copies::RetainedCopy;
use quorate_domain::session::messaging::progress::RetainedMessage;

/// The copy of a retained message that is sent with this ticket; `None` if it needs none, or is larger than `room`.
pub(super) fn copy_of(
    retained: &RetainedMessage,
    addressed: &Addressed<'_>,
    ticket: Ticket,
    room: usize,
) -> Option<RetainedCopy> {
    let Message { expires_ms, properties, payload, .. } = addressed.message;
    if ticket.qos == Qos::AtMostOnce || properties.len() + payload.len() >= room {
        return None;
    }
    let mut content = vec![ticket.qos as u8];
    content.put_u32(addressed.subscription_ids.first().copied().unwrap_or(0));
    content.put_u64(expires_ms);
    for part in [addressed.name.as_bytes(), properties, payload] {
        content.put_u32(part.len() as u32);
        content.put_slice(part);
    }
    Some(RetainedCopy {
        message: retained.clone(),
        after: Position::START,
        number: ticket.packet_id,
        content: Bytes::from(content),
    })
}

/// `None` if the content is damaged.
fn message_of(mut content: &[u8]) -> Option<Addressed<'_>> {
    let qos = Qos::of(content.try_get_u8().ok()?)?;
    let subscription_id = Some(content.try_get_u32().ok()?).filter(|number| *number > 0);
    let expires_ms = content.try_get_u64().ok()?;
    let name = std::str::from_utf8(field(&mut content)?).ok()?;
    let (properties, payload) = (field(&mut content)?, field(&mut content)?);
    Some(Addressed {
        name,
        retain: true,
        subscription_ids: subscription_id.into_iter().collect(),
        message: Message { qos, expires_ms, properties, payload },
    })
}

/// Appends the copies that come before the event at `next`. False: one of them has to wait.
pub(super) fn write(next: Position, batch: &mut Batch<'_>) -> bool {
    while let Some(copy) = batch.sender.window.due_copy(next) {
        if !batch.takes_more() {
            return false;
        }
        let copy = copy.clone();
        let ticket = put(&copy, batch);
        batch.sender.window.met_copy(ticket);
    }
    true
}

/// Appends one copy; `None` if the client does not get it any more.
fn put(copy: &RetainedCopy, batch: &mut Batch<'_>) -> Option<Ticket> {
    let addressed = message_of(&copy.content)?;
    let Message { qos, expires_ms, .. } = addressed.message;
    let ticket = batch.sender.window.ticket_of_copy(qos, copy.number)?;
    // An exchange that has begun is completed \[MQTT-4.3.3-7\].
    if qos != Qos::ExactlyOnce && expires_ms < batch.now_ms {
        return None;
    }
    let recipient = batch.recipient;
    let view = recipient.context.replication.shared_view();
    let access = recipient.context.interest_of(&view, view.session(recipient.session)?);
    let is_sent = access.may_read(&names::path_of(addressed.name)?)
        && batch.sender.put(batch.output, addressed, ticket, batch.now_ms);
    is_sent.then_some(ticket)
}
