//! What the log says of sessions, locks, exclusive writers and wills keeps their rules. They are checked by a small model
//! of their own, over [facts](Fact) in the order of the log:
//!
//! - A session is on one node at a time: each move raises its epoch by one, and only commands of the present epoch have
//!   effects. It ends once, and nothing of it follows.
//! - A lock has one holder, whose sequence is higher than that of every former one. Holders are open sessions.
//! - Only the holder of an exclusive writer's lock updates the topics of its branch.
//! - A will is published at most once, after its session was lost, and never after its client has closed the session.

use std::collections::BTreeMap;

use quorate::domain::command::{AcquireLock, Command, PublishWill, ReleaseLock, SetWill};
use quorate::domain::effect::{CloseReason, Effect, SessionChange};
use quorate::domain::id::{Index, SessionId};
use quorate::domain::outcome::Outcome;
use quorate::domain::session::locks::LockScope;

use crate::history::History;
use crate::oracles::Violation;
use crate::replay::{Replay, Replayed};

const NAME: &str = "sessions keep their rules";

/// Earlier facts that a violation shows, the newest first.
const EARLIER_MAX: usize = 16;

/// Something that a command did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fact {
    Opened,
    /// To this epoch.
    Moved(u32),
    Detached,
    Closed(CloseReason),
    /// A command that was sent in this epoch had an effect.
    Acted(u32),
    /// The session asked for a lock.
    Asked(String, LockScope),
    /// It holds the lock under this sequence.
    Holds(String, Index),
    Released(String),
    /// It updated the topic at this path.
    Updated(String),
    /// It set a will, or deleted it.
    SetWill(bool),
    PublishedWill,
}

/// The facts of a log with their commands and sessions, in order.
pub(crate) fn facts(replay: &Replay) -> Vec<(Index, SessionId, Fact)> {
    let mut facts = Vec::new();
    for command in replay.commands.iter().filter(|command| !command.is_repeat()) {
        let (index, session) = (command.index, command.origin.session);
        let events = replay.events.get(command.events.clone()).unwrap_or_default();
        if session != SessionId::CLUSTER && !events.is_empty() {
            facts.push((index, session, Fact::Acted(command.origin.epoch)));
        }
        facts.extend(of_command(command).into_iter().map(|(session, fact)| (index, session, fact)));
        for event in events {
            let (session, fact) = match &event.effect {
                Effect::Value { topic, .. } if session != SessionId::CLUSTER => {
                    (session, Fact::Updated(topic.path.to_string()))
                }
                Effect::Value { .. } => {
                    let Some(Command::PublishWill(PublishWill { session, .. })) = &command.command
                    else {
                        continue;
                    };
                    (*session, Fact::PublishedWill)
                }
                Effect::LockPassed { name, session } => {
                    (*session, Fact::Holds(name.to_string(), index))
                }
                Effect::Session(changed) => {
                    let fact = match changed.change {
                        SessionChange::Opened => Fact::Opened,
                        SessionChange::Moved { .. } => Fact::Moved(changed.epoch),
                        SessionChange::Detached => Fact::Detached,
                        SessionChange::Closed(reason) => Fact::Closed(reason),
                        SessionChange::Changed { .. } => continue,
                    };
                    (changed.session, fact)
                }
                _ => continue,
            };
            facts.push((index, session, fact));
        }
    }
    facts
}

fn of_command(command: &Replayed) -> Vec<(SessionId, Fact)> {
    let session = command.origin.session;
    let found = match (&command.command, &command.outcome) {
        (_, Outcome::Rejected(_)) => vec![],
        (Some(Command::SetWill(SetWill { will })), _) => vec![Fact::SetWill(will.is_some())],
        (Some(Command::AcquireLock(AcquireLock { name, scope, wait })), outcome) => {
            // A request that neither gets the lock nor waits for it leaves no place.
            if !*wait && *outcome == (Outcome::Lock { sequence: None }) {
                return Vec::new();
            }
            let mut facts = vec![Fact::Asked(name.to_string(), *scope)];
            if let Outcome::Lock { sequence: Some(sequence) } = outcome {
                facts.push(Fact::Holds(name.to_string(), *sequence));
            }
            facts
        }
        (Some(Command::ReleaseLock(ReleaseLock { name, .. })), Outcome::Done) => {
            vec![Fact::Released(name.to_string())]
        }
        _ => vec![],
    };
    found.into_iter().map(|fact| (session, fact)).collect()
}

pub(crate) fn check(_history: &History, replay: &Replay) -> Result<(), Violation> {
    judge(&facts(replay))
}

