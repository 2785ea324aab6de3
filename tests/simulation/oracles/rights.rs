//! No update of a session is applied that its roles did not permit, whichever node had checked it: by the rules
//! before its entry or by those after it, as an entry may change them.

use quorate::domain::command::{Command, SetByPath, Update};
use quorate::domain::id::SessionId;
use quorate::domain::machine::Machine;
use quorate::domain::outcome::Outcome;
use quorate::domain::security::identity::Identity;
use quorate::domain::security::permission::PathPermission;

use super::Violation;
use crate::history::History;
use crate::replay::{Replay, Replayed};

const NAME: &str = "nobody writes without a right";

pub(crate) fn check(_history: &History, replay: &Replay) -> Result<(), Violation> {
    let is_applied = |command: &&Replayed| {
        command.outcome == Outcome::Done
            && !command.is_repeat()
            && command.origin.session != SessionId::CLUSTER
    };
    for command in replay.commands.iter().filter(is_applied) {
        let entry = command.index.entry();
        let states =
            [entry.checked_sub(1).and_then(|before| replay.after(before)), replay.after(entry)];
        let mut states = states.into_iter().flatten().peekable();
        if states.peek().is_some() && !states.any(|state| permits(state, command)) {
            let text = format!("{:?} at {}", command.command, command.index);
            return Err(Violation::new(NAME, text));
        }
    }
    Ok(())
}

/// Whether the sender may update the topic of the command; true for other commands, and if a state lacks one of them.
fn permits(state: &Machine, command: &Replayed) -> bool {
    let topic = match &command.command {
        Some(Command::Update(Update { topic, .. })) => state.topic(*topic),
        Some(Command::SetByPath(SetByPath { path, .. })) => state.topic_at(path),
        _ => return true,
    };
    let (Some(topic), Some(session)) = (topic, state.session(command.origin.session)) else {
        return true;
    };
    let rights =
        state.configuration().security().store().rights_of(Identity::of(session.profile()));
    rights.may(PathPermission::UpdateTopic, topic.info().path.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Model;

    /// Sessions whose roles permit nothing, in a history that is correct otherwise.
    #[test]
    fn updates_without_a_right_are_found() {
        let mut planted = 0;
        for seed in 0..30 {
            let history = Model::history(seed);
            let replay = Replay::of(&history).unwrap();
            check(&history, &replay).unwrap();
            let history = Model::history_with_roles(seed, &["ANONYMOUS"]);
            let replay = Replay::of(&history).unwrap();
            let wrote = |one: &&Replayed| matches!(one.command, Some(Command::Update(_)));
            let is_done = |one: &&Replayed| one.outcome == Outcome::Done && !one.is_repeat();
            if replay.commands.iter().filter(wrote).any(|one| is_done(&one)) {
                planted += 1;
                assert!(check(&history, &replay).is_err(), "seed {seed}");
            }
        }
        assert!(planted > 10, "planted {planted} times");
    }
}
