//! The numbered commands of one session: the next number, what waits for an answer, and what is to be sent
//! again. Pure.

use std::collections::BTreeMap;

use tokio::time::Instant;

/// The commands of one session that have no answer yet.
#[derive(Debug)]
pub(super) struct Commands<T> {
    next: u64,
    waiting: BTreeMap<u64, T>,
    /// The node has not taken this number and those above it; they are sent again then.
    paused: Option<(u64, Instant)>,
}

impl<T> Commands<T> {
    /// Of a session whose requests up to `last` have been applied.
    #[must_use]
    pub(super) fn after(last: u64) -> Self {
        Self { next: last + 1, waiting: BTreeMap::new(), paused: None }
    }

    /// Commands without an answer.
    #[must_use]
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Numbers a command. None: it is to be sent with those before it, see [`Self::resume`].
    pub(super) fn push(&mut self, command: T) -> Option<u64> {
        let request = self.next;
        self.next += 1;
        self.waiting.insert(request, command);
        self.paused.is_none().then_some(request)
    }

    /// The answer to a request has come.
    pub(super) fn answered(&mut self, request: u64) -> Option<T> {
        self.waiting.remove(&request)
    }

    /// All answers to requests below this number have come.
    #[must_use]
    pub(super) fn answered_below(&self) -> u64 {
        self.waiting.first_key_value().map_or(self.next, |(first, _)| *first)
    }

    /// The node has not taken `first` and what follows it, and takes them from `until` on.
    pub(super) fn pause(&mut self, first: u64, until: Instant) {
        self.paused = Some((first, until));
    }

    /// When commands are to be sent again, if there are such.
    #[must_use]
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.paused.map(|(_, until)| until)
    }

    /// The pause is over: the commands that are to be sent now, in order.
    pub(super) fn resume(&mut self) -> impl Iterator<Item = (u64, &T)> {
        let first = self.paused.take().map_or(self.next, |(first, _)| first);
        self.waiting.range(first..).map(|(request, command)| (*request, command))
    }

    /// The node has not taken `first` and what follows it, and will not soon: they are given up, and their
    /// numbers are used again.
    pub(super) fn withdraw(&mut self, first: u64) -> Vec<T> {
        self.paused = None;
        self.next = self.next.min(first);
        self.waiting.split_off(&first).into_values().collect()
    }

    /// Everything that has no answer: the session is over.
    pub(super) fn take_all(&mut self) -> Vec<T> {
        std::mem::take(&mut self.waiting).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn what_was_not_taken_is_sent_again_in_order() {
        let mut commands = Commands::after(7);
        assert_eq!(["a", "b", "c"].map(|one| commands.push(one)), [Some(8), Some(9), Some(10)]);
        assert_eq!(commands.answered(8), Some("a"));
        assert_eq!((commands.answered(8), commands.answered_below()), (None, 9));
        let until = Clock::system().now() + Duration::from_millis(3);
        commands.pause(9, until);
        assert_eq!((commands.push("d"), commands.paused_until()), (None, Some(until)));
        let again: Vec<_> =
            commands.resume().map(|(request, command)| (request, *command)).collect();
        assert_eq!(again, [(9, "b"), (10, "c"), (11, "d")]);
        assert_eq!((commands.push("e"), commands.paused_until()), (Some(12), None));
        assert_eq!(commands.len(), 4);
    }

    #[test]
    fn numbers_of_withdrawn_commands_are_used_again() {
        let mut commands = Commands::after(0);
        for command in ["a", "b", "c"] {
            commands.push(command);
        }
        assert_eq!(commands.withdraw(2), ["b", "c"]);
        assert_eq!(commands.push("d"), Some(2));
        assert_eq!(commands.take_all(), ["a", "d"]);
        assert_eq!((commands.answered_below(), commands.resume().count()), (3, 0));
    }
}
