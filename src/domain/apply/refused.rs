//! A request that the host refused permanently: it uses its number, and the reason is kept as its
//! answer.

use crate::command::Sender;
use crate::command::rules::CommandRules;
use crate::command::target::Target;
use crate::context::Decision;
use crate::node::feature_level::FeatureLevel;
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
    const LEVEL: FeatureLevel = FeatureLevel::OLDEST;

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

#[cfg(test)]
mod tests {
    use crate::apply::fixture::{Fixture, ONE};
    use crate::command::{Command, Refused};
    use crate::outcome::{Outcome, Rejection};

    #[test]
    fn it_uses_the_number_and_keeps_the_reason() {
        let mut fixture = Fixture::new();
        for (code, reason) in [
            (Rejection::PermissionDenied.code(), Rejection::PermissionDenied),
            (9_999, Rejection::RefusedByHost),
        ] {
            let origin = fixture.origin(ONE);
            let (outcome, effects) = fixture.send(ONE, Command::Refused(Refused { code }));
            assert_eq!((outcome, effects), (Outcome::Rejected(reason), vec![]));
            let last = fixture.machine.session(ONE).unwrap().answered().last();
            assert_eq!(last, origin.request);
        }
    }
}
