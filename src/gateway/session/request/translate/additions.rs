//! Writes that add a missing topic or convert their value, for a session or a cluster that cannot have them as they are.
//!
//! A session without `MODIFY_TOPIC` sends a plain update instead, which is exact. Below feature level 9 the machine knows
//! neither, so this node decides from the topics that it has applied.

use super::ParsedCommand;
use quorate_domain::command::step::{Step, StepAction};
use quorate_domain::command::{
    AnyUpdate, Command, SetByPath, SetOrAdd, SetTopic, TopicAction, Transact, UpdateWith,
};
use quorate_domain::constraint::Constraint;
use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::Specification;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::TypedValue;

/// What decides how a write is proposed.
pub(crate) struct Additions<'a> {
    /// See [`may_add`](quorate_domain::security::authorizer::may_add).
    pub(crate) may_add: &'a dyn Fn(&TopicPath, &Constraint) -> bool,
    /// The state of the write's log, if the cluster is below feature level 9.
    pub(crate) pinned: Option<&'a Machine>,
}

impl Additions<'_> {
    /// Whether [`adapt`](Self::adapt) may change this command.
    pub(crate) fn concern(command: &Command) -> bool {
        match command {
            Command::SetOrAdd(_) => true,
            Command::PublishMessage(message) => message.topic == TopicAction::Convert,
            Command::Transact(transaction) => transaction
                .steps()
                .iter()
                .any(|it| matches!(it.action, StepAction::SetOrAdd { .. })),
            _ => false,
        }
    }

    /// The command that is proposed for a write.
    pub(crate) fn adapt(&self, parsed: ParsedCommand) -> ParsedCommand {
        let stays = |path: &TopicPath, constraint: &Constraint| {
            self.pinned.is_none() && (self.may_add)(path, constraint)
        };
        let is_unchanged = match &parsed.command {
            Command::SetOrAdd(set) => stays(&set.path, &set.constraint),
            Command::Transact(it) => it.steps().iter().all(|it| stays(&it.path, &it.constraint)),
            _ => self.pinned.is_none(),
        };
        if is_unchanged {
            return parsed;
        }
        let command = match parsed.command {
            Command::SetOrAdd(set) => self.set(set),
            Command::Transact(transaction) => {
                let steps = transaction.steps().iter().cloned().map(|step| self.step(step));
                Command::Transact(Transact::new(steps.collect()).unwrap_or(transaction))
            }
            Command::PublishMessage(mut message) => {
                self.convert(&message.update.path, &mut message.update.value);
                message.topic = TopicAction::Keep;
                Command::PublishMessage(message)
            }
            other => other,
        };
        ParsedCommand { command, record: None, key: parsed.key }
    }

    fn set(&self, mut set: SetOrAdd) -> Command {
        let adds = self.is_missing(&set.path) && (self.may_add)(&set.path, &set.constraint);
        let has_options = set.options != UpdateOptions::default();
        if adds && has_options {
            // No earlier command does both, so this one is refused with the level that it needs.
            return Command::SetOrAdd(set);
        }
        self.convert(&set.path, &mut set.value);
        let SetOrAdd { path, specification, constraint, value, options } = set;
        if has_options {
            // Only update records have options, and they have no constraint.
            let update = AnyUpdate::ByPath(SetByPath { path, value });
            return Command::UpdateWith(UpdateWith { update, options });
        }
        let specification = adds.then(|| {
            specification.map_or_else(|| Specification::plain(value.value_type), |it| *it)
        });
        Command::SetTopic(SetTopic { path, specification, constraint, value })
    }

    fn step(&self, Step { path, constraint, action }: Step) -> Step {
        let may_add = (self.may_add)(&path, &constraint);
        let action = match action {
            StepAction::SetOrAdd { specification, mut value }
                if !may_add || self.pinned.is_some() =>
            {
                self.convert(&path, &mut value);
                // A step requires nothing of an existing topic if its specification has no properties.
                let is_plain = specification == Specification::plain(specification.topic_type());
                let adds = may_add && (is_plain || self.is_missing(&path));
                StepAction::Set { specification: adds.then_some(specification), value }
            }
            other => other,
        };
        Step { path, constraint, action }
    }

    fn is_missing(&self, path: &TopicPath) -> bool {
        self.pinned.is_some_and(|view| view.topic_at(path).is_none())
    }

    fn convert(&self, path: &TopicPath, value: &mut TypedValue) {
        let topic = self.pinned.and_then(|view| view.topic_at(path));
        if let Some(converted) = topic.and_then(|topic| value.converted(topic.topic_type())) {
            *value = converted;
        }
    }
}
