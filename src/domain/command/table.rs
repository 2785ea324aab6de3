//! [`Command`], made from the table in `apply/mod.rs`: it passes each question on to its variant.

use bytes::Bytes;

use super::archive::{Packed, StoredCommand};
use super::rules::CommandRules;
#[cfg(any(test, feature = "fuzzing"))]
use super::samples::Choices;
use super::target::Target;
use super::{CommandError, Sender};
pub use crate::apply::refused::Refused;
pub use crate::apply::set_by_path::SetByPath;
pub use crate::apply::update::Update;
pub use crate::apply::update_with::{AnyUpdate, UpdateWith};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::security::audit::AuditNote;
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::rights::KnownRights;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::views::ViewTable;
use crate::work_queue::QueueTable;

/// The parts of the replicated state. A command is given only those that its row names.
pub(crate) struct Parts<'a> {
    pub(crate) topics: &'a mut TopicTree,
    pub(crate) sessions: &'a mut SessionTable,
    pub(crate) configuration: &'a mut Configuration,
    pub(crate) rights: &'a mut KnownRights,
    pub(crate) views: &'a mut ViewTable,
    pub(crate) queues: &'a mut QueueTable,
}

/// Makes [`Command`], and what all structured commands have in common, from the rows of the table.
macro_rules! commands {
    (
        $topics:ident, $sessions:ident, $($part:ident),*; $context:ident, $effects:ident;
        $($kind:literal = $file:ident::$name:ident($($argument:ident),*),)*
    ) => {
        $(pub use crate::apply::$file::$name;)*

        /// Everything that can be proposed.
        #[derive(Debug, Clone, PartialEq)]
        pub enum Command {
            /// Set a topic by its identifier: the update record.
            Update(Update),
            /// Set an existing topic by its path.
            SetByPath(SetByPath),
            /// Set a topic with options.
            UpdateWith(UpdateWith),
            /// The host refused this request number permanently.
            Refused(Refused),
            $(
                #[doc = concat!("See [`", stringify!($name), "`].")]
                $name($name),
            )*
        }

        /// Evaluates an expression for the command inside any variant.
        macro_rules! ask {
            ($any:expr, $command:ident => $answer:expr) => {
                match $any {
                    Command::Update($command) => $answer,
                    Command::SetByPath($command) => $answer,
                    Command::UpdateWith($command) => $answer,
                    Command::Refused($command) => $answer,
                    $(Command::$name($command) => $answer,)*
                }
            };
        }

        impl Command {
            /// Changes the state. The machine has checked the command's sender and feature level.
            pub(crate) fn apply(
                self,
                parts: Parts<'_>,
                $context: &Context,
                $effects: &mut Effects<'_>,
            ) -> Decision {
                let Parts { $topics, $sessions, $($part),* } = parts;
                match self {
                    Self::Update(update) => {
                        update.apply($topics, $sessions, $context, $effects, &UpdateOptions::default())
                    }
                    Self::SetByPath(update) => {
                        update.apply($topics, $sessions, $context, $effects, &UpdateOptions::default())
                    }
                    Self::UpdateWith(update) => update.apply($topics, $sessions, $context, $effects),
                    Self::Refused(refused) => refused.apply(),
                    $(Self::$name(command) => command.apply($($argument),*),)*
                }
            }

            /// Kind and archive of a structured command; none for those of fixed layout.
            pub(super) fn write_archive(&self) -> Option<(u16, Packed)> {
                match self {
                    Self::Update(_)
                    | Self::SetByPath(_)
                    | Self::UpdateWith(_)
                    | Self::Refused(_) => None,
                    $(Self::$name(command) => Some(($kind, command.write())),)*
                }
            }

            /// Reads an archive of a kind and version.
            pub(super) fn read_archive(
                kind: u16,
                version: u16,
                bytes: &Bytes,
            ) -> Result<Self, CommandError> {
                match kind {
                    $($kind if (1..=<$name as StoredCommand>::VERSION).contains(&version) => {
                        <$name as StoredCommand>::read(version, bytes).map(Self::$name)
                    })*
                    _ => Err(CommandError::Archive { kind, version }),
                }
            }

            /// A sample of every structured command, in the order of the table.
            #[cfg(any(test, feature = "fuzzing"))]
            pub(crate) fn structured_samples() -> Vec<Self> {
                vec![$(Self::$name(StoredCommand::sample()),)*]
            }
        }

        /// Draws each structured command from a fuzz input, by who may send it.
        #[cfg(any(test, feature = "fuzzing"))]
        pub(crate) const DRAWS: &[(Sender, Draw)] = &[
            $((<$name as CommandRules>::SENDER, |choices, sender| {
                Command::$name(StoredCommand::draw(choices, sender))
            }),)*
        ];
    };
}

/// Draws a command that a session may send.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) type Draw = fn(&mut Choices<'_>, SessionId) -> Command;

crate::apply::table!(commands);

impl Command {
    /// Who may send it. The host has checked before whether the session's roles allow it.
    #[must_use]
    pub fn sender(&self) -> Sender {
        fn sender_of<C: CommandRules>(_: &C) -> Sender {
            C::SENDER
        }
        ask!(self, command => sender_of(command))
    }

    /// Whether it is an update of a topic's value, which a session that may update every topic sends without
    /// further checks.
    #[must_use]
    pub fn is_update(&self) -> bool {
        fn is_update<C: CommandRules>(_: &C) -> bool {
            C::IS_UPDATE
        }
        ask!(self, command => is_update(command))
    }

    /// Whether it counts towards the publish rate.
    #[must_use]
    pub fn is_rate_limited(&self) -> bool {
        fn is_rate_limited<C: CommandRules>(_: &C) -> bool {
            C::IS_RATE_LIMITED
        }
        ask!(self, command => is_rate_limited(command))
    }

    /// The topics that it names for writing.
    #[must_use]
    pub fn target(&self) -> Target<'_> {
        ask!(self, command => command.target())
    }

    /// The session for which the cluster sends it. The command is refused if that session has ended or lost the right
    /// before the command is applied. `None` for the cluster's own commands, sessionless clients and older nodes.
    #[must_use]
    pub fn asked_by(&self) -> Option<SessionId> {
        ask!(self, command => command.asked_by())
    }

    /// A phrase for operators, without values and secrets; `topics` gives the paths of identifiers.
    #[must_use]
    pub fn describe(&self, topics: &TopicTree) -> String {
        ask!(self, command => command.describe(topics))
    }

    pub(super) fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        ask!(self, command => command.authorize(session))
    }

    pub(crate) fn audit_note(
        &self,
        sender: SessionId,
        sessions: &SessionTable,
    ) -> Option<AuditNote> {
        ask!(self, command => command.audit_note(sender, sessions))
    }
}