/// The model.
#[derive(Debug, Default)]
struct Model {
    /// The epoch of each session that was opened; `None`: it has ended.
    epochs: BTreeMap<SessionId, Option<u32>>,
    /// Sessions without a connection, and why they have ended.
    lost: BTreeMap<SessionId, Option<CloseReason>>,
    wills: BTreeMap<SessionId, bool>,
    /// Holder and sequence of each lock.
    holders: BTreeMap<String, (SessionId, Index)>,
    /// The newest sequence of each lock.
    sequences: BTreeMap<String, Index>,
    /// Sessions whose place at a lock may end with their connection.
    of_connection: BTreeMap<(String, SessionId), bool>,
}

/// Checks facts.
pub(crate) fn judge(facts: &[(Index, SessionId, Fact)]) -> Result<(), Violation> {
    let mut model = Model::default();
    for (place, (index, session, fact)) in facts.iter().enumerate() {
        model.take(*index, *session, fact).map_err(|text| {
            let is_about = |(_, owner, earlier): &&(Index, SessionId, Fact)| {
                let has_effect = !matches!(earlier, Fact::Acted(_) | Fact::Updated(_));
                has_effect
                    && (owner == session || fact.lock().is_some() && earlier.lock() == fact.lock())
            };
            let earlier = facts.get(..place).unwrap_or_default().iter().rev();
            let earlier: Vec<_> = earlier.filter(is_about).take(EARLIER_MAX).collect();
            let text =
                format!("session {session} at {index}: {fact:?}: {text}; before: {earlier:?}");
            Violation::new(NAME, text)
        })?;
    }
    Ok(())
}

impl Fact {
    /// The lock that it is about.
    fn lock(&self) -> Option<&str> {
        match self {
            Self::Asked(name, _) | Self::Holds(name, _) | Self::Released(name) => Some(name),
            _ => None,
        }
    }
}

impl Model {
    fn take(&mut self, index: Index, session: SessionId, fact: &Fact) -> Result<(), String> {
        let epoch = self.epochs.get(&session).copied().flatten();
        // A log may begin later than a session, and a will outlives its session.
        let is_known = self.epochs.contains_key(&session);
        if is_known && epoch.is_none() && !matches!(fact, Fact::PublishedWill) {
            return Err("it has ended".to_owned());
        }
        match fact {
            Fact::Opened if is_known => return Err("it was opened before".to_owned()),
            Fact::Opened => {
                self.epochs.insert(session, Some(1));
            }
            Fact::Moved(next) => {
                if epoch.is_some_and(|epoch| epoch + 1 != *next) {
                    return Err(format!("it was in epoch {epoch:?}"));
                }
                self.epochs.insert(session, Some(*next));
                self.lost.remove(&session);
                self.give_up(session, true);
            }
            Fact::Detached => {
                self.lost.insert(session, None);
                self.give_up(session, true);
            }
            Fact::Closed(reason) => {
                self.epochs.insert(session, None);
                self.lost.insert(session, Some(*reason));
                self.give_up(session, false);
            }
            Fact::Acted(sent) if epoch.is_some_and(|epoch| epoch != *sent) => {
                return Err(format!("it is in epoch {epoch:?}"));
            }
            Fact::Acted(_) => {}
            // The connection that it would end with has ended already.
            Fact::Asked(_, LockScope::Connection) if self.lost.contains_key(&session) => {}
            Fact::Asked(name, scope) => {
                *self.of_connection.entry((name.clone(), session)).or_default() |=
                    *scope == LockScope::Connection;
            }
            Fact::Holds(name, sequence) => {
                let newest = self.sequences.insert(name.clone(), *sequence);
                let before = self.holders.insert(name.clone(), (session, *sequence));
                if before.is_some_and(|(holder, _)| holder != session) {
                    return Err(format!("{before:?} holds it"));
                }
                // Who asks again has the same one. A command that ends several connections passes a lock on until one is
                // left that keeps it; nobody sees the others.
                let is_same = before == Some((session, *sequence)) || *sequence == index;
                if newest
                    .is_some_and(|newest| newest > *sequence || newest == *sequence && !is_same)
                {
                    return Err(format!("a former holder had {newest:?}"));
                }
            }
            Fact::Released(name) => self.release(name, session),
            Fact::Updated(path) => {
                let is_over = |branch: &str| {
                    path.strip_prefix(branch)
                        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
                };
                let mut writers = self
                    .holders
                    .iter()
                    .filter_map(|(name, holder)| Some((name.strip_prefix("writer:")?, holder)));
                if let Some((branch, holder)) =
                    writers.find(|(branch, (holder, _))| is_over(branch) && *holder != session)
                {
                    return Err(format!("{holder:?} is the exclusive writer of {branch}"));
                }
            }
            Fact::SetWill(is_set) => {
                self.wills.insert(session, *is_set);
            }
            Fact::PublishedWill => {
                let is_lost = match self.lost.get(&session) {
                    Some(reason) => *reason != Some(CloseReason::ByClient),
                    None => !is_known,
                };
                if self.wills.insert(session, false) == Some(false) || !is_lost {
                    return Err(format!("lost: {:?}", self.lost.get(&session)));
                }
            }
        }
        Ok(())
    }

