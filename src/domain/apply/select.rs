//! Add a select or deselect entry to a scope of the caller's session.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::limits::Limit;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::selector::{SelectionsError, Selector};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Add a select or deselect entry to a scope of the caller's session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Select {
    /// Empty is the default scope.
    pub scope: String,
    /// Text of the selector; its host has checked it.
    pub selector: String,
    /// False: deselect.
    pub select: bool,
}

#[derive(Archive, Serialize)]
struct SelectV1 {
    scope: String,
    selector: String,
    select: bool,
}

impl StoredCommand for Select {
    fn write(&self) -> Packed {
        let Self { scope, selector, select } = self.clone();
        pack(1, &SelectV1 { scope, selector, select })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedSelectV1 = access(bytes)?;
        Ok(Self {
            scope: archive.scope.to_string(),
            selector: archive.selector.to_string(),
            select: archive.select,
        })
    }

    fn sample() -> Self {
        Self { scope: "s".to_owned(), selector: ">a".to_owned(), select: true }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            scope: choices.text(&["", "", "s", "$x"]),
            selector: choices.selector(),
            select: !choices.one_in(3),
        }
    }
}

impl CommandRules for Select {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        // A session needs no permission to deselect.
        if self.select { session.selects(&self.selector) } else { Ok(()) }
    }

    fn describe(&self, _: &TopicTree) -> String {
        let verb = if self.select { "select" } else { "deselect" };
        format!("{verb} {}", self.selector)
    }
}

impl Select {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let selector = Selector::parse(&self.selector).map_err(|_| Rejection::InvalidSelector)?;
        let session = context.origin.session;
        let change =
            sessions.select(session, &self.scope, self.select, selector, &mut context.work());
        // A redundant entry is not stored, but the host still renews subscriptions that
        // back-pressure had ended.
        if let Some(change) = change.map_err(rejection)? {
            effects.push(Effect::selections(session, change));
        }
        Ok(Outcome::Done)
    }
}

/// The reason for rejecting an entry.
pub(super) fn rejection(error: SelectionsError) -> Rejection {
    match error {
        SelectionsError::TooMany => Limit::Selections.exceeded().into(),
        SelectionsError::TooComplex => Limit::CompiledSelectionBytes.exceeded().into(),
        SelectionsError::Exceeds(exceeded) => exceeded.into(),
        SelectionsError::IllegalScope { .. } => Rejection::InvalidScope,
    }
}
