//! Record what concerns security and changes nothing else: refused credentials, changes of members.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::Configuration;
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::limits;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::topic::tree::TopicTree;

/// Record what concerns security and changes nothing else, as nodes report it.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordAudit {
    /// At most [`limits::AUDIT_NOTES_MAX`].
    pub notes: Vec<AuditNote>,
}

#[derive(Archive, Serialize)]
struct AuditNoteV1 {
    act: u8,
    principal: String,
    address: String,
    text: String,
    count: u32,
}

#[derive(Archive, Serialize)]
struct RecordAuditV1 {
    notes: Vec<AuditNoteV1>,
}

impl StoredCommand for RecordAudit {
    fn write(&self) -> Packed {
        let notes = self.notes.iter().cloned().map(|note| AuditNoteV1 {
            act: note.act as u8,
            principal: note.principal,
            address: note.address,
            text: note.text,
            count: note.count,
        });
        pack(1, &RecordAuditV1 { notes: notes.collect() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRecordAuditV1 = access(bytes)?;
        let notes = archive.notes.iter().map(|note| {
            Ok(AuditNote {
                act: AuditAct::from_code(note.act).ok_or(CommandError::Malformed)?,
                principal: note.principal.to_string(),
                address: note.address.to_string(),
                text: note.text.to_string(),
                count: note.count.to_native(),
            })
        });
        Ok(Self { notes: notes.collect::<Result<_, CommandError>>()? })
    }

    fn sample() -> Self {
        let note = AuditNote {
            act: AuditAct::Refusal,
            principal: "ann".to_owned(),
            address: "10.0.0.1".to_owned(),
            text: "password".to_owned(),
            count: 7,
        };
        Self { notes: vec![note] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let note = |choices: &mut Choices<'_>| AuditNote {
            act: if choices.one_in(2) { AuditAct::Refusal } else { AuditAct::Members },
            principal: choices.text(&["", "ann"]),
            address: choices.text(&["10.0.0.1"]),
            text: choices.text(&["password", "remove n3"]),
            count: choices.below(3) as u32,
        };
        Self { notes: (0..choices.below(3)).map(|_| note(choices)).collect() }
    }
}

impl InternalRules for RecordAudit {
    fn describe(&self, _: &TopicTree) -> String {
        "change the configuration".to_owned()
    }
}

impl RecordAudit {
    pub(crate) fn apply(self, configuration: &mut Configuration, context: &Context) -> Decision {
        let is_long = |note: &AuditNote| {
            [&note.principal, &note.address, &note.text]
                .iter()
                .any(|text| text.len() > limits::PRINCIPAL_BYTES_MAX)
        };
        if self.notes.len() > limits::AUDIT_NOTES_MAX || self.notes.iter().any(is_long) {
            return Err(Rejection::TooMany);
        }
        for note in self.notes {
            configuration.audit_mut().push(context.index, context.wall_time_ms, note);
        }
        Ok(Outcome::Done)
    }
}