    /// The session has lost its connection, or ended: it holds no lock that was to end with that.
    fn give_up(&mut self, session: SessionId, of_connection: bool) {
        let ends = |name: &String| {
            let scope = self.of_connection.get(&(name.clone(), session));
            !of_connection || scope.copied().unwrap_or(true)
        };
        let held =
            self.holders.iter().filter(|(name, (holder, _))| *holder == session && ends(name));
        let names: Vec<String> = held.map(|(name, _)| name.clone()).collect();
        names.iter().for_each(|name| self.release(name, session));
        // Places of those that wait end in the same way.
        self.of_connection.retain(|(_, owner), ends| *owner != session || of_connection && !*ends);
    }

    fn release(&mut self, name: &str, session: SessionId) {
        self.of_connection.remove(&(name.to_owned(), session));
        if self.holders.get(name).is_some_and(|(holder, _)| *holder == session) {
            self.holders.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(facts: &[(u64, Fact)]) -> bool {
        let facts = (1..).zip(facts);
        let facts: Vec<_> = facts
            .map(|(entry, (session, fact))| {
                (Index::new(entry, 0), SessionId(*session), fact.clone())
            })
            .collect();
        judge(&facts).is_ok()
    }

    fn lock(sequence: u64) -> Fact {
        Fact::Holds("writer:a".to_owned(), Index::new(sequence, 0))
    }

    #[test]
    fn what_breaks_a_rule() {
        use Fact::{Acted, Closed, Detached, Moved, Opened, PublishedWill, SetWill};
        let by_client = Closed(CloseReason::ByClient);
        let expired = Closed(CloseReason::Expired);
        let asked = |scope| Fact::Asked("writer:a".to_owned(), scope);
        let updated = |path: &str| Fact::Updated(path.to_owned());
        for (facts, is_right) in [
            (vec![(1, Opened), (1, Acted(1)), (1, Moved(2)), (1, Acted(2))], true),
            (vec![(1, Opened), (1, Moved(2)), (1, Acted(1))], false),
            (vec![(1, Opened), (1, Moved(3))], false),
            (vec![(1, Opened), (1, Opened)], false),
            (vec![(1, Opened), (1, expired.clone()), (1, Moved(2))], false),
            (vec![(1, Opened), (1, by_client.clone()), (1, by_client.clone())], false),
            // Locks.
            (vec![(1, Opened), (1, lock(2)), (1, expired.clone()), (2, lock(3))], true),
            (vec![(1, Opened), (1, lock(2)), (2, lock(3))], false),
            (vec![(1, Opened), (1, lock(2)), (1, expired.clone()), (2, lock(1))], false),
            (vec![(1, Opened), (1, lock(2)), (1, lock(2))], true),
            (
                vec![(1, asked(LockScope::Session)), (1, lock(2)), (1, Detached), (2, lock(4))],
                false,
            ),
            (
                vec![(1, asked(LockScope::Connection)), (1, lock(2)), (1, Detached), (2, lock(4))],
                true,
            ),
            (
                vec![
                    (1, asked(LockScope::Connection)),
                    (1, Detached),
                    (1, asked(LockScope::Session)),
                    (1, lock(4)),
                    (1, Detached),
                    (1, lock(4)),
                ],
                true,
            ),
            // Exclusive writers.
            (vec![(1, lock(1)), (1, updated("a/b")), (2, updated("ab"))], true),
            (vec![(1, lock(1)), (2, updated("a/b"))], false),
            // Wills.
            (vec![(1, Opened), (1, SetWill(true)), (1, Detached), (1, PublishedWill)], true),
            (vec![(1, Opened), (1, SetWill(true)), (1, expired), (1, PublishedWill)], true),
            (vec![(1, Opened), (1, SetWill(true)), (1, PublishedWill)], false),
            (vec![(1, Opened), (1, SetWill(true)), (1, by_client), (1, PublishedWill)], false),
            (
                vec![(1, SetWill(true)), (1, Detached), (1, PublishedWill), (1, PublishedWill)],
                false,
            ),
        ] {
            assert_eq!(judged(&facts), is_right, "{facts:?}");
        }
    }
}
