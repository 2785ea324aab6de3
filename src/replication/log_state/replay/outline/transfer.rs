//! Events as one member sends them to another. Unlike the outline, a transfer is complete without the log.
//!
//! ```text
//! answer   = until position · item*
//! item     = position · log time u64 · last u8 · has_mappings u8 · [mappings] · event
//! mappings = version u32 · length u32 · mapping*
//! position = index u64 · ordinal u32
//! ```
//!
//! [`event_codec`](super::event_codec) has `event` and `mapping`. A change of their format needs another purpose of the call.

use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::event_codec::{Fields, Omitted, put_event, put_mapping, put_with_length};
use crate::log_state::journal::Block;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, Position};
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::trees::SessionTrees;
use quorate_protocol::frame::PAYLOAD_BYTES_MAX;

const POSITION_BYTES: usize = size_of::<u64>() + size_of::<u32>();

/// The longest answer with several events. It leaves room in its frame for the length of the whole answer.
pub(crate) const ANSWER_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - size_of::<u64>();

/// As many of the events between two positions as fit into one frame; `None` if that would not advance beyond `after`. A larger
/// event is encoded alone, and always to the same bytes, so that it can be fetched in parts.
pub(in crate::log_state::replay) fn encode(
    blocks: &[Arc<Block>],
    after: Position,
    until: Position,
) -> Option<Bytes> {
    let mut items = Vec::new();
    let mut written = after;
    let mut is_complete = true;
    let events =
        blocks.iter().flat_map(|block| block.after(after).iter().map(move |it| (block, it)));
    for (block, event) in events.take_while(|(_, event)| event.position <= until) {
        let before = items.len();
        put_item(&mut items, block.log_time_ms, event);
        if POSITION_BYTES + items.len() > ANSWER_BYTES_MAX {
            match before {
                0 => written = event.position,
                _ => items.truncate(before),
            }
            is_complete = false;
            break;
        }
        written = event.position;
    }
    let until = if is_complete { until } else { written };
    let mut answer = Vec::with_capacity(POSITION_BYTES + items.len());
    put_position(&mut answer, until);
    answer.extend(items);
    (until > after).then(|| answer.into())
}

fn put_item(items: &mut Vec<u8>, log_time_ms: u64, event: &Event) {
    put_position(items, event.position);
    items.put_u64_le(log_time_ms);
    items.put_u8(u8::from(event.last));
    items.put_u8(u8::from(matches!(event.effect, Effect::BranchMappings { .. })));
    if let Effect::BranchMappings { former, .. } = &event.effect {
        items.put_u32_le(former.version());
        put_with_length(items, |items| {
            former.iter().for_each(|mapping| put_mapping(items, mapping.branch(), Some(mapping)));
        });
    }
    put_event(items, event, None);
}

fn put_position(bytes: &mut Vec<u8>, position: Position) {
    bytes.put_u64_le(position.index.0);
    bytes.put_u32_le(position.ordinal);
}

fn take_position(fields: &mut Fields<'_>) -> Option<Position> {
    Some(Position { index: Index(fields.u64()?), ordinal: fields.u32()? })
}

/// The events that have arrived so far.
#[derive(Debug)]
pub(in crate::log_state::replay) struct Transfer {
    until: Position,
    /// Each entry that has events, with its log time.
    entries: Vec<(u64, u64, Vec<Event>)>,
}

/// The former branch mappings of one event.
struct Mappings(Option<Arc<SessionTrees>>);

impl Omitted for Mappings {
    fn value(&mut self, _: &TopicInfo) -> Option<Bytes> {
        None
    }

    fn mappings(&mut self) -> Option<Arc<SessionTrees>> {
        self.0.take()
    }
}

impl Transfer {
    pub(in crate::log_state::replay) fn after(position: Position) -> Self {
        Self { until: position, entries: Vec::new() }
    }

    /// The position up to which all events have arrived.
    pub(in crate::log_state::replay) fn until(&self) -> Position {
        self.until
    }

