//! Refuses writes whose values would have no room to wait for the topic views.

use crate::command::Command;
use crate::command::target::Target;
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::limits::Limit;
use crate::machine::Machine;
use crate::machine::budget::stream_of;

impl Machine {
    /// Applies a command of `command_bytes`, unless the views are too far behind to take its values.
    #[inline]
    pub(super) fn apply_for_views(
        &mut self,
        command: Command,
        command_bytes: usize,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        match self.views.is_queue_crowded() && may_be_refused(&command, context) {
            true => self.apply_on_trial(command, command_bytes, context, effects),
            false => self.apply_with_jobs(command, command_bytes, context, effects),
        }
    }

    /// Only the events show what a command publishes, so it is applied beside a clone of the state, as near the state limit.
    #[cold]
    fn apply_on_trial(
        &mut self,
        command: Command,
        command_bytes: usize,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let (before, stream) = (self.clone(), stream_of(&command));
        let outcome = self.apply_with_jobs(command, command_bytes, context, effects)?;
        if self.views.has_room_in_queue(effects.own()) {
            return Ok(outcome);
        }
        self.roll_back(before, stream, effects);
        Err(Limit::ViewQueueBytes.exceeded().into())
    }
}

/// Wills are never refused, because nobody would send them again.
fn may_be_refused(command: &Command, context: &Context) -> bool {
    context.rules.full_view_queue_refuses
        && match command.target() {
            Target::Nothing | Target::Selector(_) => false,
            Target::Copies(_) => true,
            Target::Id(..) | Target::Path(..) | Target::Steps(_) => {
                context.origin.session != SessionId::CLUSTER
                    && !matches!(command, Command::PublishMessage(it) if it.is_will)
            }
        }
}
