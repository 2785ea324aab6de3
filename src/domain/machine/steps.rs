//! Applies an entry one command at a time.
//!
//! The work of each command is bounded, but an entry may have thousands. A node applies such an entry to a clone of its
//! state and does other things between the commands. The results are those of [`Machine::apply`], wherever it pauses.

use super::{Applied, Machine};
use crate::command::Command;
use crate::command::entry::{Payload, commands_of};
use crate::id::Index;
use crate::node::capacity::StateLimit;

/// Shared subscriptions with which each value of an entry can be compared in a short time.
const FEW_SHARES: usize = 16;

/// An entry of which some commands have been applied.
#[derive(Debug)]
pub struct Steps<'a> {
    machine: Machine,
    payload: &'a Payload,
    state_limit: Option<StateLimit>,
    applied: Applied,
}

impl Steps<'_> {
    /// Applies the next command; false if there is none.
    pub fn advance(&mut self) -> bool {
        let done = self.applied.outcomes.len();
        let (Some(proposal), Ok(offset)) = (self.payload.proposals.get(done), u16::try_from(done))
        else {
            return false;
        };
        let index = Index::new(self.machine.applied(), offset);
        self.machine.apply_proposal(index, proposal, self.state_limit, &mut self.applied);
        true
    }

    /// Applies the remaining commands. Returns the state after the entry, and the entry's results.
    #[must_use]
    pub fn finish(mut self) -> (Machine, Applied) {
        while self.advance() {}
        self.machine.end_entry();
        (self.machine, self.applied)
    }
}

impl Machine {
    /// Begins to apply the entry of index `entry`.
    #[must_use]
    pub fn steps(mut self, entry: u64, payload: &Payload) -> Steps<'_> {
        let applied = self.begin_entry(entry, payload);
        Steps { state_limit: self.configuration.state_limit(), machine: self, payload, applied }
    }

    /// Whether the commands of an encoded payload may take much longer than updates of the same length.
    #[must_use]
    pub fn may_be_slow(&self, payload: &[u8]) -> bool {
        let shares = self.sessions.shares();
        let deals_slowly = !shares.is_empty()
            && (!self.configuration.trees().is_empty()
                || shares.members().nth(FEW_SHARES).is_some());
        (deals_slowly && commands_of(payload).nth(1).is_some())
            || !commands_of(payload).all(Command::is_quick)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::entry::Proposal;
    use crate::id::Origin;
    use crate::machine::fuzzing::script;

    #[test]
    fn steps_give_the_results_of_the_whole_entry() {
        for seed in 0..20_u64 {
            let words =
                (0..400).map(|at| xxhash_rust::xxh3::xxh3_64_with_seed(&[at as u8], seed + at));
            let input: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
            let mut whole = Machine::new().with_low_limits();
            for (payload, entry) in script(&input).0.iter().zip(1..) {
                let (machine, applied) = whole.clone().steps(entry, payload).finish();
                assert_eq!(applied, whole.apply(entry, payload));
                assert_eq!(machine.hash(), whole.hash());
            }
        }
    }

    #[test]
    fn only_entries_of_messages_are_known_to_be_quick() {
        for command in Command::structured_samples() {
            let is_quick = matches!(
                command,
                Command::AppendEvent(_)
                    | Command::PublishMessage(_)
                    | Command::ReleaseMessage(_)
                    | Command::RecordReceipts(_)
            );
            let proposal = Proposal { origin: Origin::default(), command: command.encode() };
            for count in [1, 2] {
                let payload =
                    Payload { proposals: vec![proposal.clone(); count], ..Payload::default() };
                assert_eq!(Machine::new().may_be_slow(&payload.encode()), !is_quick, "{command:?}");
            }
        }
    }
}
