//! Add an entry to one of the caller's topic notification listeners; the first registers it.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::select::rejection;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::selector::Selector;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Add a select or deselect entry to one of the caller's topic notification listeners; the first
/// one registers the listener.
#[derive(Debug, Clone, PartialEq)]
pub struct Listen {
    /// Chosen by the client, unique in its session.
    pub listener: u32,
    /// Text of the selector; its host has checked it.
    pub selector: String,
    /// False: deselect.
    pub select: bool,
}

#[derive(Archive, Serialize)]
struct ListenV1 {
    listener: u32,
    selector: String,
    select: bool,
}

impl StoredCommand for Listen {
    fn write(&self) -> Packed {
        let Self { listener, selector, select } = self.clone();
        pack(1, &ListenV1 { listener, selector, select })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedListenV1 = access(bytes)?;
        Ok(Self {
            listener: archive.listener.to_native(),
            selector: archive.selector.to_string(),
            select: archive.select,
        })
    }

    fn sample() -> Self {
        Self { listener: 7, selector: ">a".to_owned(), select: true }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            listener: u32::from(choices.below(3)),
            selector: choices.selector(),
            select: !choices.one_in(3),
        }
    }
}

impl CommandRules for Listen {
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

impl Listen {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let selector = Selector::parse(&self.selector).map_err(|_| Rejection::InvalidSelector)?;
        let session = context.origin.session;
        let change =
            sessions.listen(session, self.listener, self.select, selector, &mut context.work());
        if let Some(change) = change.map_err(rejection)? {
            effects.push(Effect::selections(session, change));
        }
        Ok(Outcome::Done)
    }
}
