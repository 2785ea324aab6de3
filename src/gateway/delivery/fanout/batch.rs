//! The items of one block as one group of sessions wants them: encoded once, referred to by all.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};

use crate::delivery::item::{Encoding, Item, Slot};
use crate::delivery::write_buffer::WriteBuffer;
use quorate_domain::id::{Index, TopicId};
use quorate_domain::topic::info::TopicInfo;
use quorate_replication::log_state::Block;
use quorate_runtime::entropy::HashMap;

/// The items that one block holds for sessions of this node, in position order. They are encoded when
/// the first session of a front takes them, once for each front.
#[derive(Debug)]
pub struct BlockItems {
    block: Arc<Block>,
    items: Vec<BlockItem>,
    /// By the number of the event: the value before, for deltas.
    bases: HashMap<u32, Base>,
    encoded: [OnceLock<Encoded>; Slot::COUNT],
}

/// A topic's value before an event, and the command that set it.
pub type Base = (Index, Bytes);

/// An item by the number of its event in the block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlockItem {
    /// What subscribers of the topic are sent.
    Event(u32),
    /// The same for a value with the mark *single*.
    Single(u32),
    /// The same for sessions that see the new topic at another path.
    Renamed(u32, Arc<TopicInfo>),
    /// What a listener is sent.
    Notification(u32, u32),
}

#[derive(Debug)]
struct Encoded {
    bytes: Bytes,
    /// Where each item ends.
    ends: Vec<usize>,
}

/// What one block holds for sessions of equal interest, in position order.
#[derive(Debug)]
pub struct Batch {
    items: Arc<BlockItems>,
    mark: u64,
    /// Neighbouring items that are all wanted, joined.
    runs: Vec<Range<usize>>,
    events: usize,
    is_incomplete: bool,
    /// Its last item lacks the flag `last`.
    is_open_ended: bool,
    /// Item by item, only if at least one of them may be replaced by a newer one.
    pieces: Vec<Piece>,
}

/// One item of a batch in which some may be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    /// Its number in the block.
    pub item: usize,
    /// The topic whose newer value replaces this one while it waits (conflation `always`).
    pub replaceable: Option<TopicId>,
}

/// Which items of a block one group wants, collected while the block is walked.
#[derive(Debug, Default)]
pub struct BatchDraft {
    runs: Vec<Range<usize>>,
    /// None before the first item that may be replaced: each group has a draft, and a block thousands of items.
    pieces: Vec<Piece>,
    events: usize,
    is_incomplete: bool,
    /// The group wants an event that is part of a large fan-out.
    pub(super) is_of_large_fanout: bool,
}

impl BlockItems {
    /// These items of `block`.
    #[must_use]
    pub fn new(block: &Arc<Block>, items: Vec<BlockItem>, bases: HashMap<u32, Base>) -> Arc<Self> {
        Arc::new(Self { block: Arc::clone(block), items, bases, encoded: Default::default() })
    }

    /// The bytes of a run of neighbouring items.
    fn bytes(&self, run: &Range<usize>, encoding: &Encoding) -> Bytes {
        let slot = self.encoded.get(encoding.slot()).expect("an encoding's slot exists");
        let encoded = slot.get_or_init(|| self.encode(encoding));
        let end = |count: usize| match count.checked_sub(1) {
            Some(last) => encoded.ends.get(last).copied().expect("a run is within the block"),
            None => 0,
        };
        encoded.bytes.slice(end(run.start)..end(run.end))
    }

    /// Whether the item of this number has the flag `last`.
    fn is_last(&self, item: usize) -> bool {
        match self.items.get(item) {
            Some(
                BlockItem::Event(number)
                | BlockItem::Single(number)
                | BlockItem::Renamed(number, _),
            ) => self.block.events.get(*number as usize).is_some_and(|event| event.last),
            Some(BlockItem::Notification(..)) | None => false,
        }
    }

    fn encode(&self, encoding: &Encoding) -> Encoded {
        let mut bytes = BytesMut::new();
        let ends = self.items.iter().map(|item| {
            if let Some(item) = self.item(item) {
                encoding.put(&mut bytes, &item);
            }
            bytes.len()
        });
        let ends = ends.collect();
        Encoded { bytes: bytes.freeze(), ends }
    }

    fn item<'a>(&'a self, item: &'a BlockItem) -> Option<Item<'a>> {
        let event = |number: u32| self.block.events.get(number as usize);
        match item {
            BlockItem::Event(number) | BlockItem::Single(number) => {
                let is_single = matches!(item, BlockItem::Single(_));
                let mut item = Item::of(event(*number)?)?.marked(is_single);
                if let (Item::Value { base, .. }, Some((version, value))) =
                    (&mut item, self.bases.get(number))
                {
                    *base = Some((*version, value));
                }
                Some(item)
            }
            BlockItem::Renamed(number, topic) => {
                Item::of(event(*number)?).map(|item| item.renamed(Some(&**topic)))
            }
            BlockItem::Notification(number, listener) => {
                Item::notification(event(*number)?, *listener)
            }
        }
    }
}

impl BatchDraft {
    /// Adds the block's item of this number.
    pub fn add(&mut self, item: usize, replaceable: Option<TopicId>) {
        self.push(item, replaceable);
        self.events += 1;
    }

    /// Adds the notifications of one event. However many listeners there are, they count as one event; their
    /// bytes count in the mark.
    pub fn add_notifications(&mut self, items: impl IntoIterator<Item = usize>) {
        items.into_iter().for_each(|item| self.push(item, None));
        self.events += 1;
    }

