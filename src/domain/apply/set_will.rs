//! Set or delete the will of the caller's session.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{OptionsV1, Packed, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::limits;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::PathPermission;
use crate::session::table::SessionTable;
use crate::session::wills::Will;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::{TypedValue, own};

/// Set or delete the will of the caller's session.
#[derive(Debug, Clone, PartialEq)]
pub struct SetWill {
    /// None deletes it.
    pub will: Option<Will>,
}

#[derive(Archive, Serialize)]
struct SetWillV1 {
    will: Option<WillV1>,
}

#[derive(Archive, Serialize)]
struct SetWillV2 {
    will: WillV1,
    options: OptionsV1,
}

#[derive(Archive, Serialize)]
pub(super) struct WillV1 {
    path: String,
    value: ValueV1,
    delay_ms: u64,
}

impl WillV1 {
    pub(super) fn of(Will { path, value, delay_ms, .. }: &Will) -> Self {
        Self { path: path.to_string(), value: ValueV1::of(value), delay_ms: *delay_ms }
    }
}

impl ArchivedWillV1 {
    pub(super) fn read(&self, bytes: &Bytes) -> Result<Will, CommandError> {
        Ok(Will {
            path: TopicPath::parse(&self.path)?,
            value: self.value.read(bytes)?,
            delay_ms: self.delay_ms.to_native(),
            options: UpdateOptions::default(),
            removes_topic: false,
        })
    }
}

impl Will {
    /// The version of a command with this will, which has options. Version 3 has the fields of 2, and removes its topic.
    pub(super) fn stored_version(&self) -> u16 {
        if self.removes_topic { 3 } else { 2 }
    }

    pub(super) fn sample() -> Self {
        Self {
            path: samples::path(),
            value: samples::value(),
            delay_ms: 5_000,
            options: UpdateOptions::default(),
            removes_topic: false,
        }
    }

    pub(super) fn draw(choices: &mut Choices<'_>) -> Self {
        let delay_ms = u64::from(choices.below(3)) * 200;
        Self {
            path: choices.path(),
            value: choices.value(),
            delay_ms,
            options: choices.options(),
            removes_topic: choices.one_in(4),
        }
    }
}

impl StoredCommand for SetWill {
    const VERSION: u16 = 3;

    fn write(&self) -> Packed {
        match &self.will {
            Some(will) if will.has_options() => pack(
                will.stored_version(),
                &SetWillV2 { will: WillV1::of(will), options: OptionsV1::of(&will.options) },
            ),
            will => pack(1, &SetWillV1 { will: will.as_ref().map(WillV1::of) }),
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        if version >= 2 {
            let ArchivedSetWillV2 { will, options } = access(bytes)?;
            return Ok(Self {
                will: Some(Will {
                    options: options.read()?,
                    removes_topic: version == 3,
                    ..will.read(bytes)?
                }),
            });
        }
        let archive: &ArchivedSetWillV1 = access(bytes)?;
        Ok(Self { will: archive.will.as_ref().map(|will| will.read(bytes)).transpose()? })
    }

    fn sample() -> Self {
        Self { will: Some(Will::sample()) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { will: (!choices.one_in(4)).then(|| Will::draw(choices)) }
    }
}

impl CommandRules for SetWill {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        self.will
            .as_ref()
            .map_or(Target::Nothing, |will| Target::Path(&will.path, Access::LeaveWill))
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        let Some(Will { path, removes_topic, .. }) = &self.will else { return Ok(()) };
        if *removes_topic {
            session.may(PathPermission::ModifyTopic, path.as_str())?;
        }
        session.updates_at(path)
    }

    fn describe(&self, _: &TopicTree) -> String {
        match &self.will {
            Some(will) => format!("set a will for {}", will.path),
            None => "delete the will".to_owned(),
        }
    }
}

impl SetWill {
    pub(crate) fn apply(self, sessions: &mut SessionTable, context: &Context) -> Decision {
        // The value is a slice of its entry, which would be kept as long as the will.
        let will = self.will.map(|will| {
            let TypedValue { value_type, bytes } = will.value;
            let value = TypedValue { value_type, bytes: bytes.as_deref().map(own) };
            Will { value, ..will }
        });
        if will.as_ref().is_some_and(|will| will.value.len() > limits::WILL_BYTES_MAX) {
            return Err(Rejection::ValueTooLarge);
        }
        sessions.set_will(context.origin.session, will)?;
        Ok(Outcome::Done)
    }
}
