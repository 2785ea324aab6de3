//! Which commands need a record, and the format of the records.
//!
//! A command without a record has the usual events. For a [publication](Command::is_publication) that is the update of its
//! topic, and for any other command none. Apply decides from the events and the command's kind, so that it does not decode
//! the command a second time.
//!
//! ```text
//! exceptions = (index u64 · (SILENT | PASSED topic u64 | LISTED length u32 · event*))*
//! losses     = (index u64 · (TOPIC length u32 · topic | MAPPING length u32 · version u32 · mapping))*
//! ```
//!
//! [`event_codec`](super::event_codec) has `event`, `topic` and `mapping`.

use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::event_codec::{Fields, put_event, put_mapping, put_topic, put_with_length};
use crate::log_state::replay::publication::{LoggedValues, Publication};
use quorate_domain::command::Command;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, TopicId};
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::message::may_be_adapted;

const SILENT: u8 = 1;
const PASSED: u8 = 2;
const LISTED: u8 = 3;
const TOPIC: u8 = 4;
const MAPPING: u8 = 5;

/// A value up to this length is copied into the record of a command that is no publication. For a longer one the command is
/// decoded, to see whether the log has the value.
const COPIED_BYTES_MAX: usize = 256;

/// How the events of a command differ from the usual ones.
#[derive(Debug, Clone, Copy)]
pub(super) enum Exception<'a> {
    /// A publication without an event: it was rejected or repeated, or it changed nothing.
    Silent,
    /// A publication that passed its value through a temporary topic.
    Passed(TopicId),
    /// All events of the command.
    Listed(Fields<'a>),
}

/// Something that a command has taken from the state.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss<'a> {
    /// A topic that earlier commands may have updated.
    Topic(Fields<'a>),
    /// The version of the branch mappings, and the mapping of one branch, before the command.
    Mapping(Fields<'a>),
}

/// Appends the record of a command, if it needs one. True if its events are listed.
pub(super) fn put_exception(
    record: &mut Vec<u8>,
    index: Index,
    command: &Bytes,
    events: &[Event],
) -> bool {
    let is_publication = Command::is_publication(command);
    let mut begin = |kind: u8| {
        record.put_u64_le(index.0);
        record.put_u8(kind);
    };
    match events {
        [] if is_publication => begin(SILENT),
        [] => {}
        [only] if is_publication && as_published(only).is_some_and(|it| it.added < index) => {
            debug_assert!(is_derived(index, command, events), "{events:?}");
        }
        [
            Event { effect: Effect::TopicAdded(added), .. },
            value,
            Event { effect: Effect::TopicRemoved(removed), .. },
        ] if is_publication
            && added.id == removed.id
            && as_published(value).is_some_and(|topic| topic.id == added.id) =>
        {
            debug_assert!(is_derived(index, command, events), "{events:?}");
            begin(PASSED);
            record.put_u64_le(added.id.0);
        }
        _ => {
            begin(LISTED);
            let logged = logged_values(command, events);
            put_with_length(record, |record| {
                events.iter().for_each(|event| put_event(record, event, logged.as_ref()));
            });
            return true;
        }
    }
    false
}

/// The topic of an event that has nothing but the value and the options of its publication. A time series adds headers, and
/// the value of a reference topic may come from an earlier command.
fn as_published(event: &Event) -> Option<&Arc<TopicInfo>> {
    let Effect::Value { topic, dealt: None, .. } = &event.effect else { return None };
    let is_plain = !topic.is_reference() && topic.specification.time_series().is_none();
    (is_plain && !is_adapted(event)).then_some(topic)
}

/// Whether the state machine may have changed the payload or the headers of a message.
fn is_adapted(event: &Event) -> bool {
    matches!(&event.effect, Effect::Value { headers, .. } if may_be_adapted(headers))
}

/// Whether a reader derives these events from the command.
fn is_derived(index: Index, command: &Bytes, events: &[Event]) -> bool {
    Publication::of(command).is_some_and(|publication| match events {
        [event @ Event { effect: Effect::Value { topic, .. }, .. }] => {
            publication.names(topic, index)
                && publication.update(Arc::clone(topic), index) == *event
        }
        [Event { effect: Effect::TopicAdded(topic), .. }, ..] => {
            publication.passing(topic.id, index).is_some_and(|passing| passing == *events)
        }
        _ => false,
    })
}

/// The values that the log has for a command, if the record is to leave them out.
fn logged_values(command: &Bytes, events: &[Event]) -> Option<LoggedValues> {
    let decoded = || LoggedValues::of(command, Bytes::clone);
    let mut values = events.iter().filter_map(|event| match &event.effect {
        Effect::Value { topic, value: Some(value), .. } => Some((topic, value)),
        _ => None,
    });
    if !Command::is_publication(command) {
        return values.any(|(_, value)| value.len() > COPIED_BYTES_MAX).then(decoded).flatten();
    }
    let (topic, own) = values.find(|(topic, _)| !topic.is_reference())?;
    if events.iter().any(is_adapted)
        || Command::may_be_converted(command, topic.specification.topic_type())
    {
        return decoded();
    }
    debug_assert!(matches!(decoded(), Some(LoggedValues::One(value)) if value == *own));
    Some(LoggedValues::One(own.clone()))
}

/// Appends what the state has lost by a command. Returns the oldest entry whose readers may need that.
pub(super) fn put_losses(
    record: &mut Vec<u8>,
    index: Index,
    command: &Bytes,
    events: &[Event],
) -> u64 {
    let mut oldest = u64::MAX;
    for event in events {
        match &event.effect {
            Effect::TopicRemoved(topic) if topic.added < index && !topic.is_reference() => {
                record.put_u64_le(index.0);
                record.put_u8(TOPIC);
                put_with_length(record, |record| put_topic(record, topic));
                oldest = oldest.min(topic.added.entry());
            }
            // All former mappings would make each change as long as they are.
            Effect::BranchMappings { former, .. } => {
                record.put_u64_le(index.0);
                record.put_u8(MAPPING);
                put_with_length(record, |record| {
                    record.put_u32_le(former.version());
                    match Command::decode(command.clone()) {
                        Ok(Command::PutBranchMapping(put)) => {
                            put_mapping(record, &put.branch, former.get(&put.branch))
                        }
                        // A change of rights, which is rare, can suspend any of them.
                        _ => {
                            former.iter().for_each(|it| put_mapping(record, it.branch(), Some(it)))
                        }
                    }
                });
                oldest = 0;
            }
            _ => {}
        }
    }
    oldest
}

/// The records of a section of exceptions, in the order of their commands; `None` if they are malformed.
pub(super) fn exceptions_of(section: &[u8]) -> Option<Vec<(Index, Exception<'_>)>> {
    Fields(section).until_end(|fields| {
        let index = Index(fields.u64()?);
        let exception = match fields.u8()? {
            SILENT => Exception::Silent,
            PASSED => Exception::Passed(TopicId(fields.u64()?)),
            LISTED => Exception::Listed(Fields(fields.bytes()?)),
            _ => return None,
        };
        Some((index, exception))
    })
}

/// The same for a section of losses.
pub(super) fn losses_of(section: &[u8]) -> Option<Vec<(Index, Loss<'_>)>> {
    Fields(section).until_end(|fields| {
        let index = Index(fields.u64()?);
        let loss = match fields.u8()? {
            TOPIC => Loss::Topic(Fields(fields.bytes()?)),
            MAPPING => Loss::Mapping(Fields(fields.bytes()?)),
            _ => return None,
        };
        Some((index, loss))
    })
}
