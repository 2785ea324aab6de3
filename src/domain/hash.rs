//! The state hash: 64 bits, the wrapping sum of one xxh3 per item of replicated state.
//!
//! A sum does not depend on order, so any part can add and remove its own items in constant time,
//! and a restore that reads them in another order gets the same number. Every item begins with its
//! own key (a topic's identifier, a session's, a request number), so no two items of a state are
//! equal.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// What an item is. Numbers are part of the hash on every node: never reused, never changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum ItemKind {
    /// Log and wall time.
    Clock = 1,
    /// The next topic identifier.
    TopicCounter = 2,
    /// What never changes while a topic lives.
    Topic = 3,
    /// A topic's value, version and stream.
    Content = 4,
    /// A session without its answers.
    Session = 5,
    /// One topic notification listener, a part of its session's item.
    Listener = 6,
    /// A session's last request number.
    Progress = 7,
    /// One kept answer.
    Answer = 8,
    /// Cluster and lineage.
    Identity = 9,
    /// The name of a member.
    Name = 10,
    /// The incarnation of a member.
    Incarnation = 11,
    /// The password of a principal.
    Principal = 12,
    /// Whether anonymous clients may connect.
    Anonymous = 13,
    /// One scope of a session's selections, a part of its session's item.
    Scope = 14,
    /// Directory and role of a member.
    Member = 15,
    /// The entry that changed the members last.
    MembersChanged = 16,
    /// A lock: its sequence, its holder and those that wait.
    Lock = 17,
    /// What is recorded of a topic's removal policy.
    Removal = 18,
    /// A session's will.
    Will = 19,
    /// The cluster's feature level.
    FeatureLevel = 20,
    /// The headers of a topic's value, a part of its content's item.
    Headers = 21,
    /// The security store with its versions.
    Security = 22,
    /// One change of the security store, a part of its item.
    Revision = 23,
    /// A record of the audit trail, and its newest number.
    Audit = 24,
    /// The keys that were fetched from an issuer of tokens.
    KeySet = 120,
    Revocation = 121,
    ConsoleToken = 122,
    /// The newest entry that has ended a console login.
    Logout = 123,
    /// The record of the continuous backup.
    Backup = 124,
    /// A handler that a session has registered.
    Handler = 25,
    /// Who added a topic whose policy removes others, a part of the policy's item.
    PolicyAuthor = 26,
    /// A session that has ended unused.
    UnusedSession = 27,
    /// What a session has recorded of its messages.
    Messaging = 28,
    /// A named subscription, a part of that item.
    Subscription = 29,
    /// A message that a client has not released, a part of the same.
    Unreleased = 30,
    Collector = 31,
    /// The unacknowledged messages of a shared subscription whose session has ended.
    Remainder = 32,
    /// The principal whose message has added a topic.
    MessageTopic = 33,
    /// The largest state that a member can hold.
    Capacity = 34,
    /// The shared subscriptions of an ended session that their groups still list.
    EndedMembers = 38,
    /// The numbers of the newest topic view and of the newest change that waits for its time.
    ViewCounter = 40,
    View = 41,
    /// What a view makes of one source.
    ViewOutputs = 42,
    /// A changed topic that has not been passed to all views.
    Postponed = 43,
    /// That a topic was made by views, a part of its item.
    Reference = 44,
    /// What a throttle has let pass, a part of the item of a view's outputs.
    ViewWindow = 45,
    /// The change that the reference topics of a view with a delay show, a part of the same.
    ViewShown = 46,
    /// A change for reference topics that waits for its time.
    ViewWaiting = 47,
    /// A value that its topic does not keep, on its way to the views.
    ViewPassing = 48,
    /// One event of a time series.
    SeriesEvent = 50,
    /// How often branch mappings have changed.
    SessionTrees = 60,
    BranchMapping = 61,
    /// A remote server, and how far it has been copied.
    Remote = 62,
    /// How far the queue of messages for sessions reaches.
    Queue = 70,
    QueuedMessage = 71,
    KeyedAnswer = 80,
    WorkQueue = 90,
    Job = 91,
    /// How far the sequences of locks are ahead of the log.
    LockLead = 100,
    /// A change of the rules that has not reached all sessions, and its progress.
    Backlog = 101,
    OwnerNeedsPermission = 150,
}

/// The hash of an item that is a few numbers. Inlined, its length is known, which halves its time.
#[inline]
pub(crate) fn item<const WORDS: usize>(kind: ItemKind, words: [u64; WORDS]) -> u64 {
    let bytes = words.map(u64::to_le_bytes);
    xxh3_64_with_seed(bytes.as_flattened(), kind as u64)
}

/// The hash of a text or value, used as a word of an item.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

/// The sum of the items that one part of the machine holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ItemSum(u64);

impl ItemSum {
    /// Adds an item.
    pub(crate) fn add(&mut self, item: u64) {
        self.0 = self.0.wrapping_add(item);
    }

    /// Removes an item.
    pub(crate) fn remove(&mut self, item: u64) {
        self.0 = self.0.wrapping_sub(item);
    }

    /// The sum.
    pub(crate) fn value(self) -> u64 {
        self.0
    }
}

impl FromIterator<u64> for ItemSum {
    fn from_iter<I: IntoIterator<Item = u64>>(items: I) -> Self {
        Self(items.into_iter().fold(0, u64::wrapping_add))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_forgets_order_and_takes_items_out_again() {
        let items = [
            item(ItemKind::Topic, [1, 2]),
            item(ItemKind::Content, [1, 2]),
            item(ItemKind::Topic, [2, 1]),
        ];
        let mut sum: ItemSum = items.iter().rev().copied().collect();
        assert_eq!(sum, items.iter().copied().collect());
        for item in items {
            assert_ne!(sum, ItemSum::default());
            sum.remove(item);
        }
        assert_eq!(sum, ItemSum::default());
    }

    #[test]
    fn kind_and_every_word_count() {
        let hash = item(ItemKind::Topic, [1, 2]);
        for other in [
            item(ItemKind::Content, [1, 2]),
            item(ItemKind::Topic, [3, 2]),
            item(ItemKind::Topic, [1, 3]),
            item(ItemKind::Topic, [1]),
        ] {
            assert_ne!(hash, other);
        }
        // The same on every node and in every release.
        assert_eq!(format!("{hash:016x}"), "0dc8b45684f61ed8");
    }
}