    /// The transfer with the next answer; `None` if that is malformed, or does not advance.
    pub(in crate::log_state::replay) fn continued(mut self, answer: &[u8]) -> Option<Self> {
        let mut fields = Fields(answer);
        let until = take_position(&mut fields).filter(|until| *until > self.until)?;
        while !fields.0.is_empty() {
            let position =
                take_position(&mut fields).filter(|it| *it > self.until && *it <= until)?;
            let log_time_ms = fields.u64()?;
            let last = fields.u8()? != 0;
            let mappings = match fields.u8()? {
                0 => None,
                _ => {
                    let version = fields.u32()?;
                    let mappings = Fields(fields.bytes()?).until_end(Fields::mapping)?;
                    Some(Arc::new(SessionTrees::of_version(version, mappings)?))
                }
            };
            let event = Event { position, last, effect: fields.effect(&mut Mappings(mappings))? };
            self.until = position;
            match self.entries.last_mut() {
                Some((entry, _, events)) if *entry == position.index.entry() => events.push(event),
                _ => self.entries.push((position.index.entry(), log_time_ms, vec![event])),
            }
        }
        self.until = until;
        Some(self)
    }

    pub(in crate::log_state::replay) fn into_entries(self) -> Vec<(u64, u64, Vec<Event>)> {
        self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_state::journal::tests::values;
    use quorate_domain::topic::path::TopicPath;
    use quorate_domain::trees::BranchMapping;

    /// Three values of 600 kB in one entry, and then a change of the branch mappings.
    fn blocks() -> Vec<Arc<Block>> {
        let mut large = values(5, &["a", "b", "!", "c"]).events.clone();
        for event in &mut large {
            if let Effect::Value { value, .. } = &mut event.effect {
                *value = Some(vec![7; 600_000].into());
            }
        }
        let path = |text| TopicPath::parse(text).unwrap();
        let mapping = BranchMapping::new(path("x"), &[("all".to_owned(), path("y"))]).unwrap();
        let former = Arc::new(SessionTrees::of_version(3, vec![mapping]).unwrap());
        let mut changed = values(8, &["!"]).events.clone();
        changed[0].effect = Effect::BranchMappings { former, kept: 9 };
        vec![Block::of(5, 50, large).unwrap(), Block::of(8, 80, changed).unwrap()]
    }

    #[test]
    fn an_entry_that_exceeds_a_frame_arrives_whole_in_several_answers() {
        let (blocks, end) = (blocks(), Position::end_of_entry(9));
        let (mut transfer, mut answers) = (Transfer::after(Position::end_of_entry(4)), 0);
        while let Some(answer) = encode(&blocks, transfer.until(), end) {
            assert!(answer.len() <= PAYLOAD_BYTES_MAX);
            transfer = transfer.continued(&answer).unwrap();
            answers += 1;
        }
        assert_eq!((answers, transfer.until()), (3, end));
        let expected = blocks.iter().map(|it| (it.entry, it.log_time_ms, it.events.clone()));
        assert!(transfer.into_entries() == expected.collect::<Vec<_>>());
    }

    #[test]
    fn an_event_that_exceeds_a_frame_is_encoded_alone() {
        let mut events = values(5, &["a", "b"]).events.clone();
        if let Effect::Value { value, .. } = &mut events[0].effect {
            *value = Some(vec![7; 3 * PAYLOAD_BYTES_MAX].into());
        }
        let (first, after) = (events[0].position, Position::end_of_entry(4));
        let blocks = [Block::of(5, 0, events).unwrap()];
        let [answer, again] =
            [5, 9].map(|last| encode(&blocks, after, Position::end_of_entry(last)).unwrap());
        assert!(answer == again);
        assert_eq!(Transfer::after(after).continued(&answer).unwrap().until(), first);
    }

    #[test]
    fn damaged_answers_and_answers_that_go_back_are_refused() {
        let after = Position::end_of_entry(5);
        let answer = encode(&blocks(), after, Position::end_of_entry(9)).unwrap();
        assert!(Transfer::after(Position::end_of_entry(8)).continued(&answer).is_none());
        for length in (0..answer.len()).filter(|length| *length != POSITION_BYTES) {
            assert!(Transfer::after(after).continued(&answer[..length]).is_none(), "{length}");
        }
    }
}
