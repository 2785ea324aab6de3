//! How many clients a node asks to move in one round.

use quorate_domain::id::NodeId;

/// A node asks nobody unless it has so many more sessions than the emptiest member.
pub(super) const DIFFERENCE_MIN: usize = 20;
/// Sessions are spread well when the emptiest member has so much of the mean.
const BALANCED_PERCENT: usize = 85;
/// One of so many sessions of a node is asked in a round.
const SESSIONS_PER_MOVE: usize = 12;
const MOVES_PER_ROUND_MAX: usize = 200;
/// After so many rounds in which the emptiest member gained nothing, clients evidently do not reach it, and would only go
/// back and forth between the others.
const FUTILE_ROUNDS_MAX: u32 = 20;

#[derive(Debug, Clone, Copy)]
pub(super) struct MemberLoad {
    /// The member and its incarnation.
    pub(super) run: (NodeId, u64),
    pub(super) sessions: usize,
}

/// The progress since sessions were last spread well, or a member started, joined or left.
#[derive(Debug, Default)]
pub(super) struct Plan {
    runs: Vec<(NodeId, u64)>,
    /// The most sessions that the emptiest member has had.
    best: usize,
    futile_rounds: u32,
}

impl Plan {
    /// How many of its clients `own` is to ask now.
    pub(super) fn moves(&mut self, own: NodeId, members: &[MemberLoad]) -> usize {
        let Some(own) = members.iter().find(|member| member.run.0 == own) else { return 0 };
        let counts = || members.iter().map(|member| member.sessions);
        let (least, mean) = (counts().min().unwrap_or(0), counts().sum::<usize>() / members.len());
        let is_balanced = least * 100 >= mean * BALANCED_PERCENT;
        let runs: Vec<_> = members.iter().map(|member| member.run).collect();
        if is_balanced || least > self.best || runs != self.runs {
            *self = Self { runs, best: least, futile_rounds: 0 };
        }
        let is_futile = self.futile_rounds >= FUTILE_ROUNDS_MAX;
        if is_balanced || is_futile || own.sessions < least + DIFFERENCE_MIN {
            return 0;
        }
        let surplus = own.sessions.saturating_sub(mean);
        surplus.min(own.sessions / SESSIONS_PER_MOVE).min(MOVES_PER_ROUND_MAX)
    }

    /// Clients are asked.
    pub(super) fn count_round(&mut self) {
        self.futile_rounds += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moves(plan: &mut Plan, incarnation: u64, sessions: &[usize]) -> usize {
        let load = |(node, &sessions)| MemberLoad { run: (NodeId(node), incarnation), sessions };
        plan.moves(NodeId(0), &(0..).zip(sessions).map(load).collect::<Vec<_>>())
    }

    #[test]
    fn a_node_gives_away_a_small_part_of_its_surplus() {
        for (sessions, expected) in [
            (&[150, 150, 0][..], 12),
            (&[103, 197, 0], 3),
            (&[90, 210, 0], 0),
            (&[115, 100, 85], 0),
            (&[19, 0, 0], 0),
            (&[15_000, 15_000, 0], 200),
            (&[500], 0),
            (&[], 0),
        ] {
            assert_eq!(moves(&mut Plan::default(), 1, sessions), expected, "{sessions:?}");
        }
    }

    #[test]
    fn futile_moves_end_until_a_member_starts_or_the_emptiest_gains() {
        let mut plan = Plan::default();
        for (incarnation, least) in [(1, 0), (2, 0), (2, 1)] {
            for _ in 0..FUTILE_ROUNDS_MAX {
                assert_eq!(moves(&mut plan, incarnation, &[150, 150, least]), 12);
                plan.count_round();
            }
            assert_eq!(moves(&mut plan, incarnation, &[150, 150, least]), 0);
        }
    }
}
