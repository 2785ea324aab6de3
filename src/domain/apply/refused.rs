//! A request that the host refused permanently: it uses its number, and the reason is kept as its
//! answer.

use crate::command::Sender;
use crate::command::rules::CommandRules;
use crate::command::target::Target;
use crate::context::Decision;
use crate::outcome::Rejection;
use crate::security::authorizer::{Authorizer, Denied};
use crate::topic::tree::TopicTree;

/// The host refused this request number permanently; the command only uses the number.
#[derive(Debug, Clone, PartialEq)]
pub struct Refused {
    /// The wire code of the reason.
    pub code: u16,
}

impl CommandRules for Refused {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        // The host has refused it already.
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("a request that its node refused with code {}", self.code)
    }
}

impl Refused {
    pub(crate) fn apply(&self) -> Decision {
        Err(Rejection::from_code(self.code).unwrap_or(Rejection::RefusedByHost))
    }
}
