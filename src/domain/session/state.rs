//! The states of a session and the legal transitions, as one table.

/// The state of a session. A session that has ended has no record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionState {
    /// A node serves its client.
    Active,
    /// Its client is gone; the session can be resumed.
    Detached {
        /// Since when, in log time.
        at_ms: u64,
    },
}

/// What can happen to a session: the input of a transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionInput {
    /// A node claims it for its client.
    Move,
    /// Its client, or its host, is gone.
    Detach {
        /// When, in log time.
        at_ms: u64,
    },
    /// Its reconnect timeout may have run out.
    Expire {
        /// When it is checked, in log time.
        at_ms: u64,
        /// How long it may be detached.
        reconnect_timeout_ms: u64,
    },
    /// It ends at once.
    Close,
}

/// The result of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition {
    /// The session is in this state now.
    State(SessionState),
    Ended,
    /// The input does not apply in this state; nothing changes.
    Unchanged,
}

impl SessionState {
    /// The transition table: every state, every input.
    pub(crate) fn next(self, input: SessionInput) -> Transition {
        match (self, input) {
            (Self::Active | Self::Detached { .. }, SessionInput::Move) => {
                Transition::State(Self::Active)
            }
            (Self::Active, SessionInput::Detach { at_ms }) => {
                Transition::State(Self::Detached { at_ms })
            }
            // The timeout runs from the first detach: a second one does not extend it.
            (Self::Detached { .. }, SessionInput::Detach { .. }) => Transition::Unchanged,
            (Self::Active, SessionInput::Expire { .. }) => Transition::Unchanged,
            (
                Self::Detached { at_ms: since },
                SessionInput::Expire { at_ms, reconnect_timeout_ms },
            ) => {
                if at_ms >= since.saturating_add(reconnect_timeout_ms) {
                    Transition::Ended
                } else {
                    Transition::Unchanged
                }
            }
            (Self::Active | Self::Detached { .. }, SessionInput::Close) => Transition::Ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table() {
        use SessionState::{Active, Detached};
        let detached = Detached { at_ms: 100 };
        let expire = |at_ms| SessionInput::Expire { at_ms, reconnect_timeout_ms: 60 };
        for (state, input, next) in [
            (Active, SessionInput::Move, Transition::State(Active)),
            (Active, SessionInput::Detach { at_ms: 5 }, Transition::State(Detached { at_ms: 5 })),
            (Active, expire(u64::MAX), Transition::Unchanged),
            (Active, SessionInput::Close, Transition::Ended),
            (detached, SessionInput::Move, Transition::State(Active)),
            (detached, SessionInput::Detach { at_ms: 120 }, Transition::Unchanged),
            (detached, expire(99), Transition::Unchanged),
            (detached, expire(159), Transition::Unchanged),
            (detached, expire(160), Transition::Ended),
            (detached, expire(161), Transition::Ended),
            (detached, SessionInput::Close, Transition::Ended),
        ] {
            assert_eq!(state.next(input), next, "{state:?} {input:?}");
        }
        let forever = SessionInput::Expire { at_ms: u64::MAX - 1, reconnect_timeout_ms: u64::MAX };
        assert_eq!(detached.next(forever), Transition::Unchanged);
    }
}