    fn push(&mut self, item: usize, replaceable: Option<TopicId>) {
        if replaceable.is_some() && self.pieces.is_empty() {
            let before = self.runs.iter().cloned().flatten();
            self.pieces = before.map(|item| Piece { item, replaceable: None }).collect();
        }
        if replaceable.is_some() || !self.pieces.is_empty() {
            self.pieces.push(Piece { item, replaceable });
        }
        match self.runs.last_mut() {
            Some(run) if run.end == item => run.end += 1,
            _ => self.runs.push(item..item + 1),
        }
    }

    /// The group wants more of the block than there are items for.
    pub fn leave_out(&mut self) {
        self.is_incomplete = true;
    }

    /// The batch, over the items of the block. `mark` counts the bytes of all blocks that were fanned out
    /// up to this one, with their notifications: how old the batch is in terms of the ring.
    #[must_use]
    pub fn finish(self, mark: u64, items: &Arc<BlockItems>) -> Batch {
        let Self { runs, pieces, events, is_incomplete, .. } = self;
        let items = Arc::clone(items);
        let is_open_ended = runs.last().is_some_and(|run| !items.is_last(run.end - 1));
        Batch { items, mark, runs, events, is_incomplete, is_open_ended, pieces }
    }
}

impl Batch {
    /// The entry whose events these are.
    #[must_use]
    pub fn entry(&self) -> u64 {
        self.items.block.entry
    }

    /// Bytes of all blocks fanned out up to and including this one, with their notifications.
    #[must_use]
    pub fn mark(&self) -> u64 {
        self.mark
    }

    /// How many events.
    #[must_use]
    pub fn events(&self) -> usize {
        self.events
    }

    /// Some of what the sessions want is missing: they have to read the block from the journal.
    #[must_use]
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// Item by item; empty if none of them can be replaced.
    #[must_use]
    pub fn pieces(&self) -> &[Piece] {
        &self.pieces
    }

    /// The size of all its items.
    pub(super) fn bytes(&self, encoding: &Encoding) -> usize {
        self.runs.iter().map(|run| self.items.bytes(run, encoding).len()).sum()
    }

    /// Appends all items.
    pub fn put_all(&self, write_buffer: &mut WriteBuffer, encoding: &Encoding) {
        for run in &self.runs {
            write_buffer.put_encoded(&self.items.bytes(run, encoding), run.len());
        }
        write_buffer.set_open_ended(self.is_open_ended);
    }

    /// Appends one item.
    pub fn put_piece(&self, piece: &Piece, write_buffer: &mut WriteBuffer, encoding: &Encoding) {
        let run = piece.item..piece.item + 1;
        write_buffer.put_encoded(&self.items.bytes(&run, encoding), 1);
        write_buffer.set_open_ended(!self.items.is_last(piece.item));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::effect::{Effect, Event};
    use quorate_domain::id::Position;
    use quorate_domain::topic::headers::Headers;
    use quorate_domain::topic::info::TopicInfo;
    use quorate_domain::topic::path::TopicPath;
    use quorate_domain::topic::specification::{Specification, TopicType};

    /// Two letters for each value.
    const LETTERS: Encoding = Encoding::new(Slot::Json, |buffer, item| {
        if let Item::Value { topic, .. } = item {
            buffer.extend_from_slice(&[b'a' + topic.0 as u8; 2]);
        }
    });

    fn value(number: u32) -> Event {
        let topic = Arc::new(TopicInfo {
            id: TopicId(number.into()),
            path: TopicPath::parse("a").unwrap(),
            specification: Arc::new(Specification::plain(TopicType::String)),
            added: Index::new(1, 0),
            derivation: 0,
            owner_needs_permission: false,
        });
        let position = Position { index: Index::new(3, 0), ordinal: number };
        Event {
            position,
            last: false,
            effect: Effect::Value {
                topic,
                value: None,
                headers: Headers::none(),
                transient: false,
                dealt: None,
            },
        }
    }

    #[test]
    fn neighbouring_items_are_one_run() {
        let block = Block::of(3, 0, (0..5).map(value).collect()).unwrap();
        let items =
            BlockItems::new(&block, (0..4).map(BlockItem::Event).collect(), HashMap::default());
        let mut draft = BatchDraft::default();
        draft.add_notifications(0..2);
        draft.add(3, None);
        let batch = draft.finish(10, &items);
        assert_eq!(batch.runs, [0..2, 3..4]);
        assert_eq!((batch.entry(), batch.events(), batch.mark()), (3, 2, 10));
        assert!(batch.pieces().is_empty());
        let mut write_buffer = WriteBuffer::new(LETTERS);
        batch.put_all(&mut write_buffer, &LETTERS);
        assert_eq!(write_buffer.take(), [Bytes::from_static(b"aabbdd")]);
    }

    #[test]
    fn a_batch_in_which_some_may_be_replaced_has_all_items_one_by_one() {
        let mut draft = BatchDraft::default();
        draft.add_notifications(0..2);
        for (item, replaceable) in [(2, Some(TopicId(7))), (4, None)] {
            draft.add(item, replaceable);
        }
        let block = Block::of(3, 0, (0..5).map(value).collect()).unwrap();
        let batch = draft.finish(10, &BlockItems::new(&block, Vec::new(), HashMap::default()));
        let pieces = batch.pieces().iter().map(|piece| (piece.item, piece.replaceable));
        let expected = [(0, None), (1, None), (2, Some(TopicId(7))), (4, None)];
        assert_eq!(
            (pieces.collect::<Vec<_>>(), &batch.runs[..]),
            (expected.into(), &[0..3, 4..5][..])
        );
    }
}
