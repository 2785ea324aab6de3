//! The estimated memory of the parts of a session. Admission depends on it, so it changes only with a feature level.

/// The figures by which a session is counted, in bytes and without texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Estimates {
    /// Those of the releases that kept properties, selections and answers in trees.
    Former,
    /// They cover a session that shares nothing with others, and indexes that are half empty.
    Compact,
}

impl Estimates {
    /// The figures of a feature level, given its rule `sessions_follow_memory`.
    pub(crate) fn of(sessions_follow_memory: bool) -> Self {
        if sessions_follow_memory { Self::Compact } else { Self::Former }
    }

    /// A session with its places in the indexes, without selections and answers.
    pub(in crate::session) fn session(self) -> usize {
        self.either(1_024, 768)
    }

    pub(in crate::session) fn property(self) -> usize {
        self.either(64, 4)
    }

    pub(in crate::session) fn role(self) -> usize {
        self.either(64, 48)
    }

    /// The receipts of a session, without subscriptions and unreleased messages.
    pub(in crate::session) fn messaging(self) -> usize {
        self.either(2_048, 320)
    }

    /// A named subscription. Its selector is counted with the selections.
    pub(in crate::session) fn subscription(self) -> usize {
        self.either(128, 64)
    }

    fn either(self, former: usize, compact: usize) -> usize {
        match self {
            Self::Former => former,
            Self::Compact => compact,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::apply::fixture::{Fixture, ONE, opening};
    use crate::command::archive::StoredCommand;
    use crate::command::{Command, NodeStarted, Subscribe};
    use crate::id::SessionId;
    use crate::machine::{Machine, invariants};
    use crate::node::feature_level::FeatureLevel;

    const NEW: SessionId = SessionId(7);

    fn with_sessions(level: u8) -> Fixture {
        let mut fixture = Fixture::of_level(FeatureLevel(level));
        assert!(!fixture.send(ONE, Command::Subscribe(Subscribe::sample())).0.is_rejected());
        fixture.cluster(Command::OpenSession(opening(NEW)));
        fixture
    }

    /// The bytes of a session with a subscription and of one without. A snapshot of the state must count the same.
    fn counted(machine: &Machine) -> [usize; 2] {
        let restored = Machine::from_records(machine.to_records()).unwrap();
        assert_eq!(invariants::check(machine), Ok(()));
        assert_eq!(restored.sessions().usage(), machine.sessions().usage());
        [ONE, NEW].map(|id| machine.session(id).unwrap().usage().bytes)
    }

    #[test]
    fn a_rise_of_the_level_recounts_the_sessions() {
        let mut risen = with_sessions(8);
        let [subscribed, plain] = counted(&risen.machine);
        let node = risen.machine.configuration().members().iter().next().unwrap().0;
        let started = NodeStarted { node, incarnation: 2, feature_level: FeatureLevel(9) };
        risen.cluster(Command::NodeStarted(started));
        let compact = counted(&risen.machine);
        assert_eq!(compact, counted(&with_sessions(9).machine));
        assert!(compact[0] + 2_048 < subscribed && compact[1] + 256 < plain, "{compact:?}");
    }
}
